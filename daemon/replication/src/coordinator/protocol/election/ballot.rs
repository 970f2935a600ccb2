//! One ballot of an [`Election`]: both phases of Paxos. Pure.

use std::{collections::BTreeSet, sync::Arc};

use ringd_base::{failpoints::broken, large::LARGE_BYTES};
use ringmaster_shared::{
    clock::Hlc,
    id::NodeId,
    proposal::WriteBallot,
    quorum::QuorumRequirement,
    version::{Dot, Record},
};

use super::{Decision, Election, Fate, Own, promised::Promised};
use crate::coordinator::protocol::{
    messages::{FailureKind, ReplicaFailure, ReplicaRequest, ReplicaResponse},
    operation::Replicas,
    quorum::QuorumTracker,
    request::{Condition, needs_at},
    step::{MachineStep, OperationFailure},
};
use crate::{replica::weight, rounds};

/// One attempt to decide a write.
#[derive(Debug, Clone)]
pub struct Ballot {
    number: WriteBallot,
    need: QuorumRequirement,
    /// To the requests of this phase.
    responses: QuorumTracker,
    phase: Phase,
    /// The highest ballot that a replica has promised instead.
    outbid: Option<WriteBallot>,
    /// A replica refused a record as stale.
    stale: bool,
}

#[derive(Debug, Clone)]
enum Phase {
    Prepare {
        promised: Promised,
        /// The coordinator's own replica, until another one has promised. It shares the clock that chose the
        /// round, so alone it would save a promise that all others refuse.
        held_back: Option<NodeId>,
    },
    /// Waits until a write quorum stores the base.
    WriteBack(Promised),
    /// Waits for a dot and a timestamp.
    Stamping(Promised),
    Propose {
        record: Arc<Record>,
        /// For the first proposal of the write: the replicas that may accept it.
        first: Option<BTreeSet<NodeId>>,
        /// The record is this election's change in place.
        is_in_place: bool,
    },
}

impl Ballot {
    /// Begins a ballot of the coordinator `me`.
    pub fn begin(
        election: &Election,
        number: WriteBallot,
        replicas: &Replicas,
        me: &NodeId,
    ) -> (Self, MachineStep<Decision>) {
        let Replicas { needs, reach, .. } = replicas;
        // the new replicas of a ring change promise too, so that they know what the old ones do
        let responses = QuorumTracker::choose(needs.write.clone(), reach);
        let mut first = responses.waiting().to_vec();
        let own_place = first.iter().position(|id| id == me);
        let own_place = own_place.filter(|_| first.len() > 1 && !broken("own-promise-last"));
        let phase = Phase::Prepare {
            promised: Promised::default(),
            held_back: own_place.map(|place| first.remove(place)),
        };
        let ballot = Self {
            number,
            need: needs.write.clone(),
            responses,
            phase,
            outbid: None,
            stale: false,
        };
        // fail before the first proposal if the record could not be stored anyway
        let store = match &election.request {
            Some(request) => needs_at(request, needs.clone()).write,
            None => needs.write.clone(),
        };
        let store = QuorumTracker::open(store.clone(), &store.replicas(), reach);
        let step = match [&store, &ballot.responses]
            .into_iter()
            .find(|r| !r.can_be_met())
        {
            Some(unmet) => MachineStep::Failed(unmet.quorum_unmet()),
            None => ballot.prepare(first),
        };
        (ballot, step)
    }

    fn cutoff(&self) -> Hlc {
        if broken("cutoff") {
            return Hlc(0);
        }
        rounds::cutoff(self.number.round)
    }

    fn prepare(&self, to: Vec<NodeId>) -> MachineStep<Decision> {
        if to.is_empty() || !matches!(self.phase, Phase::Prepare { .. }) {
            return MachineStep::Wait;
        }
        let ballot = self.number;
        let ask = |id| (id, ReplicaRequest::Prepare { ballot });
        MachineStep::Ask(to.into_iter().map(ask).collect())
    }

    /// Responses are late: asks further replicas for a promise. A proposal that was outbid waits no longer.
    pub fn on_late(&mut self) -> MachineStep<Decision> {
        if let Some(promised) = self.outbid {
            return MachineStep::Done(Decision::Outbid(promised));
        }
        let more = self.responses.ask_for_late();
        self.prepare(more)
    }

    pub fn can_hedge(&self) -> bool {
        let may_wait = self.outbid.is_some() && !broken("hedging");
        may_wait || self.responses.has_reserve()
    }

