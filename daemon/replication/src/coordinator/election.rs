//! Decides which of several conditional writes of a key wins, before any of them is stored: Paxos on the
//! key's own replicas. Pure; [`operation`](super::operation) runs its ballots one after the other.
//!
//! 1. `Prepare` asks a write quorum to promise a ballot. The answers tell what is stored and proposed.
//! 2. An open proposal is finished first, the one with the highest ballot: it may have won already.
//! 3. Otherwise the condition is evaluated, and the write is proposed to all replicas. Once a write quorum
//!    has accepted it, it has won, and it is stored like any other write.
//!
//! An [expiry or a renewal](super::in_place) takes the place of the write in step 3.
//!
//! **One write for each version.** A stored record has only a round in which a write quorum accepted it, or a
//! record that it covers. A ballot counts only if it is later than the round of the record that it builds on. So a
//! proposal up to the round of a stored record has won or lost, wherever a copy of it is. This also holds after
//! tombstone GC has removed the record, because replicas remember their promises.
//!
//! **The same record again.** A write that was outbid may still win, because another coordinator can
//! finish it. So it stays the same record. Its dot in a version vector tells that it has won; its round or a
//! later one without the dot, that it has lost. Tombstone GC keeps this evidence while the write runs.

use std::{collections::BTreeSet, sync::Arc};

use ringd_base::failpoints::broken;
use ringd_rpc::frames::Held;
use ringmaster_shared::{
    clock::Hlc,
    id::NodeId,
    proposal::{Proposal, WriteBallot},
    quorum::QuorumRequirement,
    version::{Dot, Presence, Record, VersionVector},
};

use super::{
    WriteRequest,
    in_place::InPlace,
    round::{
        FailureKind, OperationFailure, Promise, Reach, ReplicaFailure, ReplicaRequest,
        ReplicaResponse, Round, RoundStep,
    },
    write::{Condition, Needs, Seen, needs_at},
};

/// How a ballot has ended.
#[derive(Debug, Clone, PartialEq)]
pub enum Decision {
    /// The write has won: store this record, which covers it, and answer.
    Won(Arc<Record>),
    /// The write of another coordinator has won: store it, then begin again.
    Other(Arc<Record>),
    /// Begin again with a later round than this one.
    Outbid(WriteBallot),
    /// The condition holds, but other replicas might contradict it: a quorum read comes first.
    Unconfirmed,
    /// Nothing is open, and there is nothing to write.
    Idle,
}

/// What a stored version shows about the write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    Won,
    /// It was proposed, and may still win.
    Open,
    /// No proposal of it can win, so it may be refused, or get another record.
    NotProposed,
}

/// What a conditional write keeps from one ballot to the next.
#[derive(Debug, Clone)]
pub struct Election {
    /// `None`: only finishes what is open.
    request: Option<WriteRequest>,
    /// With this, `request` has only a condition.
    in_place: Option<InPlace>,
    /// The change in place was proposed.
    has_proposed: bool,
    own: Option<Own>,
    /// Promises must have the stored values, and not only the version.
    needs_values: bool,
    /// The latest round whose record is known to be on a write quorum.
    round_on_quorum: u64,
}

/// The record of this write, while a replica may have accepted it.
#[derive(Debug, Clone)]
struct Own {
    /// With the round of its first proposal.
    record: Arc<Record>,
    dot: Dot,
    /// The round of its latest proposal.
    round: u64,
}

/// One attempt to decide a write: both phases of Paxos.
#[derive(Debug, Clone)]
pub struct Ballot {
    number: WriteBallot,
    need: QuorumRequirement,
    /// To the requests of this phase.
    responses: Round,
    phase: Phase,
    /// The highest ballot that a replica has promised instead.
    outbid: Option<WriteBallot>,
    /// A replica refused the proposal as stale.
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
    /// Waits for a dot and a timestamp.
    Stamping(Seen),
    Propose {
        record: Arc<Record>,
        /// For the first proposal of the write: the replicas that may accept it.
        first: Option<BTreeSet<NodeId>>,
        /// The record is this election's change in place.
        is_in_place: bool,
    },
}

