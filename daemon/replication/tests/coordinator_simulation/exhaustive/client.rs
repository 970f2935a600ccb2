//! A client and its coordinator. The real state machines decide; this passes them what the driver would.

use ringmaster_shared::{
    api::data::Consistency,
    clock::Hlc,
    proposal::WriteBallot,
    version::{Dot, Record, Value, VersionVector},
};

use super::{
    super::replica::{
        Answer, Refusal, index_of, needs, needs_while_growing, needs_while_shrinking, node_id,
    },
    scenario::{Known, Op, Program, Ring, When},
    updates::chain_of,
    verdict::{Call, Effect, Outcome, Report, Requires, Times, WriteId},
};
use crate::{
    coordinator::{
        WriteRequest,
        combining::coalescing::earlier_context,
        protocol::{
            in_place::{AfterRead, InPlace},
            messages::{FailureKind, ReplicaRequest},
            operation::{Replicas, Requests, Step, WriteOperation},
            quorum::Reach,
            read::{ReadDone, ReadMachine},
            request::{Condition, Needs},
            step::{MachineStep, OperationFailure},
            unresolved::UnresolvedDots,
        },
    },
    testing::{dot_of, key, number},
};

/// Dots that one write may take. The counter of a dot tells which write took it.
pub const DOTS_OF_A_WRITE: u64 = 8;

pub fn write_of(dot: &Dot) -> WriteId {
    (dot.counter / DOTS_OF_A_WRITE) as WriteId
}

/// A value is a set of writes, one bit for each.
pub fn elements(record: &Record) -> u64 {
    let values = record.siblings.iter().filter_map(|s| s.value.as_ref());
    values.map(bits).fold(0, |all, one| all | one)
}

fn bits(value: &Value) -> u64 {
    let text = String::from_utf8_lossy(value.bytes());
    text.parse().expect("a number")
}

/// The write whose value a read of this record returns.
pub fn visible(record: &Record) -> Option<WriteId> {
    let winner = record.winner().filter(|winner| winner.value.is_some());
    winner.map(|winner| write_of(&winner.dot))
}

#[derive(Debug, Clone)]
pub enum Input {
    /// The client sends its next request.
    Start,
    Answer(usize, Answer),
    Timeout,
    /// The coordinator is killed and starts again.
    Crash,
}

/// What one input leads to.
#[derive(Debug, Default)]
pub struct Output {
    /// Responses to earlier requests are not awaited any more.
    pub drops_pending: bool,
    pub requests: Vec<(usize, ReplicaRequest)>,
    pub reports: Vec<(WriteId, Report)>,
}

#[derive(Debug, Clone)]
enum Running {
    Read(Box<ReadMachine>),
    Write(Box<WriteOperation>),
}

#[derive(Debug, Clone)]
pub struct Client {
    /// Operations that have ended.
    ended: usize,
    running: Option<Running>,
    /// The running operation is the expiry of a value that the client's request has met.
    is_expiring: bool,
    /// What the last answer showed.
    last: Record,
    ballots: u8,
    dots: u64,
    pub issued: u64,
    pub epoch: u64,
    actor_epoch: u64,
    clock: Hlc,
    unresolved: UnresolvedDots,
}

pub fn replicas() -> Replicas {
    Replicas {
        needs: needs(),
        reach: Reach::default(),
        commits_early_up_to: u64::MAX,
    }
}

impl Client {
    pub fn new(initial: &Record) -> Self {
        Self {
            ended: 0,
            running: None,
            is_expiring: false,
            last: initial.clone(),
            ballots: 0,
            dots: 0,
            issued: 0,
            epoch: 0,
            actor_epoch: 1,
            clock: Hlc(0),
            unresolved: UnresolvedDots::default(),
        }
    }

    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub fn is_writing(&self) -> bool {
        matches!(self.running, Some(Running::Write(_)))
    }

    pub fn has_more(&self, program: &Program) -> bool {
        self.ended + usize::from(self.is_running()) < program.ops.len()
    }

    /// `now` is the time for `issued` and for timestamps.
    pub fn handle(&mut self, program: &Program, input: Input, now: u64) -> Output {
        let mut turn = Turn {
            client: self,
            program,
            now: now + program.clock_lead,
            output: Output::default(),
        };
        turn.handle(input);
        turn.output
    }
}

struct Turn<'a> {
    client: &'a mut Client,
    program: &'a Program,
    now: u64,
    output: Output,
}

