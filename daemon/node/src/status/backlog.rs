//! Background work that could proceed and does not shrink: hints, dirty partitions and tombstones.
//!
//! The node keeps the trend, because a console may look only once. All but [`sample`] is pure.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use ringd_replication::is_reachable;
use ringmaster_shared::{
    api::health::{BacklogKind, StalledBacklog},
    id::NodeId,
};

use super::paths::{FailedPath, Paths};
use crate::membership::LocalMember;

/// Longer than a replay that times out, and the pause after it.
const HINTS_WINDOW: Duration = Duration::from_secs(20);
/// Anti-entropy runs about once a minute, and clears the marks only after a whole comparison.
const DIRTY_WINDOW: Duration = Duration::from_secs(300);
/// In grace periods. Each half has a collection, because a partition is collected about once in a period.
const TOMBSTONES_WINDOW: u32 = 3;
/// Each half has a sample.
const WINDOW_MIN: Duration = Duration::from_secs(6);
/// A longer time between two samples is a pause of this process, in which no work could proceed.
const STEP_MAX: Duration = Duration::from_secs(4);
const SAMPLES_A_WINDOW: u32 = 20;

/// The work of this node at one moment.
#[derive(Debug, Clone, Default)]
struct Work {
    hints: BTreeMap<NodeId, u64>,
    dirty: BTreeMap<NodeId, u64>,
    tombstones: u64,
    /// Tombstones that this process has collected.
    collected: u64,
    /// The collector has lately needed more than a grace period for the tombstones that were due.
    is_collector_behind: bool,
    grace: Duration,
    /// Ring members that gossip considers alive, and that requests reach.
    alive: BTreeSet<NodeId>,
    is_member_missing: bool,
    is_ring_changing: bool,
}

/// Samples the work of a node that belongs to a cluster.
pub fn sample(node: &LocalMember, paths: &Mutex<Paths>, backlogs: &Mutex<Backlogs>) {
    let stage = node.stage();
    let ring = node.topology.current();
    let (Some(running), Some(store), Some(ring)) = (stage.running(), stage.store(), ring) else {
        return;
    };
    let members = running.gossip.members();
    let failed = paths.lock().failed(&members);
    let is_cut = |id| failed.get(id).is_some_and(FailedPath::stops_requests);
    let alive = members
        .iter()
        .filter(|m| is_reachable(m) && !is_cut(&m.state.id));
    let alive = alive.map(|m| &m.state.id).filter(|id| ring.contains(id));
    let alive: BTreeSet<NodeId> = alive.cloned().collect();
    let (stats, repair) = (store.stats(), running.coordinator.repair_status());
    let work = Work {
        hints: store.pending_hints(),
        dirty: repair.dirty,
        tombstones: stats.tombstones,
        collected: stats.tombstones_forgotten,
        is_collector_behind: repair.is_collector_behind,
        grace: node.config.storage.tombstone_grace,
        is_member_missing: alive.len() < ring.members.len(),
        is_ring_changing: ring.transition.is_some(),
        alive,
    };
    backlogs.lock().observe(Instant::now(), &work);
}

/// The counts of one window of time, the oldest first.
#[derive(Debug, Default)]
struct Trend(VecDeque<(Duration, u64)>);

impl Trend {
    fn record(&mut self, now: Duration, count: u64, window: Duration) {
        let step = window / SAMPLES_A_WINDOW;
        if self.0.back().is_none_or(|(at, _)| *at + step <= now) {
            self.0.push_back((now, count));
        }
        while self.0.get(1).is_some_and(|(at, _)| *at + window <= now) {
            self.0.pop_front();
        }
    }

    /// The newest count that is at least `age` old, and its time.
    fn before(&self, now: Duration, age: Duration) -> Option<(Duration, u64)> {
        self.0.iter().rfind(|(at, _)| *at + age <= now).copied()
    }
}

#[derive(Debug, Default)]
pub struct Backlogs {
    sampled: Option<Instant>,
    /// How long this process has run, without its pauses.
    clock: Duration,
    /// A trend ends when its backlog is empty, or cannot proceed.
    trends: BTreeMap<(BacklogKind, Option<NodeId>), Trend>,
    /// The tombstones that this node has or has collected.
    deleted: Trend,
    stalled: Vec<StalledBacklog>,
}

impl Backlogs {
    pub fn stalled(&self) -> Vec<StalledBacklog> {
        self.stalled.clone()
    }

    fn observe(&mut self, at: Instant, work: &Work) {
        let before = self.sampled.replace(at).unwrap_or(at);
        self.clock += at.saturating_duration_since(before).min(STEP_MAX);
        let now = self.clock;
        let mut trends = std::mem::take(&mut self.trends);
        self.stalled.clear();
        for (key, count) in self.backlogs(work) {
            let mut trend = trends.remove(&key).unwrap_or_default();
            let window = match key.0 {
                BacklogKind::Hints => HINTS_WINDOW,
                BacklogKind::DirtyPartitions => DIRTY_WINDOW,
                _ => (work.grace.saturating_mul(TOMBSTONES_WINDOW)).max(WINDOW_MIN),
            };
            trend.record(now, count, window);
            let is_stalled = |earlier: u64| match key.0 {
                // keys that clients delete again and again look due, but the collector finds none
                BacklogKind::Tombstones => count > earlier && work.is_collector_behind,
                _ => count >= earlier,
            };
            // a burst that shrinks may still be above its beginning, but not above the middle
            if let Some((then, was)) = trend.before(now, window)
                && let Some((_, middle)) = trend.before(now, window / 2)
                && is_stalled(was.max(middle))
            {
                self.stalled.push(StalledBacklog {
                    kind: key.0,
                    node_id: key.1.clone(),
                    count,
                    was,
                    seconds: now.saturating_sub(then).as_secs(),
                });
            }
            self.trends.insert(key, trend);
        }
    }

    /// The backlogs that are not empty and could proceed.
    fn backlogs(&mut self, work: &Work) -> Vec<((BacklogKind, Option<NodeId>), u64)> {
        let for_members = |kind, counts: &BTreeMap<NodeId, u64>| {
            let alive = counts.iter().filter(|(id, _)| work.alive.contains(*id));
            let backlogs = alive.map(|(id, count)| ((kind, Some(id.clone())), *count));
            backlogs.collect::<Vec<_>>()
        };
        let due = self.tombstones_due(work);
        let mut all = for_members(BacklogKind::Hints, &work.hints);
        if !work.is_ring_changing {
            all.extend(for_members(BacklogKind::DirtyPartitions, &work.dirty));
            if !work.is_member_missing {
                all.push(((BacklogKind::Tombstones, None), due));
            }
        }
        all.retain(|(_, count)| *count > 0);
        all
    }

    /// Those of a grace period ago, less those collected since. An exact count would scan the store.
    fn tombstones_due(&mut self, work: &Work) -> u64 {
        let deleted = work.tombstones + work.collected;
        self.deleted.record(self.clock, deleted, work.grace);
        let old = self.deleted.before(self.clock, work.grace);
        let due = old.map_or(0, |(_, old)| old.saturating_sub(work.collected));
        due.min(work.tombstones)
    }
}
