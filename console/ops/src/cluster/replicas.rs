//! How many replicas each key has, and what another number would give.

use ringmaster_shared::{
    api::ring::RingResponse,
    quorum::{quorum_size, spare_replicas},
    topology::REPLICATION_FACTOR_MAX,
};
use serde::Serialize;

use crate::format::plural;

/// By the ring alone, whichever nodes are down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Replication {
    pub replication_factor: u8,
    pub members: usize,
    /// Of each key: the factor, unless there are fewer members.
    pub replicas: usize,
    pub quorum: usize,
    /// Nodes that may fail at the same time. A lower factor counts for this from the start of its change.
    pub may_fail: usize,
    /// The factor that a running ring change sets.
    pub changing_to: Option<u8>,
}

impl Replication {
    pub fn of(ring: &RingResponse) -> Self {
        let (replication_factor, members) = (ring.replication_factor(), ring.ring.physical_nodes);
        let replicas = members.min(replication_factor.into());
        let changing_to = ring.transition.as_ref().and_then(|change| change.replicas);
        Self {
            replication_factor,
            members,
            replicas,
            quorum: quorum_size(replicas, members),
            may_fail: spare_replicas(
                changing_to.map_or(replicas, |count| replicas.min(count.into())),
            ),
            changing_to,
        }
    }

    /// The factors that make sense with these members, the higher ones first. They are odd, and tolerate a failure.
    pub fn alternatives(self) -> Vec<u8> {
        let odd = (3..=REPLICATION_FACTOR_MAX).step_by(2);
        let higher = odd.clone().filter(|count| {
            *count > self.replication_factor && usize::from(*count) <= self.members
        });
        let lower = odd.rev().filter(|count| *count < self.replication_factor);
        higher.chain(lower).collect()
    }

    /// The next factor with which more nodes may fail, if there are enough members for it.
    pub fn safer(self) -> Option<u8> {
        let next = self.alternatives().into_iter().next();
        next.filter(|count| *count > self.replication_factor && self.changing_to.is_none())
    }
}

/// `any 2 nodes`, `no node`: those that may fail with this many replicas.
pub fn tolerated(replicas: usize) -> String {
    match spare_replicas(replicas) {
        0 => "no node".to_owned(),
        1 => "any one node".to_owned(),
        spare => format!("any {}", plural(spare, "node")),
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::api::ring::ring_response;

    use super::*;
    use crate::fixture::topology;

    #[test]
    fn only_odd_factors_that_the_members_can_hold_are_offered() {
        for (members, factor, alternatives, safer) in [
            (3, 3, &[][..], None),
            (4, 3, &[], None),
            (5, 3, &[5], Some(5)),
            (3, 1, &[3], Some(3)),
            (5, 4, &[5, 3], Some(5)),
            (7, 5, &[7, 3], Some(7)),
            (3, 7, &[5, 3], None),
        ] {
            let mut ring = topology(members);
            ring.replication_factor = factor;
            let found = Replication::of(&ring_response(&ring));
            assert_eq!(
                (&found.alternatives()[..], found.safer()),
                (alternatives, safer)
            );
        }
    }
}
