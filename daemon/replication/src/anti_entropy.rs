//! Anti-entropy: replicas compare the digests of the partitions they share and exchange the records
//! that differ.
//!
//! - Traffic is proportional to the difference: roots, branches, leaves, versions and records are
//!   each exchanged only where the level above differs. It is counted.
//! - There is one run at a time, with bounded messages. Returned members and dirty partitions come
//!   first.
//! - A node to which hints are being replayed is compared afterwards (`incoming_hints`).
//! - Moving partitions are left to `transfer`, except for their damaged records (`record_repair`).
//! - Both sides only merge, so concurrent or interrupted runs are harmless.

mod compare;
#[cfg(test)]
mod damage_tests;
mod record_repair;
#[cfg(test)]
mod traffic_tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use rand::Rng;
use ringd_base::{
    failpoints::broken,
    jobs::{Job, Jobs},
    plural::plural,
};
use ringd_gossip::MemberView;
use ringmaster_shared::{
    event::{EventCode, Severity},
    id::{Epoch, NodeId, PartitionId},
    member::MemberStatus,
    topology::Topology,
};
use serde_json::json;
use tokio::{sync::Notify, time::Instant};

use self::{
    compare::{Comparison, Tally},
    record_repair::RecordRepair,
};
use super::context::ReplicationContext;

/// Interval between runs; up to a quarter is added at random.
const EVERY: Duration = Duration::from_secs(60);
/// The interval while local data does not change and the last run found no difference. A node
/// whose data changes starts its own comparisons.
const EVERY_WHEN_QUIET: Duration = Duration::from_secs(600);
/// Delay of a run after this node starts, a member returns, a ring change ends or a damaged record
/// is found.
const SOON_MS: std::ops::Range<u64> = 1_000..3_000;

/// The last run, if it found no difference with any peer.
#[derive(Debug, Clone, Copy)]
struct Clean {
    at: Instant,
    epoch: Epoch,
    /// The store's count of digest changes when the run began.
    changes: u64,
}

/// Handle of the worker; cheap to clone.
#[derive(Clone)]
pub struct AntiEntropy {
    state: Arc<Mutex<AntiEntropyState>>,
    wake: Arc<Notify>,
    jobs: Jobs,
}

#[derive(Default)]
struct AntiEntropyState {
    phase: Phase,
    /// Members to compare first: they returned or are known to be behind.
    urgent: BTreeSet<NodeId>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Idle,
    /// Requested, and about to start.
    Queued,
    Running,
}

impl AntiEntropy {
    /// Starts the worker; it ends with the stop token.
    pub fn start(ctx: Arc<ReplicationContext>) -> Self {
        Self::begin(ctx, RecordRepair::default())
    }

    fn begin(ctx: Arc<ReplicationContext>, record_repair: RecordRepair) -> Self {
        let handle = Self {
            state: Arc::default(),
            wake: Arc::default(),
            jobs: ctx.jobs().clone(),
        };
        ctx.clone().spawn_job(
            Job::AntiEntropy,
            handle.clone().run_forever(ctx, record_repair),
        );
        handle
    }

    /// Starts a run now, and returns its number. `None` if one is running or queued.
    pub fn now(&self) -> Option<u64> {
        let mut state = self.state.lock();
        (state.phase == Phase::Idle).then(|| {
            state.phase = Phase::Queued;
            self.wake.notify_one();
            self.jobs.runs(Job::AntiEntropy) + 1
        })
    }

    /// Schedules a run that starts with this member, which is known to be behind.
    pub fn soon(&self, member: &NodeId) {
        self.state.lock().urgent.insert(member.clone());
        self.wake.notify_one();
    }

