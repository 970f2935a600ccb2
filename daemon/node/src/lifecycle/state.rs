//! The life cycle of a node: its states, and what each command, order, signal and timeout does in them. Pure.
//!
//! `docs/design/lifecycle.md` has the table. Guarantees:
//!
//! - A refused input changes nothing.
//! - A command stops the node only after [`preflight::restart`] has approved the next start, for the state in which the
//!   command takes effect. The approval ends with that shutdown.
//! - A stop or a failure is final. Any other shutdown ends in a new process, or in another start inside this one.

use ringd_base::{failpoints::broken, failure::Failure, lifecycle::facts::ProcessPhase};

use super::{
    judge::{Outcome, Verdict},
    preflight::{self, Changes, Check, RestartKind},
    start_report::Start,
    ticket::StandbyTicket,
};

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum State {
    Standby {
        ticket: StandbyTicket,
        /// It has the open store of the last generation, in a clean restart.
        has_store: bool,
    },
    Starting,
    Running,
    /// New requests wait for a clean restart.
    Quiesced {
        is_running: bool,
        /// As in [`Restart`].
        new_path: Option<String>,
    },
    Stopping(Cause),
}

/// Why the node shuts down.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Cause {
    Stop { why: String },
    Restart(Box<Restart>),
    Fail(Failure),
}

/// A shutdown after which the node starts again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Restart {
    pub why: String,
    pub standby: Option<StandbyTicket>,
    /// Seeds of the cluster to merge into.
    pub adopt: Option<Vec<String>>,
    /// The seeds of the command that has ended a standby.
    pub seeds: Option<Vec<String>>,
    /// The next generation begins inside this process, with the open store.
    pub keeps_process: bool,
    /// The start that the preflight has approved.
    approval: Option<(Start, RestartKind)>,
    /// The path of the approved data directory, if the current one has left its path.
    new_path: Option<String>,
    /// Of the approved start. The check after the shutdown does not judge again.
    verdict: Verdict,
    /// The approved start replaces its store with the data of the other replicas.
    pub re_replicates: bool,
}

#[derive(Debug, Clone)]
pub enum Input {
    Command(Command, Box<Situation>),
    Order(Order),
    /// The node has its cluster, and gossips.
    Started,
    LeaseEnded,
    /// The last check of the next start, after the shutdown.
    Checked(Box<Check>),
    ExecFailed(String),
}

/// From an operator or a timer. It may be refused.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Command {
    Restart {
        why: String,
    },
    /// Changes nothing.
    TestRestart,
    Merge {
        why: String,
        seeds: Vec<String>,
        /// The node waits after its removal, and so does not run.
        is_removed: bool,
    },
    Quiesce,
    /// Restart into standby; in standby, replace the ticket.
    Standby(StandbyTicket),
    /// Leave standby. `None`: with the configured seeds.
    Start {
        seeds: Option<Vec<String>>,
    },
    /// The hold time or the lease of this standby is over.
    Timeout(StandbyTicket),
}

/// What the node knows when a command arrives.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Situation {
    /// The command belongs to the procedure that has, or had, the lease.
    pub is_of_procedure: bool,
    pub changes: Changes,
    /// Present after [`Effect::Check`].
    pub check: Option<Check>,
}

/// From a signal or the node itself. It is never refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Order {
    Stop {
        why: String,
    },
    /// With `adopt`, the next process merges into the cluster of these seeds.
    Restart {
        why: String,
        adopt: Option<Vec<String>>,
    },
    Fail(Failure),
}

/// What the driver has to do after an input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    None,
    /// Check the next start, and give the command again with the result.
    Check,
    /// Nothing to do: a restart would be accepted. `moves_to` is as in [`Self::ShutDown`].
    Tested {
        moves_to: Option<String>,
    },
    HoldRequests,
    ReleaseRequests,
    Start {
        seeds: Option<Vec<String>>,
        /// Why the node starts without its changed settings.
        unapplied: Option<String>,
    },
    ShutDown {
        /// The new address of the node, if it leaves this one.
        moves_to: Option<String>,
    },
    /// The shutdown continues, but the node will not start again.
    CancelRestart {
        why: String,
        was_merge: bool,
    },
    Exec,
    /// Start inside the old process, with the old settings.
    StartAgain {
        why: String,
        /// Where the data directory is, if it has left its path.
        data_dir: Option<String>,
    },
    Exit,
}

