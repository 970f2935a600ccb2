//! Runs the command of a lock, and passes signals on to it.
//!
//! A command may leave processes behind: a shell that is ended by a signal does not end what it runs. They
//! would go on without the lock, so this process becomes their parent, and waits for them as well.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, ErrorKind, IsTerminal},
    os::unix::process::ExitStatusExt,
    process::ExitStatus,
};

use ringmaster_ops::format::shell_word;
use rustix::{
    io::Errno,
    process::{
        Pid, Signal, WaitOptions, getpid, kill_process, set_child_subreaper, wait as wait_any,
    },
};
use tokio::process::Command;

use crate::{
    cli::args::{LOCK_VARIABLE, LockArgs},
    exit::Exit,
    output::report,
    signals::Signals,
};

/// What shells answer for a command that is missing, or cannot be executed.
const MISSING: i32 = 127;
const NOT_EXECUTABLE: i32 = 126;
const BY_SIGNAL: i32 = 128;

/// The exit code of a program that this signal has ended.
pub fn exit_by(signal: Signal) -> Exit {
    Exit::of_command(BY_SIGNAL + signal.as_raw())
}

/// Runs the command, and what it leaves behind, to the end, whatever signals arrive. Returns the exit code of
/// the command, as shells count it.
pub async fn run(args: &LockArgs, stops: &mut Signals) -> io::Result<Exit> {
    let Some((program, words)) = args.command.split_first() else {
        return Ok(crate::exit::USAGE);
    };
    set_child_subreaper(Some(getpid()))?;
    let mut command = Command::new(program);
    command.args(words).env(LOCK_VARIABLE, &args.name);
    let mut child = match command.spawn() {
        Ok(child) => child,
        Err(error) => {
            let name = shell_word(&program.to_string_lossy());
            report!("cannot run {name}: {error}");
            let is_missing = error.kind() == ErrorKind::NotFound;
            let code = if is_missing { MISSING } else { NOT_EXECUTABLE };
            return Ok(Exit::of_command(code));
        }
    };
    let mut passed = None;
    let ended = loop {
        tokio::select! {
            ended = child.wait() => break ended?,
            signal = stops.next() => {
                pass_on(child.id(), signal);
                passed = Some(signal);
            }
        }
    };
    left_behind(&args.name, passed, stops).await?;
    Ok(exit_of(ended))
}

/// Waits for the processes that the ended command has left behind. `passed`: the signal that it got last.
async fn left_behind(
    lock: &str,
    mut passed: Option<Signal>,
    stops: &mut Signals,
) -> io::Result<()> {
    let mut ended = Signals::of(&[Signal::CHILD])?;
    let mut known = BTreeSet::new();
    loop {
        loop {
            match wait_any(WaitOptions::NOHANG) {
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(Errno::CHILD) => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
        let children = children();
        for child in children.difference(&known) {
            let name = fs::read_to_string(format!("/proc/{child}/comm")).unwrap_or_default();
            report!(
                "the command has ended, but not its process {child} ({}); {} stays locked until then",
                name.trim_end(),
                shell_word(lock)
            );
            if let Some(signal) = passed {
                pass_on(Some(*child), signal);
            }
        }
        known = children;
        tokio::select! {
            _ = ended.next() => {}
            signal = stops.next() => {
                passed = Some(signal);
                for child in &known {
                    pass_on(Some(*child), signal);
                }
            }
        }
    }
}

fn children() -> BTreeSet<u32> {
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten();
    let lists = threads
        .flatten()
        .map(|thread| thread.path().join("children"));
    let lists: String = lists.flat_map(fs::read_to_string).collect();
    let ids = lists.split_whitespace();
    ids.filter_map(|id| id.parse().ok()).collect()
}

fn exit_of(status: ExitStatus) -> Exit {
    let by_signal = status.signal().map(|signal| BY_SIGNAL + signal);
    Exit::of_command(status.code().or(by_signal).unwrap_or(1))
}

fn pass_on(process: Option<u32>, signal: Signal) {
    // Ctrl+C has reached the command already
    let has_it = signal == Signal::INT && io::stdin().is_terminal();
    let id = process.and_then(|id| i32::try_from(id).ok());
    if let Some(pid) = id.and_then(Pid::from_raw).filter(|_| !has_it) {
        // fails only if it has just ended
        let _ = kill_process(pid, signal);
    }
}
