//! What the exit codes mean. Scripts rely on them; they are listed in `--help`.
use std::fmt;

use ringmaster_client::{Error as ClientError, ErrorKind};

/// An exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exit(u8);

/// Done, and well.
pub const OK: Exit = Exit(0);
/// The cluster is not well, a check failed, or the operation did, or nobody knows whether it took
/// effect.
pub const FAILED: Exit = Exit(1);
/// The command line makes no sense; clap exits with it as well.
pub const USAGE: Exit = Exit(2);
/// No endpoint answered, or the cluster cannot serve a read; nothing was done.
pub const UNREACHABLE: Exit = Exit(3);
/// A precondition does not hold; nothing was done.
pub const REFUSED: Exit = Exit(4);
/// `sync --check` has found a difference.
pub const DRIFT: Exit = Exit(5);
/// Ctrl-C, as shells count it.
pub const INTERRUPTED: Exit = Exit(130);

/// The exit code of a request that failed.
pub fn of(error: &ClientError) -> Exit {
    match (error.kind(), error.status()) {
        _ if error.is_foreign() => REFUSED,
        (ErrorKind::Unreachable | ErrorKind::InvalidResponse, _) => UNREACHABLE,
        (ErrorKind::InvalidInput, _) | (ErrorKind::Refused, Some(400 | 413)) => USAGE,
        (ErrorKind::Refused, Some(404 | 500 | 503 | 504)) => FAILED,
        (ErrorKind::Refused, _) => REFUSED,
        _ => FAILED,
    }
}

/// The exit code of an answer that reports whether all is well.
pub fn ok_if(is_well: bool) -> Exit {
    if is_well { OK } else { FAILED }
}

impl Exit {
    /// That of a command which this program has run.
    pub fn of_command(code: i32) -> Self {
        Self(u8::try_from(code).unwrap_or(FAILED.0))
    }

    /// That of a process that this signal has ended.
    pub fn of_signal(number: i32) -> Self {
        Self::of_command(128 + number)
    }

    /// That of a process that has exited with `code` or was ended by `signal`, as shells count it.
    pub fn of_process(code: Option<i32>, signal: Option<i32>) -> Self {
        let exit = code.map(Self::of_command).or(signal.map(Self::of_signal));
        exit.unwrap_or(FAILED)
    }
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "exit status: {}", self.0)
    }
}

impl From<Exit> for std::process::ExitCode {
    fn from(exit: Exit) -> Self {
        exit.0.into()
    }
}
