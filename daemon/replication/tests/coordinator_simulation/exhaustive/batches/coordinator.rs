//! The coordinator of one batch. The real state machines decide; this passes them what the driver would.

use ringmaster_shared::{api::data::Consistency, clock::Hlc, key::Key, proposal::WriteBallot};

use super::super::{
    super::{
        replica::{REPLICAS, needs, node_id},
        world::request_for,
    },
    client::{DOTS_OF_A_WRITE, outcome_of, replicas, visible},
    verdict::{Call, Effect, Outcome, Requires, WriteId},
};
use crate::{
    coordinator::{
        Condition,
        batch::{Batch, Input},
        operation::{Step, WriteOperation},
        read::{ReadDone, ReadMachine},
        round::{FailureKind, OperationFailure, Reach, RoundStep},
    },
    testing::{dot_of, key},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Reads,
    Writes,
    /// Writes with [`Condition::AbsentWithoutElection`]. They are judged as plain writes that may have no effect.
    Adds,
}

pub fn index_of_key(key: &Key) -> usize {
    key.as_str().parse().expect("made by `Coordinator::new`")
}

#[derive(Debug, Clone)]
enum Machine {
    NotStarted,
    Read(Box<ReadMachine>),
    /// With the number of dots that it has taken.
    Write(Box<WriteOperation>, u64),
    Ended,
}

#[derive(Debug, Clone)]
pub struct Coordinator {
    pub id: WriteId,
    kind: Kind,
    pub batch: Batch,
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
            batch: Batch::new(keys.iter().map(|n| key(&n.to_string())), Hlc(0)),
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

    pub fn call(&self) -> Call {
        let (requires, effect) = (Requires::Nothing, Effect::Put);
        match self.kind {
            Kind::Reads => Call::Read,
            Kind::Writes | Kind::Adds => Call::Write { requires, effect },
        }
    }

    /// Returns its keys.
    pub fn start(&mut self, now: u64) -> Vec<usize> {
        for at in 0..self.machines.len() {
            if self.kind == Kind::Reads {
                self.begin_read(at, now);
                continue;
            }
            let condition = match self.kind {
                Kind::Adds => Condition::AbsentWithoutElection,
                _ => Condition::Always,
            };
            let request = request_for(1 << self.id, condition);
            let operation = WriteOperation::new(request, replicas(), self.node());
            self.write(at, (Box::new(operation), 0), Step::Attempt, now);
        }
        self.batch.keys().map(index_of_key).collect()
    }

    fn node(&self) -> ringmaster_shared::id::NodeId {
        node_id(REPLICAS + usize::from(self.id))
    }

    /// Hands all inputs to their keys. Returns the keys that have ended since the last call.
    pub fn run(&mut self, now: u64) -> Vec<(usize, Outcome)> {
        while let Some((at, input)) = self.batch.next_input() {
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
                (Machine::Write(mut operation, dots), input) => {
                    let step = match input {
                        Input::Response(from, response) => operation.on_response(&from, response),
                        Input::Failed(from, failure) => operation.on_failure(&from, failure),
                        Input::TopologyChanged(refuser) => {
                            operation.on_topology_change(refuser.as_ref(), replicas())
                        }
                        Input::Skipped => operation.on_skipped(),
                        _ => Step::Failed(operation.on_deadline()),
                    };
                    self.write(at, (operation, dots), step, now);
                }
            }
        }
        std::mem::take(&mut self.ended)
    }

    fn end(&mut self, at: usize, outcome: Outcome) {
        self.batch.drop_pending(at);
        self.machines[at] = Machine::Ended;
        self.ended.push((index_of_key(self.batch.key(at)), outcome));
    }

    fn begin_read(&mut self, at: usize, now: u64) {
        self.batch.begin_again(at, Hlc(now));
        let (machine, step) = ReadMachine::start(Consistency::Quorum, needs(), &Reach::default());
        self.read(at, Box::new(machine), step);
    }

    /// Hedges at once: a request that is never delivered is as good as one that was never sent.
    fn read(&mut self, at: usize, mut machine: Box<ReadMachine>, step: RoundStep<ReadDone>) {
        match step {
            RoundStep::Done(done) => return self.end(at, Outcome::Found(visible(&done.record))),
            RoundStep::Failed(_) => return self.end(at, Outcome::NoEffect),
            RoundStep::Ask(requests) => self.batch.ask(at, requests),
            RoundStep::Wait | RoundStep::Stamp { .. } | RoundStep::Again => {}
        }
        while machine.can_hedge()
            && let RoundStep::Ask(requests) = machine.on_late()
        {
            self.batch.ask(at, requests);
        }
        self.machines[at] = Machine::Read(machine);
    }

    fn write(
        &mut self,
        at: usize,
        (mut operation, mut dots): (Box<WriteOperation>, u64),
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
                    self.batch.ask(at, requests);
                    Step::Wait
                }
                Step::Stamp { seen } => {
                    self.batch.drop_pending(at);
                    dots += 1;
                    let counter = u64::from(self.id) * DOTS_OF_A_WRITE + dots;
                    let dot = dot_of(self.node().as_str(), 1, counter);
                    operation.stamp(dot, Hlc(0).next(seen, now))
                }
                Step::Attempt => {
                    self.batch.begin_again(at, Hlc(now));
                    operation.attempt(WriteBallot { round: 0, tie: 0 })
                }
                Step::Done(Some(_)) => return self.end(at, Outcome::Acknowledged),
                Step::Done(None) | Step::Failed(OperationFailure::Precondition { .. }) => {
                    return self.end(at, Outcome::NoEffect);
                }
                Step::Failed(OperationFailure::NotAlone { .. }) => {
                    return self.end(at, Outcome::Unknown);
                }
                Step::Failed(failure) => return self.end(at, outcome_of(&failure)),
                Step::Begin(_) | Step::Publish { .. } | Step::BackOff => {
                    unreachable!("a batch holds no elections")
                }
            };
        }
        self.machines[at] = Machine::Write(operation, dots);
    }
}
