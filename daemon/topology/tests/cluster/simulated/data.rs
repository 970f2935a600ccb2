//! A simulated data plane: one register per partition, lost and delayed messages, and the real epoch gate and
//! quorum requirements.
//!
//! A register holds the number of its latest write and has a single writer. So a read must not return less
//! than what was acknowledged or read before it began.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use rand::{Rng, SeedableRng, rngs::StdRng};
use ringmaster_shared::{
    id::{NodeId, PartitionId},
    quorum::{QuorumRequirement, ReplicaGroup},
    topology::{Access, Topology},
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout_at},
};

use super::{Cluster, SimulatedNode};
use crate::{EpochMismatch, TopologyHandle};

/// For one round of an operation.
const ROUND: Duration = Duration::from_millis(800);
/// A node deletes partitions that it no longer replicates after this time, as the real replication does.
const FORGET_AFTER: Duration = Duration::from_secs(10);

/// How new replicas bootstrap. `FromOne` is wrong on purpose, to test the checks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::tests) enum Filling {
    #[default]
    FromAQuorum,
    FromOne,
}

/// What the clients know about one register.
#[derive(Debug, Clone, Copy, Default)]
struct Known {
    /// The number of the last write.
    issued: u64,
    /// No read that begins now may return less.
    least: u64,
}

pub(super) type Store = BTreeMap<PartitionId, u64>;

#[derive(Default)]
pub(super) struct Data {
    /// Survives crashes, but not [`Cluster::lose_data`].
    stores: BTreeMap<NodeId, Store>,
    lost: BTreeMap<NodeId, Store>,
    known: BTreeMap<PartitionId, Known>,
    filling: Filling,
    random: Option<StdRng>,
    violations: Vec<String>,
    acknowledged: usize,
    reads: usize,
}

/// The results of the clients.
#[derive(Debug, Clone, Default)]
pub(in crate::tests) struct Checks {
    pub violations: Vec<String>,
    pub acknowledged: usize,
    pub reads: usize,
}

#[derive(Debug, Clone, Copy)]
enum Ask {
    Read,
    /// A read that is served only when no request of an earlier epoch is in flight.
    Scan,
    /// The reply has the same number.
    Write(u64),
}

#[derive(Debug, Clone)]
enum Answer {
    Has(u64),
    Behind(Arc<Topology>),
    /// The caller is at a later epoch than the replica.
    Ahead,
    Refused,
}

/// How one round ended.
enum Round {
    /// A quorum replied.
    Met(BTreeMap<NodeId, u64>),
    /// A later topology was installed; retry.
    Moved,
    Failed,
}

impl Data {
    /// What the store held that the node lost last.
    pub(super) fn lost_store(&mut self, node: &NodeId) -> Store {
        self.lost.remove(node).unwrap_or_default()
    }

    pub(super) fn restore(&mut self, node: &NodeId, store: Store) {
        self.stores.insert(node.clone(), store);
    }
}

impl Cluster {
    pub(in crate::tests) fn set_bootstrap_mode(&self, filling: Filling, seed: u64) {
        let mut world = self.lock();
        world.data.filling = filling;
        world.data.random = Some(StdRng::seed_from_u64(seed));
    }

    pub(in crate::tests) fn checks(&self) -> Checks {
        let data = &self.lock().data;
        Checks {
            violations: data.violations.clone(),
            acknowledged: data.acknowledged,
            reads: data.reads,
        }
    }

    /// Deletes the node's store.
    pub(in crate::tests) fn lose_data(&self, node: &NodeId) {
        let mut world = self.lock();
        if let Some(store) = world.data.stores.remove(node) {
            world.data.lost.insert(node.clone(), store);
        }
    }

    /// Running nodes that are members of their own topology.
    pub(in crate::tests) fn coordinators(&self) -> Vec<NodeId> {
        let world = self.lock();
        let up = world
            .nodes
            .iter()
            .filter(|(id, _)| !world.down.contains(*id));
        up.filter(|(id, node)| {
            let ring = node.handle.as_ref().and_then(TopologyHandle::current);
            ring.is_some_and(|t| t.settled_members().any(|m| m.id == **id))
        })
        .map(|(id, _)| id.clone())
        .collect()
    }

