//! Which replicas count. The verdict, the pictures, `quorum`, `wait`, plans and gates all ask here. Pure.
//!
//! **A replica counts for a coordinator if it has its data, gossip considers it alive, and the requests of that
//! coordinator reach it.** Each node probes its own paths, and reports those that fail.
//!
//! - A partition is available if some node reaches a quorum of its replicas.
//! - It has all replicas if each of those nodes reaches them all.
//! - A stop loses it if a remaining node serves it now and would not, or if none would.
//! - A stop is safe if it loses no partition, takes no copy from one that lacks its quorum already, and leaves a node
//!   that is not drained.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use ringmaster_shared::{
    api::health::StatusResponse,
    id::{NodeId, PartitionId},
    member::{Lifecycle, MemberStatus},
    quorum::{LostQuorums, PartitionCounts, PartitionHealth, partition_counts, partition_health},
    topology::Topology,
};

use crate::cluster::{Cluster, paths::stopped_paths};

type Nodes = BTreeSet<NodeId>;

#[derive(Debug, Clone)]
pub struct Reach<'a> {
    topology: &'a Topology,
    /// Never empty; in a healthy cluster there is one.
    views: Vec<View>,
    /// Their replicas serve reads only.
    read_only: Nodes,
    /// They forward the requests of their clients to any node that serves.
    drained: Nodes,
    /// They count, but do not answer this console: they may have just ended.
    silent: Vec<NodeId>,
}

/// What a stop of some nodes would do, in partitions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StopEffect {
    pub lost: LostQuorums,
    /// Those that lack their quorum already.
    pub unavailable: u16,
    /// Those of `unavailable` of which the nodes have a live copy.
    pub needed: u16,
    /// Those of `needed` that have no other live copy.
    pub last_copies: u16,
    /// No node would answer clients any more.
    pub leaves_only_drained: bool,
}

impl StopEffect {
    pub fn is_safe(self) -> bool {
        self.lost.partitions() == 0 && self.needed == 0 && !self.leaves_only_drained
    }
}

/// All that a [`Reach`] depends on, as a key for what is derived from it.
#[derive(Debug, PartialEq, Eq)]
pub struct Fingerprint(Topology, Vec<View>, Nodes, Nodes, Vec<NodeId>);

/// The nodes that reach the same replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
struct View {
    /// Empty if no node has reported its paths.
    coordinators: Nodes,
    replicas: Nodes,
}

/// The members of `alive` that the requests of this node reach.
pub fn reached_by(status: &StatusResponse, alive: &Nodes) -> Nodes {
    let mut reached = alive.clone();
    for path in stopped_paths(status) {
        reached.remove(&path.node_id);
    }
    reached
}

impl Cluster {
    /// See [`Reach::cut_off`]; empty without a ring.
    pub(crate) fn cut_off(&self) -> BTreeMap<NodeId, u16> {
        self.reach().map_or_else(BTreeMap::new, |r| r.cut_off())
    }

    pub fn is_all_drained(&self) -> bool {
        self.reach()
            .is_some_and(|reach| reach.is_drained_without(&[]))
    }
}

impl<'a> Reach<'a> {
    /// As of the member list, so that stale data keeps the picture that it had.
    pub(super) fn of(cluster: &'a Cluster) -> Option<Self> {
        let (topology, gossip) = (cluster.topology.as_ref()?, &cluster.members.as_ref()?.value);
        let statuses = cluster.answers(cluster.picture_ms());
        let is_member = |status: &&StatusResponse| {
            status.cluster.cluster_id == gossip.cluster_id && topology.contains(&status.node.id)
        };
        // its last answer may be older than its leave message
        let has_stopped = |status: &StatusResponse| {
            let member = gossip.cluster_members.get(&status.node.id);
            member.is_some_and(|member| {
                member.status == MemberStatus::Stopped
                    && member.generation >= status.node.generation
            })
        };
        let (counting, others): (Vec<_>, Vec<_>) = statuses
            .filter(is_member)
            .partition(|status| status.node.lifecycle.counts_for_quorum() && !has_stopped(status));
        let answering: Nodes = counting.iter().map(|s| s.node.id.clone()).collect();
        // a node knows its own state before gossip does
        let mut alive = gossip.available();
        alive.retain(|id| topology.contains(id) && others.iter().all(|s| s.node.id != *id));
        let silent = &alive - &answering;
        let drained = counting
            .iter()
            .filter(|s| s.node.lifecycle == Lifecycle::Draining);
        let drained = drained.map(|s| s.node.id.clone()).collect();
        let mut views: BTreeMap<Nodes, Nodes> = BTreeMap::new();
        for status in counting {
            let replicas = replicas_of(status, topology, &alive, &answering);
            // a node that only this console does not reach is presumed to reach the same
            let presumed = &replicas & &silent;
            let coordinators = views.entry(replicas).or_default();
            coordinators.insert(status.node.id.clone());
            coordinators.extend(presumed);
        }
        if views.is_empty() {
            views.insert(alive, Nodes::new());
        }
        let running = views.keys().flatten();
        let failing = running.filter(|id| cluster.error_of(id).is_some());
        let failing: Nodes = failing.cloned().collect();
        let view = |(replicas, coordinators)| View {
            coordinators,
            replicas,
        };
        let read_only = cluster.ring_members().filter(|id| cluster.is_read_only(id));
        Some(Self {
            topology,
            views: views.into_iter().map(view).collect(),
            read_only: read_only.cloned().collect(),
            drained,
            silent: failing.into_iter().collect(),
        })
    }

