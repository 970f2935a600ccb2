//! Conditional writes without an election. Batches hold none, and neither does a cluster while a member may run 0.1.0.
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
use crate::coordinator::protocol::round::{
    OperationFailure, Reach, ReplicaRequest, Round, RoundStep,
};

#[derive(Debug, Clone)]
pub(super) struct FinalQuery {
    pub round: Round,
    /// Joined from the responses.
    clock: VersionVector,
}

/// How a conditional write makes sure that no other one succeeds with the same condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Exclusion {
    /// By a final query.
    Query,
    /// It has won an [`Election`](crate::coordinator::election::Election).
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
    pub(super) fn stored(&mut self) -> RoundStep<Written> {
        let WritePhase::Store { final_query, .. } = &mut self.phase else {
            return RoundStep::Wait;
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
            unreachable: self.round.missing().clone(),
            ..Reach::default()
        };
        let round = Round::open_all(self.needs.read.clone(), &off);
        let asks = round.waiting().iter();
        let asks: Vec<_> = asks
            .map(|id| (id.clone(), ReplicaRequest::Version))
            .collect();
        let feasible = round.can_be_met();
        *final_query = Some(Box::new(FinalQuery {
            round,
            clock: VersionVector::default(),
        }));
        if feasible {
            RoundStep::Ask(asks)
        } else {
            RoundStep::Failed(self.failure())
        }
    }

    pub(super) fn on_final_version(
        &mut self,
        replica: &NodeId,
        version: &RecordVersion,
    ) -> RoundStep<Written> {
        if let WritePhase::Store {
            final_query: Some(final_query),
            ..
        } = &mut self.phase
        {
            final_query.clock.join(&version.clock);
            final_query.round.answered(replica);
        }
        self.next_step()
    }

    pub(super) fn after_final_query(&mut self) -> RoundStep<Written> {
        let WritePhase::Store {
            record,
            final_query: Some(final_query),
            ..
        } = &self.phase
        else {
            return RoundStep::Wait;
        };
        let superseded = self.exclusion == Exclusion::Superseded;
        if superseded || !record.clock.dominates(&final_query.clock) {
            let mut clock = record.clock.clone();
            clock.join(&final_query.clock);
            return RoundStep::Failed(OperationFailure::NotAlone { clock });
        }
        if final_query.round.is_met() {
            self.done()
        } else if final_query.round.can_be_met() {
            RoundStep::Wait
        } else {
            RoundStep::Failed(self.failure())
        }
    }
}