    pub fn on_response(
        &mut self,
        election: &mut Election,
        replica: &NodeId,
        response: ReplicaResponse,
    ) -> MachineStep<Decision> {
        match (&mut self.phase, response) {
            (Phase::Prepare { promised, .. }, ReplicaResponse::Promised(promise)) => {
                promised.add(replica, promise);
            }
            // nothing is proposed yet, so going on could only disturb the other ballot
            (Phase::Prepare { .. }, ReplicaResponse::Outbid(promised)) => {
                return MachineStep::Done(Decision::Outbid(promised));
            }
            (Phase::WriteBack(_) | Phase::Propose { .. }, ReplicaResponse::Stored) => {}
            (Phase::Propose { .. }, ReplicaResponse::Outbid(promised)) => {
                // it may have accepted the record all the same, if the request was repeated
                self.outbid = self.outbid.max(Some(promised));
                let why = "has promised a later attempt".to_owned();
                self.responses.failed(replica, why);
                return self.judge(election);
            }
            _ => return MachineStep::Wait,
        }
        self.responses.answered(replica);
        self.judge(election)
    }

    pub fn on_failure(
        &mut self,
        election: &mut Election,
        replica: &NodeId,
        failure: ReplicaFailure,
    ) -> MachineStep<Decision> {
        if let Phase::Propose {
            first: Some(possible),
            ..
        } = &mut self.phase
            && !matches!(failure.kind, FailureKind::Unknown | FailureKind::Storage)
        {
            possible.remove(replica);
            // a record that no replica has accepted never wins
            election.own.take_if(|_| possible.is_empty());
        }
        self.stale |= failure.kind == FailureKind::Stale;
        self.responses.failed(replica, failure.why);
        self.judge(election)
    }

    fn judge(&mut self, election: &mut Election) -> MachineStep<Decision> {
        if !self.responses.can_be_met() {
            return match self.outbid {
                // disks often fill up on all replicas at once: after the last refusal, the outcome is known
                None if self.awaits_last_refusals() => MachineStep::Wait,
                Some(promised) => MachineStep::Done(Decision::Outbid(promised)),
                None if self.stale => MachineStep::Again,
                None => MachineStep::Failed(self.responses.quorum_unmet()),
            };
        }
        let is_met = self.responses.is_met();
        match &mut self.phase {
            Phase::Prepare { promised, .. } if is_met => {
                let promised = std::mem::take(promised);
                self.decide(election, promised)
            }
            Phase::Prepare { held_back, .. } => {
                let mut more = self.responses.ask_for_failed();
                more.extend(held_back.take_if(|_| !self.responses.responders().is_empty()));
                self.prepare(more)
            }
            Phase::Propose {
                record,
                is_in_place,
                ..
            } if is_met => MachineStep::Done(if *is_in_place || election.is_in(record) {
                Decision::Won(record.clone())
            } else {
                Decision::Other(record.clone())
            }),
            Phase::WriteBack(promised) if is_met => {
                let promised = std::mem::take(promised);
                self.await_stamp(promised)
            }
            Phase::WriteBack(_) | Phase::Propose { .. } | Phase::Stamping(_) => MachineStep::Wait,
        }
    }

    /// Whether all replicas that may have accepted the first proposal have yet to answer.
    fn awaits_last_refusals(&self) -> bool {
        let waiting = self.responses.waiting();
        let Phase::Propose {
            first: Some(possible),
            ..
        } = &self.phase
        else {
            return false;
        };
        !possible.is_empty() && possible.iter().all(|id| waiting.contains(id))
    }

    /// A write quorum has promised the ballot.
    fn decide(&mut self, election: &mut Election, mut promised: Promised) -> MachineStep<Decision> {
        let (open, stored) = (promised.open.take(), &promised.base.clock);
        if election.fate(stored) == Fate::Won {
            // not its own record, whose latest round it may never have won
            let own = election.own.as_ref().filter(|_| broken("found-round"));
            let found = own.map_or(promised.base, |own| {
                in_round((*own.record).clone(), own.round)
            });
            return MachineStep::Done(Decision::Won(Arc::new(found)));
        }
        let request = election.request.as_ref();
        let without_write = match election.refusal(&promised.base) {
            _ if election.may_have_won() => None,
            Some(refusal) => Some(MachineStep::Failed(refusal)),
            None if request.is_some_and(|r| r.changes_nothing(&promised.base)) => {
                Some(MachineStep::Done(Decision::Idle))
            }
            None => None,
        };
        if self.number.is_decided_in(stored) && !broken("decided-round") {
            let outbid = Decision::Outbid(WriteBallot::end_of(stored.decided()));
            return without_write.unwrap_or(MachineStep::Done(outbid));
        }
        let open = open.filter(|open| !open.is_decided_in(stored) || broken("decided-proposals"));
        let open = open.filter(|_| !broken("open-proposals"));
        let own = election.own_record().map(Arc::unwrap_or_clone);
        if let Some(record) = open.map(|open| open.record).or(own) {
            // A stored tombstone may cover the proposal, and be gone from other replicas already. It has to
            // go along, or the deleted value would return there.
            if record.clock.covers_writes_of(stored) || broken("merge-found") {
                return self.propose(election, record, false);
            }
            return self.propose(election, record.merge(&promised.base), false);
        }
        let Some(request) = &election.request else {
            return MachineStep::Done(Decision::Idle);
        };
        if let Some(step) = without_write {
            return step;
        }
        if let Some(change) = election.in_place {
            return self.propose_in_place(election, change.apply(&promised.base));
        }
        // Once this write is proposed, reads must not find a version from before its base. Or a repetition of it
        // would be refused while it can still win. The tag of an `If-Match` comes from a quorum anyway.
        if matches!(request.condition, Condition::Absent | Condition::Present)
            && !self.need.is_met_by(&promised.holders)
            && !broken("base-on-quorum")
        {
            return self.write_back(promised);
        }
        self.await_stamp(promised)
    }

