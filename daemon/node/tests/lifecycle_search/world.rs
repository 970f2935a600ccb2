//! One node on its machine. This carries out the effects of the real [`State`], as the driver and `ringd` do, and checks
//! the rules.

use ringd_base::failure::Failure;

use super::machine::{Binary, Event, Machine, Path, Settings};
use crate::lifecycle::{
    fixtures::ticket,
    judge::{Occasion, Outcome, Verdict, outcome},
    next_step::{self, Known},
    preflight::{self, Changes, Check},
    start_report::Start,
    state::{Cause, Command, Effect, Input, Order, Situation, State},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// The data directory changes only if the operator has named another, or it is gone.
    KeepsDirectory,
    /// The node serves no directory that lacks writes, unless replicas can supply them, or the operator has restored it.
    KeepsWrites,
    /// It opens a store in silence exactly if that has all writes, and sets none aside that no replica has.
    NoticesLoss,
    /// It serves again, unless it was told to stop or has lost its directory since the check.
    ServesAgain,
    /// After an operator's restart or start, it has the settings of the file, or reports a failed restart.
    AppliesSettings,
    RefusalChangesNothing,
    StopIsFinal,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Verb {
    Restart,
    TestRestart,
    Merge,
    Quiesce,
    Standby,
    Start,
    Timeout,
}

/// A command, and whether it belongs to a procedure.
type Given = (Verb, bool);

#[derive(Debug, Clone, Copy)]
pub enum Step {
    Event(Event),
    /// A command together with its check.
    Command(Given),
    /// Other steps may follow before [`Self::EndCheck`]. It counts as an event.
    BeginCheck(Given),
    EndCheck,
    Signal,
    Fatal,
    RestartItself {
        merges: bool,
    },
    Started,
    LeaseEnded,
    EndShutdown {
        exec_fails: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Generation {
    state: State,
    settings: Settings,
    path: Path,
    inode: u64,
    start: Start,
    is_open: bool,
    has_failed_restart: bool,
    /// A check that runs, and whether an event has happened since it looked.
    checking: Option<(Given, Check, bool)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct World {
    machine: Machine,
    /// `None` when the process has ended.
    node: Option<Generation>,
    events_left: u8,
    was_stopped: bool,
    /// The directory has left its path, and no check has approved a start since.
    has_new_fault: bool,
    /// The operator has replaced the files of the store since it was last open.
    was_restored: bool,
    /// The other replicas do not stop or part with this node.
    can_recover: bool,
    /// An operator has asked for the settings that the file has now.
    expects_file: bool,
}

fn require(holds: bool, rule: Rule) -> Result<(), Rule> {
    holds.then_some(()).ok_or(rule)
}

impl World {
    /// A lone node, and a member with and without seeds.
    pub fn all(events: u8) -> impl Iterator<Item = Self> {
        let kinds = [(false, false), (true, false), (true, true)].into_iter();
        kinds.map(move |(has_replicas, has_seeds)| {
            let machine = Machine::new(has_replicas, has_seeds);
            let (settings, path) = (machine.file, machine.next_path());
            let node = Generation {
                state: State::Running,
                start: machine.start(settings, path),
                settings,
                path,
                inode: 0,
                is_open: true,
                has_failed_restart: false,
                checking: None,
            };
            Self {
                machine,
                node: Some(node),
                events_left: events,
                was_stopped: false,
                has_new_fault: false,
                was_restored: false,
                can_recover: has_replicas,
                expects_file: false,
            }
        })
    }

    pub fn steps(&self) -> Vec<Step> {
        use Verb::{Merge, Quiesce, Restart, Standby, Start, TestRestart, Timeout};
        let Some(node) = &self.node else {
            return Vec::new();
        };
        let mut steps = vec![Step::Signal, Step::Fatal, Step::Started, Step::LeaseEnded];
        let events = Event::ALL
            .into_iter()
            .filter(|event| self.events_left > 0 && self.machine.allows(*event, node.is_open));
        steps.extend(events.map(Step::Event));
        for verb in [
            Restart,
            TestRestart,
            Merge,
            Quiesce,
            Standby,
            Start,
            Timeout,
        ] {
            for given in [(verb, false), (verb, true)] {
                steps.push(Step::Command(given));
                let may_overlap = node.checking.is_none() && self.events_left > 0;
                steps.extend(may_overlap.then_some(Step::BeginCheck(given)));
            }
        }
        steps.extend(node.checking.is_some().then_some(Step::EndCheck));
        // only the tasks of a started node give these
        if node.is_open && !matches!(node.state, State::Standby { .. }) {
            steps.extend([false, true].map(|merges| Step::RestartItself { merges }));
        }
        if matches!(node.state, State::Stopping(_)) {
            steps.extend([false, true].map(|exec_fails| Step::EndShutdown { exec_fails }));
        }
        steps
    }

    pub fn take(&mut self, step: Step) -> Result<(), Rule> {
        let why = String::new();
        let input = match step {
            Step::Event(event) => {
                self.happen(event);
                return Ok(());
            }
            Step::Command(given) | Step::BeginCheck(given) => {
                if self.command(given, None, false)? != Some(Effect::Check) {
                    return Ok(());
                }
                let check = self.check(true);
                if matches!(step, Step::BeginCheck(_)) {
                    self.events_left -= 1;
                    self.node().checking = Some((given, check, false));
                    return Ok(());
                }
                return self.command(given, Some(check), false).map(drop);
            }
            Step::EndCheck => {
                let (given, check, is_stale) = self.node().checking.take().expect("a check");
                return self.command(given, Some(check), is_stale).map(drop);
            }
            Step::EndShutdown { exec_fails } => return self.end_shutdown(exec_fails),
            Step::Signal => Input::Order(Order::Stop { why }),
            Step::Fatal => Input::Order(Order::Fail(Failure::Failed(why))),
            Step::RestartItself { merges } => Input::Order(Order::Restart {
                why,
                adopt: merges.then(Vec::new),
            }),
            Step::Started => Input::Started,
            Step::LeaseEnded => Input::LeaseEnded,
        };
        self.was_stopped |= matches!(step, Step::Signal | Step::Fatal);
        self.can_recover &= !matches!(step, Step::RestartItself { merges: true });
        let effect = self
            .node()
            .state
            .on(input)
            .expect("only commands are refused");
        // the approval of a clean restart ends with its lease
        self.has_new_fault |= effect == Effect::ReleaseRequests && !self.is_in_place();
        Ok(())
    }

    fn node(&mut self) -> &mut Generation {
        self.node.as_mut().expect("it runs")
    }

    fn happen(&mut self, event: Event) {
        let is_open = self.node().is_open;
        self.machine.apply(event, is_open);
        self.events_left -= 1;
        self.expects_file = false;
        self.has_new_fault |= matches!(event, Event::Move | Event::Delete);
        self.was_restored |= matches!(event, Event::Restore | Event::RestorePartly);
        if let Some((.., is_stale)) = &mut self.node().checking {
            *is_stale = true;
        }
    }

    fn is_in_place(&self) -> bool {
        let node = self.node.as_ref().expect("it runs");
        self.machine.inode_at(node.path) == Some(node.inode)
    }

    /// False for a node that has lost its directory, until it has joined again.
    fn has_cluster(&self) -> bool {
        self.node
            .as_ref()
            .is_some_and(|node| node.start.cluster.is_some() || node.is_open)
    }

    /// What `inspect` would find. A node that has stopped does not judge again.
    fn check(&self, runs: bool) -> Check {
        let (machine, node) = (&self.machine, self.node.as_ref().expect("it runs"));
        let verdict = runs.then(|| machine.verdict(machine.next_path(), self.has_cluster()));
        // a copy of an open store falls behind only after the check
        let verdict = verdict.filter(|verdict| !(node.is_open && *verdict == Verdict::Behind));
        Check {
            own: node.start.clone(),
            at_own_path: machine.inode_at(node.path).map(|inode| (0, inode)),
            next: machine.check(),
            verdict: verdict.unwrap_or_default(),
            is_replicated: machine.has_replicas,
            is_misadvertised: false,
            has_replicas: machine.replicas_answer || !self.has_cluster(),
            untrusted: None,
        }
    }

    /// Returns the effect, or `None` for a refusal.
    fn command(
        &mut self,
        (verb, is_of_procedure): Given,
        check: Option<Check>,
        is_stale: bool,
    ) -> Result<Option<Effect>, Rule> {
        let why = String::new();
        let command = match verb {
            Verb::Restart => Command::Restart { why },
            Verb::TestRestart => Command::TestRestart,
            Verb::Merge => Command::Merge {
                why,
                seeds: Vec::new(),
                is_removed: false,
            },
            Verb::Quiesce => Command::Quiesce,
            Verb::Standby => Command::Standby(ticket(1)),
            Verb::Start => Command::Start { seeds: None },
            Verb::Timeout => Command::Timeout(ticket(1)),
        };
        let (is_in_place, file, binary) =
            (self.is_in_place(), self.machine.file, self.machine.binary);
        let had_cluster = self.has_cluster();
        let is_approved = check.is_some() && !is_stale && had_cluster;
        let path = self.node().path;
        let is_judged = !is_of_procedure
            && matches!(
                self.node().state,
                State::Standby {
                    has_store: false,
                    ..
                }
            );
        let is_in_place = is_in_place
            && !(is_judged && self.machine.verdict(path, had_cluster) != Verdict::Current);
        let node = self.node();
        let changes = Changes {
            has_failed_restart: node.has_failed_restart,
            binary: binary != Binary::Current,
            settings: file != node.settings,
            directory: !is_in_place,
            store: None,
        };
        let (before, was_open) = (node.state.clone(), node.is_open);
        let situation = Situation {
            is_of_procedure,
            changes,
            check,
        };
        let Ok(effect) = node.state.on(Input::Command(command, Box::new(situation))) else {
            require(node.state == before, Rule::RefusalChangesNothing)?;
            require(verb != Verb::Timeout || !is_in_place, Rule::ServesAgain)?;
            return Ok(None);
        };
        match effect {
            Effect::ShutDown { .. } => {
                let is_together = verb == Verb::Merge || (verb == Verb::Standby && is_of_procedure);
                // a node without data leaves none behind, so this is like a cold start
                self.can_recover = !had_cluster || (self.machine.has_replicas && !is_together);
                self.expects_file = !is_stale;
                self.has_new_fault &= !is_approved;
            }
            Effect::HoldRequests => self.has_new_fault &= !is_approved,
            Effect::Start { .. } => {
                self.expects_file |= verb == Verb::Start && !is_of_procedure && !was_open;
                require(was_open || is_in_place, Rule::KeepsDirectory)?;
                self.open_store()?;
            }
            _ => {}
        }
        Ok(Some(effect))
    }

    fn end_shutdown(&mut self, exec_fails: bool) -> Result<(), Rule> {
        let (check, old) = (self.check(false), self.node().clone());
        let mut state = old.state.clone();
        let restart = match &old.state {
            State::Stopping(Cause::Restart(restart)) => restart.clone(),
            _ => return self.exit(),
        };
        require(!self.was_stopped, Rule::StopIsFinal)?;
        let keeps_store = restart.keeps_process && old.is_open && self.is_in_place();
        let mut next = Generation {
            state: State::new(restart.standby, keeps_store),
            is_open: keeps_store,
            checking: None,
            ..old.clone()
        };
        if !keeps_store {
            let mut effect = state.on(Input::Checked(Box::new(check)));
            if effect == Ok(Effect::Exec) && exec_fails {
                effect = state.on(Input::ExecFailed(String::new()));
            }
            match effect.expect("only commands are refused") {
                Effect::Exec => {
                    // the replicas may have left their directories too
                    let stays = self.machine.inode_at(self.machine.next_path()) == Some(old.inode);
                    self.can_recover &=
                        stays || self.machine.replicas_answer || !self.has_cluster();
                    (next.settings, next.path) = (self.machine.file, self.machine.next_path());
                    next.has_failed_restart = false;
                }
                Effect::StartAgain { data_dir, .. } => {
                    next.path = data_dir.map_or(old.path, |path| path.parse().expect("a path"));
                    next.has_failed_restart = true;
                }
                _ => return self.exit(),
            }
        }
        self.begin(&old, next)
    }

    fn exit(&mut self) -> Result<(), Rule> {
        self.node = None;
        require(self.was_stopped, Rule::ServesAgain)
    }

    fn begin(&mut self, old: &Generation, mut next: Generation) -> Result<(), Rule> {
        let is_gone = !self.is_in_place();
        let is_named = next.settings.data_dir.is_some_and(|path| path != old.path);
        let is_same = self.machine.inode_at(next.path) == Some(old.inode);
        require(is_same || is_named || is_gone, Rule::KeepsDirectory)?;
        // the writes are out of reach, whatever the kind of restart
        self.can_recover |= is_gone && !is_same && self.machine.has_replicas;
        next.inode = self.machine.open_identity(next.path);
        next.start = self.machine.start(next.settings, next.path);
        let is_in_standby = matches!(next.state, State::Standby { .. });
        self.node = Some(next);
        if !is_in_standby {
            self.open_store()?;
        }
        Ok(())
    }

    /// The start proper, with the real preflight.
    fn open_store(&mut self) -> Result<(), Rule> {
        let node = self.node().clone();
        let machine = &self.machine;
        let Some(dir) = machine
            .paths
            .into_iter()
            .flatten()
            .find(|dir| dir.inode == node.inode)
        else {
            // it was deleted while the node had it open
            return Ok(());
        };
        let knows_members = machine.has_seeds || machine.has_replicas;
        let known = Known {
            has_cluster: dir.has_cluster,
            has_ring: dir.has_cluster,
            was_member: true,
            seeds: Vec::from_iter(knows_members.then(String::new)),
            ..Known::default()
        };
        let Ok(step) = preflight::start(&known) else {
            self.node = None;
            return require(self.has_new_fault, Rule::ServesAgain);
        };
        let is_recoverable = self.can_recover && step != next_step::Step::Found;
        require(
            dir.has_writes || is_recoverable || self.was_restored,
            Rule::KeepsWrites,
        )?;
        if !node.is_open {
            let opened = outcome(
                machine.verdict(node.path, false),
                Occasion::Opening,
                machine.has_replicas,
            );
            let is_wasted =
                opened == Outcome::ReReplicate && dir.has_cluster && !machine.has_replicas;
            require(
                (opened == Outcome::Serve) == dir.has_writes && !is_wasted,
                Rule::NoticesLoss,
            )?;
        }
        let is_applied = node.settings == machine.file || node.has_failed_restart;
        require(is_applied || !self.expects_file, Rule::AppliesSettings)?;
        self.machine.serve(node.inode);
        self.node().is_open = true;
        (self.expects_file, self.can_recover, self.was_restored) = (false, false, false);
        Ok(())
    }
}
