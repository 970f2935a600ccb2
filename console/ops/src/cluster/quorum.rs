//! Partitions with and without a quorum, missing replicas, and the effect of one more stopped node. Pure.

use std::collections::BTreeMap;

use ringmaster_shared::{
    id::NodeId,
    quorum::{PartitionCounts, PartitionHealth},
};
use serde::Serialize;

use crate::cluster::Cluster;

/// What `quorum --output json` prints.
#[derive(Serialize)]
pub struct Report {
    pub epoch: u64,
    pub partitions: PartitionCounts,
    /// Partitions with a quorum of which too many replicas take no writes.
    pub read_only: u16,
    /// Partitions with missing replicas.
    pub short: Vec<ShortPartition>,
    /// By node: partitions that other nodes serve, but of which it reaches no quorum.
    pub cut_off: BTreeMap<NodeId, u16>,
    /// By node: partitions that could no longer be read or written if it stopped now.
    pub would_lose: Vec<WouldLose>,
    /// The same by zone, for all of its nodes together; empty with a single zone.
    pub zones_would_lose: Vec<ZoneWouldLose>,
}

#[derive(Serialize)]
pub struct ShortPartition {
    pub partition: u16,
    pub health: PartitionHealth,
    pub missing: Vec<NodeId>,
}

#[derive(Serialize)]
pub struct WouldLose {
    pub node_id: NodeId,
    pub partitions: u16,
    /// Partitions without a quorum of which it has the last live copy.
    pub last_copies: u16,
}

#[derive(Serialize)]
pub struct ZoneWouldLose {
    pub zone: String,
    pub node_ids: Vec<NodeId>,
    pub partitions: u16,
}

/// `None` without a ring.
pub fn report(cluster: &Cluster) -> Option<Report> {
    let reach = cluster.reach()?;
    let (topology, partitions) = (reach.topology(), reach.counts());
    let short = (0..partitions.total).filter_map(|partition| {
        let (health, counted) = reach.partition(partition);
        (health != PartitionHealth::AllReplicas).then(|| {
            let mut missing = topology.all_replicas(partition);
            missing.retain(|id| !counted.contains(id));
            ShortPartition {
                partition,
                health,
                missing,
            }
        })
    });
    let would_lose = reach.running().into_iter().map(|node_id| {
        let effect = reach.effect_of_stop(std::slice::from_ref(&node_id));
        WouldLose {
            node_id,
            partitions: effect.lost.partitions(),
            last_copies: effect.last_copies,
        }
    });
    let mut zones: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    for member in topology.settled_members() {
        zones
            .entry(&member.zone)
            .or_default()
            .push(member.id.clone());
    }
    if zones.len() == 1 {
        zones.clear();
    }
    let zones_would_lose = zones.into_iter().map(|(zone, node_ids)| ZoneWouldLose {
        zone: zone.to_owned(),
        partitions: reach.effect_of_stop(&node_ids).lost.partitions(),
        node_ids,
    });
    Some(Report {
        epoch: topology.epoch,
        partitions,
        read_only: reach.read_only_partitions(),
        short: short.collect(),
        cut_off: reach.cut_off(),
        would_lose: would_lose.collect(),
        zones_would_lose: zones_would_lose.collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{self, id};

    #[test]
    fn the_report_counts_partitions_that_one_more_stop_would_affect() {
        let healthy = report(&fixture::healthy().cluster).expect("a report");
        assert!(healthy.short.is_empty());
        assert!(healthy.would_lose.iter().all(|w| w.partitions == 0));

        let found = report(&fixture::one_dead().cluster).expect("a report");
        let zones = found
            .zones_would_lose
            .iter()
            .map(|w| (w.zone.as_str(), w.partitions));
        assert_eq!(
            zones.collect::<Vec<_>>(),
            [("a", 256), ("b", 256), ("c", 0)]
        );
        assert_eq!(found.partitions.all_replicas, 0);
        assert_eq!(found.short[0].missing, [id("node-3")]);
        assert!(found.would_lose.iter().all(|w| w.partitions == 256));
    }

    /// A read-only replica answers reads only.
    #[test]
    fn the_report_counts_partitions_that_take_no_writes() {
        let mut cluster = fixture::healthy().cluster;
        let node = cluster.nodes.get_mut(&id("node-2")).expect("a node");
        let status = &mut node.status.as_mut().expect("answered").value;
        status.storage.read_only = true;
        let found = report(&cluster).expect("a report");
        let lost = found.would_lose.iter().map(|w| w.partitions);
        assert_eq!(lost.collect::<Vec<_>>(), [256, 0, 256]);
        assert_eq!(found.read_only, 0);
        let found = report(&fixture::changes::read_only_node().cluster);
        assert_eq!(found.expect("a report").read_only, 256);
    }
}
