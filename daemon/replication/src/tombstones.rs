//! Tombstone garbage collection: asks every member about old tombstones and has the replicas drop
//! those that are safe to drop (`docs/design/tombstones.md`).
//!
//! A tombstone is dropped only after all replicas held it in two checks, a grace period apart, in one
//! epoch without a ring change, and with no pending hint for its key on any node. The GC watermark is
//! raised with the drop and refuses older values that arrive late.
//!
//! The first replica of a partition collects its tombstones. It scans the partitions that have any, a
//! bounded number of records per round, with a cursor in each. The decisions are in `rules`.

mod rules;
#[cfg(test)]
#[path = "../tests/tombstone_simulation/mod.rs"]
mod simulation;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use parking_lot::Mutex;
use rand::Rng;
use ringd_base::{failpoints::broken, time::unix_ms};
use ringd_rpc::{
    UnexpectedResponse, expect_response,
    frames::{Request, Response},
};
use ringd_storage::{StorageError, TombstonePage};
use ringmaster_shared::{
    clock::Hlc,
    event::{EventCode, Severity},
    id::{Epoch, NodeId, PartitionId},
    key::Key,
    member::Lifecycle,
    topology::Topology,
};
use serde_json::json;
use tokio::time::Instant;

use self::rules::{Answer, BlockedPeriod, CheckResult, CheckedTombstones, Keys, Pending, evaluate};
use super::{anti_entropy::AntiEntropy, context::ReplicationContext, traffic::Traffic};

/// Maximum time between rounds; a short grace period shortens it.
const TICK_MAX: Duration = Duration::from_secs(5);
/// Maximum timeout of a check.
const CHECK_MAX: Duration = Duration::from_secs(10);
/// Maximum partitions per round, for each of the two checks.
const PARTITIONS_A_ROUND: usize = 64;
/// Records scanned per round.
const ROWS_A_ROUND: usize = 20_000;
/// Tombstones per check.
const KEYS_A_CHECK: usize = 256;
/// Minimum time between comparisons requested for members that hold another version.
const NUDGE_EVERY: Duration = Duration::from_secs(5);
/// Grace periods for which a full check shows that the collector is behind. The last check of a pass through a
/// partition is not full, so this covers two of them.
const BEHIND_FOR: u32 = 4;

/// What the worker waits for. Cheap to clone.
#[derive(Clone, Default)]
pub struct Collector {
    waiting: Arc<Mutex<(Vec<NodeId>, u64)>>,
    /// When a partition last had as many due tombstones as a check takes.
    full: Arc<Mutex<Option<Instant>>>,
    grace: Duration,
}

impl Collector {
    /// The members that block collection, and the number of blocked tombstones.
    pub fn waiting(&self) -> (Vec<NodeId>, u64) {
        self.waiting.lock().clone()
    }

    /// Whether it has lately found more due tombstones than it collects at once.
    pub fn is_behind(&self) -> bool {
        let full = *self.full.lock();
        full.is_some_and(|at| at.elapsed() < self.grace.saturating_mul(BEHIND_FOR))
    }

    fn set_waiting(&self, waiting: (Vec<NodeId>, u64)) {
        *self.waiting.lock() = waiting;
    }
}

/// Starts the worker; it ends with the stop token.
pub fn start(ctx: Arc<ReplicationContext>, repair: AntiEntropy) -> Collector {
    let collector = Collector {
        grace: ctx.settings.tombstone_grace,
        ..Collector::default()
    };
    let mut worker = Worker {
        book: CheckedTombstones::new(ctx.settings.grace_ms()),
        shown: collector.clone(),
        spell: BlockedPeriod::default(),
        position: ScanPosition::default(),
        nudged: None,
        without_acks: skips_checks(),
        repair,
        ctx,
    };
    tokio::spawn(async move {
        let stop = worker.ctx.stop.clone();
        stop.run_until_cancelled(worker.run()).await;
    });
    collector
}

/// `gc-without-acks` in `RINGD_BREAK` (feature `failpoints`) drops old tombstones without any check, to show
/// that the tests detect resurrected keys.
fn skips_checks() -> bool {
    broken("gc-without-acks")
}

/// Position of the scan for tombstones.
#[derive(Debug, Default)]
struct ScanPosition {
    /// The first partition of the next round.
    from: PartitionId,
    /// The last key scanned in each unfinished partition.
    after: BTreeMap<PartitionId, Key>,
}

struct Worker {
    ctx: Arc<ReplicationContext>,
    repair: AntiEntropy,
    book: CheckedTombstones,
    shown: Collector,
    spell: BlockedPeriod,
    position: ScanPosition,
    nudged: Option<Instant>,
    without_acks: bool,
}

impl Worker {
    async fn run(&mut self) {
        let tick = (self.ctx.settings.tombstone_grace / 4).min(TICK_MAX);
        loop {
            let jitter = rand::rng().random_range(0.8..1.2);
            tokio::time::sleep(tick.mul_f64(jitter)).await;
            self.round().await;
            self.show();
        }
    }