    async fn run_forever(self, ctx: Arc<ReplicationContext>, mut record_repair: RecordRepair) {
        let mut members = ctx.client.network.watch();
        let mut topologies = ctx.replica.topology.watch();
        let mut answering = replicating(&ctx.client.network.members());
        let mut next = Instant::now() + short_delay();
        let mut clean: Option<Clean> = None;
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(next) => {
                    if ctx.replica.incoming_hints.postpone_repair() {
                        next = Instant::now() + short_delay();
                        continue;
                    }
                    if self.may_skip(&ctx, clean) {
                        next = Instant::now() + interval();
                        continue;
                    }
                }
                () = self.wake.notified() => {
                    if self.state.lock().phase != Phase::Queued {
                        next = next.min(Instant::now() + short_delay());
                        continue;
                    }
                }
                () = ctx.replica.store.damage_found() => {
                    next = next.min(Instant::now() + short_delay());
                    continue;
                }
                changed = members.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let now = replicating(&members.borrow_and_update());
                    let returned = returned(&answering, &now);
                    if !returned.is_empty() {
                        next = next.min(Instant::now() + short_delay());
                        self.state.lock().urgent.extend(returned);
                    }
                    answering = now;
                    continue;
                }
                changed = topologies.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let settled = topologies
                        .borrow_and_update()
                        .as_ref()
                        .is_some_and(|t| t.transition.is_none());
                    if settled {
                        next = next.min(Instant::now() + short_delay());
                    }
                    continue;
                }
            }
            let urgent = {
                let mut state = self.state.lock();
                state.phase = Phase::Running;
                std::mem::take(&mut state.urgent)
            };
            self.jobs.advance(Job::AntiEntropy, 0, None);
            let ended = run(&ctx, &urgent, &mut record_repair).await;
            {
                // together, so that a new run can be requested as soon as this one is reported
                let mut state = self.state.lock();
                self.jobs.finish(Job::AntiEntropy, ended.incomplete);
                state.phase = Phase::Idle;
            }
            next = Instant::now();
            if !ended.more_damaged {
                next += interval();
            }
            clean = ended.clean;
        }
    }

    /// Whether to skip a scheduled run because nothing changed since the last one.
    fn may_skip(&self, ctx: &ReplicationContext, clean: Option<Clean>) -> bool {
        let epoch = ctx.replica.topology.current().map(|t| t.epoch);
        let changes = ctx.replica.store.digest_changes();
        still_clean(clean, epoch, changes, Instant::now()) && self.state.lock().urgent.is_empty()
    }
}

fn still_clean(clean: Option<Clean>, epoch: Option<Epoch>, changes: u64, now: Instant) -> bool {
    clean.is_some_and(|clean| {
        now.saturating_duration_since(clean.at) < EVERY_WHEN_QUIET
            && epoch == Some(clean.epoch)
            && changes == clean.changes
    })
}

fn interval() -> Duration {
    EVERY.mul_f64(rand::rng().random_range(1.0..1.25))
}

fn short_delay() -> Duration {
    Duration::from_millis(rand::rng().random_range(SOON_MS))
}

/// Alive members that replicate, with their generation.
fn replicating(members: &[MemberView]) -> BTreeMap<NodeId, u64> {
    members
        .iter()
        .filter(|m| m.state.status == MemberStatus::Alive && m.state.lifecycle.replicates())
        .map(|m| (m.state.id.clone(), m.state.generation))
        .collect()
}

/// Members that are new in `now`, or have another generation.
fn returned(before: &BTreeMap<NodeId, u64>, now: &BTreeMap<NodeId, u64>) -> Vec<NodeId> {
    let new = now
        .iter()
        .filter(|(id, generation)| before.get(*id) != Some(*generation));
    new.map(|(id, _)| id.clone()).collect()
}

/// Dirty partitions by member, with the sequence number of each mark.
type Marks = BTreeMap<NodeId, BTreeMap<PartitionId, u64>>;

#[derive(Default)]
struct ComparisonOutcome {
    /// Set if all peers responded and nothing differed.
    clean: Option<Clean>,
    /// Damaged records were repaired and more remain: the next run starts at once.
    more_damaged: bool,
    /// Why some partitions were not compared with all their replicas, or are still damaged.
    incomplete: Option<String>,
}

