//! Groups nodes by their clusters. A node that has not joined one yet never counts.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use ringmaster_shared::{
    api::health::StatusResponse, id::NodeId, member::Lifecycle, quorum::partition_counts,
};

use super::{Cluster, same_address, side::Side};

/// How many nodes of the remaining cluster a merge names.
const SEEDS_NAMED: usize = 3;

/// The clusters to merge, each by some of its nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sides {
    /// Nodes of the clusters that are merged into the remaining one, `host:port`.
    pub losing: Vec<String>,
    /// Nodes of the cluster that remains.
    pub into: Vec<String>,
}

impl Cluster {
    /// The members that answer and the nodes of other clusters, each with its address.
    pub fn answers_of_all_clusters(&self, now_ms: u64) -> Vec<(&String, &StatusResponse)> {
        let nodes = self.nodes.values();
        let nodes = nodes.filter_map(|node| Some((&node.address, node.answer(now_ms)?)));
        let outsiders = self.outsiders.iter().map(|(at, own)| (at, &own.value));
        nodes
            .chain(outsiders.filter(|(_, s)| self.is_foreign(s)))
            .collect()
    }

    /// The merge that cures a split brain; `None` if there is only one cluster.
    ///
    /// The clients of the other clusters are refused for a while, and lose their locks. So a cluster in use remains
    /// before an empty one, then the largest, then the one with most keys. It has to take the data of the others.
    pub fn proposed_merge(&self, now_ms: u64) -> Option<Sides> {
        let sides = self.sides(now_ms);
        self.merge_into(self.proposed_side(&sides)?.cluster_id, now_ms)
    }

    /// The cluster that remains in [`Self::proposed_merge`].
    pub fn proposed_side<'s, 'a>(&self, sides: &'s [Side<'a>]) -> Option<&'s Side<'a>> {
        let mut nodes = sides.iter().flat_map(|side| &side.nodes);
        let others_are_empty = nodes.all(|(_, own)| !self.is_foreign(own) || !has_records(own));
        sides.iter().max_by_key(|side| {
            let statuses = || side.nodes.iter().map(|(_, status)| *status);
            let keys = statuses().map(|s| s.storage.key_count).max();
            let is_in_use = statuses().any(has_records);
            let can_take_data = if side.cluster_id == self.listed_cluster_id() {
                others_are_empty || self.can_regain_quorum()
            } else {
                side.has_quorum()
            };
            let first = statuses().map(|s| &s.node.id).min();
            (
                can_take_data,
                is_in_use,
                side.members(),
                side.nodes.len(),
                keys,
                Reverse(first),
                side.cluster_id,
            )
        })
    }

    /// The merge of all other clusters into the one with this ID.
    pub fn merge_into(&self, cluster_id: &str, now_ms: u64) -> Option<Sides> {
        let (kept, others): (Vec<_>, Vec<_>) = self
            .sides(now_ms)
            .into_iter()
            .partition(|side| side.cluster_id == cluster_id);
        let addresses = |sides: &[Side]| -> Vec<String> {
            let nodes = sides.iter().flat_map(|side| &side.nodes);
            nodes.map(|&(at, _)| at.clone()).collect()
        };
        let mut into = addresses(&kept);
        into.truncate(SEEDS_NAMED);
        (!into.is_empty()).then(|| Sides {
            losing: addresses(&others),
            into,
        })
    }

    /// Whether a node with another ID answers at the address of this member.
    fn has_lost_its_address(&self, id: &NodeId) -> bool {
        let mut others = self.statuses().filter(|own| own.node.id != *id);
        self.member(id).is_some_and(|member| {
            others.any(|own| same_address(&own.node.address, &member.address))
        })
    }

    /// Whether this member is down, while a node with its ID serves another cluster.
    fn may_have_moved_away(&self, id: &NodeId) -> bool {
        let mut all = self.answers_of_all_clusters(self.picture_ms()).into_iter();
        self.own_status(id).is_none()
            && !self.is_reached_by_members(id)
            && all.any(|(_, other)| other.node.id == *id && self.is_foreign(other))
    }

    /// Whether every partition has a quorum without the members that other clusters have taken. A member that is
    /// recovering waits for their data, so it does not count either.
    fn can_regain_quorum(&self) -> bool {
        let (taken, mut left): (BTreeSet<_>, _) = self
            .ring_members()
            .cloned()
            .partition(|id| self.is_displaced(id) || self.may_have_moved_away(id));
        left.retain(|id| {
            self.member(id)
                .is_none_or(|member| member.lifecycle != Lifecycle::Recovering)
        });
        left.retain(|id| !self.has_lost_its_address(id));
        taken.is_empty()
            || self
                .topology
                .as_ref()
                .is_none_or(|ring| partition_counts(ring, &left).unavailable == 0)
    }
}

/// Tombstones count too: a cluster that only holds locks has nothing else between them.
pub fn has_records(status: &StatusResponse) -> bool {
    status.storage.key_count + status.storage.tombstones > 0
}

/// Groups nodes, each given with its cluster ID, and keeps their order.
pub fn by_cluster<'a, T>(
    nodes: impl IntoIterator<Item = (&'a str, T)>,
) -> BTreeMap<&'a str, Vec<T>> {
    let mut clusters: BTreeMap<&str, Vec<T>> = BTreeMap::new();
    for (cluster, node) in nodes.into_iter().filter(|(id, _)| !id.is_empty()) {
        clusters.entry(cluster).or_default().push(node);
    }
    clusters
}

/// The number of clusters and a list of them, if there are several. `describe` gets a cluster's ID and its nodes.
pub(crate) fn several_clusters<'a>(
    nodes: impl IntoIterator<Item = (&'a str, String)>,
    describe: fn(&str, &str) -> String,
) -> Option<(usize, String)> {
    let clusters = by_cluster(nodes).into_iter();
    let parts = clusters.map(|(id, nodes)| describe(id, &nodes.join(", ")));
    let parts: Vec<String> = parts.collect();
    (parts.len() > 1).then(|| (parts.len(), parts.join("; ")))
}
