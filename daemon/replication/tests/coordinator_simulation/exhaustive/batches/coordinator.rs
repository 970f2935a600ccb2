//! The coordinator of one batch or group. The real state machines decide; this passes them what the driver would.

use ringmaster_shared::{api::data::Consistency, clock::Hlc, key::Key, proposal::WriteBallot};

use super::super::{
    super::{
        replica::{REPLICAS, needs, node_id},
        world::request_for,
    },
    client::{DOTS_OF_A_WRITE, outcome_of, replicas, visible},
    verdict::{Call, Effect, Outcome, Report, Requires, Times, WriteId},
};
use crate::{
    coordinator::{
        Condition, WriteRequest,
        driver::multiplexer::{Input, Multiplexer},
        protocol::{
            in_place::InPlace,
            messages::{FailureKind, ReplicaRequest},
            operation::{Step, WriteOperation},
            quorum::Reach,
            read::{ReadDone, ReadMachine},
            step::MachineStep,
        },
    },
    testing::{dot_of, key},
};

/// The deadline of the first values. Only the sweep has reached it.
pub const DUE: u64 = 1;
const RENEWED: u64 = 2;
/// Of one key; then it times out.
const BALLOTS_MAX: u8 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Reads,
    Writes,
    /// Writes with [`Condition::Absent`].
    Creates,
    Renews,
    Sweeps,
}

/// What the write of one key has used.
#[derive(Debug, Clone, Copy, Default)]
struct Used {
    dots: u64,
    ballots: u8,
}

pub fn index_of_key(key: &Key) -> usize {
    key.as_str().parse().expect("made by `Coordinator::new`")
}

#[derive(Debug, Clone)]
enum Machine {
    NotStarted,
    Read(Box<ReadMachine>),
    Write(Box<WriteOperation>, Used),
    Ended,
}

#[derive(Debug, Clone)]
pub struct Coordinator {
    pub id: WriteId,
    pub kind: Kind,
    pub node: usize,
    pub multiplexer: Multiplexer,
    pub epoch: u64,
    machines: Vec<Machine>,
    /// Keys whose outcome [`Self::run`] has not returned yet.
    ended: Vec<(usize, Outcome)>,
}

impl Coordinator {
    pub fn new(id: WriteId, kind: Kind, keys: &[usize]) -> Self {
        Self {
            id,
            kind,
            node: REPLICAS + usize::from(id),
            multiplexer: Multiplexer::new(keys.iter().map(|n| key(&n.to_string())), Hlc(0)),
            epoch: 0,
            machines: vec![Machine::NotStarted; keys.len()],
            ended: Vec::new(),
        }
    }

    pub fn has_started(&self) -> bool {
        !matches!(self.machines[0], Machine::NotStarted)
    }

    pub fn is_running(&self) -> bool {
        let runs = |machine: &Machine| matches!(machine, Machine::Read(_) | Machine::Write(..));
        self.machines.iter().any(runs)
    }

    pub fn call(&self) -> Report {
        let write = |requires| Call::Write {
            requires,
            effect: Effect::Put,
        };
        let call = match self.kind {
            Kind::Reads => Call::Read,
            Kind::Writes => write(Requires::Nothing),
            Kind::Creates => write(Requires::Absent),
            Kind::Renews => Call::Renew {
                requires: Requires::Nothing,
                deadline: RENEWED,
            },
            Kind::Sweeps => Call::Sweep,
        };
        let times = Times {
            clock: 0,
            now: if call == Call::Sweep { DUE } else { 0 },
            deadline: None,
        };
        Report::Called(call, times)
    }

    /// `None` for a read.
    fn operation(&self) -> Option<WriteOperation> {
        let write = |condition| {
            let request = WriteRequest {
                time: Some(0),
                ..request_for(1 << self.id, condition)
            };
            WriteOperation::new(request, replicas(), self.node())
        };
        let change = |condition, change| {
            let request = WriteRequest {
                condition,
                time: Some(0),
                ..WriteRequest::without_client(key("k"))
            };
            WriteOperation::in_place(request, change, replicas(), self.node())
        };
        Some(match self.kind {
            Kind::Reads => return None,
            Kind::Writes => write(Condition::Always),
            Kind::Creates => write(Condition::Absent),
            Kind::Renews => change(Condition::Present, InPlace::Renewal { deadline: RENEWED }),
            Kind::Sweeps => change(Condition::Always, InPlace::Expiry { now: DUE }),
        })
    }

    /// Returns its keys.
    pub fn start(&mut self, now: u64) -> Vec<usize> {
        for at in 0..self.machines.len() {
            match self.operation().map(Box::new) {
                Some(operation) => self.write(at, (operation, Used::default()), Step::Attempt, now),
                None => self.begin_read(at, now),
            }
        }
        self.multiplexer.keys().map(index_of_key).collect()
    }

    fn node(&self) -> ringmaster_shared::id::NodeId {
        node_id(self.node)
    }