    fn seat(&self, node: &NodeId) -> SimulatedNode {
        SimulatedNode {
            me: node.clone(),
            cluster: self.clone(),
        }
    }

    /// A client that writes or reads through random nodes until its task is aborted.
    pub(in crate::tests) async fn client(self, partition: PartitionId, writes: bool) {
        loop {
            let pause = self.draw(40..300);
            sleep(Duration::from_millis(pause)).await;
            let nodes = self.coordinators();
            if nodes.is_empty() {
                continue;
            }
            let seat = self.seat(&nodes[self.draw(0..nodes.len() as u64) as usize]);
            if writes {
                seat.write(partition).await;
            } else {
                seat.read(partition).await;
            }
        }
    }

    /// Whether a write through any running node succeeds in time.
    pub(in crate::tests) async fn is_available(
        &self,
        partition: PartitionId,
        within: Duration,
    ) -> bool {
        let until = Instant::now() + within;
        while Instant::now() < until {
            for node in self.coordinators() {
                if self.seat(&node).write(partition).await {
                    return true;
                }
            }
            sleep(Duration::from_millis(100)).await;
        }
        false
    }

    /// Returns a violation for each partition with a quorum that misses what was acknowledged or read.
    pub(in crate::tests) fn every_quorum_knows(&self, ring: &Topology) -> Vec<String> {
        let world = self.lock();
        let mut missing = Vec::new();
        for p in 0..ring.partition_count() {
            let least = world.data.known.get(&p).map_or(0, |k| k.least);
            let replicas = ring.replicas(p);
            let has = |id: &NodeId| world.data.stores.get(id).and_then(|s| s.get(&p)).copied();
            let without: Vec<&NodeId> = replicas
                .iter()
                .filter(|id| has(id).unwrap_or(0) < least)
                .collect();
            // the replicas without it could form a quorum
            if without.len() >= ReplicaGroup::majority_of(replicas.clone()).need {
                missing.push(format!("partition {p}: {least} is missing on {without:?}"));
            }
        }
        missing
    }

    /// Returns a violation for each of these partitions that the node has not recovered.
    pub(in crate::tests) fn lacks(
        &self,
        node: &NodeId,
        ring: &Topology,
        partitions: impl Iterator<Item = PartitionId>,
    ) -> Vec<String> {
        let world = self.lock();
        let held = world.data.stores.get(node);
        let held = |p: PartitionId| held.and_then(|s| s.get(&p)).copied().unwrap_or(0);
        let least = |p: PartitionId| world.data.known.get(&p).map_or(0, |k| k.least);
        let lacking = partitions.filter(|p| ring.is_replica(*p, node) && held(*p) < least(*p));
        lacking
            .map(|p| format!("{node} has not recovered partition {p}"))
            .collect()
    }

    /// A random number from the seed of this run.
    fn draw(&self, range: Range<u64>) -> u64 {
        let mut world = self.lock();
        let random = world
            .data
            .random
            .get_or_insert_with(|| StdRng::seed_from_u64(0));
        random.random_range(range)
    }

    fn note(&self, partition: PartitionId, note: impl FnOnce(&mut Known)) {
        note(self.lock().data.known.entry(partition).or_default());
    }
}

impl SimulatedNode {
    /// Returns whether the write was acknowledged.
    async fn write(&self, partition: PartitionId) -> bool {
        let number = {
            let mut world = self.cluster.lock();
            let known = world.data.known.entry(partition).or_default();
            known.issued += 1;
            known.issued
        };
        let until = Instant::now() + 3 * ROUND;
        while Instant::now() < until {
            let Some(ring) = self.ring() else {
                return false;
            };
            let needed = ring.requirement(partition, Access::Write);
            let asked = self.round(&ring, partition, needed, Ask::Write(number));
            match asked.await {
                Round::Met(_) => {
                    self.cluster
                        .note(partition, |k| k.least = k.least.max(number));
                    self.cluster.lock().data.acknowledged += 1;
                    return true;
                }
                Round::Moved => {}
                Round::Failed => return false,
            }
        }
        false
    }

