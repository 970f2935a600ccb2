//! Quorum reads and writes on behalf of clients.
//!
//! - With the default consistency every key is a linearizable register, through any coordinator.
//! - An acknowledged write is synced on a write quorum.
//! - An error says whether anything may have been stored.
//!
//! `operation`, `election`, `write`, `read` and `round` decide without I/O; `drive` runs them; `listing` lists keys and
//! `records` reads whole partitions, both through `gather`.

mod calls;
mod drive;
mod election;
mod finishing;
mod gather;
mod latency;
mod listing;
mod operation;
mod read;
mod records;
mod replica_selector;
pub mod round;

#[cfg(test)]
#[path = "../tests/coordinator_simulation/mod.rs"]
mod simulation;
mod unresolved;
mod wire;
mod write;

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use ringd_base::{events::Events, identity::IdentityStore, lifecycle::LifecycleHandle, list};
use ringd_gossip::GossipHandle;
use ringd_rpc::peers::Peers;
use ringd_storage::Store;
use ringd_topology::TopologyHandle;
use ringmaster_shared::{
    api::{
        data::{Consistency, ReplicaView},
        health::CopyProgress,
    },
    event::{EventCode, Severity},
    id::{NodeId, PartitionId},
    key::Key,
    topology::Topology,
    version::{Record, Value, VersionVector},
};
use thiserror::Error;
use tokio::sync::{Semaphore, oneshot};
use tokio_util::sync::CancellationToken;

use self::{replica_selector::ReplicaSelector, unresolved::UnresolvedWrites, write::SIBLINGS_WARN};
use super::{
    anti_entropy::AntiEntropy,
    clock::HybridClock,
    context::ReplicationContext,
    hints::Hints,
    incoming_hints::IncomingHints,
    key_locks::KeyLocks,
    network::{LiveNetwork, Network},
    promise_repair,
    promises::Promises,
    replica::LocalReplica,
    settings::RepairSettings,
    tombstones::{self, Collector},
    traffic::Traffic,
    transfer::{
        self, Scans,
        data_recovery::{BlockedRecovery, DataRecovery},
    },
};

pub use self::listing::{ListRequest, Listing, end_of_folder};
pub use self::records::RecordPage;
pub use self::write::{Condition, SIBLING_BYTES_MAX, SIBLINGS_MAX};

/// Concurrent client operations; more are refused.
const OPERATIONS_MAX: usize = 4096;
/// KiB of records held in memory by background tasks that complete replicas after the client was
/// answered.
const TAIL_KIB_MAX: usize = 256 * 1024;

#[derive(Debug, Clone)]
pub struct WriteRequest {
    pub key: Key,
    /// `None` deletes.
    pub value: Option<Value>,
    /// The versions that the client has read; `None` supersedes all existing ones.
    pub context: Option<VersionVector>,
    pub condition: Condition,
    pub consistency: Consistency,
    pub timeout: Duration,
}

#[derive(Debug, Clone)]
pub struct WriteOutcome {
    pub partition: PartitionId,
    pub replicas: Vec<NodeId>,
    pub successful: Vec<NodeId>,
    pub failed: Vec<NodeId>,
    pub quorum_achieved: bool,
    /// The stored record; its clock is the client's next context.
    pub record: Record,
    /// Time spent waiting for earlier writes of the same key.
    pub waited: Duration,
}

type Ended = Box<dyn FnOnce(&Result<WriteOutcome, ReplicationError>) + Send>;

#[derive(Debug, Clone)]
pub struct ReadOutcome {
    pub partition: PartitionId,
    pub replicas: Vec<NodeId>,
    pub responded: Vec<NodeId>,
    pub repaired: Vec<NodeId>,
    pub quorum_achieved: bool,
    /// Merged from all responses; without siblings when no replica holds the key.
    pub record: Record,
}

