//! Why a verb ended without its answer. Only this file turns an error into messages and an exit code.

use std::{fmt::Display, io, process::ExitCode};

use ringmaster_client::{Error as ClientError, Outcome};
use ringmaster_data::{bulk, plan::Outdated};
use ringmaster_ops::{cluster::release::Unsupported, operations::procedure::Refusal, setup};

use crate::{
    exit::{self, Exit},
    output::{self, report},
};

pub type Result<T, E = CliError> = std::result::Result<T, E>;

#[derive(Debug)]
pub enum CliError {
    /// A request that changes nothing has failed.
    Read(ClientError),
    /// A write of a key has failed, and may be stored.
    Write(ClientError),
    /// An order has failed, and may have taken effect.
    Order(ClientError),
    /// The verb has chosen the exit code and the message.
    Stopped(Exit, String),
    /// A refusal, with the commands among which the operator can choose.
    Choose(String, Vec<String>),
    /// A command line that a retry would read differently, with the commands that it may mean.
    Ambiguous(String, Vec<String>),
    Other(anyhow::Error),
}

impl CliError {
    pub fn usage(why: impl Display) -> Self {
        Self::Stopped(exit::USAGE, why.to_string())
    }

    /// A precondition does not hold; nothing was done.
    pub fn refused(why: impl Display) -> Self {
        Self::Stopped(exit::REFUSED, format!("refused: {why}"))
    }

    /// The error of a command that writes the files of nodes.
    pub fn of_setup(error: anyhow::Error) -> Self {
        if error.is::<setup::Refused>() {
            Self::refused(error)
        } else {
            Self::Other(error)
        }
    }

    /// The error of a command that changes many keys.
    pub fn of_bulk(error: anyhow::Error) -> Self {
        if error.is::<bulk::Refused>() || error.is::<Outdated>() || error.is::<Unsupported>() {
            Self::refused(format!("{error:#}"))
        } else {
            Self::Other(error)
        }
    }

    /// Gives a read that the cluster cannot serve the exit code of an unreachable one.
    pub fn of_outage(self) -> Self {
        let is_outage =
            |error: &ClientError| error.is_temporary() && exit::of(error) != exit::REFUSED;
        match self {
            Self::Read(error) if is_outage(&error) => {
                Self::Stopped(exit::UNREACHABLE, error.to_string())
            }
            Self::Other(error)
                if error
                    .chain()
                    .filter_map(|cause| cause.downcast_ref())
                    .any(is_outage) =>
            {
                Self::Stopped(exit::UNREACHABLE, format!("{error:#}"))
            }
            other => other,
        }
    }

    pub fn failed(why: impl Display) -> Self {
        Self::Stopped(exit::FAILED, why.to_string())
    }

    pub fn interrupted() -> Self {
        Self::Stopped(exit::INTERRUPTED, "interrupted".to_owned())
    }

    /// Prints the error on standard error.
    pub fn report(self) -> Exit {
        const REPEAT_ORDER: &str = "check `ringmaster status` before you repeat the order";
        match self {
            Self::Read(error) => {
                report!("{error}");
                exit::of(&error)
            }
            Self::Write(error) => report_change(
                &error,
                "read the key before you write it again",
                "resolve the siblings before you write it again",
            ),
            Self::Order(error) => report_change(&error, REPEAT_ORDER, REPEAT_ORDER),
            Self::Stopped(exit, why) => {
                report!("{why}");
                exit
            }
            Self::Choose(why, commands) => {
                offer(&format!("refused: {why}"), &commands, exit::REFUSED)
            }
            Self::Ambiguous(why, commands) => offer(&why, &commands, exit::USAGE),
            Self::Other(error) => {
                report!("{error:#}");
                match error.downcast_ref::<ClientError>() {
                    Some(cause) if cause.was_not_sent() => exit::UNREACHABLE,
                    _ => exit::FAILED,
                }
            }
        }
    }
}

fn offer(why: &str, commands: &[String], exit: Exit) -> Exit {
    report!("{why}");
    for command in commands {
        output::to_stderr(format_args!("  {command}"));
    }
    exit
}

/// The exit code is that of a refusal or of an unreachable cluster only if the request had no effect.
fn report_change(error: &ClientError, if_unknown: &str, if_stored: &str) -> Exit {
    report!("{error}");
    match error.outcome() {
        Outcome::NotStored => return exit::of(error),
        Outcome::Stored => report!("outcome: it took effect; {if_stored}"),
        Outcome::Unknown => report!("outcome: unknown, it may have taken effect; {if_unknown}"),
    }
    exit::FAILED
}

/// The exit code of a verb, after its error is reported.
pub fn exit_of(result: Result<Exit>) -> Exit {
    result.unwrap_or_else(CliError::report)
}

/// Also reports an answer that was cut off; `changes` if the verb changes a cluster.
pub fn end(result: Result<Exit>, changes: bool) -> ExitCode {
    let exit = exit_of(result);
    let Some(why) = output::cut_off() else {
        return exit.into();
    };
    report!("cannot write the whole answer to standard output: {why}");
    if exit != exit::OK {
        return exit.into();
    }
    if changes {
        report!("outcome: it took effect");
    }
    exit::FAILED.into()
}

impl From<ClientError> for CliError {
    fn from(error: ClientError) -> Self {
        Self::Read(error)
    }
}

impl From<Refusal> for CliError {
    fn from(refusal: Refusal) -> Self {
        Self::refused(refusal)
    }
}

impl From<anyhow::Error> for CliError {
    fn from(error: anyhow::Error) -> Self {
        Self::Other(error)
    }
}

impl From<io::Error> for CliError {
    fn from(error: io::Error) -> Self {
        Self::Other(error.into())
    }
}