    async fn read(&self, partition: PartitionId) {
        let least = {
            let world = self.cluster.lock();
            world.data.known.get(&partition).map_or(0, |k| k.least)
        };
        let until = Instant::now() + 3 * ROUND;
        while Instant::now() < until {
            let Some(ring) = self.ring() else { return };
            let needed = ring.requirement(partition, Access::Read);
            let asked = self.round(&ring, partition, needed, Ask::Read);
            let found = match asked.await {
                Round::Met(found) => found,
                Round::Moved => continue,
                Round::Failed => return,
            };
            let value = found.values().copied().max().unwrap_or(0);
            let holders = found.iter().filter(|(_, v)| **v == value);
            let holders: BTreeSet<NodeId> = holders.map(|(id, _)| id.clone()).collect();
            let write = ring.requirement(partition, Access::Write);
            if value > 0 && !write.is_met(&holders) {
                let back = self.round(&ring, partition, write, Ask::Write(value));
                match back.await {
                    Round::Met(_) => {}
                    Round::Moved => continue,
                    Round::Failed => return,
                }
            }
            let mut world = self.cluster.lock();
            world.data.reads += 1;
            if value < least {
                let text = format!(
                    "{} read {value} of partition {partition} at epoch {}, {least} was known before",
                    self.me, ring.epoch
                );
                world.data.violations.push(text);
            }
            let known = world.data.known.entry(partition).or_default();
            known.least = known.least.max(value);
            return;
        }
    }

    fn ring(&self) -> Option<Arc<Topology>> {
        let handle = self.cluster.handle_of(&self.me)?;
        handle.current()
    }

    /// Sends the request to the replicas, and waits for enough replies.
    async fn round(
        &self,
        ring: &Arc<Topology>,
        partition: PartitionId,
        needed: QuorumRequirement,
        ask: Ask,
    ) -> Round {
        let whom = match ask {
            Ask::Read | Ask::Scan => needed.replicas(),
            Ask::Write(_) => ring.all_replicas(partition),
        };
        let until = Instant::now() + ROUND;
        let (sender, mut answers) = mpsc::channel(whom.len().max(1) * 4);
        for id in whom {
            tokio::spawn(
                self.clone()
                    .deliver(id, ring.clone(), partition, ask, sender.clone()),
            );
        }
        drop(sender);
        let mut met = BTreeMap::new();
        while let Ok(Some((id, answer))) = timeout_at(until, answers.recv()).await {
            match answer {
                Answer::Has(value) => {
                    met.insert(id, value);
                    if needed.is_met(&met.keys().cloned().collect()) {
                        return Round::Met(met);
                    }
                }
                Answer::Behind(later) => {
                    let Some(handle) = self.cluster.handle_of(&self.me) else {
                        return Round::Failed;
                    };
                    handle.install((*later).clone()).await.expect("well formed");
                    return Round::Moved;
                }
                Answer::Ahead | Answer::Refused => {}
            }
        }
        Round::Failed
    }

    /// Delivers one request, which may be delayed or lost, as may its reply. Continues after the caller has
    /// timed out.
    async fn deliver(
        self,
        to: NodeId,
        ring: Arc<Topology>,
        partition: PartitionId,
        ask: Ask,
        answers: mpsc::Sender<(NodeId, Answer)>,
    ) {
        for _ in 0..2 {
            let late = match self.cluster.draw(0..40) {
                0 => self.cluster.draw(300..3000),
                _ => self.cluster.draw(1..15),
            };
            if to != self.me {
                sleep(Duration::from_millis(late)).await;
            }
            if to != self.me && self.loses() {
                return;
            }
            let Some(handle) = self.cluster.handle_of(&to) else {
                return;
            };
            let answer = self.serve(&to, &handle, &ring, partition, ask).await;
            if let Answer::Ahead = answer {
                // update the replica and retry
                let _ = handle.install((*ring).clone()).await;
                continue;
            }
            if to != self.me && self.loses() {
                return;
            }
            let _ = answers.send((to, answer)).await;
            return;
        }
    }