#[derive(Debug, Clone, Error)]
pub enum ReplicationError {
    /// Too few replicas are available; nothing was stored.
    #[error("{}", quorum_message(.missing, *.needed, *.available))]
    QuorumNotMet {
        partition: PartitionId,
        needed: usize,
        available: usize,
        /// Unavailable replicas, with the reason.
        missing: BTreeMap<NodeId, String>,
    },
    /// Too few replicas take writes, because disks are nearly full; nothing was stored.
    #[error("{}", read_only_message(.missing, *.needed, *.available, *.is_read))]
    ReadOnly {
        partition: PartitionId,
        needed: usize,
        available: usize,
        missing: BTreeMap<NodeId, String>,
        /// A read fails if it has to copy the latest write to a replica that missed it.
        is_read: bool,
    },
    #[error("{}", deadline_message(.missing, *.needed, *.answered, *.may_have_written))]
    Deadline {
        needed: usize,
        answered: usize,
        missing: BTreeMap<NodeId, String>,
        /// False when nothing can have changed (a read, or a write that was still reading).
        may_have_written: bool,
    },
    #[error("{}", if *.present { "the condition does not hold for the key" } else { "the key has no value" })]
    Precondition { clock: VersionVector, present: bool },
    /// A conditional write was concurrent with another write. Only while a member may run 0.1.0.
    #[error(
        "a concurrent write of the key was stored as well; this one is its sibling or was superseded by it: read the key, resolve the siblings, and write with the context of that read"
    )]
    ConcurrentWrite { clock: VersionVector },
    #[error(
        "the key has {count} siblings that the context does not cover; at most {SIBLINGS_MAX} are stored, and {} MiB: read it, resolve the siblings, and write with the context of that read (or without one)",
        SIBLING_BYTES_MAX >> 20
    )]
    Siblings { clock: VersionVector, count: usize },
    #[error("this node is not serving: {0}")]
    NotServing(String),
    #[error("too many concurrent requests for this key or node")]
    TooBusy,
    /// See [`unresolved`].
    #[error(
        "too many recent writes of this key through this node had an unknown outcome; nothing was stored: write through another node, or retry in a few minutes"
    )]
    TooManyUnknownOutcomes,
    #[error("{0}")]
    Storage(String),
}

fn names_with_reasons(missing: &BTreeMap<NodeId, String>) -> String {
    list::with_commas(missing.iter().map(|(id, why)| format!("{id} ({why})")))
}

fn quorum_message(missing: &BTreeMap<NodeId, String>, needed: usize, available: usize) -> String {
    format!(
        "quorum not met: {available} of {needed} required replicas available; missing: {}",
        names_with_reasons(missing)
    )
}

fn read_only_message(
    missing: &BTreeMap<NodeId, String>,
    needed: usize,
    available: usize,
    is_read: bool,
) -> String {
    let refused = if is_read {
        "a replica missed the latest write and cannot store it (consistency=one reads without a quorum)"
    } else {
        "not written"
    };
    format!(
        "{refused}, disks are nearly full: {available} of {needed} required replicas accept writes; missing: {}",
        names_with_reasons(missing)
    )
}

fn deadline_message(
    missing: &BTreeMap<NodeId, String>,
    needed: usize,
    answered: usize,
    may_have_written: bool,
) -> String {
    let outcome = if may_have_written {
        "the outcome of the write is unknown"
    } else {
        "nothing was changed; retry"
    };
    let missing = if missing.is_empty() {
        String::new()
    } else {
        format!("; missing: {}", names_with_reasons(missing))
    };
    format!("{answered} of {needed} required replicas answered in time{missing}; {outcome}")
}

pub struct CoordinatorParts {
    pub node_id: NodeId,
    pub identity: IdentityStore,
    pub lifecycle: LifecycleHandle,
    pub store: Store,
    pub topology: TopologyHandle,
    pub gossip: GossipHandle,
    pub peers: Peers,
    pub events: Events,
    /// Shared with the server for other nodes.
    pub clock: HybridClock,
    /// Shared with the server for other nodes.
    pub promises: Promises,
    /// Shared with the server for other nodes.
    pub incoming_hints: IncomingHints,
    /// Shared with the server for other nodes.
    pub own_writes: Arc<KeyLocks>,
    pub repair: RepairSettings,
    pub stop: CancellationToken,
}