impl ComparisonOutcome {
    fn skipped(why: &str) -> Self {
        Self {
            incomplete: Some(why.to_owned()),
            ..Self::default()
        }
    }
}

#[cfg(test)]
pub(crate) async fn run_once(ctx: &ReplicationContext) {
    run(ctx, &BTreeSet::new(), &mut RecordRepair::default()).await;
}

/// Repairs damaged local records, then compares with each reachable node that shares partitions.
async fn run(
    ctx: &ReplicationContext,
    urgent: &BTreeSet<NodeId>,
    record_repair: &mut RecordRepair,
) -> ComparisonOutcome {
    let Some(topology) = ctx.replica.topology.current() else {
        return ComparisonOutcome::skipped("this node has no ring yet");
    };
    if broken("no-repair") || !ctx.replica.lifecycle.get().replicates() {
        return ComparisonOutcome::skipped("this node does not replicate");
    }
    ctx.report_damaged();
    let more_damaged = record_repair.run(ctx, &topology).await;
    let mut gaps = Vec::new();
    let clean = compare_all(ctx, &topology, urgent, &mut gaps).await;
    if topology.transition.is_some() {
        gaps.push("moving partitions are not compared during a ring change".to_owned());
    }
    match ctx.replica.store.damaged() {
        0 => {}
        damaged => gaps.push(format!("{} still damaged", plural(damaged, "record"))),
    }
    ComparisonOutcome {
        // a clean result would delay the next run
        clean: clean.filter(|_| !more_damaged),
        more_damaged,
        incomplete: (!gaps.is_empty()).then(|| gaps.join("; ")),
    }
}

/// Returns a result only if all peers responded and nothing differed. `gaps` gets a reason for each peer that failed.
async fn compare_all(
    ctx: &ReplicationContext,
    topology: &Topology,
    urgent: &BTreeSet<NodeId>,
    gaps: &mut Vec<String>,
) -> Option<Clean> {
    let found = Clean {
        at: Instant::now(),
        epoch: topology.epoch,
        changes: ctx.replica.store.digest_changes(),
    };
    let marks = ctx.replica.store.dirty_marks();
    let dirty: BTreeMap<NodeId, Vec<PartitionId>> = marks
        .iter()
        .map(|(id, seen)| (id.clone(), seen.keys().copied().collect()))
        .collect();
    let mut all_same = topology.transition.is_none() && dirty.is_empty();
    let shared = shared_with(topology, ctx.me());
    let mut later: usize = shared.values().map(Vec::len).sum();
    for (peer, partitions) in in_order(shared, &dirty, urgent) {
        later -= partitions.len();
        if !ctx.client.is_reachable(&peer) {
            gaps.push(format!("{peer} is unreachable"));
            all_same = false;
            continue;
        }
        let mut comparison = Comparison::new(ctx, &peer, topology.epoch);
        comparison.later = later;
        let ended = comparison.run(&partitions).await;
        let (tally, clean) = (comparison.tally, comparison.clean);
        all_same &= ended.is_ok() && partitions.iter().all(|p| clean.contains(p));
        if tally.partitions > 0 {
            report(ctx, &peer, tally);
        }
        if let Err(why) = ended {
            tracing::debug!(peer = %peer, "comparison failed: {why}");
            gaps.push(format!("the comparison with {peer} failed: {why}"));
        }
        let marked = dirty.get(&peer).map_or(&[][..], Vec::as_slice);
        let cleaned: Vec<PartitionId> = marked
            .iter()
            .filter(|p| clean.contains(p))
            .copied()
            .collect();
        clear(ctx, &marks, &peer, cleaned).await;
    }
    for (target, partitions) in dirty {
        clear_uncompared(ctx, topology, &marks, &target, partitions).await;
    }
    all_same.then_some(found)
}

