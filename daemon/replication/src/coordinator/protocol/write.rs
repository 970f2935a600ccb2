//! The state machine of a write: ask a read quorum for the current version, then store a record
//! above it on a write quorum (the multi-writer register of Attiya, Bar-Noy and Dolev). Pure; the
//! driver supplies dots, timestamps and time, and sends the requests.
//!
//! - Without a context the record supersedes all versions that the read quorum returned. With one
//!   it supersedes exactly what the context covers, as far as the read quorum knows it.
//!   `VersionVector::limited_to` explains why that makes forged contexts harmless.
//! - Once a record has been sent it is the only record of this write, also across topology changes.
//!   A second record with a new dot could make the write take effect twice: a client may have read
//!   and overwritten the first, and would see the value return. The write starts over only when
//!   every replica that was sent the record is known not to have stored it (refused as stale).
//! - An election may hide a write that it has not seen, if that is older than its cutoff. So a quorum must have stored
//!   the record before it was [overtaken](ReplicaResponse::Overtaken).
//!
//! **Conditional writes** win an election before they come here: see `election`.

use std::sync::Arc;

use ringd_base::failpoints::broken;
use ringmaster_shared::{
    api::data::Consistency,
    clock::Hlc,
    id::NodeId,
    quorum::QuorumRequirement,
    version::{Dot, Record, RecordVersion},
};

use super::{
    messages::{FailureKind, ReplicaFailure, ReplicaRequest, ReplicaResponse},
    quorum::{Nodes, QuorumTracker, Reach},
    readings::Time,
    request::{Needs, WriteRequest, needs_at},
    step::{MachineStep, OperationFailure},
    update::Evaluation,
};
use crate::rounds;

/// Restarts of a write that was refused as stale. One is usually enough: the coordinator then knows
/// the GC watermark, which rises at most twice per grace period.
pub const AGAIN_MAX: u32 = 3;
/// Why a replica does not count although it has stored the record.
const OVERTAKEN: &str = "stored it too late to rule out that a conditional write hides it";

#[derive(Debug, Clone, PartialEq)]
pub struct Written {
    pub record: Arc<Record>,
    pub successful: Vec<NodeId>,
    /// The replica that responded last.
    pub slowest: Option<NodeId>,
    pub failed: Vec<NodeId>,
    pub quorum_achieved: bool,
    /// After an election: the round in which the record was first proposed.
    pub fence: Option<u64>,
    /// What the updates of a chain have found.
    pub found: Option<Arc<Evaluation>>,
}

impl Written {
    /// The result of an expiry or update that changes nothing in this record, which a quorum has.
    pub fn unchanged(record: Arc<Record>) -> Self {
        Self {
            found: None,
            record,
            successful: Vec::new(),
            slowest: None,
            failed: Vec::new(),
            quorum_achieved: true,
            fence: None,
        }
    }
}

#[derive(Debug, Clone)]
enum WritePhase {
    Query,
    /// The query is done; waits for a dot and a timestamp from the driver.
    Stamping,
    Store {
        record: Arc<Record>,
        /// Replicas that may hold the record.
        possible: Nodes,
        /// A replica may have stored the record before the topology changed.
        earlier: bool,
    },
}

#[derive(Debug, Clone)]
pub struct WriteMachine {
    request: WriteRequest,
    /// For the consistency that the client asked for.
    needs: Needs,
    /// The requirement of a quorum write, whatever consistency the client asked for.
    quorum: QuorumRequirement,
    phase: WritePhase,
    responses: QuorumTracker,
    /// Those of the responders that report an election which may hide the record.
    overtaken: Vec<NodeId>,
    seen: Seen,
    /// A replica refused the record as read-only or stale, so all others may refuse it too.
    refused: bool,
    /// A replica refused the record as stale.
    stale: bool,
    /// Restarts left after a stale refusal.
    attempts_left: u32,
    /// The record has won an election, so no cutoff hides it.
    is_elected: bool,
    /// No read quorum is reachable, so a write with `consistency=one` queries a single replica.
    lacks_quorum: bool,
}

/// The merged responses of the version query.
#[derive(Debug, Clone, Default)]
struct Seen {
    base: Record,
    hlc: Hlc,
}

impl Seen {
    fn version(&mut self, version: &RecordVersion) {
        self.base.clock.join(&version.clock);
        self.hlc = self.hlc.max(version.hlc);
    }

