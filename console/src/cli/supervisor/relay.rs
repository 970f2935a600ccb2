//! The side of `lock` and `watch`: starts a supervisor, and makes each signal reach the command once.
//!
//! The command shares the process group of this process. So it can read the terminal, and Ctrl+Z stops both.
//! A signal for that group must not be passed on, but looks the same as one for this process alone.
//! A witness tells them apart: an idle process in the group, which dies by any signal that the group gets.

use std::{
    io,
    process::{Child, Command, Stdio},
    time::Duration,
};

use rustix::process::{
    Pid, Resource, Rlimit, Signal, WaitOptions, getpid, prlimit, set_child_subreaper, wait, waitpid,
};
use tokio::time::{Instant, sleep_until};
use vmm_sys_util::signal::{block_signal, unblock_signal};

use super::{
    NOTICE, Role,
    processes::{children, is_in_this_group, kill_children, own_children, send, trees},
};
use crate::{
    exit::Exit,
    signals::{self, Signals},
};

/// A signal waits this long for its copies: `timeout` and systemd signal this process first, and then the others.
const HOLD: Duration = Duration::from_millis(100);

pub enum Event {
    /// One that would have ended this process.
    Signal(i32),
    /// The exit code of the command, as shells count it.
    Ended(Exit),
    /// The supervisor has reported why.
    NotStarted(Exit),
}

/// Catches signals from its creation on. It also reaps all children, as the first process of a container must.
pub struct Relay {
    endings: Signals,
    others: Signals,
    run: Option<Run>,
}

impl Relay {
    pub fn new() -> io::Result<Self> {
        let others = [NOTICE, Signal::CHILD, Signal::CONT];
        // in a worker thread, so that the command inherits the signal mask of this process
        tokio::spawn(async move { others.map(|signal| unblock_signal(signal.as_raw()).is_ok()) });
        Ok(Self {
            endings: Signals::numbered(signals::endings())?,
            others: Signals::of(&others)?,
            run: None,
        })
    }

    pub fn is_running(&self) -> bool {
        self.run.is_some()
    }

    /// `supervisor` is a [`Role::command`].
    pub fn start(&mut self, mut supervisor: Command) -> io::Result<()> {
        set_child_subreaper(Some(getpid()))?;
        self.run = Some(Run {
            earlier: own_children(),
            supervisor: Pid::from_child(&supervisor.spawn()?),
            witness: start_witness(),
            has_started: true,
            caught: Vec::new(),
            witnessed: Vec::new(),
            due: None,
        });
        Ok(())
    }

    /// Signals are passed on only while this is awaited. Cancelling it loses nothing.
    pub async fn next(&mut self) -> Event {
        loop {
            let due = self.run.as_ref().and_then(|run| run.due);
            tokio::select! {
                // Ctrl+C also ends the command, and must be seen first
                biased;
                number = self.endings.next() => {
                    if let Some(run) = &mut self.run && !run.caught.contains(&number) {
                        run.caught.push(number);
                        run.due.get_or_insert(Instant::now() + HOLD);
                    }
                    return Event::Signal(number);
                }
                number = self.others.next() => match (Signal::from_named_raw(number), &mut self.run) {
                    (Some(NOTICE), Some(run)) => run.has_started = false,
                    // Ctrl+Z has stopped all of them, but `kill -CONT` names one
                    (Some(Signal::CONT), Some(run)) => {
                        for process in trees([run.supervisor]) {
                            send(process, number);
                        }
                    }
                    _ => if let Some(ended) = self.reap() {
                        return ended;
                    }
                },
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    self.run.iter_mut().for_each(Run::pass_on);
                }
            }
        }
    }

    /// The next signal, while no command runs.
    pub async fn signal(&mut self) -> i32 {
        loop {
            if let Event::Signal(number) = self.next().await {
                return number;
            }
        }
    }

    fn reap(&mut self) -> Option<Event> {
        let mut ended = None;
        while let Ok(Some((child, status))) = wait(WaitOptions::NOHANG) {
            let signal = status.terminating_signal();
            if let Some(run) = self.run.take_if(|run| run.supervisor == child) {
                if signal.is_some() {
                    kill_children(&run.earlier);
                }
                let exit = Exit::of_process(status.exit_status(), signal);
                ended = Some(if run.has_started {
                    Event::Ended(exit)
                } else {
                    Event::NotStarted(exit)
                });
            } else if let Some(run) = &mut self.run
                && run
                    .witness
                    .take_if(|w| Pid::from_child(w) == child)
                    .is_some()
                && let Some(number) = signal.filter(|number| !run.witnessed.contains(number))
            {
                run.witnessed.push(number);
                run.due.get_or_insert(Instant::now() + HOLD);
                run.witness = start_witness();
            }
        }
        ended
    }
}

struct Run {
    /// Children that are not the command's, such as the `tee` of `> >(tee log)`.
    earlier: Vec<Pid>,
    supervisor: Pid,
    witness: Option<Child>,
    has_started: bool,
    /// The signals that this process got, and those that the witness got. Both are kept until `due`.
    caught: Vec<i32>,
    witnessed: Vec<i32>,
    due: Option<Instant>,
}

impl Run {
    fn pass_on(&mut self) {
        // On a busy machine the witness may not have died yet, so wait for its end.
        if let Some(witness) = std::mem::replace(&mut self.witness, start_witness()) {
            let id = Pid::from_child(&witness);
            drop(witness);
            send(id, Signal::CONT.as_raw());
            if let Ok(Some((_, status))) = waitpid(Some(id), WaitOptions::UNTRACED) {
                self.witnessed.extend(status.terminating_signal());
            }
        }
        for number in self.caught.drain(..) {
            if self.witnessed.contains(&number) {
                let all = children(self.supervisor).into_iter();
                all.filter(|&process| !is_in_this_group(process))
                    .for_each(|process| send(process, number));
            } else {
                send(self.supervisor, NOTICE.as_raw());
                send(self.supervisor, number);
            }
        }
        self.witnessed.clear();
        self.due = None;
    }
}

/// It ends with its standard input. `cat` is preferred because `kill $(pidof ringmaster)` spares it, as it spares the command.
fn start_witness() -> Option<Child> {
    let start = |mut command: Command| {
        let command = command.stdin(Stdio::piped()).stdout(Stdio::null());
        command.stderr(Stdio::null()).spawn().ok()
    };
    // If Ctrl+Z stopped the child before its `exec`, this process could neither stop nor continue.
    let stop = Signal::TSTP.as_raw();
    let blocked = block_signal(stop);
    let witness = start(Command::new("/bin/cat")).or_else(|| start(Role::Witness.command()));
    let _ = blocked.and_then(|()| unblock_signal(stop));
    let witness = witness?;
    // unlike 0, a limit of 1 also stops a core dump into a pipe
    let (current, maximum) = (Some(1), Some(1));
    let id = Some(Pid::from_child(&witness));
    let _ = prlimit(id, Resource::Core, Rlimit { current, maximum });
    Some(witness)
}