/// The peers and partitions to compare. Returned members and those with dirty partitions come first,
/// and within a peer its dirty partitions.
fn in_order(
    shared: BTreeMap<NodeId, Vec<PartitionId>>,
    dirty: &BTreeMap<NodeId, Vec<PartitionId>>,
    urgent: &BTreeSet<NodeId>,
) -> Vec<(NodeId, Vec<PartitionId>)> {
    let mut order: Vec<_> = shared.into_iter().collect();
    for (peer, partitions) in &mut order {
        if let Some(dirty) = dirty.get(peer) {
            partitions.sort_by_key(|p| !dirty.contains(p));
        }
    }
    order.sort_by_key(|(peer, _)| !(urgent.contains(peer) || dirty.contains_key(peer)));
    order
}

/// Clears dirty marks that this node's comparisons do not cover.
///
/// Either the target does not hold the partition any more, or this node only coordinated writes to
/// it. Then the replicas compare among themselves, and this node only checks whether they are equal.
async fn clear_uncompared(
    ctx: &ReplicationContext,
    topology: &Topology,
    marks: &Marks,
    target: &NodeId,
    partitions: Vec<PartitionId>,
) {
    let (held, gone): (Vec<_>, Vec<_>) = partitions
        .into_iter()
        .partition(|p| topology.is_replica(*p, target));
    clear(ctx, marks, target, gone).await;
    let elsewhere: Vec<PartitionId> = held
        .into_iter()
        .filter(|p| !topology.is_replica(*p, ctx.me()))
        .collect();
    if elsewhere.is_empty() || !ctx.client.is_reachable(target) {
        return;
    }
    match compare::equal_on_all_replicas(ctx, topology, target, &elsewhere).await {
        Ok(same) => clear(ctx, marks, target, same).await,
        Err(why) => tracing::debug!(node = %target, "dirty partitions stay marked: {why}"),
    }
}

/// Clears the marks seen when the run began; later ones stay.
async fn clear(
    ctx: &ReplicationContext,
    marks: &Marks,
    target: &NodeId,
    partitions: Vec<PartitionId>,
) {
    let Some(seen) = marks.get(target).filter(|_| !partitions.is_empty()) else {
        return;
    };
    let cleaned = partitions
        .into_iter()
        .filter_map(|p| Some((p, *seen.get(&p)?)))
        .collect();
    if let Err(error) = ctx.replica.store.clear_dirty(target, cleaned).await {
        tracing::debug!(node = %target, "dirty partitions stay marked: {error}");
    }
}

/// The partitions that `me` shares with each other node, without moving ones.
fn shared_with(topology: &Topology, me: &NodeId) -> BTreeMap<NodeId, Vec<PartitionId>> {
    let mut shared: BTreeMap<NodeId, Vec<PartitionId>> = BTreeMap::new();
    for partition in 0..topology.partition_count() {
        let replicas = topology.replicas(partition);
        if !replicas.contains(me) || topology.target_replicas(partition).is_some() {
            continue;
        }
        for other in replicas.into_iter().filter(|id| id != me) {
            shared.entry(other).or_default().push(partition);
        }
    }
    shared
}