    fn record(&mut self, record: &Record) {
        self.base = self.base.merge(record);
        self.hlc = self.hlc.max(record.max_hlc());
    }
}

impl WriteMachine {
    pub fn start(
        request: WriteRequest,
        needs: Needs,
        unreachable: &Reach,
    ) -> (Self, MachineStep<Written>) {
        let mut machine = Self::new(request, needs);
        let step = machine.query(unreachable);
        (machine, step)
    }

    fn new(request: WriteRequest, needs: Needs) -> Self {
        let quorum = needs.write.clone();
        let needs = needs_at(&request, needs);
        Self {
            request,
            responses: QuorumTracker::open(needs.read.clone(), &[], &Reach::default()),
            needs,
            quorum,
            phase: WritePhase::Query,
            overtaken: Vec::new(),
            seen: Seen::default(),
            refused: false,
            stale: false,
            attempts_left: AGAIN_MAX,
            is_elected: false,
            lacks_quorum: false,
        }
    }

    /// Stores the record of a conditional write that has won.
    pub fn elected(
        request: WriteRequest,
        record: Arc<Record>,
        needs: Needs,
        reach: &Reach,
    ) -> (Self, MachineStep<Written>) {
        let mut machine = Self::new(request, needs);
        machine.is_elected = true;
        // others may store it as well
        let step = machine.store(record, true, reach);
        (machine, step)
    }

    /// Whether a replica refused the record as stale.
    pub fn is_stale(&self) -> bool {
        self.stale
    }

    fn query(&mut self, unreachable: &Reach) -> MachineStep<Written> {
        // fail before the query if the record could not be stored anyway
        if !unreachable.unreachable.is_empty() {
            let write = QuorumTracker::open_all(self.needs.write.clone(), unreachable);
            if !write.can_be_met() {
                return MachineStep::Failed(write.quorum_unmet());
            }
        }
        self.seen = Seen::default();
        self.phase = WritePhase::Query;
        self.responses = QuorumTracker::choose(self.needs.read.clone(), unreachable);
        if broken("version-query") {
            self.phase = WritePhase::Stamping;
            return MachineStep::Stamp { seen: Hlc(0) };
        }
        if !self.responses.can_be_met() {
            return self.after_failed_query();
        }
        self.send_query(self.responses.waiting())
    }

    fn after_failed_query(&mut self) -> MachineStep<Written> {
        let needs_one = self.request.consistency == Consistency::One;
        if !needs_one || !self.request.must_keep_unseen() || self.lacks_quorum {
            return MachineStep::Failed(self.responses.quorum_unmet());
        }
        self.lacks_quorum = true;
        self.needs.read = self.needs.read.clone().one();
        MachineStep::Again
    }

    /// Whether the query may have missed acknowledged writes, although this write must keep them.
    pub fn lacks_quorum(&self) -> bool {
        self.lacks_quorum
    }

    fn send_query(&self, to: &[NodeId]) -> MachineStep<Written> {
        if to.is_empty() {
            return MachineStep::Wait;
        }
        let ask = if self.request.must_keep_unseen() || broken("keep-superseded") {
            ReplicaRequest::Record
        } else {
            ReplicaRequest::Version
        };
        MachineStep::Ask(to.iter().map(|id| (id.clone(), ask.clone())).collect())
    }

    /// Responses to the version query are late: asks further replicas, if any are left. Records are
    /// sent to all replicas at once and need no hedging.
    pub fn on_late(&mut self) -> MachineStep<Written> {
        match self.phase {
            WritePhase::Query => {
                let more = self.responses.ask_for_late();
                self.send_query(&more)
            }
            _ => MachineStep::Wait,
        }
    }

    /// Whether [`Self::on_late`] has replicas left to ask.
    pub fn can_hedge(&self) -> bool {
        matches!(self.phase, WritePhase::Query) && self.responses.has_reserve()
    }

    pub fn on_response(
        &mut self,
        replica: &NodeId,
        response: ReplicaResponse,
    ) -> MachineStep<Written> {
        let least = rounds::least_timestamp(response.promised_round());
        self.seen.hlc = self.seen.hlc.max(least);
        let needs_order = !self.is_elected && self.request.consistency != Consistency::One;
        if needs_order && matches!(response, ReplicaResponse::Overtaken) {
            self.overtaken.push(replica.clone());
        }
        match (&self.phase, response.bare()) {
            (WritePhase::Query, ReplicaResponse::Version(version)) => {
                self.seen.version(&version.unwrap_or_default());
            }
            (WritePhase::Query, ReplicaResponse::Record(record)) => {
                self.seen.record(&record.unwrap_or_default());
            }
            (WritePhase::Store { .. }, ReplicaResponse::Stored) => {}
            // a late response to the previous phase
            _ => return MachineStep::Wait,
        }
        self.responses.answered(replica);
        self.next_step()
    }

