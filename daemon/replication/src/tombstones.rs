//! Tombstone garbage collection: asks every member about old tombstones and has the replicas drop
//! those that are safe to drop (`docs/design/tombstones.md`).
//!
//! A tombstone is dropped only after all replicas held it in two checks, a grace period apart, in one
//! epoch without a ring change, and with no pending hint for its key on any node. The GC watermark is
//! raised with the drop and refuses older values that arrive late.
//!
//! The first replica of a partition collects its tombstones, in cycles that take all of them. It works on one
//! page at a time. The decisions are in `schedule`, `cycle` and `rules`.

mod cycle;
mod positions;
mod rules;
mod schedule;
#[cfg(test)]
#[path = "../tests/tombstone_simulation/mod.rs"]
mod simulation;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use parking_lot::Mutex;
use rand::Rng;
use ringd_base::{failpoints::broken, jobs::Job, time::unix_ms};
use ringd_rpc::{
    UnexpectedResponse, expect_response,
    frames::{Request, Response},
};
use ringd_storage::{FingerprintPage, StorageError};
use ringmaster_shared::{
    clock::Hlc,
    event::{EventCode, Severity},
    id::{Epoch, NodeId, PartitionId},
    member::Lifecycle,
    topology::Topology,
};
use serde_json::json;
use tokio::time::Instant;

use self::{
    cycle::{Blocked, Droppable, Pass, Timing},
    positions::Positions,
    rules::{Answer, BlockedPeriod, CheckResult, Keys, evaluate},
    schedule::Schedule,
};
use super::{anti_entropy::AntiEntropy, context::ReplicationContext};

/// Maximum time between runs; a short grace period shortens it.
const TICK_MAX: Duration = Duration::from_secs(5);
/// Maximum timeout of a check.
const CHECK_MAX: Duration = Duration::from_secs(10);
/// Records scanned for a page.
const ROWS_A_PAGE: usize = 5_000;
/// Tombstones in a page. Client writes wait while a replica drops one.
const KEYS_A_PAGE: usize = 256;
/// Minimum time between comparisons requested for members that hold another version.
const NUDGE_EVERY: Duration = Duration::from_secs(5);

/// What the worker waits for. Cheap to clone.
#[derive(Clone, Default)]
pub struct Collector {
    waiting: Arc<Mutex<(Vec<NodeId>, u64)>>,
    runs: Arc<Mutex<Runs>>,
    grace: Duration,
}

#[derive(Clone, Copy, Default)]
struct Runs {
    /// When the current one began.
    running: Option<Instant>,
    /// When the last one ended that took longer than a grace period.
    late: Option<Instant>,
}

impl Collector {
    /// The members that block collection, and the number of blocked tombstones.
    pub fn waiting(&self) -> (Vec<NodeId>, u64) {
        self.waiting.lock().clone()
    }

    /// Whether a run through its partitions has lately taken longer than a grace period.
    pub fn is_behind(&self) -> bool {
        let Runs { running, late } = *self.runs.lock();
        // runs are short for a grace period between the two passes of a cycle
        let memory = self.grace.saturating_mul(2);
        running.is_some_and(|at| at.elapsed() > self.grace)
            || late.is_some_and(|at| at.elapsed() < memory)
    }

    fn begin_run(&self) {
        self.runs.lock().running = Some(Instant::now());
    }

    fn end_run(&self) {
        let mut runs = self.runs.lock();
        if runs
            .running
            .take()
            .is_some_and(|at| at.elapsed() > self.grace)
        {
            runs.late = Some(Instant::now());
        }
    }
}