/// A predicate, to follow the node's name; no full stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("is stopping already")]
    Stopping,
    #[error("is stopping: {0}")]
    StopsBecause(String),
    #[error("is not running and cannot be {0}")]
    NotRunning(&'static str),
    #[error("is not in standby and cannot be {0}")]
    NotInStandby(&'static str),
    #[error("holds requests only for a restart procedure that has its lease")]
    NoLease,
    #[error("keeps running: {0}")]
    KeepsRunning(String),
    #[error("stays in standby: {0}")]
    StaysInStandby(String),
}

const DIRECTORY_IS_GONE: &str = "its data directory was moved, replaced or deleted";

impl State {
    /// Of a new generation.
    pub fn new(ticket: Option<StandbyTicket>, has_store: bool) -> Self {
        ticket.map_or(Self::Starting, |ticket| Self::Standby { ticket, has_store })
    }

    pub fn phase(&self) -> ProcessPhase {
        match self {
            Self::Standby { .. } => ProcessPhase::Standby,
            Self::Starting
            | Self::Quiesced {
                is_running: false, ..
            } => ProcessPhase::Starting,
            Self::Running
            | Self::Quiesced {
                is_running: true, ..
            } => ProcessPhase::Running,
            Self::Stopping(_) => ProcessPhase::Stopping,
        }
    }

    /// Whether the next process [re-replicates](Restart::re_replicates) at once. The end of a standby decides again.
    pub fn re_replicates(&self) -> bool {
        matches!(self, Self::Stopping(Cause::Restart(restart)) if restart.re_replicates && restart.standby.is_none())
    }

    /// For a request that changes no state, but needs a running node. `verb`: what it would do to the node.
    pub fn require_running(&self, verb: &'static str) -> Result<(), Refusal> {
        let is_running = self.phase() == ProcessPhase::Running;
        is_running.then_some(()).ok_or(Refusal::NotRunning(verb))
    }

    pub fn require_standby(&self, verb: &'static str) -> Result<(), Refusal> {
        match self {
            Self::Standby { .. } => Ok(()),
            Self::Stopping(cause) => Err(Refusal::StopsBecause(cause.sentence())),
            _ => Err(Refusal::NotInStandby(verb)),
        }
    }

    pub fn on(&mut self, input: Input) -> Result<Effect, Refusal> {
        Ok(match input {
            Input::Command(command, situation) => return self.command(command, &situation),
            Input::Order(order) => self.order(order),
            Input::Started => {
                match self {
                    Self::Starting => *self = Self::Running,
                    Self::Quiesced { is_running, .. } => *is_running = true,
                    Self::Standby { .. } | Self::Running | Self::Stopping(_) => {}
                }
                Effect::None
            }
            Input::LeaseEnded => match *self {
                Self::Quiesced { is_running, .. } => {
                    *self = if is_running {
                        Self::Running
                    } else {
                        Self::Starting
                    };
                    Effect::ReleaseRequests
                }
                // a standby ends with its `Timeout`
                _ => Effect::None,
            },
            Input::Checked(check) => match self {
                Self::Stopping(Cause::Restart(restart)) => restart.checked(&check),
                _ => Effect::Exit,
            },
            Input::ExecFailed(why) => match self {
                Self::Stopping(Cause::Restart(restart)) if !broken("exec-fallback") => {
                    restart.start_again(why)
                }
                _ => Effect::Exit,
            },
        })
    }

    fn command(&mut self, command: Command, now: &Situation) -> Result<Effect, Refusal> {
        let because = |why| Restart {
            why,
            ..Restart::default()
        };
        let into_standby = |ticket: StandbyTicket| Restart {
            why: ticket.reason.clone(),
            standby: Some(ticket),
            ..Restart::default()
        };
        match (&mut *self, command) {
            (Self::Standby { ticket, .. }, Command::Timeout(over)) if *ticket == over => {
                self.time_out(now)
            }
            (_, Command::Timeout(_)) => Ok(Effect::None),
            (Self::Standby { .. }, Command::Start { seeds }) => {
                self.end_standby(RestartKind::StartCommand, seeds, now)
            }
            (_, Command::Start { .. }) => Err(Refusal::NotInStandby(
                "told to start; if its hold time is over, it has used its data directory again, and a copy is outdated",
            )),
            (Self::Stopping(_), _) => Err(Refusal::Stopping),

            (_, Command::Restart { why }) => self.restart(self.kind(now), now, because(why)),
            (_, Command::TestRestart) => {
                let approved = self.approve(self.kind(now), now)?;
                Ok(
                    approved.map_or(Effect::Check, |(check, next)| Effect::Tested {
                        moves_to: check.own.moves_to(next),
                    }),
                )
            }
            (
                _,
                Command::Merge {
                    why,
                    seeds,
                    is_removed,
                },
            ) => {
                if !is_removed {
                    self.require_running("merged into another cluster")?;
                }
                let merge = Restart {
                    adopt: Some(seeds),
                    ..because(why)
                };
                self.restart(RestartKind::Merge, now, merge)
            }

            (_, Command::Quiesce) if !now.is_of_procedure => Err(Refusal::NoLease),
            (Self::Standby { .. }, Command::Quiesce) => Ok(Effect::None),
            (_, Command::Quiesce) => {
                let Some((check, next)) = self.approve(RestartKind::Clean, now)? else {
                    return Ok(Effect::Check);
                };
                let is_running = self.phase() == ProcessPhase::Running;
                *self = Self::Quiesced {
                    is_running,
                    new_path: new_path(check, next),
                };
                Ok(Effect::HoldRequests)
            }

            (Self::Standby { ticket, .. }, Command::Standby(longer)) => {
                *ticket = longer;
                Ok(Effect::None)
            }
            // it has passed the preflight, and its clients are waiting
            (Self::Quiesced { .. }, Command::Standby(ticket)) => {
                let keeps_process = preflight::new_process(now.changes).is_none();
                let restart = Restart {
                    keeps_process,
                    new_path: self.new_path(),
                    ..into_standby(ticket)
                };
                *self = Self::Stopping(Cause::Restart(Box::new(restart)));
                Ok(Effect::ShutDown { moves_to: None })
            }
            (_, Command::Standby(ticket)) if now.is_of_procedure => {
                self.restart(RestartKind::Clean, now, into_standby(ticket))
            }
            (_, Command::Standby(ticket)) => {
                self.restart(RestartKind::IntoStandby, now, into_standby(ticket))
            }
        }
    }

    fn new_path(&self) -> Option<String> {
        match self {
            Self::Quiesced { new_path, .. } => new_path.clone(),
            _ => None,
        }
    }

    fn kind(&self, now: &Situation) -> RestartKind {
        match self {
            _ if now.is_of_procedure => RestartKind::Rolling,
            Self::Standby {
                has_store: false, ..
            } => RestartKind::FromStandby,
            _ => RestartKind::Single,
        }
    }

    /// The check with the start that it allows; `None` if the check has yet to run.
    fn approve<'a>(
        &self,
        kind: RestartKind,
        now: &'a Situation,
    ) -> Result<Option<(&'a Check, &'a Start)>, Refusal> {
        let Some(check) = &now.check else {
            return Ok(None);
        };
        match (preflight::restart(check, kind), self) {
            (Ok(next), _) => Ok(Some((check, next))),
            (Err(why), Self::Standby { .. }) => Err(Refusal::StaysInStandby(why)),
            (Err(why), _) => Err(Refusal::KeepsRunning(why)),
        }
    }

    fn restart(
        &mut self,
        kind: RestartKind,
        now: &Situation,
        mut restart: Restart,
    ) -> Result<Effect, Refusal> {
        let Some((check, next)) = self.approve(kind, now)? else {
            return Ok(Effect::Check);
        };
        restart.approve(check, next, kind);
        *self = Self::Stopping(Cause::Restart(Box::new(restart)));
        let moves_to = check.own.moves_to(next);
        Ok(Effect::ShutDown { moves_to })
    }

    /// Only a new process can apply what was changed during the standby.
    fn end_standby(
        &mut self,
        kind: RestartKind,
        seeds: Option<Vec<String>>,
        now: &Situation,
    ) -> Result<Effect, Refusal> {
        let has_store = matches!(
            self,
            Self::Standby {
                has_store: true,
                ..
            }
        );
        let Changes {
            settings,
            directory,
            ..
        } = now.changes;
        // a procedure does not expect a new process here, and clients are waiting
        let applies_settings = settings && !now.is_of_procedure && !broken("standby-settings");
        if has_store || !(applies_settings || directory) {
            *self = Self::Starting;
            return Ok(Effect::Start {
                seeds,
                unapplied: None,
            });
        }
        if now.is_of_procedure {
            return Err(Refusal::StaysInStandby(DIRECTORY_IS_GONE.to_owned()));
        }
        let why = "to apply what was changed during its standby".to_owned();
        let restart = Restart {
            why,
            seeds,
            ..Restart::default()
        };
        self.restart(kind, now, restart)
    }

    /// No operator can correct a mistake now. So the node starts with its old settings, if their data directory is there.
    fn time_out(&mut self, now: &Situation) -> Result<Effect, Refusal> {
        let now = Situation {
            // without its lease, the procedure cannot start the node any more
            is_of_procedure: now.is_of_procedure && !now.changes.directory,
            ..now.clone()
        };
        match self.end_standby(RestartKind::FromStandby, None, &now) {
            Err(Refusal::StaysInStandby(why)) if !now.changes.directory => {
                *self = Self::Starting;
                Ok(Effect::Start {
                    seeds: None,
                    unapplied: Some(why),
                })
            }
            outcome => outcome,
        }
    }

    /// During a shutdown, a restart can become a stop, never the other way round.
    fn order(&mut self, order: Order) -> Effect {
        let cause = match order {
            Order::Stop { why } => Cause::Stop { why },
            Order::Fail(failure) => Cause::Fail(failure),
            Order::Restart { why, adopt } => Cause::Restart(Box::new(Restart {
                why,
                adopt,
                new_path: self.new_path(),
                ..Restart::default()
            })),
        };
        let Self::Stopping(first) = self else {
            *self = Self::Stopping(cause);
            return Effect::ShutDown { moves_to: None };
        };
        let Cause::Restart(restart) = first else {
            return Effect::None;
        };
        let why = match cause {
            Cause::Restart(later) => {
                restart.add(*later);
                return Effect::None;
            }
            Cause::Stop { ref why } => why.clone(),
            Cause::Fail(ref failure) => failure.to_string(),
        };
        let was_merge = restart.adopt.is_some();
        *first = cause;
        Effect::CancelRestart { why, was_merge }
    }
}

