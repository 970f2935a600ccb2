//! For verbs that run a command: catches the signals that would end them, and sends signals to the processes below them.

use std::{
    fs,
    io::{self, ErrorKind},
    process::{Command, Stdio},
    thread,
};

use ringmaster_ops::format::shell_word;
use rustix::process::{Pid, Signal, kill_process};
use signal_hook::iterator::{SignalsInfo, exfiltrator::WithRawSiginfo};
use tokio::sync::mpsc;

use crate::{exit::Exit, output::report, signals};

/// Beyond [`signals::STOPS`]. SIGSEGV, SIGBUS, SIGILL and SIGFPE are missing: a process cannot continue after its own fault.
const RARE: [Signal; 10] = [
    Signal::TRAP,
    Signal::ABORT,
    Signal::STKFLT,
    Signal::XCPU,
    Signal::XFSZ,
    Signal::VTALARM,
    Signal::PROF,
    Signal::IO,
    Signal::POWER,
    Signal::SYS,
];
/// C libraries reserve the real-time signals below these.
const REAL_TIME: std::ops::RangeInclusive<i32> = 34..=64;
/// `si_code` of a signal that no process has sent.
const SI_KERNEL: i32 = 0x80;
/// What shells answer for a command that is missing, or cannot be executed.
const MISSING: i32 = 127;
const NOT_EXECUTABLE: i32 = 126;

/// The numbers of the signals to catch.
pub fn ending() -> Vec<i32> {
    let named = signals::STOPS.into_iter().chain(RARE).map(Signal::as_raw);
    signals::wanted(named.chain(REAL_TIME))
}

#[derive(Debug, Clone, Copy)]
pub struct Caught {
    pub number: i32,
    /// Ctrl+C or Ctrl+\, which the terminal has sent to the whole process group.
    pub is_typed: bool,
}

impl Caught {
    /// That of a process which this signal has ended.
    pub fn exit(self) -> Exit {
        Exit::of_process(None, Some(self.number))
    }
}

/// Catches [`ending`] from its creation on.
pub struct Catcher(mpsc::UnboundedReceiver<Caught>);

impl Catcher {
    pub fn start() -> io::Result<Self> {
        let mut signals = SignalsInfo::<WithRawSiginfo>::new(ending())?;
        let (sender, receiver) = mpsc::unbounded_channel();
        let typed = [Signal::INT, Signal::QUIT].map(Signal::as_raw);
        let catch = move || {
            for info in signals.forever() {
                let number = info.si_signo;
                let is_typed = info.si_code == SI_KERNEL && typed.contains(&number);
                // the receiver is dropped only when the process ends
                let _ = sender.send(Caught { number, is_typed });
            }
        };
        thread::Builder::new()
            .name("signals".to_owned())
            .spawn(catch)?;
        Ok(Self(receiver))
    }

    pub async fn next(&mut self) -> Caught {
        match self.0.recv().await {
            Some(caught) => caught,
            None => std::future::pending().await,
        }
    }
}

/// Reports why the command could not be started.
pub fn not_started(command: &Command, error: &io::Error) -> Exit {
    let name = shell_word(&command.get_program().to_string_lossy());
    report!("cannot run {name}: {error}");
    let is_missing = error.kind() == ErrorKind::NotFound;
    Exit::of_command(if is_missing { MISSING } else { NOT_EXECUTABLE })
}

/// Has no effect on a process that has just ended, or that belongs to another user.
pub fn send(process: Pid, number: i32) {
    if let Some(signal) = Signal::from_named_raw(number) {
        let _ = kill_process(process, signal);
    } else {
        // rustix can name a real-time signal only in `unsafe` code
        let kill = format!("kill -{number} {}", process.as_raw_nonzero());
        let mut shell = Command::new("/bin/sh");
        let _ = shell.args(["-c", &kill]).stderr(Stdio::null()).status();
    }
}

pub fn children(parent: Pid) -> Vec<Pid> {
    let threads = fs::read_dir(format!("/proc/{}/task", parent.as_raw_nonzero()));
    let threads = threads.into_iter().flatten().flatten();
    let lists = threads.map(|thread| thread.path().join("children"));
    let lists: String = lists.flat_map(fs::read_to_string).collect();
    let ids = lists.split_whitespace();
    ids.filter_map(|id| Pid::from_raw(id.parse().ok()?))
        .collect()
}

/// Parents come before their children.
pub fn descendants(ancestor: Pid) -> Vec<Pid> {
    let mut found = children(ancestor);
    let mut next = 0;
    while let Some(&parent) = found.get(next) {
        found.extend(children(parent));
        next += 1;
    }
    found
}
