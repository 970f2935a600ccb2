//! Runs the command of a lock below a [`supervisor`], and passes signals on to it.
//!
//! The command shares the process group of this process. So it can read the terminal, and Ctrl+Z stops both.

use std::{io, os::unix::process::ExitStatusExt, pin::pin};

use futures_util::{
    FutureExt,
    future::{FusedFuture, OptionFuture},
};
use ringmaster_client::Lock;
use ringmaster_ops::{format::shell_word, lock::expiring::Expiring};
use rustix::process::{Pid, Signal, getpgid, getpgrp, getpid, set_child_subreaper};
use tokio::{process::Command, task::block_in_place};

use super::{guard::Reporter, supervisor};
use crate::{
    cli::{
        args::LockArgs,
        relay::{Catcher, Caught, children, descendants, send},
    },
    exit::Exit,
    output::report,
    signals::Signals,
};

/// Runs the command, and what it leaves behind, to the end, whatever signals arrive. Returns the exit code of
/// the command, as shells count it.
pub async fn run(
    args: &LockArgs,
    renewing: Option<(&Lock, Expiring)>,
    catcher: &mut Catcher,
) -> io::Result<Exit> {
    // of the shell that became this process, such as the `tee` of `> >(tee log)`
    let inherited = children(getpid());
    set_child_subreaper(Some(getpid()))?;
    // if the parent has left it ignored, the system would discard the exit code
    let _caught = Signals::of(&[Signal::CHILD])?;
    let mut continued = Signals::of(&[Signal::CONT])?;
    let reporter = renewing.map(|(lock, expiring)| Reporter::new(lock, expiring));
    let reporter = reporter.transpose()?;
    let mut child = Command::from(supervisor::command(args, reporter.as_ref())).spawn()?;
    let mut lost = pin!(OptionFuture::from(
        reporter.as_ref().map(|r| r.until_lost().fuse())
    ));
    let id = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
    let ended = loop {
        tokio::select! {
            ended = child.wait() => break ended,
            Some(lost) = &mut lost, if !lost.is_terminated() => {
                report!("{}: {lost}; stopping the command", shell_word(&args.name));
            }
            caught = catcher.next() => {
                if let Some(supervisor) = id {
                    pass_on(supervisor, caught);
                }
            }
            // Ctrl+Z has stopped all of them, but `kill -CONT` names one
            signal = continued.next() => {
                for process in descendants(getpid()) {
                    send(process, signal.as_raw());
                }
            }
        }
    };
    let ended = ended?;
    if ended.signal().is_some() {
        block_in_place(|| supervisor::kill_children(&inherited));
    }
    Ok(Exit::of_process(ended.code(), ended.signal()))
}

fn pass_on(supervisor: Pid, caught: Caught) {
    if !caught.is_typed {
        return send(supervisor, caught.number);
    }
    // Many programs take a second Ctrl+C as the order to skip their cleanup.
    for process in children(supervisor) {
        if getpgid(Some(process)) != Ok(getpgrp()) {
            send(process, caught.number);
        }
    }
}