/// Starts the worker; it ends with the stop token.
pub fn start(ctx: &Arc<ReplicationContext>, repair: AntiEntropy) -> Collector {
    let collector = Collector {
        grace: ctx.settings.tombstone_grace,
        ..Collector::default()
    };
    let mut worker = Worker {
        schedule: Schedule::new(ctx.settings.grace_ms()),
        shown: collector.clone(),
        spell: BlockedPeriod::default(),
        nudged: None,
        positions: BTreeMap::new(),
        reported: 0,
        without_acks: broken("gc-without-acks"),
        repair,
        ctx: ctx.clone(),
    };
    ctx.spawn_job(Job::TombstoneGc, async move { worker.run_forever().await });
    collector
}

struct Worker {
    ctx: Arc<ReplicationContext>,
    repair: AntiEntropy,
    schedule: Schedule,
    shown: Collector,
    spell: BlockedPeriod,
    nudged: Option<Instant>,
    /// Of the cycles between their passes. A cycle without them drops nothing.
    positions: BTreeMap<PartitionId, Option<Positions>>,
    /// The partition up to which the progress of this run is reported.
    reported: PartitionId,
    /// `gc-without-acks` in `RINGD_BREAK` (debug builds) drops old tombstones without any check, to show
    /// that the tests detect resurrected keys.
    without_acks: bool,
}

impl Worker {
    async fn run_forever(&mut self) {
        let tick = (self.ctx.settings.tombstone_grace / 4).min(TICK_MAX);
        loop {
            let jitter = rand::rng().random_range(0.8..1.2);
            tokio::time::sleep(tick.mul_f64(jitter)).await;
            self.shown.begin_run();
            self.run().await;
            self.shown.end_run();
            self.ctx.jobs().finish(Job::TombstoneGc, None);
            self.show();
        }
    }

    /// Runs the passes that are due in the partitions whose first replica is this node.
    async fn run(&mut self) {
        self.reported = 0;
        for partition in 0.. {
            // anew for each partition, because a run can take minutes
            let Some(topology) = self.ctx.replica.topology.current() else {
                return;
            };
            self.schedule.enter(topology.epoch);
            if partition >= topology.partition_count() || !self.may_collect(&topology) {
                return;
            }
            if topology.replicas(partition).first() == Some(self.ctx.me())
                && self.pass_if_due(&topology, partition).await
            {
                self.pass_if_due(&topology, partition).await;
            }
        }
    }

    fn may_collect(&self, topology: &Topology) -> bool {
        let replica = &self.ctx.replica;
        let serves = replica.lifecycle.get() == Lifecycle::Serving;
        topology.transition.is_none()
            && serves
            && !replica.identity.needs_refill()
            && replica.clock.is_checked()
    }

    fn now_ms(&self) -> u64 {
        self.ctx.replica.clock.now_ms()
    }

    /// Returns `true` if it ended a cycle, so that the next may begin.
    async fn pass_if_due(&mut self, topology: &Topology, partition: PartitionId) -> bool {
        let tombstones = self.ctx.replica.store.tombstones_in(partition);
        if !self.schedule.observe(partition, tombstones, self.now_ms()) {
            return false;
        }
        let members = self.unreachable(topology);
        if !members.is_empty() && !self.without_acks {
            // no check can succeed; the pass stays due
            let tombstones = tombstones.into();
            self.schedule.block(
                partition,
                Blocked {
                    members,
                    tombstones,
                },
            );
            return false;
        }
        let mut pass = self.schedule.begin(partition, tombstones, self.now_ms());
        let jobs = self.ctx.jobs().clone();
        let done = partition - std::mem::replace(&mut self.reported, partition);
        let left = topology.partition_count() - partition;
        jobs.advance(Job::TombstoneGc, done.into(), Some(left.into()));
        let ends_cycle = pass.is_second();
        if ends_cycle && !self.save_positions(topology, partition).await {
            pass.abort();
        }
        while !pass.is_over() {
            let _step = jobs.step(Job::TombstoneGc).await;
            self.next_page(topology, partition, &mut pass).await;
        }
        if pass.begins_cycle() {
            let positions = Positions::ask(&self.ctx, topology, partition).await;
            self.positions.insert(partition, positions);
        }
        self.schedule
            .end(partition, pass, tombstones, self.now_ms());
        self.show();
        ends_cycle
    }