    async fn round(&mut self) {
        let Some(topology) = self.ctx.replica.topology.current() else {
            return;
        };
        self.book.enter(topology.epoch);
        let serves = self.ctx.replica.lifecycle.get() == Lifecycle::Serving;
        if topology.transition.is_some() || !serves || self.ctx.replica.identity.needs_refill() {
            return;
        }
        for (partition, pending) in self.book.take_due(unix_ms(), PARTITIONS_A_ROUND) {
            self.finish(&topology, partition, pending).await;
        }
        let found = match self.search(&topology).await {
            Ok(found) => found,
            Err(why) => {
                tracing::debug!("cannot scan for tombstones: {why}");
                return;
            }
        };
        for (partition, keys) in found {
            if self.without_acks {
                let pending = Pending {
                    keys,
                    watermark: Hlc::default(),
                    grace_ms: 0,
                };
                self.drop_everywhere(&topology, partition, pending).await;
            } else {
                self.begin(&topology, partition, keys).await;
            }
        }
    }

    /// Finds old tombstones in the partitions whose first replica is this node.
    async fn search(&mut self, topology: &Topology) -> Result<Vec<(PartitionId, Keys)>, String> {
        let until = self.book.until(unix_ms());
        let count = topology.partition_count();
        let me = self.ctx.me();
        let mut rows = ROWS_A_ROUND;
        let mut found = Vec::new();
        let first = self.position.from;
        for step in 0..count {
            let partition = (first + step) % count;
            self.position.from = partition;
            if rows == 0 || found.len() >= PARTITIONS_A_ROUND {
                break;
            }
            if self.book.is_pending(partition) {
                continue;
            }
            let mine = topology.replicas(partition).first() == Some(me);
            if !mine || self.ctx.replica.store.tombstones_in(partition) == 0 {
                self.position.after.remove(&partition);
                self.book.clear_blockers(partition);
                continue;
            }
            let after = self.position.after.remove(&partition);
            let whole = after.is_none();
            let page = match self.page(partition, after, until, rows).await {
                Ok(page) => page,
                // a damaged partition must not block the others
                Err(StorageError::Read { .. }) => continue,
                Err(other) => return Err(other.to_string()),
            };
            rows = rows.saturating_sub(page.rows);
            if page.found.is_empty() && page.next.is_none() && whole {
                self.book.clear_blockers(partition);
            }
            if let Some(next) = page.next {
                self.position.after.insert(partition, next);
            }
            if page.found.len() >= KEYS_A_CHECK {
                *self.shown.full.lock() = Some(Instant::now());
            }
            if !page.found.is_empty() {
                found.push((partition, page.found));
            }
        }
        Ok(found)
    }

    async fn page(
        &self,
        partition: PartitionId,
        after: Option<Key>,
        until: Hlc,
        rows: usize,
    ) -> Result<TombstonePage, StorageError> {
        let store = self.ctx.replica.store.clone();
        let read = move || store.tombstones(partition, after.as_ref(), until, (rows, KEYS_A_CHECK));
        let page = tokio::task::spawn_blocking(read).await;
        let page = page.unwrap_or(Err(StorageError::Closed));
        if let Err(error) = &page {
            self.ctx.report_unreadable(partition, error);
        }
        page
    }

    /// Runs the first check.
    async fn begin(&mut self, topology: &Topology, partition: PartitionId, keys: Keys) {
        // both must precede the first request
        let (began, started) = (self.ctx.issued(), Instant::now());
        let verdict = self.check(topology, partition, &keys).await;
        // the wall clock as well: `Instant` may not advance while the machine sleeps
        let slept = unix_ms().saturating_sub(began.unix_ms());
        let took = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        let asked = keys.len();
        self.book
            .confirm(partition, verdict, began, took.max(slept), asked);
    }

    /// Runs the second check and drops the tombstones that pass.
    async fn finish(&mut self, topology: &Topology, partition: PartitionId, pending: Pending) {
        let verdict = self.check(topology, partition, &pending.keys).await;
        self.book.note(partition, &verdict, pending.keys.len());
        if let Some(pending) = pending.confirmed_by(verdict) {
            self.drop_everywhere(topology, partition, pending).await;
        }
    }

    /// Asks all members of the ring about these tombstones.
    async fn check(
        &mut self,
        topology: &Topology,
        partition: PartitionId,
        keys: &Keys,
    ) -> CheckResult {
        let replicas = topology.replicas(partition);
        let members = topology.members.iter();
        let asked: BTreeMap<NodeId, bool> = members
            .map(|m| (m.id.clone(), replicas.contains(&m.id)))
            .collect();
        let ctx = &self.ctx;
        let reachable = |id: &NodeId| id == ctx.me() || ctx.client.is_reachable(id);
        // one unreachable member blocks the check, so do not ask the others
        let unreachable = asked.keys().filter(|id| !reachable(id));
        let unreachable: Vec<NodeId> = unreachable.cloned().collect();
        if !unreachable.is_empty() {
            return CheckResult {
                blockers: unreachable.into_iter().collect(),
                ..CheckResult::default()
            };
        }
        let timeout = (ctx.settings.tombstone_grace / 4).min(CHECK_MAX);
        let asking = asked
            .keys()
            .map(|id| ask(ctx, topology.epoch, id, partition, keys, timeout));
        let answers = join_all(asking).await;
        let answers = answers.into_iter().flatten().collect();
        let verdict = evaluate(keys, &asked, &answers);
        self.nudge(&verdict);
        warn_of_clocks(&self.ctx, &verdict);
        verdict
    }