    fn write_back(&mut self, promised: Promised) -> MachineStep<Decision> {
        self.ask_all(self.need.clone());
        for holder in &promised.holders {
            self.responses.answered(holder);
        }
        let store = ReplicaRequest::Store(Arc::new(promised.base.clone()));
        self.phase = Phase::WriteBack(promised);
        self.to_waiting(&store)
    }

    fn await_stamp(&mut self, promised: Promised) -> MachineStep<Decision> {
        let seen = promised.base.max_hlc().max(self.cutoff());
        self.phase = Phase::Stamping(promised);
        MachineStep::Stamp { seen }
    }

    /// Begins a phase with all replicas that have not failed.
    fn ask_all(&mut self, need: QuorumRequirement) {
        let reach = self.responses.missing().clone().into_iter().collect();
        self.responses = QuorumTracker::open(need, &self.need.replicas(), &reach);
    }

    fn to_waiting(&self, request: &ReplicaRequest) -> MachineStep<Decision> {
        let to = self.responses.waiting().iter();
        MachineStep::Ask(to.map(|id| (id.clone(), request.clone())).collect())
    }

    fn propose_in_place(
        &mut self,
        election: &mut Election,
        changed: Option<Record>,
    ) -> MachineStep<Decision> {
        let Some(record) = changed else {
            return MachineStep::Done(Decision::Idle);
        };
        election.has_proposed = true;
        if broken("in-place-election") {
            return MachineStep::Done(Decision::Won(Arc::new(record)));
        }
        let step = self.propose(election, record, false);
        if let Phase::Propose { is_in_place, .. } = &mut self.phase {
            *is_in_place = true;
        }
        step
    }

    /// Continues after [`MachineStep::Stamp`].
    pub fn stamp(&mut self, election: &mut Election, dot: Dot, hlc: Hlc) -> MachineStep<Decision> {
        let (Phase::Stamping(promised), Some(request)) = (&self.phase, &election.request) else {
            return MachineStep::Wait;
        };
        let mut write = request.sibling(&promised.base, dot.clone(), hlc);
        if !request.ranks_as_plain_delete(&promised.base) {
            write = promised.anchored(write, self.cutoff());
        }
        let record = in_round(request.over(&promised.base, write), self.number.round);
        election.own = Some(Own {
            record: Arc::new(record.clone()),
            dot,
            round: self.number.round,
            found: request.evaluation(&promised.base),
        });
        self.propose(election, record, true)
    }

    /// Proposes a record in the round of this ballot, to all replicas that have not failed.
    fn propose(
        &mut self,
        election: &mut Election,
        record: Record,
        is_first: bool,
    ) -> MachineStep<Decision> {
        if election.is_in(&record)
            && let Some(own) = &mut election.own
        {
            own.round = self.number.round;
        }
        let (ballot, record) = (self.number, Arc::new(in_round(record, self.number.round)));
        self.ask_all(if broken("accept-quorum") {
            self.need.clone().one()
        } else {
            self.need.clone()
        });
        self.phase = Phase::Propose {
            record: record.clone(),
            first: is_first.then(|| self.responses.waiting().iter().cloned().collect()),
            is_in_place: false,
        };
        self.to_waiting(&ReplicaRequest::Propose { ballot, record })
    }

    /// The ballot and its votes, while it proposes the election's own record. A large one has a connection of its own,
    /// so a commit would overtake it.
    pub fn small_proposal_of(&self, election: &Election) -> Option<(WriteBallot, &QuorumTracker)> {
        let Phase::Propose {
            record,
            is_in_place,
            ..
        } = &self.phase
        else {
            return None;
        };
        let is_own = *is_in_place || election.is_in(record);
        (is_own && weight(record) <= LARGE_BYTES).then_some((self.number, &self.responses))
    }

    /// Whether the promises returned this dot.
    pub fn has_seen(&self, dot: &Dot) -> bool {
        matches!(&self.phase, Phase::Stamping(promised) if promised.base.clock.covers(dot))
    }

    pub fn on_deadline(&self) -> OperationFailure {
        let mut failure = self.responses.unanswered(false);
        if let OperationFailure::Unanswered { missing, .. } = &mut failure
            && let Phase::Prepare {
                held_back: Some(me),
                ..
            } = &self.phase
        {
            missing.remove(me);
        }
        failure
    }
}

fn in_round(mut record: Record, round: u64) -> Record {
    record.clock = record.clock.decided_in(round);
    record
}