    pub fn topology(&self) -> &'a Topology {
        self.topology
    }

    pub fn fingerprint(&self) -> Fingerprint {
        let Self {
            topology,
            views,
            read_only,
            drained,
            silent,
        } = self.clone();
        Fingerprint(topology.clone(), views, read_only, drained, silent)
    }

    /// The health of a partition, and the nodes that count for it: those that the worst of the nodes with a quorum
    /// reaches, or the best of all if none has one.
    pub fn partition(&self, partition: PartitionId) -> (PartitionHealth, &Nodes) {
        let judged = self.views.iter().map(|view| {
            let health = partition_health(self.topology, partition, &view.replicas);
            (health, &view.replicas)
        });
        let rank = |(health, reached): &(PartitionHealth, &Nodes)| {
            let replicas = self.topology.all_replicas(partition);
            let count = replicas.iter().filter(|id| reached.contains(*id)).count();
            match health {
                PartitionHealth::Unavailable => (true, replicas.len() - count),
                _ => (false, count),
            }
        };
        let mut judged: Vec<_> = judged.collect();
        judged.sort_by_key(rank);
        judged[0]
    }

    pub fn counts(&self) -> PartitionCounts {
        let total = self.topology.partition_count();
        let mut counts = PartitionCounts {
            total,
            ..PartitionCounts::default()
        };
        for partition in 0..total {
            let (health, _) = self.partition(partition);
            counts.all_replicas += u16::from(health == PartitionHealth::AllReplicas);
            counts.quorum += u16::from(health >= PartitionHealth::Quorum);
        }
        counts.unavailable = total - counts.quorum;
        counts
    }

    /// The nodes that count for the coordinator that reaches most.
    pub fn counted(&self) -> Nodes {
        let reached = self.views.iter().rev().map(|view| &view.replicas);
        let most = reached.max_by_key(|replicas| replicas.len());
        most.cloned().unwrap_or_default()
    }

    /// The nodes that count for any coordinator, be it only themselves.
    pub fn running(&self) -> Nodes {
        let reached = self.views.iter().flat_map(|view| &view.replicas);
        reached.cloned().collect()
    }

    /// Whether all other running nodes are drained. They then refuse clients, even with a quorum.
    fn is_drained_without(&self, nodes: &[NodeId]) -> bool {
        let mut running = self.views.iter().flat_map(|view| &view.replicas);
        self.drained.iter().any(|id| !nodes.contains(id))
            && running.all(|id| nodes.contains(id) || self.drained.contains(id))
    }

    /// How many partitions can be read, but not written.
    pub fn read_only_partitions(&self) -> u16 {
        if self.read_only.is_empty() {
            return 0;
        }
        let writing = self.writing();
        let partitions = 0..self.topology.partition_count();
        let read_only = partitions.filter(|p| self.is_served(*p) && !writing.is_served(*p));
        read_only.map(|_| 1).sum()
    }

    /// The nodes that refuse reads or writes which other nodes serve, with the number of those partitions.
    pub fn cut_off(&self) -> BTreeMap<NodeId, u16> {
        let mut found = BTreeMap::new();
        let writing = self.writing();
        let views = self.views.iter().zip(&writing.views);
        for (view, writes) in views.filter(|_| self.views.len() > 1) {
            let partitions = 0..self.topology.partition_count();
            let refused = partitions.filter(|p| self.lacks(view, *p) || writing.lacks(writes, *p));
            let refused: u16 = refused.map(|_| 1).sum();
            let nodes = view.coordinators.iter().filter(|_| refused > 0);
            found.extend(nodes.map(|id| (id.clone(), refused)));
        }
        let serving = found.iter().filter(|(id, _)| !self.drained.contains(*id));
        if let Some(worst) = serving.map(|(_, refused)| *refused).max() {
            for id in &self.drained {
                found.entry(id.clone()).or_insert(worst);
            }
        }
        found
    }

    /// Whether all members serve and reach each other, and no ring change is under way.
    pub fn is_untroubled(&self) -> bool {
        let has_trouble =
            !(self.read_only.is_empty() && self.drained.is_empty() && self.silent.is_empty());
        let counts = self.counts();
        !has_trouble
            && self.views.len() == 1
            && self.topology.transition.is_none()
            && counts.all_replicas == counts.total
    }

    /// What would happen if `nodes` stopped. A silent member may run or may have just ended; the worse case counts.
    pub fn effect_of_stop(&self, nodes: &[NodeId]) -> StopEffect {
        let if_running = self.effect_if_all_run(nodes);
        if self.silent.is_empty() {
            return if_running;
        }
        let if_ended = self.without(&self.silent).effect_if_all_run(nodes);
        std::cmp::max_by_key(if_ended, if_running, |effect| {
            (
                effect.lost.partitions(),
                effect.needed,
                effect.leaves_only_drained,
            )
        })
    }

    fn effect_if_all_run(&self, nodes: &[NodeId]) -> StopEffect {
        let mut effect = StopEffect {
            lost: self.lost_without(nodes),
            leaves_only_drained: self.is_drained_without(nodes) && !self.is_drained_without(&[]),
            ..StopEffect::default()
        };
        let running = self.running();
        for partition in (0..self.topology.partition_count()).filter(|p| !self.is_served(*p)) {
            let mut live = self.topology.replicas(partition);
            live.retain(|id| running.contains(id));
            let stopped = live.iter().filter(|id| nodes.contains(id)).count();
            effect.unavailable += 1;
            effect.needed += u16::from(stopped > 0);
            effect.last_copies += u16::from(stopped > 0 && stopped == live.len());
        }
        effect
    }

    fn lost_without(&self, nodes: &[NodeId]) -> LostQuorums {
        let writing = self.writing();
        let (reads_left, writes_left) = (self.without(nodes), writing.without(nodes));
        let mut lost = LostQuorums::default();
        for partition in 0..self.topology.partition_count() {
            if self.loses(&reads_left, partition) {
                lost.all += 1;
            } else if !self.read_only.is_empty() && writing.loses(&writes_left, partition) {
                lost.writes += 1;
            }
        }
        lost
    }

    /// As it would be while `nodes` serve nothing. The views keep their order.
    #[must_use]
    pub fn without(&self, nodes: &[NodeId]) -> Self {
        let mut left = self.clone();
        for view in &mut left.views {
            let were_known = !view.coordinators.is_empty();
            view.coordinators.retain(|id| !nodes.contains(id));
            view.replicas.retain(|id| !nodes.contains(id));
            if were_known && view.coordinators.is_empty() {
                view.replicas.clear();
            }
        }
        left
    }

    /// With only the replicas that take writes.
    fn writing(&self) -> Self {
        let mut writing = self.clone();
        for view in &mut writing.views {
            view.replicas.retain(|id| !self.read_only.contains(id));
        }
        writing
    }

    fn loses(&self, left: &Self, partition: PartitionId) -> bool {
        let mut views = self.views.iter().zip(&left.views);
        let is_lost_to = |(now, then): (&View, &View)| {
            !then.coordinators.is_empty()
                && self.serves(now, partition)
                && !self.serves(then, partition)
        };
        views.any(is_lost_to) || (self.is_served(partition) && !left.is_served(partition))
    }

    /// Whether only other nodes serve the partition.
    fn lacks(&self, view: &View, partition: PartitionId) -> bool {
        !self.serves(view, partition) && self.is_served(partition)
    }

    fn is_served(&self, partition: PartitionId) -> bool {
        self.views.iter().any(|view| self.serves(view, partition))
    }

    fn serves(&self, view: &View, partition: PartitionId) -> bool {
        partition_health(self.topology, partition, &view.replicas) >= PartitionHealth::Quorum
    }
}

/// The replicas that count for one node. `alive` is the gossip of another, which may be the one that is cut off; so
/// members that answer count, too, if the node's own figures bear that out.
fn replicas_of(
    status: &StatusResponse,
    topology: &Topology,
    alive: &Nodes,
    answering: &Nodes,
) -> Nodes {
    let own = status.replication.partitions;
    let mut replicas = reached_by(status, alive);
    if own.total > 0 && own.quorum == 0 {
        // it may not list all that it misses
        replicas.clear();
    } else if !answering.is_subset(alive) {
        let more = reached_by(status, &(alive | answering));
        if partition_counts(topology, &more) == own {
            replicas = more;
        }
    }
    replicas.insert(status.node.id.clone());
    replicas
}