    pub fn on_failure(
        &mut self,
        replica: &NodeId,
        failure: ReplicaFailure,
    ) -> MachineStep<Written> {
        if let WritePhase::Store { possible, .. } = &mut self.phase
            && !matches!(failure.kind, FailureKind::Unknown | FailureKind::Storage)
        {
            possible.retain(|id| id != replica);
        }
        self.stale |= failure.kind == FailureKind::Stale;
        self.refused |= matches!(failure.kind, FailureKind::ReadOnly | FailureKind::Stale);
        self.responses.failed(replica, failure.why);
        self.next_step()
    }

    fn next_step(&mut self) -> MachineStep<Written> {
        match &self.phase {
            WritePhase::Query if self.responses.is_met() => self.decide(),
            WritePhase::Query if !self.responses.can_be_met() => self.after_failed_query(),
            WritePhase::Query => {
                let more = self.responses.ask_for_failed();
                self.send_query(&more)
            }
            WritePhase::Store { .. } if self.responses.is_met() => match self.lacks_order() {
                None => self.done(),
                Some(in_time) if in_time.can_be_met() => MachineStep::Wait,
                Some(in_time) => MachineStep::Failed(in_time.unanswered(true)),
            },
            // disks often fill up on all replicas at once, and so do GC watermarks rise: once
            // the last replica has refused too, it is certain that nothing was stored
            WritePhase::Store { .. }
                if !self.responses.can_be_met()
                    && self.refused
                    && self.responses.responders().is_empty()
                    && !self.responses.waiting().is_empty() =>
            {
                MachineStep::Wait
            }
            WritePhase::Store { .. } if !self.responses.can_be_met() => self.restart_or_fail(),
            _ => MachineStep::Wait,
        }
    }

    /// The responses of the replicas that stored the record in time, if those are no quorum.
    fn lacks_order(&self) -> Option<QuorumTracker> {
        self.overtaken.first()?;
        let in_time = self
            .responses
            .without(&self.overtaken, OVERTAKEN, self.quorum.clone());
        (!in_time.is_met()).then_some(in_time)
    }

    /// Restarts a stale write with another dot if no replica can have stored it. With a single copy
    /// somewhere it must not restart: a client may have read and deleted that copy, and the second
    /// record would resurrect it.
    fn restart_or_fail(&mut self) -> MachineStep<Written> {
        if self.stale && self.attempts_left > 0 && !self.may_have_written() {
            self.attempts_left -= 1;
            return MachineStep::Again;
        }
        MachineStep::Failed(self.failure())
    }

    /// Restarts after [`MachineStep::Again`]. The driver must drop responses to earlier requests.
    pub fn begin_again(&mut self, unreachable: &Reach) -> MachineStep<Written> {
        self.query(unreachable)
    }

    /// The version query is complete: continues unless the write is refused.
    fn decide(&mut self) -> MachineStep<Written> {
        let refusal = self.request.refusal(&self.seen.base);
        if let Some(unmet) = refusal {
            return MachineStep::Failed(unmet);
        }
        self.phase = WritePhase::Stamping;
        MachineStep::Stamp {
            seen: self.seen.hlc,
        }
    }

    fn done(&self) -> MachineStep<Written> {
        let WritePhase::Store { record, .. } = &self.phase else {
            return MachineStep::Wait;
        };
        let answered = self.responses.responders();
        MachineStep::Done(Written {
            record: record.clone(),
            successful: in_order(&self.needs.write, |id| answered.contains(id)),
            slowest: answered.last().cloned(),
            failed: self.responses.missing().keys().cloned().collect(),
            quorum_achieved: self.quorum.is_met_by(answered),
            fence: None,
            found: None,
        })
    }

    pub fn set_time(&mut self, time: Time) {
        self.request.set_time(time);
    }

    /// Continues after [`MachineStep::Stamp`].
    pub fn stamp(&mut self, dot: Dot, hlc: Hlc, unreachable: &Reach) -> MachineStep<Written> {
        let base = std::mem::take(&mut self.seen.base);
        let mut write = self.request.sibling(&base, dot, hlc);
        if self.request.context.is_some() {
            write = write.sparing_unseen();
        }
        let record = Arc::new(self.request.over(&base, write));
        self.store(record, false, unreachable)
    }