/// Cheap to clone.
#[derive(Clone)]
pub struct Coordinator {
    inner: Arc<Inner>,
    repair: AntiEntropy,
    tombstones: Collector,
    recovery: DataRecovery,
    scans: Scans,
}

#[derive(Debug, Clone, Default)]
pub struct RepairStatus {
    /// Number of partitions to compare with each member.
    pub dirty: BTreeMap<NodeId, u64>,
    /// Members that block the removal of tombstones.
    pub tombstones_wait_for: Vec<NodeId>,
    /// Tombstones that were old enough for removal at the last check, but are still needed.
    pub tombstones_waiting: u64,
    /// This node needs more than a grace period for the tombstones that are due.
    pub is_collector_behind: bool,
    pub traffic: Traffic,
    /// Why re-replication of lost data waits for an operator's decision, if it does.
    pub refill_blocked: Option<String>,
    pub copying: Option<CopyProgress>,
}

struct Inner {
    ctx: Arc<ReplicationContext>,
    hints: Hints,
    unresolved: UnresolvedWrites,
    selector: ReplicaSelector,
    /// A replica has refused all rounds up to this one, as it does after a start.
    ended_round: AtomicU64,
    operations: Arc<Semaphore>,
    tails: Arc<Semaphore>,
}

impl Coordinator {
    /// Also starts the background tasks: hint replay, anti-entropy, tombstone removal, bootstrap of
    /// gained partitions and re-replication of lost data.
    pub fn start(parts: CoordinatorParts) -> Self {
        let replica = LocalReplica {
            node_id: parts.node_id,
            identity: parts.identity,
            store: parts.store,
            topology: parts.topology,
            lifecycle: parts.lifecycle,
            clock: parts.clock,
            promises: parts.promises,
            incoming_hints: parts.incoming_hints,
            own_writes: parts.own_writes,
            grace_ms: parts.repair.grace_ms(),
        };
        let network = LiveNetwork {
            gossip: parts.gossip,
            peers: parts.peers,
        };
        let network = Arc::new(network);
        Self::over(replica, network, parts.events, parts.repair, parts.stop)
    }

    pub fn over(
        replica: LocalReplica,
        network: Arc<dyn Network>,
        events: Events,
        settings: RepairSettings,
        stop: CancellationToken,
    ) -> Self {
        let ctx = Arc::new(ReplicationContext::new(
            replica, network, events, settings, stop,
        ));
        let hints = Hints::start(ctx.clone());
        let repair = AntiEntropy::start(ctx.clone());
        promise_repair::start(ctx.clone());
        let (recovery, scans) = transfer::start(ctx.clone());
        let tombstones = tombstones::start(ctx.clone(), repair.clone());
        let inner = Inner {
            unresolved: UnresolvedWrites::of_this_node(&ctx.replica.identity),
            ctx,
            hints,
            selector: ReplicaSelector::new(),
            ended_round: AtomicU64::new(0),
            operations: Arc::new(Semaphore::new(OPERATIONS_MAX)),
            tails: Arc::new(Semaphore::new(TAIL_KIB_MAX)),
        };
        let inner = Arc::new(inner);
        finishing::start(&inner);
        Self {
            inner,
            repair,
            tombstones,
            recovery,
            scans,
        }
    }

    /// [`Self::write_then`] without a callback.
    #[cfg(any(test, feature = "testing"))]
    pub async fn write(&self, request: WriteRequest) -> Result<WriteOutcome, ReplicationError> {
        self.write_then(request, |_| {}).await
    }

