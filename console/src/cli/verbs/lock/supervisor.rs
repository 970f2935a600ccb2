//! The process between `lock` and its command. It ends when the command and all that the command has started have ended.
//!
//! No process can act on its own `kill -9`, so there are two. Both adopt orphans, and each kills the command's
//! processes when the other one dies. For a lock that expires, the supervisor is also the [`Guard`].

use std::{
    collections::HashSet,
    env,
    ffi::OsStr,
    fs, io,
    os::unix::process::CommandExt,
    path::Path,
    process::{Command, ExitCode},
};

use ringmaster_ops::format::shell_word;
use rustix::{
    io::Errno,
    process::{
        Pid, Signal, WaitOptions, WaitStatus, getpid, getppid, set_child_subreaper,
        set_parent_process_death_signal, setsid, wait, waitpid,
    },
};
use signal_hook::iterator::Signals;

use super::guard::{Guard, Reporter, Stop};
use crate::{
    cli::{
        args::{FENCE_VARIABLE, LOCK_VARIABLE, LockArgs},
        error::end,
        relay::{self, children, descendants, not_started, send},
    },
    exit::{self, Exit},
    output::report,
};

/// The first word of its command line. It lacks the program's name, so that `pkill -9 ringmaster` spares it.
const NAME: &str = "lock-supervisor";
/// The same for a supervisor with a [`Guard`].
const GUARD_NAME: &str = "lock-guard";
/// The same for the step that becomes the command of a guard.
const STEP_NAME: &str = "lock-command";
/// Also works after an upgrade has replaced the file.
const THIS_PROGRAM: &str = "/proc/self/exe";
/// Requests to end. Other signals may mean something else to the command.
const TERMINATING: [Signal; 4] = [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM];

/// Starts a supervisor of this process; with a `reporter`, one that is a guard.
pub fn command(args: &LockArgs, reporter: Option<&Reporter>) -> Command {
    let mut command = child_named(reporter.map_or(NAME, |_| GUARD_NAME));
    if let Some(reporter) = reporter {
        command.arg(reporter.pipe().to_string());
        command.env(FENCE_VARIABLE, reporter.fence().to_string());
    }
    command.args(&args.command).env(LOCK_VARIABLE, &args.name);
    command
}

/// This program under another name. Its first argument is its parent.
fn child_named(name: &str) -> Command {
    let started_as = env::args_os().next();
    let without_proc = started_as.filter(|_| !Path::new(THIS_PROGRAM).exists());
    let mut command = Command::new(without_proc.unwrap_or(THIS_PROGRAM.into()));
    command.arg0(name).arg(std::process::id().to_string());
    command
}

/// `None` unless this process was started by [`command`], or by its guard.
pub fn run_if_started() -> Option<ExitCode> {
    let mut words = env::args_os();
    let first = words.next()?;
    let name = [NAME, GUARD_NAME, STEP_NAME]
        .into_iter()
        .find(|name| first == *name)?;
    let parent = Pid::from_raw(words.next()?.to_str()?.parse().ok()?)?;
    let next = words.next()?;
    let (mut command, pipe) = match name {
        GUARD_NAME => (child_named(STEP_NAME), Some(next)),
        _ => (Command::new(next), None),
    };
    command.args(words);
    let ended = match name {
        STEP_NAME => become_command(parent, command),
        _ => supervise(parent, command, pipe.as_deref()),
    };
    Some(end(ended.map_err(Into::into), false))
}

/// The parent-death signal outlasts `exec`. So the command dies even if holder and guard are killed at once.
fn become_command(guard: Pid, mut command: Command) -> io::Result<Exit> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    if getppid() != Some(guard) {
        return Ok(exit::FAILED);
    }
    let error = command.exec();
    Ok(not_started(&command, &error))
}

