//! One write from its request to its answer: which state machine runs next, and what its result means. Pure;
//! the driver sends the requests, supplies dots and timestamps, and pauses.
//!
//! - A plain write is a [`WriteMachine`].
//! - A conditional write first reads one replica (the *look*), so that a write that cannot succeed outbids no other.
//!   Then it holds a ballot of its [`Election`], and stores the winner. It looks again before each ballot.
//! - An update runs as a conditional write does. Its look reads the value. If it changes nothing, it ends as a quorum read.
//! - A renewal runs as a conditional write does. An expiry looks only after it was outbid, and ends with the
//!   record that a read returns.
//! - A refusal may rest on a record that only one replica holds, but every later read must agree with it.
//!   So a quorum read, which writes that record back, decides it.
//! - A replica that reports a full disk in the version query or with its promise does not count for the write.
//!   So a write that too few replicas would take is stored on none.

mod commits;
mod inputs;
mod time;

use std::sync::Arc;

use ringd_base::failpoints::broken;
use ringmaster_shared::{
    api::data::Consistency,
    clock::Hlc,
    id::NodeId,
    key::Key,
    proposal::WriteBallot,
    version::{Actor, Dot, Presence, Record, VersionVector},
};

use self::commits::Commits;
use super::{
    election::{Ballot, Decision, Election, Fate},
    in_place::InPlace,
    messages::ReplicaRequest,
    quorum::{QuorumTracker, Reach},
    read::{ReadDone, ReadMachine},
    request::{Condition, Needs, WriteRequest},
    step::{MachineStep, OperationFailure},
    unresolved::{DotState, UnresolvedDots},
    write::{AGAIN_MAX, WriteMachine, Written},
};
use crate::rounds;

pub type Requests = Vec<(NodeId, ReplicaRequest)>;

/// The replicas of the key at the coordinator's epoch.
#[derive(Debug, Clone)]
pub struct Replicas {
    pub needs: Needs,
    pub reach: Reach,
    /// The last round whose winner may be stored by early commits. Later ones may be paced.
    pub commits_early_up_to: u64,
}

/// What the driver has to do next.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// Wait for responses, or for the hedge timer.
    Wait,
    /// Send these beside the pending requests.
    Ask(Requests),
    /// Drop the pending requests, and send these.
    Begin(Requests),
    /// As `Begin`, for the requests that store the winner of this round.
    Publish {
        round: u64,
        requests: Requests,
    },
    /// Drop the pending requests, and call [`WriteOperation::stamp`] with a timestamp above `seen`.
    Stamp {
        seen: Hlc,
    },
    /// Drop the pending requests, take a new `issued` timestamp, and call [`WriteOperation::attempt`].
    Attempt,
    /// As `Attempt`, after a random pause: another coordinator holds a ballot.
    BackOff,
    /// `None` for [`WriteOperation::finishing`].
    Done(Option<Written>),
    Failed(OperationFailure),
}

/// What an attempt begins with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Start {
    /// The look of a conditional write, or the version query of a plain one.
    Beginning,
    Ballot,
    Read,
}

#[derive(Debug, Clone)]
enum Phase {
    Before(Start),
    /// Reads the version of one replica.
    Look(QuorumTracker),
    Ballot(Ballot),
    Read(ReadMachine),
    /// A write without an election.
    Write(WriteMachine),
    /// Stores the record with which this write has won.
    StoreOwn(WriteMachine),
    /// Stores the winner of another coordinator.
    StoreOther(WriteMachine),
}

#[derive(Debug, Clone)]
pub struct WriteOperation {
    request: WriteRequest,
    replicas: Replicas,
    me: NodeId,
    phase: Phase,
    election: Option<Box<Election>>,
    commits: Commits,
    /// No client waits: it only finishes the open proposal.
    only_finishes: bool,
    /// The highest round that is known to be used for the key.
    used_round: u64,
    /// Rounds that the next ballot skips.
    skipped_rounds: u64,
    was_outbid: bool,
    /// The look has found a value with a deadline.
    has_met_deadline: bool,
    dot: Option<Dot>,
    /// Further attempts after a stale refusal, or a refusal that the quorum read did not confirm.
    attempts_left: u32,
}

impl WriteOperation {
    /// Continues with [`Self::attempt`]. `me` is the coordinator.
    pub fn new(request: WriteRequest, replicas: Replicas, me: NodeId) -> Self {
        Self {
            request,
            replicas,
            me,
            phase: Phase::Before(Start::Beginning),
            election: None,
            commits: Commits::default(),
            only_finishes: false,
            used_round: 0,
            skipped_rounds: 0,
            was_outbid: false,
            has_met_deadline: false,
            dot: None,
            attempts_left: AGAIN_MAX,
        }
    }