fn report(ctx: &ReplicationContext, peer: &NodeId, tally: Tally) {
    let what = format!(
        "compared with {peer}: pulled {} and pushed {} in {} ({} bytes)",
        plural(tally.pulled, "key"),
        tally.pushed,
        plural(tally.partitions, "partition"),
        tally.traffic.total()
    );
    let details = json!({
        "pulled": tally.pulled, "pushed": tally.pushed, "partitions": tally.partitions,
        "bytes_sent": tally.traffic.sent, "bytes_received": tally.traffic.received,
    });
    let code = EventCode::RepairFinished;
    ctx.events
        .emit(code, Severity::Info, Some(peer), what, details);
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::topology::{RingMember, Step, Transition};

    use super::*;
    use crate::testing::{id, lab::settled};

    #[test]
    fn moving_partitions_are_skipped() {
        let member = |n: &str| RingMember {
            id: id(n),
            address: format!("{n}:1"),
            zone: "default".into(),
        };
        let topology = Topology {
            epoch: 1,
            replication_factor: 2,
            members: ["a", "b", "c"].map(member).to_vec(),
            table: vec![vec![0, 1], vec![0, 1], vec![1, 2], vec![0, 2]],
            transition: Some(Transition {
                step: Step::Dual,
                kind: ringmaster_shared::topology::ChangeKind::Join,
                leaving: vec![],
                joining: vec![],
                target: vec![vec![0, 2], vec![0, 1], vec![1, 2], vec![0, 2]],
            }),
            ..settled(1, &["a"])
        };
        let shared = shared_with(&topology, &id("a"));
        assert_eq!(
            shared,
            BTreeMap::from([(id("b"), vec![1]), (id("c"), vec![3])])
        );
    }

    #[test]
    fn a_returned_member_is_new_or_has_a_new_generation() {
        type Seen = &'static [(&'static str, u64)];
        let set = |list: Seen| list.iter().map(|(n, g)| (id(n), *g)).collect();
        let cases: [(Seen, Seen, &[&str]); 4] = [
            (&[("a", 1)], &[("a", 1)], &[]),
            (&[("a", 1), ("b", 1)], &[("a", 1)], &[]),
            (&[("a", 1)], &[("a", 1), ("b", 1)], &["b"]),
            (&[("a", 1), ("b", 1)], &[("a", 2), ("b", 1)], &["a"]),
        ];
        for (before, now, want) in cases {
            let want: Vec<NodeId> = want.iter().map(|n| id(n)).collect();
            assert_eq!(returned(&set(before), &set(now)), want);
        }
    }

    #[test]
    fn returned_members_and_dirty_partitions_come_first() {
        let shared = BTreeMap::from([
            (id("a"), vec![1, 2, 3]),
            (id("b"), vec![4, 5]),
            (id("c"), vec![6, 7, 8]),
        ]);
        let dirty = BTreeMap::from([(id("c"), vec![8, 40])]);
        let order = in_order(shared.clone(), &dirty, &[id("b")].into());
        let want = [
            (id("b"), vec![4, 5]),
            (id("c"), vec![8, 6, 7]),
            (id("a"), vec![1, 2, 3]),
        ];
        assert_eq!(order, want);
        let default = in_order(shared.clone(), &BTreeMap::new(), &BTreeSet::new());
        assert!(default.into_iter().eq(shared));
    }

    #[test]
    fn a_clean_run_holds_until_something_changes() {
        let at = Instant::now();
        let clean = Some(Clean {
            at,
            epoch: 3,
            changes: 7,
        });
        let cases = [
            (clean, Some(3), 7, Duration::ZERO, true),
            (None, Some(3), 7, Duration::ZERO, false),
            (clean, Some(4), 7, Duration::ZERO, false),
            (clean, None, 7, Duration::ZERO, false),
            (clean, Some(3), 8, Duration::ZERO, false),
            (clean, Some(3), 7, EVERY_WHEN_QUIET, false),
        ];
        for (clean, epoch, changes, later, want) in cases {
            let unchanged = still_clean(clean, epoch, changes, at + later);
            assert_eq!(unchanged, want, "{clean:?} {epoch:?} {changes} {later:?}");
        }
    }

    #[test]
    fn a_run_is_queued_only_once() {
        let handle = AntiEntropy {
            state: Arc::default(),
            wake: Arc::default(),
            jobs: Jobs::default(),
        };
        assert_eq!(handle.now(), Some(1));
        assert_eq!(handle.now(), None, "queued");
        handle.state.lock().phase = Phase::Running;
        assert_eq!(handle.now(), None, "running");
        handle.state.lock().phase = Phase::Idle;
        assert!(handle.now().is_some());
    }
}
