//! One cluster of a split brain, with the figures by which an operator chooses the one that stays.

use std::time::Duration;

use ringmaster_shared::{api::health::StatusResponse, id::NodeId};

use super::{Cluster, split::by_cluster};

/// What a cluster reports beyond the statuses of its nodes. `None` if its release or the token lacks that report.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SideUsage {
    pub keys: Option<u64>,
    pub locks: Option<usize>,
    pub traffic: Option<Traffic>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Traffic {
    pub requests_per_s: f64,
    pub clients: usize,
    /// Some members or clients are not included.
    pub is_partial: bool,
}

#[derive(Debug, Clone)]
pub struct Side<'a> {
    pub cluster_id: &'a str,
    /// Those that answer this console, each with its address; at least one.
    pub nodes: Vec<(&'a String, &'a StatusResponse)>,
    pub usage: SideUsage,
}

impl Side<'_> {
    fn statuses(&self) -> impl Iterator<Item = &StatusResponse> {
        self.nodes.iter().map(|(_, status)| *status)
    }

    pub fn ids(&self) -> Vec<&NodeId> {
        self.statuses().map(|own| &own.node.id).collect()
    }

    /// As its own nodes count: this console may know only some of them.
    pub fn members(&self) -> usize {
        let counts = self.statuses().map(|own| own.replication.total_nodes);
        counts.fold(self.nodes.len(), usize::max)
    }

    pub fn alive_members(&self) -> usize {
        let counts = self.statuses().map(|own| own.replication.alive_nodes);
        counts.max().unwrap_or(0)
    }

    pub fn has_quorum(&self) -> bool {
        self.statuses().any(|own| own.replication.quorum_available)
    }

    /// Without its report, the count of one node is enough if every member has every key.
    pub fn keys(&self) -> Option<u64> {
        let whole = self
            .statuses()
            .filter(|own| self.members() <= own.replication.replication_factor.into());
        self.usage
            .keys
            .or(whole.map(|own| own.storage.key_count).max())
    }

    /// Of the node that has run longest. No node records when its cluster was founded.
    pub fn uptime(&self) -> Duration {
        let seconds = self.statuses().map(|own| own.node.uptime_seconds).max();
        Duration::from_secs(seconds.unwrap_or(0))
    }
}

impl Cluster {
    /// In the order of their first nodes; empty unless there are several clusters.
    pub fn sides(&self, now_ms: u64) -> Vec<Side<'_>> {
        let all = self.answers_of_all_clusters(now_ms).into_iter();
        let clusters = by_cluster(all.map(|(at, own)| (&*own.cluster.cluster_id, (at, own))));
        if clusters.len() < 2 {
            return Vec::new();
        }
        let side = |(cluster_id, nodes)| {
            let usage = self
                .side_usage
                .get(cluster_id)
                .and_then(|known| known.fresh(now_ms));
            Side {
                cluster_id,
                nodes,
                usage: usage.cloned().unwrap_or_default(),
            }
        };
        let mut sides: Vec<Side> = clusters.into_iter().map(side).collect();
        sides.sort_by_key(|side| &side.nodes[0].1.node.id);
        sides
    }
}