    async fn save_positions(&mut self, topology: &Topology, partition: PartitionId) -> bool {
        match self.positions.remove(&partition).flatten() {
            Some(positions) => positions.save(&self.ctx, topology).await,
            None => false,
        }
    }

    fn unreachable(&self, topology: &Topology) -> BTreeSet<NodeId> {
        let members = topology.members.iter().map(|member| &member.id);
        let others = members.filter(|id| *id != self.ctx.me());
        let unreachable = others.filter(|id| !self.ctx.client.is_reachable(id));
        unreachable.cloned().collect()
    }

    /// Scans and checks a page, and in the second pass drops it.
    async fn next_page(&mut self, topology: &Topology, partition: PartitionId, pass: &mut Pass) {
        let Some(page) = self.scan(partition, pass).await else {
            return pass.abort();
        };
        let keys = pass.scanned(page.found, page.next);
        if keys.is_empty() {
            return;
        }
        if self.without_acks {
            let watermark = Hlc::default();
            self.drop_everywhere(topology, partition, Droppable { keys, watermark })
                .await;
            return;
        }
        // all must precede the first request
        let (started_ms, started, began) = (unix_ms(), Instant::now(), self.ctx.issued());
        let result = self.check(topology, partition, &keys).await;
        // the wall clock as well: `Instant` may not advance while the machine sleeps
        let slept = unix_ms().saturating_sub(started_ms);
        let took = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        let took_ms = took.max(slept);
        if let Some(page) = pass.checked(keys.len(), result, Timing { began, took_ms })
            && !self.drop_everywhere(topology, partition, page).await
        {
            pass.abort();
        }
    }

    async fn scan(&self, partition: PartitionId, pass: &Pass) -> Option<FingerprintPage> {
        let store = self.ctx.replica.store.clone();
        let (after, until) = pass.position();
        let limits = (ROWS_A_PAGE, KEYS_A_PAGE);
        let read = move || store.tombstones(partition, after.as_ref(), until, limits);
        let page = tokio::task::spawn_blocking(read).await;
        let page = page.unwrap_or(Err(StorageError::Closed));
        if let Err(error) = &page {
            self.ctx.report_unreadable(partition, error);
            tracing::debug!(partition, "cannot scan for tombstones: {error}");
        }
        page.ok()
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

    /// Returns whether all replicas dropped the page. One that misses the drop keeps its tombstones and
    /// returns them to the others through anti-entropy. Then they are collected again.
    async fn drop_everywhere(
        &self,
        topology: &Topology,
        partition: PartitionId,
        page: Droppable,
    ) -> bool {
        let timeout = (self.ctx.settings.tombstone_grace / 4).clamp(CHECK_MAX / 10, CHECK_MAX);
        let replicas = topology.replicas(partition);
        let dropping = replicas.iter().map(|id| {
            let request = Request::TombstoneDrop {
                partition,
                keys: page.keys.clone(),
                gc_watermark: page.watermark,
            };
            async move {
                let asked = self
                    .ctx
                    .client
                    .ask_for_repair(id, topology.epoch, request, timeout);
                let dropped = expect_response!(asked.await, Response::Done => ());
                if let Err(error) = &dropped {
                    let why = error.why();
                    tracing::debug!(node = %id, partition, "did not drop tombstones: {why}");
                }
                dropped.is_ok()
            }
        });
        join_all(dropping).await.into_iter().all(|dropped| dropped)
    }

    fn show(&mut self) {
        let (members, count) = self.schedule.waiting();
        let grace = self.ctx.settings.grace_ms();
        if self
            .spell
            .observe(!members.is_empty(), self.now_ms(), grace)
        {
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
        *self.shown.waiting.lock() = (members, count);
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
    let asked = ctx.client.ask_for_repair(member, epoch, request, timeout);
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
