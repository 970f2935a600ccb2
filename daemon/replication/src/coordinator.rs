//! Quorum reads and writes on behalf of clients.
//!
//! - With the default consistency every key is a linearizable register, through any coordinator.
//! - An acknowledged write is synced on a write quorum.
//! - An error says whether anything may have been stored.
//!
//! Each folder has one role, and calls only those below it:
//!
//! - [`jobs`] runs in the background.
//! - [`combining`] queues the writes of a key, and combines writes that wait together.
//! - [`driver`] sends the messages, and keeps the time.
//! - [`protocol`] decides, without I/O.
//!
//! Requests enter through [`Coordinator`]. Reads, renewals, listings and backups continue in [`reads`], [`expiry`],
//! [`listing`] and [`records`].

pub mod authors;
mod combining;
mod driver;
mod error;
mod expiry;
mod jobs;
mod listing;
pub mod protocol;
mod reads;
mod records;
#[cfg(test)]
#[path = "../tests/coordinator_simulation/mod.rs"]
mod simulation;

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use ringd_base::events::Events;
use ringmaster_shared::{
    api::health::CopyProgress,
    event::{EventCode, Severity},
    id::{NodeId, PartitionId},
    key::Key,
    topology::Topology,
    version::{Record, VersionVector},
};
use tokio::{sync::Semaphore, time::Instant};
use tokio_util::sync::CancellationToken;

use self::{
    combining::{Caller, Queues, batches, key_queue},
    driver::{
        actor_changes::UnresolvedWrites, cluster_time::ClusterTime,
        replica_selector::ReplicaSelector,
    },
    expiry::ExpiryCounters,
    protocol::{request::SIBLINGS_WARN, update::Evaluation},
};
use super::{
    anti_entropy::AntiEntropy,
    context::ReplicationContext,
    hints::Hints,
    network::Network,
    promise_repair,
    replica::LocalReplica,
    settings::RepairSettings,
    tombstones::{self, Collector},
    traffic::Traffic,
    transfer::{
        self, Scans,
        data_recovery::{BlockedRecovery, DataRecovery},
    },
};

pub(crate) use self::error::{interrupted, names_with_reasons};
pub use self::{
    combining::{batches::batch_parts, chains::Updated},
    error::ReplicationError,
    expiry::ExpiryStats,
    listing::{ListRequest, Listing, end_of_folder},
    protocol::{
        request::{Abandonment, Condition, SIBLING_BYTES_MAX, SIBLINGS_MAX, WriteRequest},
        update::{Scope, Update, value_of},
    },
    records::RecordPage,
};

/// Concurrent client operations; more are refused.
const OPERATIONS_MAX: usize = 4096;
/// Concurrency for keys that fall back to single requests.
pub const SINGLES_AT_ONCE: usize = 16;
/// KiB of records held in memory by background tasks that complete replicas after the client was
/// answered.
const TAIL_KIB_MAX: usize = 256 * 1024;

#[derive(Debug, Clone)]
pub struct WriteOutcome {
    pub partition: PartitionId,
    pub replicas: Vec<NodeId>,
    pub successful: Vec<NodeId>,
    /// The replica that responded last.
    pub slowest: Option<NodeId>,
    pub failed: Vec<NodeId>,
    pub quorum_achieved: bool,
    /// The stored record. For a coalesced write, it is that of a later one.
    pub record: Arc<Record>,
    /// The client's next context.
    pub context: VersionVector,
    /// Time spent waiting for other writes of the same key, also through other nodes.
    pub waited: Duration,
    /// The moment from which the `ttl` of the request counts, in Unix milliseconds.
    pub ttl_start: Option<u64>,
    /// After an election: the round in which the record was first proposed.
    pub fence: Option<u64>,
    /// What the updates of a chain have found.
    pub found: Option<Arc<Evaluation>>,
}

pub type WriteResult = Result<WriteOutcome, ReplicationError>;
pub type ReadResult = Result<ReadOutcome, ReplicationError>;
/// `None` for a key that the caller has to read alone: the records are too large, or a replica did not answer.
pub type ReadResults = Result<Vec<Option<ReadResult>>, ReplicationError>;

#[derive(Debug, Clone)]
pub struct ReadOutcome {
    pub partition: PartitionId,
    pub replicas: Vec<NodeId>,
    /// In the order of their responses.
    pub responded: Vec<NodeId>,
    pub repaired: Vec<NodeId>,
    pub quorum_achieved: bool,
    /// Merged from all responses; without siblings when no replica holds the key.
    pub record: Arc<Record>,
    /// Time spent waiting for the expiry of a value.
    pub waited: Duration,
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
    /// The store with which that re-replication could continue.
    pub fallback: Option<ringd_storage::Fallback>,
    pub copying: Option<CopyProgress>,
}

struct Inner {
    ctx: Arc<ReplicationContext>,
    hints: Hints,
    unresolved: UnresolvedWrites,
    queues: Queues,
    selector: ReplicaSelector,
    time: ClusterTime,
    expiries: ExpiryCounters,
    /// A replica has refused all rounds up to this one, as it does after a start.
    ended_round: AtomicU64,
    /// How long the winning attempt of the latest election took.
    election_ms: AtomicU64,
    operations: Arc<Semaphore>,
    tails: Arc<Semaphore>,
}

