//! Members that have lost their data, and wait for an operator to accept that.

use std::cmp::Reverse;

use ringmaster_shared::{
    api::health::{FallbackStatus, Problem, ProblemCode, StatusResponse},
    id::NodeId,
    member::Lifecycle,
};
use serde::Serialize;

use super::Cluster;

/// A member that continues only after `refill`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Blocked {
    pub node_id: NodeId,
    /// The node's own description.
    pub waits: String,
    pub fallback: Option<FallbackStatus>,
}

fn problem(own: &StatusResponse, code: ProblemCode) -> Option<&Problem> {
    let mut problems = own.cluster.problems.iter();
    problems.find(|problem| problem.known_code() == Some(code))
}

impl Cluster {
    fn member_statuses(&self) -> impl Iterator<Item = &StatusResponse> {
        self.ring_members().filter_map(|id| self.own_status(id))
    }

    /// Whether a recovering member has set a store aside with which it could continue.
    pub fn has_fallback(&self) -> bool {
        self.member_statuses()
            .any(|own| own.storage.fallback.is_some())
    }

    /// The members that report this problem, in the order in which to accept their loss.
    ///
    /// The last ones recover from the others, and discard their fallbacks. So the latest fallback comes first.
    pub fn blocked_by(&self, code: ProblemCode) -> Vec<Blocked> {
        let blocked = self.member_statuses().filter_map(|own| {
            Some(Blocked {
                node_id: own.node.id.clone(),
                waits: problem(own, code)?.message.clone(),
                fallback: own.storage.fallback.clone(),
            })
        });
        let mut blocked: Vec<Blocked> = blocked.collect();
        blocked.sort_by_key(|node| Reverse(node.fallback.as_ref().map(|own| own.last_write)));
        blocked
    }

    /// The members whose recoveries block each other; without any, the voters without which no epoch can be committed.
    /// All members must run.
    pub fn blocked_members(&self) -> Vec<Blocked> {
        let blocked = self.blocked_by(ProblemCode::RefillBlocked);
        let Some(ring) = self.topology.as_ref().filter(|_| blocked.is_empty()) else {
            return blocked;
        };
        let (voters, mut abstaining) =
            (ring.voters(), self.blocked_by(ProblemCode::VotesForgotten));
        abstaining.retain(|node| voters.contains(&node.node_id));
        if voters.len() - abstaining.len() >= ring.voter_majority() {
            abstaining.clear();
        }
        abstaining
    }

    /// The members that recover, by their own statuses.
    pub fn recovering_members(&self) -> impl Iterator<Item = &StatusResponse> {
        self.member_statuses()
            .filter(|own| own.node.lifecycle == Lifecycle::Recovering)
    }

    /// A member whose recovery may still end without an order, or has got one. The blocked ones should copy its data.
    pub fn unblocked_recovery(&self) -> Option<&StatusResponse> {
        let is_blocked = |own: &&StatusResponse| problem(own, ProblemCode::RefillBlocked).is_some();
        let (blocked, others): (Vec<_>, Vec<_>) = self.recovering_members().partition(is_blocked);
        others.first().copied().filter(|_| !blocked.is_empty())
    }
}
