//! The process between `lock` or `watch`, its holder, and their command.
//!
//! No process can act on its own `kill -9`, so there are two. Both adopt orphans, and each kills the command's
//! processes when the other one dies. For a lock that expires, the supervisor is also the [`Guard`].

pub mod guard;
mod processes;
pub mod relay;

use std::{
    collections::HashSet,
    env,
    ffi::{OsStr, OsString},
    fs,
    io::{self, ErrorKind},
    os::unix::process::CommandExt,
    path::Path,
    process::{Command, ExitCode},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use ringmaster_ops::format::shell_word;
use rustix::{
    io::Errno,
    process::{
        Pid, Signal, WaitOptions, WaitStatus, getpid, getppid, set_child_subreaper,
        set_parent_process_death_signal, setsid, wait,
    },
};
use signal_hook::iterator::Signals;
use vmm_sys_util::signal::unblock_signal;

use self::{
    guard::{Guard, Stop},
    processes::{children, descendants, kill_children, send},
};
use crate::{
    cli::{args::LOCK_VARIABLE, error::end},
    exit::{self, Exit},
    output::report,
    signals,
};

/// Also works after an upgrade has replaced the file.
const THIS_PROGRAM: &str = "/proc/self/exe";
/// Requests to end. Other signals may mean something else to the command.
const TERMINATING: [Signal; 4] = [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM];
/// To a supervisor: the next signal is from its holder. To a holder: the command cannot be started.
/// A process that does not expect this signal ignores it.
const NOTICE: Signal = Signal::URG;
/// What shells return for a command that is missing, or cannot be executed.
const MISSING: i32 = 127;
const NOT_EXECUTABLE: i32 = 126;

/// What this binary does in a helper process.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Supervises a command until all that it has started has ended.
    Lock,
    /// The same with a [`Guard`], whose pipe is the argument before the command.
    Guard,
    /// Supervises a command that may leave a daemon behind. A signal goes to all its processes.
    Watch,
    /// Becomes the command.
    Start,
    /// See [`relay`].
    Witness,
}

impl Role {
    /// The first word of the command line. It lacks the binary's name, so that `pkill -9 ringmaster` spares the process.
    fn name(self) -> &'static str {
        match self {
            Self::Lock => "lock-supervisor",
            Self::Guard => "lock-guard",
            Self::Watch => "watch-supervisor",
            Self::Start => "command-start",
            Self::Witness => "signal-witness",
        }
    }

    /// Starts a helper of this process.
    pub fn command(self) -> Command {
        let started_as = env::args_os().next();
        let without_proc = started_as.filter(|_| !Path::new(THIS_PROGRAM).exists());
        self.command_of(&without_proc.unwrap_or(THIS_PROGRAM.into()), getpid())
    }

    fn command_of(self, binary: &OsStr, holder: Pid) -> Command {
        let mut command = Command::new(binary);
        let ids = [holder, getpid()].map(|id| id.to_string());
        command.arg0(self.name()).arg(binary).args(ids);
        command
    }
}

/// `None` unless this process was started by [`Role::command`].
pub fn run_if_started() -> Option<ExitCode> {
    let mut words = env::args_os();
    let name = words.next()?;
    let roles = [
        Role::Lock,
        Role::Guard,
        Role::Watch,
        Role::Start,
        Role::Witness,
    ];
    let role = roles.into_iter().find(|role| name == role.name())?;
    let binary = words.next()?;
    let mut id = || Pid::from_raw(words.next()?.to_str()?.parse().ok()?);
    let (holder, parent) = (id()?, id()?);
    let ended = match role {
        Role::Witness => io::read_to_string(io::stdin()).map(|_| exit::OK),
        Role::Start => become_command(holder, parent, &words.next()?, words),
        Role::Lock | Role::Guard | Role::Watch => {
            let pipe = (role == Role::Guard).then(|| words.next()).flatten();
            let mut start = Role::Start.command_of(&binary, holder);
            supervise(role, holder, start.args(words), pipe.as_deref())
        }
    };
    Some(end(ended.map_err(Into::into), false))
}

/// The parent-death signal outlasts `exec`. So the command dies even if holder and supervisor are killed at once.
/// Unlike `spawn`, `exec` runs a script without `#!`.
fn become_command(
    holder: Pid,
    supervisor: Pid,
    program: &OsStr,
    arguments: impl Iterator<Item = OsString>,
) -> io::Result<Exit> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    if getppid() != Some(supervisor) {
        return Ok(exit::FAILED);
    }
    let error = Command::new(program).args(arguments).exec();
    send(holder, NOTICE.as_raw());
    report!(
        "cannot run {}: {error}",
        shell_word(&program.to_string_lossy())
    );
    let is_missing = error.kind() == ErrorKind::NotFound;
    Ok(Exit::of_command(if is_missing {
        MISSING
    } else {
        NOT_EXECUTABLE
    }))
}

