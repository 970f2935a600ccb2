//! Runs the command of a watch, one run at a time. The watch ends only after the run that is under way.
//!
//! The command shares the process group of this process, so the terminal's signals reach it directly.

use std::{
    ffi::{OsStr, OsString},
    fs::File,
    io::{BufWriter, Seek, Write},
};

use futures_util::StreamExt;
use ringmaster_ops::{format::shell_word, watch::Runs};
use ringmaster_shared::api::watch::WatchEvent;
use rustix::{
    fs::{MemfdFlags, memfd_create},
    process::{Pid, Signal},
};
use tokio::process::{Child, Command};

use super::{Events, json_line};
use crate::{
    cli::{
        error::Result,
        relay::{Catcher, Caught, descendants, not_started, send},
    },
    exit::{self, Exit},
    output::report,
    signals::Signals,
};

pub async fn run(
    mut events: impl Events,
    program: &OsStr,
    arguments: &[OsString],
    catcher: &mut Catcher,
) -> Result<Exit> {
    // if the parent has left it ignored, the system would discard the exit code
    let _caught = Signals::of(&[Signal::CHILD])?;
    let mut runs = Runs::default();
    let mut running = None;
    let ended = loop {
        if running.is_none()
            && let Some(changes) = runs.begin()
        {
            let mut command = Command::new(program);
            match command.args(arguments).stdin(input(changes)?).spawn() {
                Ok(child) => running = Some(child),
                Err(error) => return Ok(not_started(command.as_std(), &error)),
            }
        }
        tokio::select! {
            // after Ctrl+C the command ends too, which must not begin another run
            biased;
            caught = catcher.next() => {
                pass_on(running.as_ref(), caught);
                break Ok(caught.exit());
            }
            Some(status) = async { Some(running.as_mut()?.wait().await) } => {
                running = None;
                let status = status?;
                if status.success() {
                    runs.succeeded();
                } else {
                    let name = shell_word(&program.to_string_lossy());
                    report!("{name} failed ({status}); it runs again after the next change");
                }
            }
            event = events.next() => match event {
                Some(Ok(event)) => runs.take(event),
                Some(Err(error)) => break Err(error.into()),
                None => break Ok(exit::OK),
            },
        }
    };
    drop(events);
    while let Some(child) = &mut running {
        tokio::select! {
            _ = child.wait() => break,
            caught = catcher.next() => pass_on(running.as_ref(), caught),
        }
    }
    ended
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

/// Also to what the command has started: a shell that a signal ends does not end what it runs.
fn pass_on(command: Option<&Child>, caught: Caught) {
    let id = command.and_then(|child| Pid::from_raw(child.id()?.try_into().ok()?));
    if let Some(id) = id.filter(|_| !caught.is_typed) {
        for process in [id].into_iter().chain(descendants(id)) {
            send(process, caught.number);
        }
    }
}
