//! The read quorums of one epoch, for a key or for all partitions.

use std::{collections::BTreeMap, sync::Arc};

use ringd_base::failpoints::broken;
use ringmaster_shared::{
    id::{NodeId, PartitionId},
    quorum::QuorumRequirement,
    topology::{Access, Topology},
};

use super::{Scope, Time};

pub struct ReplicaSets {
    /// Each different requirement, with the number of its partitions.
    requirements: Vec<(QuorumRequirement, usize)>,
    /// The partitions for which each replica counts, in order.
    partitions: BTreeMap<NodeId, Vec<PartitionId>>,
}

/// A topology, with the replica sets that all prefixes share.
pub struct Ring {
    pub topology: Arc<Topology>,
    all: Arc<ReplicaSets>,
}

impl Ring {
    pub fn new(topology: Arc<Topology>) -> Self {
        let all = ReplicaSets::new(&topology, 0..topology.partition_count());
        Self { topology, all }
    }

    pub fn replica_sets(&self, scope: &Scope) -> Arc<ReplicaSets> {
        match scope {
            Scope::Key(key) => ReplicaSets::new(&self.topology, [self.topology.partition_of(key)]),
            Scope::Prefix(_) => self.all.clone(),
        }
    }
}

impl ReplicaSets {
    fn new(topology: &Topology, of: impl IntoIterator<Item = PartitionId>) -> Arc<Self> {
        let mut requirements: Vec<(QuorumRequirement, usize)> = Vec::new();
        let mut partitions: BTreeMap<NodeId, Vec<PartitionId>> = BTreeMap::new();
        for partition in of {
            let requirement = topology.requirement(partition, Access::Read);
            for replica in requirement.replicas() {
                partitions.entry(replica).or_default().push(partition);
            }
            match requirements.iter_mut().find(|(r, _)| *r == requirement) {
                Some((_, count)) => *count += 1,
                None => requirements.push((requirement, 1)),
            }
        }
        Arc::new(Self {
            requirements,
            partitions,
        })
    }

    pub fn replicas(&self) -> impl Iterator<Item = &NodeId> {
        self.partitions.keys()
    }

    pub fn partitions_of(&self, replica: &NodeId) -> &[PartitionId] {
        self.partitions.get(replica).map_or(&[], Vec::as_slice)
    }

    pub fn counts_for(&self, replica: &NodeId, partition: PartitionId) -> bool {
        self.partitions_of(replica)
            .binary_search(&partition)
            .is_ok()
    }

    /// The latest time that a read quorum of each partition has reached.
    pub fn reached(&self, time_of: impl Fn(&NodeId) -> Time) -> Time {
        let groups = self.requirements.iter().flat_map(|(r, _)| r.groups.iter());
        let reached = groups.map(|group| {
            let mut times: Vec<Time> = group.members.iter().map(&time_of).collect();
            times.sort_unstable_by(|a, b| b.cmp(a));
            let need = if broken("watch-quorum") {
                1
            } else {
                group.need
            };
            times.get(need - 1).copied().unwrap_or_default()
        });
        reached.min().unwrap_or_default()
    }

    /// The number of partitions that have no read quorum among these replicas.
    pub fn without_quorum(&self, available: &[NodeId]) -> usize {
        let requirements = self.requirements.iter();
        let unmet = requirements.filter(|(requirement, _)| !requirement.is_met_by(available));
        unmet.map(|(_, partitions)| partitions).sum()
    }
}