/// What the promises of a ballot have returned.
#[derive(Debug, Clone, Default)]
struct Promised {
    /// `seen` has the values too.
    whole: bool,
    seen: Seen,
    /// The open proposal with the highest ballot.
    open: Option<Proposal>,
    /// The lowest round of the stored records.
    lowest_round: Option<u64>,
}

impl Promised {
    fn add(&mut self, promise: Promise) {
        let round = match promise.held {
            Held::Version(Some(version)) => {
                self.seen.version(&version);
                version.clock.decided()
            }
            Held::Record(Some(record)) => {
                self.seen.record(&record);
                record.clock.decided()
            }
            Held::Version(None) | Held::Record(None) => 0,
        };
        self.lowest_round = Some(self.lowest_round.map_or(round, |lowest| lowest.min(round)));
        let ballot = |proposal: &Option<Proposal>| proposal.as_ref().map(|p| p.ballot);
        let is_higher = ballot(&promise.proposal) > ballot(&self.open);
        if is_higher && (self.open.is_none() || !broken("highest-proposal")) {
            self.open = promise.proposal;
        }
    }
}

impl Election {
    pub fn new(request: Option<WriteRequest>) -> Self {
        Self {
            needs_values: request.as_ref().is_none_or(WriteRequest::needs_values),
            request,
            in_place: None,
            has_proposed: false,
            own: None,
            round_on_quorum: 0,
        }
    }

    pub fn in_place(request: WriteRequest, change: InPlace) -> Self {
        Self {
            in_place: Some(change),
            needs_values: true,
            ..Self::new(Some(request))
        }
    }

    pub fn change_in_place(&self) -> Option<InPlace> {
        self.in_place
    }

    /// Why the write or change is refused for a key that holds this, if it is.
    pub fn refusal(&self, held: &Record, presence: Presence) -> Option<OperationFailure> {
        let of_request = self.request.as_ref()?.refusal(held, presence);
        of_request.or_else(|| self.in_place?.refusal(held, presence))
    }

    /// Begins a ballot of the coordinator `me`.
    pub fn begin(
        &self,
        ballot: WriteBallot,
        needs: &Needs,
        reach: &Reach,
        me: &NodeId,
    ) -> (Ballot, RoundStep<Decision>) {
        // the new replicas of a ring change promise too, so that they know what the old ones do
        let responses = Round::choose(needs.write.clone(), reach);
        let mut first = responses.waiting().to_vec();
        let own_place = first.iter().position(|id| id == me);
        let own_place = own_place.filter(|_| first.len() > 1 && !broken("own-promise-last"));
        let phase = Phase::Prepare {
            promised: Promised {
                // a write that another coordinator has finished stores what it finds
                whole: self.needs_values || self.own.is_some(),
                ..Promised::default()
            },
            held_back: own_place.map(|place| first.remove(place)),
        };
        let ballot = Ballot {
            number: ballot,
            need: needs.write.clone(),
            responses,
            phase,
            outbid: None,
            stale: false,
        };
        // fail before the first proposal if the record could not be stored anyway
        let store = match &self.request {
            Some(request) => needs_at(request, needs.clone()).write,
            None => needs.write.clone(),
        };
        let store = Round::open(store.clone(), &store.replicas(), reach);
        let step = match [&store, &ballot.responses]
            .into_iter()
            .find(|r| !r.can_be_met())
        {
            Some(unmet) => RoundStep::Failed(unmet.quorum_unmet()),
            None => ballot.prepare(first),
        };
        (ballot, step)
    }

    /// Judges the write by the version vector of a stored record, and forgets a record that has lost.
    pub fn fate(&mut self, stored: &VersionVector) -> Fate {
        match &self.own {
            Some(own) if stored.covers(&own.dot) && !broken("own-dot") => Fate::Won,
            Some(own) if own.round > stored.decided() && !broken("same-record") => Fate::Open,
            Some(_) if broken("lost-proposal") => Fate::Open,
            _ => {
                self.own = None;
                Fate::NotProposed
            }
        }
    }