impl Coordinator {
    /// Also starts the background tasks: hint replay, anti-entropy, the sweep, tombstone removal, bootstrap of
    /// gained partitions and re-replication of lost data.
    pub fn start(
        replica: LocalReplica,
        network: Arc<dyn Network>,
        events: Events,
        settings: RepairSettings,
        stop: CancellationToken,
    ) -> Self {
        let ctx = Arc::new(ReplicationContext::new(
            replica, network, events, settings, stop,
        ));
        let hints = Hints::start(&ctx);
        let repair = AntiEntropy::start(ctx.clone());
        promise_repair::start(ctx.clone());
        let promises = ctx.replica.promises.clone();
        ctx.spawn_worker("ballot bound", promises.keep_bound_ahead());
        let (recovery, scans) = transfer::start(&ctx);
        let tombstones = tombstones::start(&ctx, repair.clone());
        let inner = Inner {
            unresolved: UnresolvedWrites::of_this_node(&ctx.replica.identity),
            ctx,
            hints,
            queues: Queues::default(),
            selector: ReplicaSelector::new(),
            time: ClusterTime::default(),
            expiries: ExpiryCounters::default(),
            ended_round: AtomicU64::new(0),
            election_ms: AtomicU64::new(0),
            operations: Arc::new(Semaphore::new(OPERATIONS_MAX)),
            tails: Arc::new(Semaphore::new(TAIL_KIB_MAX)),
        };
        let inner = Arc::new(inner);
        jobs::start(&inner);
        Self {
            inner,
            repair,
            tombstones,
            recovery,
            scans,
        }
    }

    /// [`Self::write_then`] without a callback.
    pub async fn write(&self, request: WriteRequest) -> WriteResult {
        self.write_then(request, Instant::now(), |_| {}).await
    }

    /// Stores a value or a tombstone. The write continues when the caller stops waiting; `ended` is
    /// called, and dropped, when it has ended.
    ///
    /// A condition is checked atomically with the write, through any coordinator; see `election`.
    /// The timeout counts from `arrived`, and the write gets no timestamp after it.
    pub async fn write_then(
        &self,
        mut request: WriteRequest,
        arrived: Instant,
        ended: impl FnOnce(&WriteResult) + Send + 'static,
    ) -> WriteResult {
        request.authors.extend(self.inner.author_of(&request.key));
        let slot = self.inner.admit()?;
        let (caller, answer) = Caller::new(arrived, request.timeout, move |result| {
            drop(slot);
            ended(result);
        });
        key_queue::write(&self.inner, request, caller);
        let result = answer.await;
        self.inner.note_written(&result);
        result
    }

    /// Applies an update atomically, and at most once. It continues when the caller stops waiting.
    pub async fn update(
        &self,
        key: Key,
        update: Arc<dyn Update>,
        abandonment: Abandonment,
        arrived: Instant,
        timeout: Duration,
    ) -> Result<Updated, ReplicationError> {
        let slot = self.inner.admit()?;
        let (caller, answer) = Caller::new(arrived, timeout, |_| drop(slot));
        key_queue::update(&self.inner, key, update, abandonment, caller);
        answer.await
    }

    /// As [`Self::write_then`] for each of these writes, with one message for each replica and phase. Their keys
    /// differ, their timeouts are equal, and they are at most `BATCH_MAX`. They count as one operation.
    pub async fn write_batch_then(
        &self,
        mut requests: Vec<WriteRequest>,
        arrived: Instant,
        ended: impl FnOnce(&[WriteResult]) + Send + 'static,
    ) -> Result<Vec<WriteResult>, ReplicationError> {
        let (slot, inner) = (self.inner.admit()?, self.inner.clone());
        for request in &mut requests {
            request.authors.extend(inner.author_of(&request.key));
        }
        let writing = tokio::spawn(async move {
            let results = batches::write(&inner, requests, arrived).await;
            drop(slot);
            ended(&results);
            results
        });
        let results = writing.await.map_err(|_| interrupted())?;
        for result in &results {
            self.inner.note_written(result);
        }
        Ok(results)
    }

    pub(crate) fn context(&self) -> &ReplicationContext {
        &self.inner.ctx
    }

    /// Starts a run of anti-entropy, and returns its number. `None` when one is running or about to start.
    pub fn repair_now(&self) -> Option<u64> {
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
            traffic: *self.inner.ctx.client.meter.lock(),
            refill_blocked: stuck.map(|stuck| stuck.sentence(self.inner.ctx.me())),
            fallback: self.recovery.fallback(),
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

    /// The shortest round trip to the farthest member that this node has asked.
    pub fn distance(&self) -> Duration {
        self.inner.selector.distance()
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

    /// Spares the first write a sync of the identity file.
    pub fn lease_dots_ahead(&self) {
        self.inner.ctx.lease_dots_ahead();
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

    /// How far the next timestamp of this node may be ahead of its clock.
    pub fn clock_lead(&self) -> Duration {
        let ctx = &self.inner.ctx;
        let promised = crate::rounds::least_timestamp(ctx.replica.identity.ballot_bound());
        let next = ctx.issued().max(promised);
        Duration::from_millis(next.unix_ms().saturating_sub(ctx.replica.clock.wall_ms()))
    }

    /// Number of running client operations, for draining.
    pub fn in_flight(&self) -> usize {
        self.inner.running_operations()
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

    fn running_operations(&self) -> usize {
        OPERATIONS_MAX - self.operations.available_permits()
    }

    fn note_written(&self, result: &WriteResult) {
        if let Ok(done) = result {
            tracing::trace!(partition = done.partition, by = ?done.successful, "written");
            self.report_many_siblings(done.partition, &done.record);
        }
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