/// Returns the exit code of the command, as shells count it.
fn supervise(holder: Pid, mut command: Command, pipe: Option<&OsStr>) -> io::Result<Exit> {
    let lock = shell_word(&env::var(LOCK_VARIABLE).unwrap_or_default());
    let mut signals = Signals::new(relay::ending())?;
    signals.add_signal(Signal::CHILD.as_raw())?;
    set_child_subreaper(Some(getpid()))?;
    set_parent_process_death_signal(Some(Signal::CHILD))?;
    let is_orphan = || getppid() != Some(holder);
    if is_orphan() {
        return Ok(exit::FAILED);
    }
    let guard = pipe.map(|pipe| Guard::start(holder, pipe)).transpose()?;
    let stop = || guard.as_ref().and_then(Guard::stop);
    if stop().is_some() {
        report!("{lock} was lost before its command could start; the command was not run");
        return Ok(exit::FAILED);
    }
    let first = match command.spawn() {
        Ok(child) => Pid::from_child(&child),
        Err(error) => return Ok(not_started(&command, &error)),
    };
    // The command stays in the holder's process group, and keeps the terminal. Signals for that group must not
    // stop or kill the supervisor.
    let _ = setsid();
    let mut family = Family::new(first);
    loop {
        if is_orphan() || stop() == Some(Stop::HolderKilled) {
            family.pass_on(Signal::KILL.as_raw());
            kill_children(&[]);
            let fate = if guard.is_some() {
                "expires"
            } else {
                "remains"
            };
            report!("the holder of {lock} was killed, and so was its command; the lock {fate}");
            return Ok(exit::FAILED);
        }
        match (family.reap()?, stop()) {
            (Some(exit), None) => return Ok(exit),
            (Some(_), Some(Stop::LockLost)) => {
                report!("{lock} was lost, so its command was stopped");
                return Ok(exit::FAILED);
            }
            (_, Some(Stop::HolderKilled)) => continue,
            (None, _) => {}
        }
        for process in family.adopt().into_iter().filter(|_| stop().is_none()) {
            let id = process.as_raw_nonzero();
            let name = fs::read_to_string(format!("/proc/{id}/comm")).unwrap_or_default();
            report!(
                "the command has ended, but not its process {id} ({}); {lock} stays locked until then",
                name.trim_end(),
            );
        }
        for number in signals.wait().filter(|&n| n != Signal::CHILD.as_raw()) {
            family.pass_on(number);
        }
    }
}

/// The command, and the processes that it leaves behind: a shell that a signal ends does not end what it runs.
struct Family {
    command: Pid,
    ended: Option<WaitStatus>,
    /// The children that get signals.
    recipients: HashSet<Pid>,
    last_signal: Option<i32>,
}

impl Family {
    fn new(command: Pid) -> Self {
        Self {
            command,
            ended: None,
            recipients: HashSet::from([command]),
            last_signal: None,
        }
    }

    /// The exit code of the command, once no process is left.
    fn reap(&mut self) -> io::Result<Option<Exit>> {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((process, status))) => {
                    self.recipients.remove(&process);
                    if process == self.command {
                        self.ended.get_or_insert(status);
                    }
                }
                Ok(None) => return Ok(None),
                Err(Errno::CHILD) => {
                    let by_signal = self.ended.and_then(WaitStatus::terminating_signal);
                    let code = self.ended.and_then(WaitStatus::exit_status);
                    return Ok(Some(Exit::of_process(code, by_signal)));
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Returns the processes that the ended command has newly left behind. They get the signal that ended it.
    fn adopt(&mut self) -> Vec<Pid> {
        let Some(ended) = self.ended else {
            return Vec::new();
        };
        let has_ended_it = |&number: &i32| {
            TERMINATING.map(Signal::as_raw).contains(&number)
                || ended.terminating_signal() == Some(number)
        };
        let mut new = children(getpid());
        new.retain(|&process| self.recipients.insert(process));
        if let Some(number) = self.last_signal.filter(has_ended_it) {
            for &process in &new {
                send(process, number);
            }
        }
        new
    }

    fn pass_on(&mut self, number: i32) {
        self.last_signal = Some(number);
        for &process in &self.recipients {
            send(process, number);
        }
    }
}

/// Returns when this process has no children but the `spared` ones. It must be a subreaper.
pub fn kill_children(spared: &[Pid]) {
    loop {
        let mut doomed = children(getpid());
        doomed.retain(|child| !spared.contains(child));
        if doomed.is_empty() {
            return;
        }
        // the whole tree at once, because a child of another user cannot be killed and may end late
        let below: Vec<Pid> = doomed.iter().copied().flat_map(descendants).collect();
        for &process in doomed.iter().chain(&below) {
            send(process, Signal::KILL.as_raw());
        }
        for child in doomed {
            let _ = waitpid(Some(child), WaitOptions::empty());
        }
    }
}