    /// Stores a value or a tombstone. The write continues when the caller stops waiting; `ended` is
    /// called, and dropped, when it has ended.
    ///
    /// Of several writes with the same `Absent` or `Exactly` condition at most one succeeds,
    /// through any coordinators; see `election`.
    pub async fn write_then(
        &self,
        request: WriteRequest,
        ended: impl FnOnce(&Result<WriteOutcome, ReplicationError>) + Send + 'static,
    ) -> Result<WriteOutcome, ReplicationError> {
        let slot = self.inner.admit()?;
        let (to, answer) = oneshot::channel();
        let ended: Ended = Box::new(move |outcome| {
            drop(slot);
            ended(outcome);
        });
        let reply = drive::Reply { ended, to };
        tokio::spawn(drive::write(self.inner.clone(), request, reply));
        let outcome = answer.await.unwrap_or_else(|_| Err(interrupted()));
        if let Ok(done) = &outcome {
            tracing::trace!(partition = done.partition, by = ?done.successful, "written");
            self.inner
                .report_many_siblings(done.partition, &done.record);
        }
        outcome
    }

    pub async fn read(
        &self,
        key: Key,
        consistency: Consistency,
        timeout: Duration,
    ) -> Result<ReadOutcome, ReplicationError> {
        let slot = self.inner.admit()?;
        let outcome = drive::read(self.inner.clone(), key, consistency, timeout).await;
        drop(slot);
        if let Ok(done) = &outcome {
            tracing::trace!(partition = done.partition, by = ?done.responded, "read");
            self.inner
                .report_many_siblings(done.partition, &done.record);
        }
        outcome
    }

    /// Lists keys and folders of all partitions in byte order; needs a read quorum of each partition. See
    /// `listing`.
    pub async fn list(
        &self,
        request: &ListRequest,
        timeout: Duration,
    ) -> Result<Listing, ReplicationError> {
        let _slot = self.inner.admit()?;
        self.inner.list(request, timeout).await
    }

    /// A page of the records of one partition, after a key. Each replica reads about `max_bytes`. See `records`.
    pub async fn records(
        &self,
        partition: PartitionId,
        after: Option<Key>,
        max_bytes: u32,
        timeout: Duration,
    ) -> Result<RecordPage, ReplicationError> {
        let _slot = self.inner.admit()?;
        let inner = &self.inner;
        inner.records(partition, after, max_bytes, timeout).await
    }

    /// The state of the key on each replica; during a ring change, on the old and the new ones.
    pub async fn replicas(&self, key: &Key, timeout: Duration) -> (PartitionId, Vec<ReplicaView>) {
        self.inner.replicas(key, timeout).await
    }

    /// Starts a round of anti-entropy; `false` when one is running or about to start.
    pub fn repair_now(&self) -> bool {
        self.repair.now()
    }

    /// Replays the hints for a member without further backoff, because the path to it works again.
    pub fn retry_hints(&self, target: &NodeId) {
        self.inner.hints.retry(target);
    }

    pub fn repair_status(&self) -> RepairStatus {
        let dirty = self.inner.ctx.replica.store.dirty().into_iter();
        let (tombstones_wait_for, tombstones_waiting) = self.tombstones.waiting();
        let stuck = self.recovery.stuck();
        RepairStatus {
            dirty: dirty.map(|(id, p)| (id, p.len() as u64)).collect(),
            tombstones_wait_for,
            tombstones_waiting,
            is_collector_behind: self.tombstones.is_behind(),
            traffic: self.inner.ctx.client.meter.read(),
            refill_blocked: stuck.map(|stuck| stuck.sentence(self.inner.ctx.me())),
            copying: self.scans.progress(),
        }
    }

    /// How long each replica takes to answer a read, if it was asked lately.
    pub fn replica_latency_us(&self) -> BTreeMap<NodeId, u32> {
        self.inner.selector.recent_latency_us()
    }

    /// The least of these times since the start.
    pub fn replica_fastest_us(&self) -> BTreeMap<NodeId, u32> {
        self.inner.selector.fastest_us()
    }