    /// Finishes the open proposal of a key, and then repairs the replicas that are behind.
    pub fn finishing(key: Key, replicas: Replicas, me: NodeId) -> Self {
        Self {
            election: Some(Box::new(Election::new(None))),
            only_finishes: true,
            ..Self::new(WriteRequest::without_client(key), replicas, me)
        }
    }

    /// Makes this change if the condition of `request` holds.
    pub fn in_place(
        request: WriteRequest,
        change: InPlace,
        replicas: Replicas,
        me: NodeId,
    ) -> Self {
        let start = match change {
            InPlace::Expiry { .. } => Start::Ballot,
            InPlace::Renewal { .. } => Start::Beginning,
        };
        Self {
            election: Some(Box::new(Election::in_place(request.clone(), change))),
            phase: Phase::Before(start),
            ..Self::new(request, replicas, me)
        }
    }

    pub fn is_update(&self) -> bool {
        self.request.is_update()
    }

    /// Whether it succeeds as a quorum read if the record needs no change.
    fn may_change_nothing(&self) -> bool {
        self.is_update() || matches!(self.change_in_place(), Some(InPlace::Expiry { .. }))
    }

    fn change_in_place(&self) -> Option<InPlace> {
        self.election.as_ref()?.change_in_place()
    }

    /// Begins an attempt. If it holds a ballot, that is `least` or one of a later round.
    pub fn attempt(&mut self, least: WriteBallot) -> Step {
        let Replicas { needs, reach, .. } = &self.replicas;
        match &mut self.phase {
            Phase::Write(machine) => {
                let step = machine.begin_again(reach);
                self.after_write(step)
            }
            Phase::Before(Start::Read) => {
                let (machine, step) = ReadMachine::start(Consistency::Quorum, needs.clone(), reach);
                self.phase = Phase::Read(machine);
                self.after_read(step)
            }
            Phase::Before(Start::Ballot) => self.hold_ballot(least),
            _ => self.begin(),
        }
    }

    fn begin(&mut self) -> Step {
        let Replicas { needs, reach, .. } = &self.replicas;
        if self.election.is_none() && !self.request.needs_election() {
            let (machine, step) = WriteMachine::start(self.request.clone(), needs.clone(), reach);
            self.phase = Phase::Write(machine);
            return self.after_write(step);
        }
        let new = || Box::new(Election::new(Some(self.request.clone())));
        self.election.get_or_insert_with(new);
        let responses = QuorumTracker::choose(needs.read.clone().one(), reach);
        let first = responses.waiting().to_vec();
        self.phase = Phase::Look(responses);
        self.look_at(first)
    }

    fn next(&mut self, start: Start) -> Step {
        self.phase = Phase::Before(start);
        self.commits = Commits::default();
        Step::Attempt
    }

    /// As [`Self::next`], for the attempts whose number is limited.
    fn retry(&mut self, start: Start) -> Option<Step> {
        self.attempts_left = self.attempts_left.checked_sub(1)?;
        Some(self.next(start))
    }

    fn look_at(&mut self, replicas: Vec<NodeId>) -> Step {
        match &self.phase {
            // the ballot reports what is missing
            Phase::Look(responses) if !responses.can_be_met() => self.next(Start::Ballot),
            _ if replicas.is_empty() => Step::Wait,
            _ => {
                let request = if self.may_change_nothing() {
                    ReplicaRequest::Record
                } else {
                    ReplicaRequest::Version
                };
                let ask = |id| (id, request.clone());
                Step::Ask(replicas.into_iter().map(ask).collect())
            }
        }
    }

    /// `holds` is the condition's result for what the replica has.
    fn after_look(&mut self, clock: VersionVector, presence: Presence, holds: bool) -> Step {
        self.used_round = self.used_round.max(clock.decided());
        self.has_met_deadline = self.request.time.is_none() && presence.deadline().is_some();
        let fate = self.election.as_mut().map(|e| e.fate(&clock));
        match fate {
            Some(Fate::Won) => self.next(Start::Read),
            Some(Fate::NotProposed) if !holds && self.may_change_nothing() => {
                self.next(Start::Read)
            }
            Some(Fate::NotProposed) if !holds => {
                let present = presence.has_value();
                self.refuse(OperationFailure::Precondition { clock, present })
            }
            _ => self.next(Start::Ballot),
        }
    }

    fn refuse(&mut self, refusal: OperationFailure) -> Step {
        if broken("refusal-read") {
            return Step::Failed(refusal);
        }
        self.next(Start::Read)
    }