    /// Takes note of the version that a quorum read has returned.
    pub fn note_on_quorum(&mut self, stored: &VersionVector) {
        self.round_on_quorum = self.round_on_quorum.max(stored.decided());
    }

    /// Whether the write may still win, or has.
    pub fn may_have_won(&self) -> bool {
        self.own.is_some()
    }

    /// Whether an error leaves the outcome unknown.
    pub fn may_take_effect(&self) -> bool {
        self.may_have_won() || self.has_proposed
    }

    /// The record of the write, as it was first proposed.
    pub fn own_record(&self) -> Option<Arc<Record>> {
        self.own.as_ref().map(|own| own.record.clone())
    }

    /// The fencing number, once `stored` has won. A later proposal of a write may have the round of the next winner.
    pub fn fence(&self, stored: &Record) -> u64 {
        match &self.own {
            Some(own) if broken("first-round") => own.round,
            Some(own) => own.record.clock.decided(),
            None => stored.clock.decided(),
        }
    }

    fn is_in(&self, record: &Record) -> bool {
        self.own
            .as_ref()
            .is_some_and(|own| record.clock.covers(&own.dot))
    }
}

impl Ballot {
    fn prepare(&self, to: Vec<NodeId>) -> RoundStep<Decision> {
        match &self.phase {
            Phase::Prepare { promised, .. } if !to.is_empty() => {
                let (ballot, whole) = (self.number, promised.whole);
                let ask = |id| (id, ReplicaRequest::Prepare { ballot, whole });
                RoundStep::Ask(to.into_iter().map(ask).collect())
            }
            _ => RoundStep::Wait,
        }
    }