    /// Hands all inputs to their keys. Returns the keys that have ended since the last call.
    pub fn run(&mut self, now: u64) -> Vec<(usize, Outcome)> {
        while let Some((at, input)) = self.multiplexer.next_input() {
            match (
                std::mem::replace(&mut self.machines[at], Machine::Ended),
                input,
            ) {
                (Machine::NotStarted | Machine::Ended, _) => {}
                // it begins again alone, which is another operation
                (Machine::Read(_), Input::Skipped | Input::Deadline) => {
                    self.end(at, Outcome::NoEffect);
                }
                (_, Input::Late) => unreachable!("it hedges at once"),
                (Machine::Read(mut machine), Input::Response(from, response)) => {
                    let step = machine.on_response(&from, response);
                    self.read(at, machine, step);
                }
                (Machine::Read(mut machine), Input::Failed(from, failure))
                    if failure.kind != FailureKind::Stale =>
                {
                    let step = machine.on_failure(&from, failure);
                    self.read(at, machine, step);
                }
                (Machine::Read(_), _) => self.begin_read(at, now),
                (Machine::Write(mut operation, used), input) => {
                    let step = match input {
                        Input::Response(from, response) => operation.on_response(&from, response),
                        Input::Failed(from, failure) => operation.on_failure(&from, failure),
                        Input::TopologyChanged(refuser) => {
                            operation.on_topology_change(refuser.as_ref(), replicas())
                        }
                        Input::Skipped => match operation.on_skipped() {
                            // it begins again alone, which is another operation
                            Step::Attempt if self.kind == Kind::Writes => {
                                self.end(at, Outcome::NoEffect);
                                continue;
                            }
                            step => step,
                        },
                        _ => Step::Failed(operation.on_deadline()),
                    };
                    self.write(at, (operation, used), step, now);
                }
            }
        }
        std::mem::take(&mut self.ended)
    }

    fn end(&mut self, at: usize, outcome: Outcome) {
        self.multiplexer.drop_pending(at);
        self.machines[at] = Machine::Ended;
        self.ended
            .push((index_of_key(self.multiplexer.key(at)), outcome));
    }

    fn begin_read(&mut self, at: usize, now: u64) {
        self.multiplexer.begin_again(at, Hlc(now));
        let (machine, step) = ReadMachine::start(Consistency::Quorum, needs(), &Reach::default());
        self.read(at, Box::new(machine), step);
    }

    /// Hedges at once: a request that is never delivered is as good as one that was never sent.
    fn read(&mut self, at: usize, mut machine: Box<ReadMachine>, step: MachineStep<ReadDone>) {
        match step {
            MachineStep::Done(done) => return self.end(at, Outcome::Found(visible(&done.record))),
            MachineStep::Failed(_) => return self.end(at, Outcome::NoEffect),
            MachineStep::Ask(requests) => self.multiplexer.ask(at, requests),
            MachineStep::Wait | MachineStep::Stamp { .. } | MachineStep::Again => {}
        }
        while machine.can_hedge()
            && let MachineStep::Ask(requests) = machine.on_late()
        {
            self.multiplexer.ask(at, requests);
        }
        self.machines[at] = Machine::Read(machine);
    }

    fn write(
        &mut self,
        at: usize,
        (mut operation, mut used): (Box<WriteOperation>, Used),
        mut step: Step,
        now: u64,
    ) {
        loop {
            step = match step {
                Step::Wait if operation.can_hedge() => match operation.on_late() {
                    Step::Wait => break,
                    step => step,
                },
                Step::Wait => break,
                Step::Ask(requests) => {
                    self.multiplexer.ask(at, requests);
                    Step::Wait
                }
                Step::Stamp { seen } => {
                    self.multiplexer.drop_pending(at);
                    used.dots += 1;
                    let counter = u64::from(self.id) * DOTS_OF_A_WRITE + used.dots;
                    let dot = dot_of(self.node().as_str(), 1, counter);
                    operation.stamp(dot, Hlc(0).next(seen, now))
                }
                Step::Begin(requests) | Step::Publish { requests, .. } => {
                    self.multiplexer.drop_pending(at);
                    Step::Ask(requests)
                }
                // the driver lets some of these continue alone, which only delays their messages
                Step::Attempt | Step::BackOff => {
                    self.multiplexer.begin_again(at, Hlc(now));
                    let tie = self.id.into();
                    let step = operation.attempt(WriteBallot { round: 1, tie });
                    let is_ballot = matches!(&step, Step::Ask(requests)
                        if matches!(requests[0].1, ReplicaRequest::Prepare { .. }));
                    used.ballots += u8::from(is_ballot);
                    if used.ballots > BALLOTS_MAX {
                        Step::Failed(operation.on_deadline())
                    } else {
                        step
                    }
                }
                Step::Done(_) => return self.end(at, Outcome::Acknowledged),
                Step::Failed(failure) => return self.end(at, outcome_of(&failure)),
            };
        }
        self.machines[at] = Machine::Write(operation, used);
    }
}