    /// Requests an early comparison with members that hold another version.
    fn nudge(&mut self, verdict: &CheckResult) {
        if verdict.behind.is_empty() || self.nudged.is_some_and(|at| at.elapsed() < NUDGE_EVERY) {
            return;
        }
        self.nudged = Some(Instant::now());
        for member in &verdict.behind {
            self.repair.soon(member);
        }
    }

    /// A replica that misses the drop keeps its tombstone and returns it to the others through
    /// anti-entropy. Then it is collected again.
    async fn drop_everywhere(&self, topology: &Topology, partition: PartitionId, pending: Pending) {
        let timeout = (self.ctx.settings.tombstone_grace / 4).clamp(CHECK_MAX / 10, CHECK_MAX);
        let replicas = topology.replicas(partition);
        let dropping = replicas.iter().map(|id| {
            let request = Request::TombstoneDrop {
                partition,
                keys: pending.keys.clone(),
                gc_watermark: pending.watermark,
            };
            async move {
                let mut traffic = Traffic::default();
                let asked = self.ctx.client.ask_for_repair(
                    id,
                    topology.epoch,
                    request,
                    timeout,
                    &mut traffic,
                );
                if let Err(error) = expect_response!(asked.await, Response::Done => ()) {
                    let why = error.why();
                    tracing::debug!(node = %id, partition, "did not drop tombstones: {why}");
                }
            }
        });
        join_all(dropping).await;
    }

    fn show(&mut self) {
        let (members, count) = self.book.waiting();
        let grace = self.ctx.settings.grace_ms();
        if self.spell.observe(!members.is_empty(), unix_ms(), grace) {
            let names: Vec<&str> = members.iter().map(NodeId::as_str).collect();
            let what = format!(
                "{count} tombstones cannot be dropped until {} confirms them; start the node, or remove \
                 it from the ring",
                names.join(", ")
            );
            let details = json!({ "waiting_for": names, "tombstones": count });
            let code = EventCode::TombstonesBlocked;
            let subject = members.first();
            self.ctx
                .events
                .emit(code, Severity::Warning, subject, what, details);
        }
        self.shown.set_waiting((members, count));
    }
}

/// Clock skew blocks collection like an unreachable member, but needs another fix.
fn warn_of_clocks(ctx: &ReplicationContext, verdict: &CheckResult) {
    let Some((ahead, behind)) = &verdict.clock_skew else {
        return;
    };
    let code = EventCode::ClockSkew;
    if ctx.should_report(code, Some(ahead)) {
        let what = format!(
            "the clock of {ahead} is more than a day ahead of that of {behind}, so tombstones cannot be \
             dropped; correct the wrong clock and restart its node"
        );
        ctx.events.warn(code, Some(ahead), what);
    }
}

/// Safe, because the longest grace period applies, but probably a mistake.
fn warn_of_grace(ctx: &ReplicationContext, member: &NodeId, theirs_ms: u64) {
    let code = EventCode::SettingsDiffer;
    if !ctx.should_report(code, Some(member)) {
        return;
    }
    let ours_ms = ctx.settings.grace_ms();
    let what = format!(
        "storage.tombstone_grace is {theirs_ms} ms on {member} and {ours_ms} ms on this node; the \
         longest value applies. Set the same value on all nodes"
    );
    let details = json!({
        "setting": "storage.tombstone_grace", "theirs_ms": theirs_ms, "ours_ms": ours_ms,
    });
    ctx.events
        .emit(code, Severity::Warning, Some(member), what, details);
}

/// One member's answer; `None` if it failed or cannot be used.
async fn ask(
    ctx: &ReplicationContext,
    epoch: Epoch,
    member: &NodeId,
    partition: PartitionId,
    keys: &Keys,
    timeout: Duration,
) -> Option<(NodeId, Answer)> {
    let request = Request::TombstoneCheck {
        partition,
        keys: keys.clone(),
    };
    let mut traffic = Traffic::default();
    let asked = ctx
        .client
        .ask_for_repair(member, epoch, request, timeout, &mut traffic);
    let why = match asked.await {
        Ok(Response::Tombstones {
            states,
            clock,
            grace_ms,
        }) if !clock.exceeds_max_drift(unix_ms()) => {
            if grace_ms != ctx.settings.grace_ms() {
                warn_of_grace(ctx, member, grace_ms);
            }
            let answer = Answer {
                states,
                clock,
                grace_ms,
            };
            return Some((member.clone(), answer));
        }
        Ok(_) => UnexpectedResponse.into(),
        Err(error) => error.why(),
    };
    tracing::debug!(node = %member, partition, "tombstone check failed: {why}");
    None
}