/// Returns the exit code of the command, as shells count it.
fn supervise(
    role: Role,
    holder: Pid,
    start: &mut Command,
    pipe: Option<&OsStr>,
) -> io::Result<Exit> {
    let lock = shell_word(&env::var(LOCK_VARIABLE).unwrap_or_default());
    let mut inbox = Inbox::new(holder)?;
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
    let mut family = Family::new(role, Pid::from_child(&start.spawn()?));
    // The command stays in the holder's process group, and keeps the terminal. Signals for that group must not
    // stop or kill the supervisor.
    let _ = setsid();
    // only now, so that the command inherits the holder's signal mask
    for signal in [Signal::CHILD, NOTICE] {
        let _ = unblock_signal(signal.as_raw());
    }
    // the group may have got these before the command existed
    for number in inbox.take(false).0 {
        family.pass_on(number);
    }
    loop {
        if is_orphan() || stop() == Some(Stop::HolderKilled) {
            family.pass_on(Signal::KILL.as_raw());
            kill_children(&[]);
            let killed = "was killed, and so was its command";
            match role {
                Role::Lock => report!("the holder of {lock} {killed}; the lock remains"),
                Role::Guard => report!("the holder of {lock} {killed}; the lock expires"),
                _ => report!("the watch {killed}"),
            }
            return Ok(exit::FAILED);
        }
        match (family.reap()?, stop()) {
            (Some(exit), None) => {
                inbox.take(false);
                return Ok(exit);
            }
            (Some(_), Some(Stop::LockLost)) => {
                report!("{lock} was lost, so its command was stopped");
                return Ok(exit::FAILED);
            }
            (_, Some(Stop::HolderKilled)) => continue,
            (None, _) => {}
        }
        if let Some(guard) = &guard {
            guard.set_command(family.running());
        }
        for id in family.adopt().into_iter().filter(|_| stop().is_none()) {
            let name = fs::read_to_string(format!("/proc/{id}/comm")).unwrap_or_default();
            let left = format!(
                "the command has ended, but not its process {id} ({})",
                name.trim_end()
            );
            match role {
                Role::Watch => report!("{left}; waiting for it"),
                _ => report!("{left}; {lock} stays locked until then"),
            }
        }
        if let (numbers, true) = inbox.take(true) {
            for number in numbers {
                family.pass_on(number);
            }
        }
    }
}

/// The signals of a supervisor. Only the holder knows whether the command has got a signal too.
struct Inbox {
    holder: Pid,
    signals: Signals,
    has_notice: Arc<AtomicBool>,
}

impl Inbox {
    fn new(holder: Pid) -> io::Result<Self> {
        let has_notice = Arc::default();
        signal_hook::flag::register(NOTICE.as_raw(), Arc::clone(&has_notice))?;
        let signals = Signals::new(signals::endings())?;
        signals.add_signal(Signal::CHILD.as_raw())?;
        Ok(Self {
            holder,
            signals,
            has_notice,
        })
    }

    /// The signals that have arrived, and whether the holder sent them. Others, such as `kill $PPID`, go to the holder.
    fn take(&mut self, should_wait: bool) -> (Vec<i32>, bool) {
        let arrived = if should_wait {
            self.signals.wait()
        } else {
            self.signals.pending()
        };
        let numbers: Vec<i32> = arrived.filter(|&n| n != Signal::CHILD.as_raw()).collect();
        let is_from_holder = !numbers.is_empty() && self.has_notice.swap(false, Ordering::SeqCst);
        if !is_from_holder && getppid() == Some(self.holder) {
            for &number in &numbers {
                send(self.holder, number);
            }
        }
        (numbers, is_from_holder)
    }
}

/// The command, and the processes that it leaves behind: a shell that a signal ends does not end what it runs.
struct Family {
    role: Role,
    command: Pid,
    ended: Option<WaitStatus>,
    /// The children that get signals.
    recipients: HashSet<Pid>,
    last_signal: Option<i32>,
}

impl Family {
    fn new(role: Role, command: Pid) -> Self {
        Self {
            role,
            command,
            ended: None,
            recipients: HashSet::from([command]),
            last_signal: None,
        }
    }

    fn running(&self) -> Option<Pid> {
        self.ended.is_none().then_some(self.command)
    }

    /// The exit code of the command, once no process is left to wait for.
    fn reap(&mut self) -> io::Result<Option<Exit>> {
        let may_leave_daemons = self.role == Role::Watch && self.last_signal.is_none();
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((process, status))) => {
                    self.recipients.remove(&process);
                    if process == self.command {
                        self.ended.get_or_insert(status);
                    }
                }
                Ok(None) if !may_leave_daemons => return Ok(None),
                Ok(None) | Err(Errno::CHILD) => {
                    let exit =
                        |s: WaitStatus| Exit::of_process(s.exit_status(), s.terminating_signal());
                    return Ok(self.ended.map(exit));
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
        if let Some(number) = self.last_signal.filter(has_ended_it)
            && self.role != Role::Watch
        {
            for &process in &new {
                send(process, number);
            }
        }
        new
    }

    fn pass_on(&mut self, number: i32) {
        self.last_signal = Some(number);
        let recipients = match self.role {
            Role::Watch => descendants(self.running()),
            _ => self.recipients.iter().copied().collect(),
        };
        for process in recipients {
            send(process, number);
        }
    }
}