    /// Responses are late: asks further replicas for a promise. A proposal that was outbid waits no longer.
    pub fn on_late(&mut self) -> RoundStep<Decision> {
        if let Some(promised) = self.outbid {
            return RoundStep::Done(Decision::Outbid(promised));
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
    ) -> RoundStep<Decision> {
        match (&mut self.phase, response) {
            (Phase::Prepare { promised, .. }, ReplicaResponse::Promised(promise)) => {
                promised.add(promise);
            }
            // nothing is proposed yet, so going on could only disturb the other ballot
            (Phase::Prepare { .. }, ReplicaResponse::Outbid(promised)) => {
                return RoundStep::Done(Decision::Outbid(promised));
            }
            (Phase::Propose { .. }, ReplicaResponse::Stored) => {}
            (Phase::Propose { .. }, ReplicaResponse::Outbid(promised)) => {
                // it may have accepted the record all the same, if the request was repeated
                self.outbid = self.outbid.max(Some(promised));
                let why = "has promised a later attempt".to_owned();
                self.responses.failed(replica, why);
                return self.judge(election);
            }
            _ => return RoundStep::Wait,
        }
        self.responses.answered(replica);
        self.judge(election)
    }

    pub fn on_failure(
        &mut self,
        election: &mut Election,
        replica: &NodeId,
        failure: ReplicaFailure,
    ) -> RoundStep<Decision> {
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

    fn judge(&mut self, election: &mut Election) -> RoundStep<Decision> {
        if !self.responses.can_be_met() {
            return match self.outbid {
                // disks often fill up on all replicas at once: after the last refusal, the outcome is known
                None if self.awaits_last_refusals() => RoundStep::Wait,
                Some(promised) => RoundStep::Done(Decision::Outbid(promised)),
                None if self.stale => RoundStep::Again,
                None => RoundStep::Failed(self.responses.quorum_unmet()),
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
            } if is_met => RoundStep::Done(if *is_in_place || election.is_in(record) {
                Decision::Won(record.clone())
            } else {
                Decision::Other(record.clone())
            }),
            Phase::Propose { .. } | Phase::Stamping(_) => RoundStep::Wait,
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
    fn decide(&mut self, election: &mut Election, promised: Promised) -> RoundStep<Decision> {
        let Promised {
            whole,
            seen,
            open,
            lowest_round,
        } = promised;
        let stored = &seen.base.clock;
        if election.fate(stored) == Fate::Won {
            // not its own record, whose latest round it may never have won
            let own = election.own.as_ref().filter(|_| broken("found-round"));
            let found = own.map_or(seen.base, |own| in_round((*own.record).clone(), own.round));
            return RoundStep::Done(Decision::Won(Arc::new(found)));
        }
        let refusal = election.refusal(&seen.base, seen.presence);
        let refusal = refusal.filter(|_| !election.may_have_won());
        if self.number.is_decided_in(stored) && !broken("decided-round") {
            let outbid = Decision::Outbid(WriteBallot::end_of(stored.decided()));
            return refusal.map_or(RoundStep::Done(outbid), RoundStep::Failed);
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
            if whole {
                return self.propose(election, record.merge(&seen.base), false);
            }
            election.needs_values = true;
            return RoundStep::Again;
        }
        let Some(request) = &election.request else {
            return RoundStep::Done(Decision::Idle);
        };
        if let Some(refusal) = refusal {
            return RoundStep::Failed(refusal);
        }
        if let Some(change) = election.in_place {
            return self.propose_in_place(election, change.apply(&seen.base));
        }
        // Reads must not find the value from before the delete once this write is proposed, or a repetition
        // of it would be refused while it can still win. The tag of an `If-Match` comes from a quorum anyway.
        let on_quorum = election
            .round_on_quorum
            .max(lowest_round.unwrap_or_default());
        if request.condition == Condition::Absent
            && on_quorum < stored.decided()
            && !broken("base-on-quorum")
        {
            return RoundStep::Done(Decision::Unconfirmed);
        }
        let hlc = seen.hlc;
        self.phase = Phase::Stamping(seen);
        RoundStep::Stamp { seen: hlc }
    }

    fn propose_in_place(
        &mut self,
        election: &mut Election,
        changed: Option<Record>,
    ) -> RoundStep<Decision> {
        let Some(record) = changed else {
            return RoundStep::Done(Decision::Idle);
        };
        election.has_proposed = true;
        if broken("in-place-election") {
            return RoundStep::Done(Decision::Won(Arc::new(record)));
        }
        let step = self.propose(election, record, false);
        if let Phase::Propose { is_in_place, .. } = &mut self.phase {
            *is_in_place = true;
        }
        step
    }

    /// Continues after [`RoundStep::Stamp`].
    pub fn stamp(&mut self, election: &mut Election, dot: Dot, hlc: Hlc) -> RoundStep<Decision> {
        let (Phase::Stamping(seen), Some(request)) = (&self.phase, &election.request) else {
            return RoundStep::Wait;
        };
        let record = request.over(&seen.base, dot.clone(), hlc);
        let record = in_round(record, self.number.round);
        election.own = Some(Own {
            record: Arc::new(record.clone()),
            dot,
            round: self.number.round,
        });
        self.propose(election, record, true)
    }

    /// Proposes a record in the round of this ballot, to all replicas that have not failed.
    fn propose(
        &mut self,
        election: &mut Election,
        record: Record,
        is_first: bool,
    ) -> RoundStep<Decision> {
        if election.is_in(&record)
            && let Some(own) = &mut election.own
        {
            own.round = self.number.round;
        }
        let (ballot, record) = (self.number, Arc::new(in_round(record, self.number.round)));
        let reach = self.responses.missing().clone().into_iter().collect();
        let need = if broken("accept-quorum") {
            self.need.clone().one()
        } else {
            self.need.clone()
        };
        self.responses = Round::open(need, &self.need.replicas(), &reach);
        let to = self.responses.waiting().iter().cloned();
        let ask = |id| {
            let record = record.clone();
            (id, ReplicaRequest::Propose { ballot, record })
        };
        let asks = to.clone().map(ask).collect();
        let first = is_first.then(|| to.collect());
        self.phase = Phase::Propose {
            record,
            first,
            is_in_place: false,
        };
        RoundStep::Ask(asks)
    }

    /// Whether the promises returned this dot.
    pub fn has_seen(&self, dot: &Dot) -> bool {
        matches!(&self.phase, Phase::Stamping(seen) if seen.base.clock.covers(dot))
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