    fn hold_ballot(&mut self, least: WriteBallot) -> Step {
        let Some(election) = &self.election else {
            return self.begin();
        };
        let step = 1 + std::mem::take(&mut self.skipped_rounds);
        let round = least.round.max(self.used_round.saturating_add(step));
        self.used_round = round;
        let number = WriteBallot { round, ..least };
        let (ballot, step) = Ballot::begin(election, number, &self.replicas, &self.me);
        self.phase = Phase::Ballot(ballot);
        self.after_ballot(step)
    }

    fn after_ballot(&mut self, step: MachineStep<Decision>) -> Step {
        match step {
            MachineStep::Wait => Step::Wait,
            MachineStep::Ask(requests) => match requests.first() {
                Some((_, ReplicaRequest::Prepare { .. })) => Step::Ask(requests),
                _ => Step::Begin(requests),
            },
            MachineStep::Stamp { seen } => Step::Stamp { seen },
            MachineStep::Again => self.next(Start::Ballot),
            MachineStep::Done(Decision::Won(record)) => self.store(record, true),
            MachineStep::Done(Decision::Other(record)) => self.store(record, false),
            MachineStep::Done(Decision::Outbid(promised)) => {
                self.used_round = self.used_round.max(promised.round);
                let step = self.next(Start::Beginning);
                if promised.ends_round() {
                    step
                } else {
                    let overtakes =
                        std::mem::replace(&mut self.was_outbid, true) || self.is_update();
                    self.skipped_rounds = if overtakes { rounds::OVERTAKE } else { 0 };
                    Step::BackOff
                }
            }
            // after `Idle`, the record that decided the proposal may not have reached this node
            MachineStep::Done(Decision::Idle) => self.next(Start::Read),
            MachineStep::Failed(failure) if failure.is_refusal() => self.refuse(failure),
            MachineStep::Failed(failure) => Step::Failed(self.for_client(failure)),
        }
    }

    fn store(&mut self, record: Arc<Record>, is_own: bool) -> Step {
        let round = record.clock.decided();
        let request = if is_own {
            self.request.clone()
        } else {
            WriteRequest::without_client(self.request.key.clone())
        };
        let Replicas { needs, reach, .. } = &self.replicas;
        let (machine, step) = WriteMachine::elected(request, record, needs.clone(), reach);
        self.phase = if is_own {
            Phase::StoreOwn(machine)
        } else {
            Phase::StoreOther(machine)
        };
        match self.after_write(step) {
            Step::Ask(mut requests) if !self.commits.is_empty() => {
                requests.retain(|(to, _)| !self.commits.awaits(to));
                Step::Ask(requests)
            }
            Step::Ask(requests) => Step::Publish { round, requests },
            step => step,
        }
    }

    fn after_write(&mut self, step: MachineStep<Written>) -> Step {
        match (step, &self.phase) {
            (MachineStep::Wait, _) => Step::Wait,
            (MachineStep::Ask(requests), _) => Step::Ask(requests),
            (MachineStep::Stamp { seen }, _) => Step::Stamp { seen },
            (MachineStep::Again, _) => Step::Attempt,
            (MachineStep::Done(_), Phase::StoreOther(_)) => self.next(Start::Beginning),
            (MachineStep::Done(mut written), _) => {
                if let Some(election) = &self.election {
                    written.fence = Some(election.fence(&written.record));
                    written.found = election.found();
                    // the stored record may have later writes, which the client has not seen
                    written.record = election.own_record().unwrap_or(written.record);
                }
                Step::Done(Some(written))
            }
            (MachineStep::Failed(failure), Phase::Write(machine)) if machine.lacks_quorum() => {
                Step::Failed(failure)
            }
            (MachineStep::Failed(failure), _) if failure.is_refusal() => self.refuse(failure),
            (
                MachineStep::Failed(failure),
                Phase::StoreOwn(machine) | Phase::StoreOther(machine),
            ) if machine.is_stale() => {
                let again = self.retry(Start::Beginning);
                again.unwrap_or_else(|| Step::Failed(self.for_client(failure)))
            }
            (MachineStep::Failed(failure), _) => Step::Failed(self.for_client(failure)),
        }
    }

