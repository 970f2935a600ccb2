//! Conditional writes without an election. A cluster holds none while a member may run 0.1.0.
//!
//! Such a write stores only if the condition holds for the version query. Then it asks a read quorum again, and
//! succeeds only if that returns no version that it has not seen. So of all writes with the same condition at most one
//! succeeds, through any coordinators and despite failures.
//!
//! Take two that are both stored on a write quorum. If the final query of the first began after the second was stored,
//! it sees the second. Otherwise the final query of the second began after the first was stored, and sees the first.
//! The write that fails stays stored, as a sibling, and is reported as `OperationFailure::NotAlone`.

use ringd_base::failpoints::broken;
use ringmaster_shared::{
    api::data::Consistency,
    id::NodeId,
    version::{RecordVersion, VersionVector},
};

use super::{WriteMachine, WritePhase, Written};
use crate::coordinator::protocol::{
    messages::ReplicaRequest,
    quorum::{QuorumTracker, Reach},
    step::{MachineStep, OperationFailure},
};

#[derive(Debug, Clone)]
pub(super) struct FinalQuery {
    pub responses: QuorumTracker,
    /// Joined from the responses.
    clock: VersionVector,
}

/// How a conditional write makes sure that no other one succeeds with the same condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Exclusion {
    /// By a final query.
    Query,
    /// It has won an [`Election`](crate::coordinator::protocol::election::Election).
    Elected,
    /// Others hold elections by now, and do not notice this one: it reports a conflict.
    Superseded,
}

impl WriteMachine {
    /// For a write without an election, once the cluster holds elections.
    pub fn supersede(&mut self) {
        if self.exclusion == Exclusion::Query {
            self.exclusion = Exclusion::Superseded;
        }
    }

    pub fn is_in_final_query(&self) -> bool {
        matches!(
            self.phase,
            WritePhase::Store {
                final_query: Some(_),
                ..
            }
        )
    }

    /// A write quorum has the record; a conditional write starts its final query.
    pub(super) fn stored(&mut self) -> MachineStep<Written> {
        let WritePhase::Store { final_query, .. } = &mut self.phase else {
            return MachineStep::Wait;
        };
        let needs_query = self.request.condition.excludes_others()
            && self.request.consistency != Consistency::One
            && self.exclusion != Exclusion::Elected
            && !broken("last-question");
        if !needs_query {
            return self.done();
        }
        // skip replicas that failed to store the record
        let off = Reach {
            unreachable: self.responses.missing().clone(),
            ..Reach::default()
        };
        let responses = QuorumTracker::open_all(self.needs.read.clone(), &off);
        let asks = responses.waiting().iter();
        let asks: Vec<_> = asks
            .map(|id| (id.clone(), ReplicaRequest::Version))
            .collect();
        let feasible = responses.can_be_met();
        *final_query = Some(Box::new(FinalQuery {
            responses,
            clock: VersionVector::default(),
        }));
        if feasible {
            MachineStep::Ask(asks)
        } else {
            MachineStep::Failed(self.failure())
        }
    }

    pub(super) fn on_final_version(
        &mut self,
        replica: &NodeId,
        version: &RecordVersion,
    ) -> MachineStep<Written> {
        if let WritePhase::Store {
            final_query: Some(final_query),
            ..
        } = &mut self.phase
        {
            final_query.clock.join(&version.clock);
            final_query.responses.answered(replica);
        }
        self.next_step()
    }

    pub(super) fn after_final_query(&mut self) -> MachineStep<Written> {
        let WritePhase::Store {
            record,
            final_query: Some(final_query),
            ..
        } = &self.phase
        else {
            return MachineStep::Wait;
        };
        let superseded = self.exclusion == Exclusion::Superseded;
        if superseded || !record.clock.dominates(&final_query.clock) {
            let mut clock = record.clock.clone();
            clock.join(&final_query.clock);
            return MachineStep::Failed(OperationFailure::NotAlone { clock });
        }
        if final_query.responses.is_met() {
            self.done()
        } else if final_query.responses.can_be_met() {
            MachineStep::Wait
        } else {
            MachineStep::Failed(self.failure())
        }
    }
}