impl Turn<'_> {
    fn id(&self) -> WriteId {
        self.program.first_id + self.client.ended as WriteId
    }

    fn clock(&self) -> u64 {
        self.now.max(1 + self.program.later)
    }

    fn needs(&self) -> Needs {
        match self.program.ring {
            Ring::Stays => needs(),
            Ring::Grows => needs_while_growing(self.client.epoch),
            Ring::Shrinks => needs_while_shrinking(self.client.epoch),
        }
    }

    fn replicas(&self) -> Replicas {
        let needs = self.needs();
        Replicas {
            needs,
            ..replicas()
        }
    }

    fn handle(&mut self, input: Input) {
        match (input, self.client.running.take()) {
            (Input::Start, _) => self.start(),
            (Input::Crash, running) => {
                if running.is_some() {
                    self.end(Outcome::Unknown);
                }
                let actor = dot_of(
                    node_id(self.program.node).as_str(),
                    self.client.actor_epoch,
                    0,
                )
                .actor;
                self.client.unresolved = UnresolvedDots::after_start(actor, true);
            }
            (Input::Timeout, Some(Running::Write(operation))) => {
                let failure = operation.on_deadline();
                self.write(operation, Step::Failed(failure));
            }
            (Input::Timeout, _) => self.end(Outcome::NoEffect),
            (Input::Answer(from, answer), Some(Running::Write(mut operation))) => {
                let from = node_id(from);
                let step = match answer {
                    Ok(response) => operation.on_response(&from, response),
                    Err(Refusal::Failed(failure)) => operation.on_failure(&from, failure),
                    Err(Refusal::Newer(epoch)) => {
                        self.client.epoch = epoch;
                        self.drop_pending();
                        operation.on_topology_change(Some(&from), self.replicas())
                    }
                };
                self.write(operation, step);
            }
            (Input::Answer(from, answer), Some(Running::Read(mut machine))) => {
                let step = match answer {
                    Ok(response) => machine.on_response(&node_id(from), response),
                    Err(Refusal::Failed(failure)) if failure.kind != FailureKind::Stale => {
                        machine.on_failure(&node_id(from), failure)
                    }
                    // the driver begins the read again, as this client's next one would
                    Err(_) => return self.end(Outcome::NoEffect),
                };
                self.read(machine, step);
            }
            (Input::Answer(..), None) => unreachable!("no request is pending"),
        }
    }

    fn op(&self) -> Op {
        self.program.ops[self.client.ended]
    }

    fn call(&mut self, call: Call) {
        let (now, deadline) = (self.program.time, self.program.deadline);
        let clock = self.clock();
        let called = Report::Called(
            call,
            Times {
                now,
                clock,
                deadline,
            },
        );
        self.output.reports.push((self.id(), called));
    }

    fn start(&mut self) {
        self.client.issued = self.now;
        match self.op() {
            Op::Read => {
                self.call(Call::Read);
                let (machine, step) =
                    ReadMachine::start(Consistency::Quorum, self.needs(), &Reach::default());
                return self.read(Box::new(machine), step);
            }
            Op::Superseded => {
                let requires = Requires::Nothing;
                self.call(Call::Write {
                    requires,
                    effect: Effect::Put,
                });
                self.client.ended += 1;
                return self.start();
            }
            Op::Finish => {}
            Op::Apply(function) => self.call(Call::Apply(function)),
            Op::Sweep => self.call(Call::Sweep),
            op @ Op::Renew(_, deadline) => {
                let requires = self.request(op).1;
                self.call(Call::Renew { requires, deadline });
            }
            op @ (Op::Put(_) | Op::Update(_) | Op::Delete(_) | Op::Add(..)) => {
                let effect = match op {
                    Op::Delete(_) => Effect::Delete,
                    Op::Update(_) => Effect::Update,
                    _ => Effect::Put,
                };
                let requires = self.request(op).1;
                self.call(Call::Write { requires, effect });
            }
        }
        self.begin_operation();
    }

    fn begin_operation(&mut self) {
        let (op, me) = (self.op(), node_id(self.program.node));
        let (request, now) = (self.request(op).0, self.program.time);
        let operation = match op {
            _ if op == Op::Sweep || self.client.is_expiring => WriteOperation::in_place(
                WriteRequest::without_client(key("k")),
                InPlace::Expiry { now },
                self.replicas(),
                me,
            ),
            Op::Finish => WriteOperation::finishing(key("k"), self.replicas(), me),
            Op::Renew(_, deadline) => WriteOperation::in_place(
                request,
                InPlace::Renewal { deadline },
                self.replicas(),
                me,
            ),
            _ => WriteOperation::new(request, self.replicas(), me),
        };
        self.write(Box::new(operation), Step::Attempt);
    }

    fn expire(&mut self) {
        self.client.is_expiring = true;
        self.begin_operation();
    }

    fn found(&mut self, record: Record) {
        let outcome = Outcome::Found(visible(&record));
        self.client.last = record;
        self.end(outcome);
    }

    fn is_coalesced(&self) -> bool {
        self.program.ops[..self.client.ended].last() == Some(&Op::Superseded)
    }

    /// What the client of the superseded write knows after the last write has stored this.
    fn superseded_version(&self, stored: &Record) -> Record {
        let mut siblings = stored.siblings.clone();
        siblings[0].dot.counter = u64::from(self.id() - 1) * DOTS_OF_A_WRITE;
        let clock = earlier_context(stored, 1);
        Record { clock, siblings }
    }

    fn known(&self, known: Known) -> &Record {
        match known {
            Known::First => &self.program.initial,
            Known::Last => &self.client.last,
        }
    }

    fn request(&self, op: Op) -> (WriteRequest, Requires) {
        let own = 1 << self.id();
        let value = self
            .program
            .deadline
            .map_or(number(own), |at| number(own).until(at));
        let context =
            |known| -> VersionVector { self.known(known).clock.clone().without_decision() };
        let mut request = WriteRequest {
            authors: Vec::new(),
            abandonment: crate::coordinator::Abandonment::default(),
            key: key("k"),
            value: (!matches!(op, Op::Delete(_) | Op::Renew(..))).then_some(value),
            context: None,
            condition: Condition::Always,
            consistency: Consistency::Quorum,
            timeout: std::time::Duration::ZERO,
            time: Some(self.program.time),
            keeps_deadline: matches!(op, Op::Update(_)),
            ttl: None,
        };
        let mut requires = Requires::Nothing;
        match op {
            Op::Put(When::Absent) | Op::Delete(When::Absent) => {
                (request.condition, requires) = (Condition::Absent, Requires::Absent);
            }
            Op::Apply(function) => {
                request.condition = Condition::ChangedBy(chain_of(function, self.id()));
            }
            Op::Renew(When::Always, _) => request.condition = Condition::Present,
            Op::Put(when @ (When::Present | When::PresentAsSibling))
            | Op::Update(when @ When::Present)
            | Op::Delete(when @ When::Present) => {
                (request.condition, requires) = (Condition::Present, Requires::Present);
                request.context = (when == When::PresentAsSibling).then(VersionVector::default);
            }
            Op::Put(When::Matches(known))
            | Op::Update(When::Matches(known))
            | Op::Delete(When::Matches(known))
            | Op::Renew(When::Matches(known), _) => {
                let version = self.known(known).winner().map(|s| write_of(&s.dot));
                request.condition = Condition::Exactly(context(known));
                requires = Requires::Version(version);
            }
            Op::Add(known, consistency) => {
                request.value = Some(number(own | elements(self.known(known))));
                request.context = Some(context(known));
                request.consistency = consistency;
            }
            _ => {}
        }
        (request, requires)
    }

    fn drop_pending(&mut self) {
        self.output.drops_pending = true;
        self.output.requests.clear();
    }

    fn send(&mut self, requests: Requests) {
        let to = |(node, request)| (index_of(&node), request);
        self.output.requests.extend(requests.into_iter().map(to));
    }

    fn end(&mut self, outcome: Outcome) {
        self.drop_pending();
        if !matches!(self.op(), Op::Finish | Op::Sweep) {
            self.output
                .reports
                .push((self.id(), Report::Returned(outcome)));
        }
        if self.is_coalesced() {
            self.output
                .reports
                .push((self.id() - 1, Report::Returned(outcome)));
        }
        let client = &mut *self.client;
        client.ended += 1;
        client.is_expiring = false;
        (client.ballots, client.dots, client.issued) = (0, 0, 0);
        if client.ended == self.program.ops.len() {
            // nothing depends on the rest any more, so states that differ in it are one
            *client = Client {
                ended: client.ended,
                ..Client::new(&Record::default())
            };
        }
    }

    /// Hedges at once: a request that is never delivered is as good as one that was never sent.
    fn read(&mut self, mut machine: Box<ReadMachine>, step: MachineStep<ReadDone>) {
        match step {
            MachineStep::Done(done) => {
                return match AfterRead::of(&done.record, Consistency::Quorum, self.program.time) {
                    AfterRead::Answer => self.found((*done.record).clone()),
                    AfterRead::Hide(record) => self.found(record),
                    AfterRead::Expire => self.expire(),
                };
            }
            MachineStep::Failed(_) => {
                let Some((second, step)) = machine.among_read_only(self.needs(), &Reach::default())
                else {
                    return self.end(Outcome::NoEffect);
                };
                self.drop_pending();
                return self.read(Box::new(second), step);
            }
            MachineStep::Ask(requests) => self.send(requests),
            MachineStep::Wait | MachineStep::Stamp { .. } | MachineStep::Again => {}
        }
        while machine.can_hedge()
            && let MachineStep::Ask(requests) = machine.on_late()
        {
            self.send(requests);
        }
        self.client.running = Some(Running::Read(machine));
    }

    fn write(&mut self, mut operation: Box<WriteOperation>, mut step: Step) {
        loop {
            step = match step {
                Step::Wait if operation.can_hedge() => match operation.on_late() {
                    Step::Wait => break,
                    step => step,
                },
                Step::Wait => break,
                Step::Ask(requests) => {
                    self.send(requests);
                    Step::Wait
                }
                Step::Begin(requests) | Step::Publish { requests, .. } => {
                    self.drop_pending();
                    Step::Ask(requests)
                }
                Step::Stamp { seen } => self.stamp(&mut operation, seen),
                Step::Attempt | Step::BackOff => self.attempt(&mut operation),
                Step::Done(Some(expired)) if self.op() == Op::Read => {
                    return self.found((*expired.record).clone());
                }
                Step::Done(_) if self.client.is_expiring => {
                    self.client.is_expiring = false;
                    return self.begin_operation();
                }
                // apart from other errors, because some order of answers exhausts any number of ballots
                Step::Failed(failure) if self.op() == Op::Read && self.has_timed_out(&failure) => {
                    return self.end(Outcome::Unknown);
                }
                Step::Failed(_) if self.client.is_expiring => return self.end(Outcome::NoEffect),
                Step::Failed(OperationFailure::MayBeDue { .. }) => return self.expire(),
                Step::Done(written) => {
                    if let Some(written) = written {
                        if let Op::Apply(function) = self.op() {
                            let found = written.found.expect("an evaluation").values[0].clone();
                            let found = found.map(|value| bits(&value).ilog2() as WriteId);
                            return self.end_write(&operation, function.outcome(found));
                        }
                        if let Some(fence) = written.fence.filter(|_| self.program.reports_fences) {
                            self.output.reports.push((self.id(), Report::Fence(fence)));
                        }
                        self.client.last = if self.is_coalesced() {
                            self.superseded_version(&written.record)
                        } else {
                            (*written.record).clone()
                        };
                    }
                    return self.end_write(&operation, Outcome::Acknowledged);
                }
                Step::Failed(failure) => return self.end_write(&operation, outcome_of(&failure)),
            };
        }
        self.client.running = Some(Running::Write(operation));
    }

    fn has_timed_out(&self, failure: &OperationFailure) -> bool {
        self.client.ballots > self.program.ballots || *failure == OperationFailure::Contended
    }

    /// A write that has used up its ballots times out.
    fn attempt(&mut self, operation: &mut WriteOperation) -> Step {
        self.drop_pending();
        self.client.issued = self.now;
        let before = operation.clone();
        let step = operation.attempt(WriteBallot {
            round: self.program.least_round,
            // as unique as the random ones
            tie: self.program.tie << 8 | u64::from(self.id()),
        });
        let is_prepare = |(_, request): &(_, _)| matches!(request, ReplicaRequest::Prepare { .. });
        if matches!(&step, Step::Ask(requests) if requests.iter().any(is_prepare)) {
            self.client.ballots += 1;
        }
        if self.client.ballots > self.program.ballots {
            *operation = before;
            return Step::Failed(operation.on_deadline());
        }
        step
    }

    fn stamp(&mut self, operation: &mut WriteOperation, seen: Hlc) -> Step {
        self.drop_pending();
        let first = u64::from(self.id()) * DOTS_OF_A_WRITE;
        let dots = 1 + u64::from(self.is_coalesced());
        let (id, now) = (self.id(), self.clock());
        let (client, me) = (&mut *self.client, node_id(self.program.node));
        client.dots += dots;
        assert!(client.dots < DOTS_OF_A_WRITE);
        let mut dot = dot_of(me.as_str(), client.actor_epoch, first + client.dots);
        if operation.must_keep_unseen() && operation.needs_new_actor(&dot.actor, &client.unresolved)
        {
            client.actor_epoch += 1;
            dot.actor.epoch = client.actor_epoch;
        }
        client.clock = client.clock.next(seen, now);
        let stamped = Report::Stamped(client.clock.unix_ms());
        self.output.reports.push((id, stamped));
        operation.stamp(dot, client.clock)
    }

    fn end_write(&mut self, operation: &WriteOperation, outcome: Outcome) {
        if let Some(state) = operation.dot_state() {
            self.client.unresolved.record(&key("k"), &state);
        }
        let is_durable = !matches!(
            self.program.ops[self.client.ended],
            Op::Add(_, Consistency::One)
        );
        self.end(if is_durable {
            outcome
        } else {
            Outcome::Unknown
        });
    }
}

pub fn outcome_of(failure: &OperationFailure) -> Outcome {
    match failure {
        OperationFailure::Precondition { .. } | OperationFailure::NoDeadline => Outcome::Refused,
        OperationFailure::Unanswered {
            may_have_written: true,
            ..
        } => Outcome::Unknown,
        _ => Outcome::NoEffect,
    }
}