    fn after_read(&mut self, step: MachineStep<ReadDone>) -> Step {
        let record = match step {
            MachineStep::Wait | MachineStep::Stamp { .. } | MachineStep::Again => {
                return Step::Wait;
            }
            MachineStep::Ask(requests) => return Step::Ask(requests),
            MachineStep::Failed(failure) => return self.after_failed_read(failure),
            MachineStep::Done(_) if self.only_finishes => return Step::Done(None),
            MachineStep::Done(done) => done.record,
        };
        self.used_round = self.used_round.max(record.clock.decided());
        let fate = self.election.as_mut().map(|e| e.fate(&record.clock));
        let start = match fate {
            Some(Fate::Won) => return self.store(record, true),
            Some(Fate::Open) => return self.next(Start::Ballot),
            Some(Fate::NotProposed) => Start::Ballot,
            None => Start::Beginning,
        };
        if let Some(expiry @ InPlace::Expiry { .. }) = self.change_in_place()
            && expiry.apply(&record).is_none()
        {
            return Step::Done(Some(Written::unchanged(record)));
        }
        let refusal = match &self.election {
            Some(election) => election.refusal(&record),
            None => self.request.refusal(&record),
        };
        if let Some(refusal) = refusal {
            return Step::Failed(refusal);
        }
        if self.request.changes_nothing(&record) {
            let found = self.request.evaluation(&record);
            return Step::Done(Some(Written {
                found,
                ..Written::unchanged(record)
            }));
        }
        if self.may_change_nothing() {
            // this is common on a busy lock, so only the deadline limits the attempts
            return self.next(start);
        }
        // Another write has superseded the reason, or the tag lacks only tombstones. Later looks accept this version.
        if let Condition::Exactly(tag) = &mut self.request.condition {
            tag.clone_from(&record.clock);
        }
        let again = self.retry(start);
        again.unwrap_or(Step::Failed(OperationFailure::Contended))
    }

    fn after_failed_read(&mut self, failure: OperationFailure) -> Step {
        let Replicas { needs, reach, .. } = &self.replicas;
        if let Phase::Read(machine) = &mut self.phase
            && let Some((second, MachineStep::Ask(requests))) =
                machine.among_read_only(needs.clone(), reach)
        {
            *machine = second;
            return Step::Begin(requests);
        }
        Step::Failed(self.for_client(failure))
    }

    /// The failure of a step, with the outcome of the whole write.
    fn for_client(&self, failure: OperationFailure) -> OperationFailure {
        match &self.election {
            Some(election) => failure.with_outcome(election.may_take_effect()),
            None => failure,
        }
    }

    /// After [`Step::Stamp`]: whether the next dot of `actor` could cover a write that this one must keep, and has
    /// not seen.
    pub fn needs_new_actor(&self, actor: &Actor, earlier: &UnresolvedDots) -> bool {
        let key = &self.request.key;
        match &self.phase {
            Phase::Write(machine)
                if machine.lacks_quorum() && earlier.may_be_on_quorum(actor, key) =>
            {
                true
            }
            Phase::Write(machine) => earlier.is_at_risk(actor, key, |dot| !machine.has_seen(dot)),
            Phase::Ballot(ballot) => {
                earlier.is_at_risk_in_election(actor, key, |dot| !ballot.has_seen(dot))
            }
            _ => false,
        }
    }

    /// Whether [`Self::needs_new_actor`] applies: the write has a context, or depends on the value.
    pub fn must_keep_unseen(&self) -> bool {
        self.request.must_keep_unseen()
    }

    /// Continues after [`Step::Stamp`].
    pub fn stamp(&mut self, dot: Dot, hlc: Hlc) -> Step {
        self.dot = Some(dot.clone());
        match (&mut self.phase, &mut self.election) {
            (Phase::Write(machine), _) => {
                let step = machine.stamp(dot, hlc, &self.replicas.reach);
                self.after_write(step)
            }
            (Phase::Ballot(ballot), Some(election)) => {
                let step = ballot.stamp(election, dot, hlc);
                self.after_ballot(step)
            }
            _ => Step::Wait,
        }
    }

    /// `None` if no replica has the dot, and none ever will.
    pub fn dot_state(&self) -> Option<DotState> {
        let dot = self.dot.clone()?;
        match &self.phase {
            Phase::Write(machine) | Phase::StoreOwn(machine) if machine.is_on_quorum() => {
                Some(DotState::OnQuorum(dot))
            }
            Phase::Write(machine) => machine
                .may_have_written()
                .then_some(DotState::Unresolved(dot)),
            _ => self
                .election
                .as_ref()?
                .may_have_won()
                .then_some(DotState::Proposed(dot)),
        }
    }

    /// After the end: the machine that stores this write, for the replicas that have not answered yet.
    pub fn storing(&mut self) -> Option<&mut WriteMachine> {
        match &mut self.phase {
            Phase::Write(machine) | Phase::StoreOwn(machine) => Some(machine),
            _ => None,
        }
    }
}
