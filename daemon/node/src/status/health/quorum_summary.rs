//! The nodes that partitions without a quorum are missing.

use std::collections::BTreeSet;

use ringd_base::list;
use ringmaster_shared::{
    event::LostQuorum,
    id::NodeId,
    quorum::{PartitionCounts, PartitionHealth, partition_health},
    topology::Topology,
};

/// Longer lists of nodes are shortened.
const NAMED: usize = 5;

/// How many partitions have a quorum, and which nodes the others are missing.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct QuorumSummary {
    pub counts: PartitionCounts,
    /// Unavailable replicas of partitions without a quorum.
    pub missing: BTreeSet<NodeId>,
}

impl QuorumSummary {
    pub fn new(topology: &Topology, available: &BTreeSet<NodeId>, counts: PartitionCounts) -> Self {
        let mut missing = BTreeSet::new();
        if counts.unavailable > 0 {
            let unavailable = (0..counts.total).filter(|p| {
                partition_health(topology, *p, available) == PartitionHealth::Unavailable
            });
            missing.extend(unavailable.flat_map(|p| topology.all_replicas(p)));
            missing.retain(|id| !available.contains(id));
        }
        Self { counts, missing }
    }

    /// `no quorum for 256 of 256 partitions, waiting for node-2 and node-3`; no full stop.
    pub fn sentence(&self) -> String {
        format!("{}, waiting for {}", self.lack(), self.names())
    }

    /// The same, in a form to follow "waiting for".
    pub fn awaited(&self) -> Option<String> {
        (self.counts.unavailable > 0).then(|| format!("{}; {}", self.names(), self.lack()))
    }

    fn lack(&self) -> String {
        let counts = self.counts;
        format!(
            "no quorum for {} of {} partitions",
            counts.unavailable, counts.total
        )
    }

    pub fn loss(&self) -> LostQuorum {
        let missing = self.missing.len();
        let named = if missing > NAMED { NAMED - 1 } else { missing };
        LostQuorum {
            unavailable: self.counts.unavailable,
            partitions: self.counts.total,
            waiting_for: self.missing.iter().take(named).cloned().collect(),
            others: missing - named,
        }
    }

    fn names(&self) -> String {
        let loss = self.loss();
        let mut names: Vec<String> = loss.waiting_for.iter().map(ToString::to_string).collect();
        names.extend((loss.others > 0).then(|| format!("{} others", loss.others)));
        list::with_and(&names, "")
    }
}

#[cfg(test)]
mod tests {
    use crate::fixtures::gossip::topology;
    use ringmaster_shared::quorum::partition_counts;
    use test_base::ids::id;

    use super::*;

    fn look(members: &[&str], available: &[&str]) -> QuorumSummary {
        let topology = topology(members);
        let available = available.iter().map(|n| id(n)).collect();
        let counts = partition_counts(&topology, &available);
        QuorumSummary::new(&topology, &available, counts)
    }

    #[test]
    fn nodes_missing_for_a_quorum_are_named() {
        let alone = look(&["a", "b", "c"], &["a"]);
        let sentence = "no quorum for 4 of 4 partitions, waiting for b and c";
        assert_eq!(alone.sentence(), sentence);
        let awaited = alone.awaited();
        assert_eq!(
            awaited.as_deref(),
            Some("b and c; no quorum for 4 of 4 partitions")
        );
        let degraded = look(&["a", "b", "c"], &["a", "b"]);
        assert_eq!(degraded.missing, BTreeSet::new(), "c is not needed");
        assert_eq!(degraded.awaited(), None);
    }

    #[test]
    fn long_lists_of_nodes_are_shortened() {
        let mut look = look(&["a"], &["a"]);
        for (count, names) in [
            (1, "n1"),
            (3, "n1, n2 and n3"),
            (7, "n1, n2, n3, n4 and 3 others"),
        ] {
            look.missing = (1..=count).map(|n| id(&format!("n{n}"))).collect();
            assert_eq!(look.names(), names);
        }
    }
}