    /// Accepts, for the operator, the loss of data that no other replica holds. `None` when nothing
    /// waits for that.
    pub fn accept_loss(&self) -> Option<BlockedRecovery> {
        self.recovery.accept_loss()
    }

    /// Exhausts `TAIL_KIB_MAX` until the permit is dropped.
    #[cfg(test)]
    pub(crate) fn without_tails(&self) -> tokio::sync::OwnedSemaphorePermit {
        let all = self.inner.tails.clone();
        let all = all.try_acquire_many_owned(TAIL_KIB_MAX as u32);
        all.expect("no tail is under way")
    }

    /// Admits no further operation; fails while one is running. Unless a write is unresolved, the next process
    /// then keeps the actor. Blocks while that is saved.
    pub fn close(&self) -> anyhow::Result<()> {
        let operations = &self.inner.operations;
        let Ok(all) = operations.try_acquire_many(OPERATIONS_MAX as u32) else {
            anyhow::bail!("an operation is still running");
        };
        operations.close();
        drop(all);
        let identity = &self.inner.ctx.replica.identity;
        let actor = identity.actor();
        if self.inner.unresolved.dots().is_resolved(&actor) {
            identity.mark_writes_resolved()?;
        }
        Ok(())
    }

    /// Number of running client operations, for draining.
    pub fn in_flight(&self) -> usize {
        OPERATIONS_MAX - self.inner.operations.available_permits()
    }
}

impl Inner {
    /// Takes a permit for one client operation; fails unless this node may coordinate.
    fn admit(&self) -> Result<tokio::sync::OwnedSemaphorePermit, ReplicationError> {
        let lifecycle = &self.ctx.replica.lifecycle;
        if !lifecycle.coordinates() || self.topology().is_err() {
            let state = lifecycle.state().sentence(self.ctx.me());
            return Err(ReplicationError::NotServing(state));
        }
        let slot = self.operations.clone().try_acquire_owned();
        slot.map_err(|_| ReplicationError::TooBusy)
    }

    /// Reports a key whose siblings its clients do not resolve. Not by name: keys may be personal
    /// data.
    fn report_many_siblings(&self, partition: PartitionId, record: &Record) {
        let count = record.siblings.len();
        if count < SIBLINGS_WARN || !self.ctx.should_report(EventCode::SiblingsMany, None) {
            return;
        }
        let message = format!(
            "a key of partition {partition} has {count} siblings; writes that would leave more than {SIBLINGS_MAX} are refused: its clients must read the key, resolve the siblings, and write with the context of that read"
        );
        let details = serde_json::json!({
            "partition": partition, "siblings": count, "limit": SIBLINGS_MAX,
        });
        let events = &self.ctx.events;
        events.emit(
            EventCode::SiblingsMany,
            Severity::Warning,
            None,
            message,
            details,
        );
    }

    fn topology(&self) -> Result<Arc<Topology>, ReplicationError> {
        let topology = self.ctx.replica.topology.current();
        topology.ok_or_else(|| ReplicationError::NotServing("no topology yet".to_owned()))
    }
}

/// The task of a write panicked.
fn interrupted() -> ReplicationError {
    ReplicationError::Deadline {
        needed: 0,
        answered: 0,
        missing: BTreeMap::new(),
        may_have_written: true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missed_deadline_names_replicas_and_outcome() {
        let text = |may_have_written, missing: &[(&str, &str)]| {
            let missing = missing.iter().map(|(id, why)| {
                let id = NodeId::new(id).expect("valid");
                (id, (*why).to_owned())
            });
            ReplicationError::Deadline {
                needed: 2,
                answered: 1,
                missing: missing.collect(),
                may_have_written,
            }
            .to_string()
        };
        assert_eq!(
            text(false, &[("node-2", "no answer in time")]),
            "1 of 2 required replicas answered in time; missing: node-2 (no answer in time); \
             nothing was changed; retry"
        );
        assert_eq!(
            text(true, &[]),
            "1 of 2 required replicas answered in time; the outcome of the write is unknown"
        );
    }
}