    fn store(
        &mut self,
        record: Arc<Record>,
        earlier: bool,
        unreachable: &Reach,
    ) -> MachineStep<Written> {
        self.responses = QuorumTracker::open_all(self.needs.write.clone(), unreachable);
        (self.refused, self.stale) = (false, false);
        self.overtaken.clear();
        let feasible = self.responses.can_be_met();
        let possible = Nodes::from(if feasible {
            self.responses.waiting()
        } else {
            &[]
        });
        let asks = possible
            .iter()
            .map(|id| (id.clone(), ReplicaRequest::Store(record.clone())))
            .collect();
        self.phase = WritePhase::Store {
            record,
            possible,
            earlier,
        };
        if feasible {
            MachineStep::Ask(asks)
        } else {
            MachineStep::Failed(self.failure())
        }
    }

    /// The request for a replica that was left out when the record was sent.
    pub fn store_on(&self, replica: &NodeId) -> MachineStep<Written> {
        let WritePhase::Store { record, .. } = &self.phase else {
            return MachineStep::Wait;
        };
        MachineStep::Ask(vec![(
            replica.clone(),
            ReplicaRequest::Store(record.clone()),
        )])
    }

    /// Continues under a changed topology. `refuser` reported it and did nothing. The driver must
    /// drop responses to earlier requests.
    pub fn on_topology_change(
        &mut self,
        refuser: Option<&NodeId>,
        needs: Needs,
        unreachable: &Reach,
    ) -> MachineStep<Written> {
        self.quorum = needs.write.clone();
        self.lacks_quorum = false;
        self.needs = needs_at(&self.request, needs);
        match &mut self.phase {
            WritePhase::Query | WritePhase::Stamping => self.query(unreachable),
            WritePhase::Store {
                record,
                possible,
                earlier,
            } => {
                if let Some(refuser) = refuser {
                    possible.retain(|id| id != refuser);
                }
                let earlier = *earlier || !possible.is_empty();
                let record = record.clone();
                self.store(record, earlier, unreachable)
            }
        }
    }

    pub fn on_deadline(&self) -> OperationFailure {
        let in_time = self.lacks_order();
        let responses = in_time.as_ref().unwrap_or(&self.responses);
        responses.unanswered(self.may_have_written())
    }

    pub fn may_have_written(&self) -> bool {
        match &self.phase {
            WritePhase::Store {
                possible, earlier, ..
            } => *earlier || !possible.is_empty(),
            _ => false,
        }
    }

    fn failure(&self) -> OperationFailure {
        if self.may_have_written() {
            self.on_deadline()
        } else {
            self.responses.quorum_unmet()
        }
    }

    /// Whether the version query returned this dot.
    pub fn has_seen(&self, dot: &Dot) -> bool {
        self.seen.base.clock.covers(dot)
    }

    /// Whether a write quorum is known to hold the record.
    pub fn is_on_quorum(&self) -> bool {
        let stored = matches!(self.phase, WritePhase::Store { .. });
        stored && self.quorum.is_met_by(self.responses.responders())
    }

    /// Whether any replica has confirmed the record.
    pub fn is_confirmed(&self) -> bool {
        self.record().is_some() && !self.responses.responders().is_empty()
    }

    /// The record, once it has been created.
    pub fn record(&self) -> Option<&Record> {
        match &self.phase {
            WritePhase::Store { record, .. } => Some(record),
            _ => None,
        }
    }

    /// After the end: the record, and the replicas that did not confirm it. `None` when none
    /// confirmed it: then the others miss nothing.
    pub fn replicas_without_record(&self) -> Option<(Arc<Record>, Vec<NodeId>)> {
        let WritePhase::Store { record, .. } = &self.phase else {
            return None;
        };
        let answered = self.responses.responders();
        if answered.is_empty() {
            return None;
        }
        let behind = in_order(&self.needs.write, |id| !answered.contains(id));
        Some((record.clone(), behind))
    }
}

fn in_order(need: &QuorumRequirement, keep: impl Fn(&NodeId) -> bool) -> Vec<NodeId> {
    let mut ids = Vec::new();
    for id in need.groups.iter().flat_map(|group| &group.members) {
        if keep(id) && !ids.contains(id) {
            ids.push(id.clone());
        }
    }
    ids
}

#[cfg(test)]
mod tests;