    /// Handles a request at the replica, with the real epoch gate and a delayed store.
    async fn serve(
        &self,
        to: &NodeId,
        handle: &TopologyHandle,
        ring: &Topology,
        partition: PartitionId,
        ask: Ask,
    ) -> Answer {
        let guard = match handle.guard(ring.epoch) {
            Ok(guard) => guard,
            Err(EpochMismatch::CallerBehind(later)) => return Answer::Behind(later),
            Err(_) => return Answer::Ahead,
        };
        if !guard.topology.is_replica(partition, to) {
            return Answer::Refused;
        }
        let identity = &handle.inner.identity;
        let refused = match ask {
            Ask::Write(_) => !handle.may_acknowledge(),
            Ask::Read => identity.needs_refill(),
            Ask::Scan => identity.needs_refill() || handle.settled_epoch() < ring.epoch,
        };
        if refused {
            return Answer::Refused;
        }
        sleep(Duration::from_millis(self.cluster.draw(0..20))).await;
        let mut world = self.cluster.lock();
        // it crashed while the request was delayed
        if world.down.contains(to) {
            return Answer::Refused;
        }
        let store = world.data.stores.entry(to.clone()).or_default();
        let held = store.entry(partition).or_default();
        match ask {
            Ask::Read | Ask::Scan => Answer::Has(*held),
            Ask::Write(number) => {
                *held = number.max(*held);
                Answer::Has(number)
            }
        }
    }

    /// Bootstraps the partitions that this node gains; `false` if the topology changes first.
    pub(super) async fn copy_gained(&self, topology: &Arc<Topology>) -> bool {
        let filling = self.cluster.lock().data.filling;
        for partition in topology.partitions_to_bootstrap(&self.me) {
            let mut needed = topology.requirement(partition, Access::Read);
            if filling == Filling::FromOne {
                let old = topology.replicas(partition);
                let one = self.cluster.draw(0..old.len() as u64);
                needed.groups = [ReplicaGroup::majority_of(vec![old[one as usize].clone()])].into();
            }
            if !self.copy(topology, partition, needed).await {
                return false;
            }
        }
        true
    }

    /// Recovers all partitions of this node; `false` if the topology changes first. Without clients there is no
    /// data to recover, even if other nodes are down.
    pub(super) async fn copy_lost(&self, topology: &Arc<Topology>) -> bool {
        if self.cluster.lock().data.known.is_empty() {
            return true;
        }
        for partition in 0..topology.partition_count() {
            if !topology.is_replica(partition, &self.me) {
                continue;
            }
            let mut others = topology.replicas(partition);
            let group = ReplicaGroup::majority_of(others.clone());
            others.retain(|id| *id != self.me);
            // this node and the replicas that were not scanned must not form a quorum
            let need = (group.members.len() - group.need + 1).min(others.len());
            let groups = vec![ReplicaGroup {
                members: others,
                need,
            }];
            if need > 0
                && !self
                    .copy(topology, partition, QuorumRequirement::from_iter(groups))
                    .await
            {
                return false;
            }
        }
        true
    }

    /// Copies one partition; `false` if the topology changes first. Like a node, it repeats only what failed:
    /// with lost messages, hardly any attempt succeeds for all partitions at once.
    async fn copy(
        &self,
        topology: &Arc<Topology>,
        partition: PartitionId,
        needed: QuorumRequirement,
    ) -> bool {
        let found = loop {
            let round = self.round(topology, partition, needed.clone(), Ask::Scan);
            if let Round::Met(found) = round.await {
                break found;
            }
            if self.ring().is_none_or(|ring| ring.epoch != topology.epoch) {
                return false;
            }
            sleep(Duration::from_millis(50)).await;
        };
        let value = found.values().copied().max().unwrap_or(0);
        let mut world = self.cluster.lock();
        let store = world.data.stores.entry(self.me.clone()).or_default();
        let held = store.entry(partition).or_default();
        *held = value.max(*held);
        true
    }

    /// Deletes partitions that this node no longer replicates, unless the topology changes first.
    pub(super) fn delete_unowned_later(&self, topology: &Topology) {
        if topology.transition.is_some() {
            return;
        }
        let (this, epoch) = (self.clone(), topology.epoch);
        tokio::spawn(async move {
            sleep(FORGET_AFTER).await;
            let Some(ring) = this.ring().filter(|t| t.epoch == epoch) else {
                return;
            };
            let mut world = this.cluster.lock();
            if let Some(store) = world.data.stores.get_mut(&this.me) {
                store.retain(|p, _| ring.is_replica(*p, &this.me));
            }
        });
    }
}