impl Restart {
    /// Both were accepted, so the next process does both.
    fn add(&mut self, later: Self) {
        self.why = later.why;
        if later.adopt.is_some() {
            // the merge needs the data directory in which its request is stored
            (self.adopt, self.approval, self.keeps_process) = (later.adopt, None, false);
        }
    }

    fn approve(&mut self, check: &Check, next: &Start, kind: RestartKind) {
        self.new_path = new_path(check, next);
        self.verdict = check.verdict;
        self.re_replicates =
            preflight::data_directory(check, next, kind) == Ok(Outcome::ReReplicate);
        self.approval = Some((next.clone(), kind));
    }

    /// A start that differs from the approved one gets the strictest rules.
    fn checked(&mut self, check: &Check) -> Effect {
        let (kind, verdict) = match (&self.approval, &check.next) {
            (Some((approved, kind)), Ok(next)) if approved == next => (*kind, self.verdict),
            _ => (RestartKind::Unapproved, check.verdict),
        };
        let check = &Check {
            verdict,
            ..check.clone()
        };
        match preflight::restart(check, kind) {
            Ok(next) => {
                self.approve(check, next, kind);
                Effect::Exec
            }
            Err(why) => self.start_again(why),
        }
    }

    fn start_again(&self, why: String) -> Effect {
        let data_dir = self.new_path.clone();
        Effect::StartAgain { why, data_dir }
    }
}

fn new_path(check: &Check, next: &Start) -> Option<String> {
    let has_moved = check.at_own_path != check.own.directory && next.directory.is_some();
    has_moved.then(|| next.data_dir.clone())
}

impl Cause {
    pub fn restart(&self) -> Option<&Restart> {
        match self {
            Self::Restart(restart) => Some(restart),
            Self::Stop { .. } | Self::Fail(_) => None,
        }
    }

    /// A phrase for messages about the node, without a full stop.
    pub fn sentence(&self) -> String {
        match self {
            Self::Stop { why } => why.clone(),
            Self::Restart(next) if next.standby.is_some() => {
                format!("to enter standby: {}", next.why)
            }
            Self::Restart(next) => format!("to restart ({})", next.why),
            // the last line on stderr says why
            Self::Fail(_) => "a fatal error occurred".to_owned(),
        }
    }
}

#[cfg(test)]
#[path = "../../tests/lifecycle_search/mod.rs"]
mod search;
#[cfg(test)]
mod tests;
