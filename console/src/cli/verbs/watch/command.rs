//! Runs the command of a watch, one run at a time. The watch ends only after the run that is under way.

use std::{
    ffi::OsString,
    fmt::Display,
    fs::File,
    io::{BufWriter, Seek, Write},
};

use futures_util::StreamExt;
use ringmaster_data::watch::Runs;
use ringmaster_ops::format::shell_word;
use ringmaster_shared::api::watch::WatchEvent;
use rustix::fs::{MemfdFlags, memfd_create};
use tokio::time::{Instant, sleep_until};

use super::{Events, json_line};
use crate::{
    cli::{
        error::Result,
        supervisor::{
            Role,
            relay::{Event, Relay},
        },
    },
    exit::{self, Exit},
    output::report,
};

pub async fn run(mut events: impl Events, command: &[OsString], relay: &mut Relay) -> Result<Exit> {
    let name = shell_word(&command[0].to_string_lossy());
    let mut runs = Runs::default();
    let (mut is_first, mut retry_at) = (true, None);
    let ended = loop {
        if !relay.is_running()
            && let Some(changes) = runs.begin().map(input)
        {
            let mut supervisor = Role::Watch.command();
            supervisor.args(command).stdin(changes?);
            retry_at = None;
            match relay.start(supervisor) {
                Ok(()) => {}
                Err(error) if is_first => break Err(error.into()),
                Err(error) => retry_at = Some(failed(&mut runs, &name, error)),
            }
        }
        tokio::select! {
            biased;
            event = relay.next() => {
                match event {
                    Event::Signal(number) => break Ok(Exit::of_signal(number)),
                    Event::NotStarted(exit) if is_first => break Ok(exit),
                    Event::Ended(exit::OK) => runs.succeeded(),
                    Event::Ended(exit) | Event::NotStarted(exit) => {
                        retry_at = Some(failed(&mut runs, &name, exit));
                    }
                }
                is_first = false;
            }
            () = sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => runs.retry(),
            event = events.next() => match event {
                Some(Ok(event)) => runs.take(event),
                Some(Err(error)) => break Err(error.into()),
                None => break Ok(exit::OK),
            },
        }
    };
    drop(events);
    while relay.is_running() {
        relay.next().await;
    }
    ended
}

/// Reports the failure, and returns the time of the next attempt.
fn failed(runs: &mut Runs, name: &str, why: impl Display) -> Instant {
    let pause = runs.failed();
    report!("{name} failed ({why}); retrying in {} s", pause.as_secs());
    Instant::now() + pause
}

/// A file in memory. Unlike a pipe, it lets the command read late, a part, or nothing.
fn input<'a>(changes: impl Iterator<Item = &'a WatchEvent>) -> Result<File> {
    let file = memfd_create("changes", MemfdFlags::CLOEXEC).map_err(std::io::Error::from)?;
    let mut writer = BufWriter::new(File::from(file));
    for change in changes {
        writer.write_all(json_line(change)?.as_bytes())?;
    }
    let mut file = writer.into_inner().map_err(std::io::Error::from)?;
    file.rewind()?;
    Ok(file)
}
