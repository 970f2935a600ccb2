//! Copies data when ownership changes: bootstraps partitions that this node gains or keeps in a shorter row,
//! recovers data that it lost, and drops partitions that moved away.
//!
//! - A partition counts as bootstrapped only after complete scans of enough old replicas to include
//!   every acknowledged write.
//! - Nothing is dropped during a ring change.
//! - Copying pauses before it would make this node read-only.
//! - Failed work is retried for as long as the topology requires it.
//! - One worker does everything in sequence. So a partition that is dropped and gained again at the
//!   same time is bootstrapped after the drop.

mod copying;
pub mod data_recovery;
pub mod dropping;
pub mod loss;
mod scans;

pub use scans::Scans;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use ringd_base::{backoff::Backoff, jobs::Job, list, plural::plural};
use ringmaster_shared::{
    event::EventCode,
    id::{Epoch, NodeId, PartitionId},
    quorum::{QuorumRequirement, ReplicaGroup},
    topology::{Access, Step, Topology},
};
use tokio::time::Instant;

use self::{
    copying::{ScanError, Scope, scan},
    data_recovery::DataRecovery,
    dropping::drop_moved_partitions,
    loss::Loss,
    scans::Complete,
};
use super::context::ReplicationContext;

/// Partitions copied concurrently.
const AT_ONCE: usize = 4;
/// Interval of the worker when the topology does not change.
const TICK: Duration = Duration::from_secs(2);
const BACKOFF: Backoff = Backoff::from_millis(200, 5_000);
/// A blocked recovery sends no request, and must not ask for a decision that another node has made needless.
const BLOCKED_POLL: Duration = Duration::from_millis(250);
/// Time between the end of a ring change and dropping partitions.
const DROP_AFTER: Duration = Duration::from_secs(10);

/// What this node has to do, by topology and identity.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Task {
    Nothing,
    /// Bootstrap these partitions for the ring change at this epoch.
    Bootstrap(Epoch, Vec<PartitionId>),
    /// Recover lost data.
    Recover(Vec<PartitionId>),
    /// No ring change is in progress: drop partitions that only other nodes hold.
    Drop(Vec<PartitionId>),
}

fn task(topology: &Topology, me: &NodeId, needs_refill: bool, filled: Epoch) -> Task {
    let held = |p: &PartitionId| topology.is_replica(*p, me);
    let all = 0..topology.partition_count();
    if needs_refill {
        return Task::Recover(all.filter(held).collect());
    }
    match &topology.transition {
        Some(change) if change.step == Step::Filling && filled < topology.epoch => {
            Task::Bootstrap(topology.epoch, topology.partitions_to_bootstrap(me))
        }
        None if topology.contains(me) => Task::Drop(all.filter(|p| !held(p)).collect()),
        // the ring change requires nothing of this node; or this node is outside the ring, and may
        // still have to push its data into another cluster (adopt)
        _ => Task::Nothing,
    }
}

/// Which replicas of a partition must be scanned.
#[derive(Debug, Clone)]
struct Sources {
    me: NodeId,
    /// The quorum rule of the current replicas.
    group: QuorumRequirement,
    /// Whether `me` lost writes that it had acknowledged.
    recovery: bool,
    /// Replicas that also lost their data; they are not scanned.
    lost: BTreeSet<NodeId>,
}

impl Sources {
    fn of(topology: &Topology, partition: PartitionId, me: &NodeId, recovery: bool) -> Self {
        let group = if recovery {
            QuorumRequirement::from_iter([ReplicaGroup::majority_of(topology.replicas(partition))])
        } else {
            topology.requirement(partition, Access::Read)
        };
        Self {
            me: me.clone(),
            group,
            recovery,
            lost: BTreeSet::new(),
        }
    }

    /// Excludes these replicas, which also lost their data.
    fn without(self, lost: &BTreeSet<NodeId>) -> Self {
        Self {
            lost: lost.clone(),
            ..self
        }
    }

    fn candidates(&self) -> Vec<NodeId> {
        let mut ids = self.group.replicas();
        ids.retain(|id| *id != self.me && !self.lost.contains(id));
        ids
    }

    /// Whether these complete scans contain every acknowledged write.
    ///
    /// A bootstrap needs a read quorum of the old replicas, which may include this one. A replica that lost its data was
    /// itself part of write quorums, so it must not form a quorum with the replicas that were not scanned.
    fn suffice(&self, scanned: &BTreeSet<NodeId>) -> bool {
        if !self.recovery {
            let seen = scanned.iter().chain([&self.me]).cloned();
            return self.group.is_met(&seen.collect());
        }
        let unseen: BTreeSet<NodeId> = self
            .group
            .replicas()
            .into_iter()
            .filter(|id| !scanned.contains(id))
            .chain([self.me.clone()])
            .collect();
        !self.group.is_met(&unseen)
    }

    /// Whether scanning all candidates would suffice.
    fn possible(&self) -> bool {
        self.suffice(&self.candidates().into_iter().collect())
    }
}

/// Starts the worker; it ends with the stop token.
pub fn start(ctx: &Arc<ReplicationContext>) -> (DataRecovery, Scans) {
    let (recovery, scans) = (DataRecovery::default(), Scans::default());
    let shown = (recovery.clone(), scans.clone());
    let own = ctx.clone();
    ctx.spawn_job(
        Job::Transfer,
        async move { run(&own, &recovery, &scans).await },
    );
    shown
}

async fn run(ctx: &ReplicationContext, decision: &DataRecovery, scans: &Scans) {
    let mut topologies = ctx.replica.topology.watch();
    let mut retries = 0;
    let mut settled_since: Option<(Epoch, Instant)> = None;
    // a repeated reason is logged once
    let mut logged = None;
    loop {
        let topology = topologies.borrow_and_update().clone();
        if let Some(topology) = topology {
            let performed = perform(ctx, &topology, &mut settled_since, decision, scans).await;
            ctx.jobs().finish(Job::Transfer, performed.clone().err());
            match performed {
                Ok(()) => {
                    retries = 0;
                    logged = None;
                }
                Err(why) => {
                    // the first attempt after a start often fails, because no members are known yet
                    if retries > 0 && logged.as_ref() != Some(&why) {
                        tracing::info!("data transfer postponed: {why}");
                        logged = Some(why);
                    }
                    let pause = match decision.stuck() {
                        Some(_) => BLOCKED_POLL,
                        None => BACKOFF.jittered(retries),
                    };
                    tokio::select! {
                        () = tokio::time::sleep(pause) => {}
                        () = decision.decided() => {}
                        changed = topologies.changed() => if changed.is_err() { return },
                    }
                    retries += 1;
                    continue;
                }
            }
        }
        tokio::select! {
            changed = topologies.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(TICK) => {}
        }
    }
}

#[cfg(test)]
pub(crate) async fn run_once(
    ctx: &ReplicationContext,
    decision: &DataRecovery,
    scans: &Scans,
) -> Result<(), String> {
    let topology = ctx.replica.topology.current().expect("a topology");
    perform(ctx, &topology, &mut None, decision, scans).await
}

async fn perform(
    ctx: &ReplicationContext,
    topology: &Arc<Topology>,
    settled_since: &mut Option<(Epoch, Instant)>,
    decision: &DataRecovery,
    scans: &Scans,
) -> Result<(), String> {
    let identity = &ctx.replica.identity;
    let wanted = task(
        topology,
        ctx.me(),
        identity.needs_refill(),
        identity.filled_epoch(),
    );
    if matches!(wanted, Task::Nothing | Task::Drop(_)) {
        scans.idle();
    }
    match wanted {
        Task::Nothing => Ok(()),
        Task::Bootstrap(epoch, partitions) => {
            bootstrap(ctx, topology, (epoch, partitions), scans).await
        }
        Task::Recover(partitions) => recover(ctx, topology, partitions, decision, scans).await,
        Task::Drop(partitions) => {
            let (epoch, since) = settled_since.get_or_insert((topology.epoch, Instant::now()));
            if *epoch != topology.epoch {
                (*epoch, *since) = (topology.epoch, Instant::now());
            }
            if since.elapsed() < DROP_AFTER {
                return Ok(());
            }
            drop_moved_partitions(&ctx.replica, topology, partitions).await
        }
    }
}

async fn bootstrap(
    ctx: &ReplicationContext,
    topology: &Arc<Topology>,
    (epoch, partitions): (Epoch, Vec<PartitionId>),
    scans: &Scans,
) -> Result<(), String> {
    // a `Commit` of an earlier epoch would take a copied proposal for a vote of this replica
    ctx.replica.topology.until_settled(epoch).await;
    let count = partitions.len();
    let keys = scan_all(ctx, topology, partitions, None, scans).await?.keys;
    let identity = ctx.replica.identity.clone();
    set_off_thread(move || Ok(identity.set_filled_epoch(epoch)?)).await?;
    if count > 0 {
        let (count, keys) = (plural(count, "partition"), plural(keys, "key"));
        let what = format!("bootstrapped {count} of epoch {epoch} ({keys})");
        ctx.events.info(EventCode::PartitionsFilled, None, what);
    }
    Ok(())
}

/// Lost data can be recovered only at a later epoch than the one in which it was lost. Before that, a
/// write that this node had acknowledged may still be on its way to the other replicas. That epoch must
/// list a new data directory, or the lost one would still count. The topology driver commits it.
fn require_later_epoch(
    topology: &Topology,
    lost_through: Epoch,
    is_listed: bool,
) -> Result<(), String> {
    if topology.epoch > lost_through && is_listed {
        return Ok(());
    }
    let step = topology.transition.as_ref().map(|change| change.step);
    Err(if step == Some(Step::Dual) {
        "the ring change has to end first".to_owned()
    } else {
        "a new epoch has to be committed first".to_owned()
    })
}

async fn recover(
    ctx: &ReplicationContext,
    topology: &Arc<Topology>,
    partitions: Vec<PartitionId>,
    decision: &DataRecovery,
    scans: &Scans,
) -> Result<(), String> {
    let mut lost = decision.others_without_data(ctx);
    let store = ctx.replica.store.clone();
    let fallback = tokio::task::spawn_blocking(move || store.fallback())
        .await
        .ok()
        .flatten();
    decision.show_fallback(fallback.clone());
    let mut stuck = data_recovery::stuck(topology, ctx.me(), &partitions, &lost);
    if let Some(stuck) = &mut stuck {
        stuck.has_fallback = fallback.is_some();
    }
    let accepted = if stuck.is_none() && fallback.is_some() {
        lost.extend(data_recovery::unreachable_members(ctx, topology));
        decision.offer(data_recovery::stuck(topology, ctx.me(), &partitions, &lost))
    } else {
        decision.observe(stuck.clone())
    };
    if !accepted {
        lost.clear();
        if let Some(stuck) = stuck {
            data_recovery::tell(ctx, &stuck);
            return Err(stuck.sentence(ctx.me()));
        }
        let identity = &ctx.replica.identity;
        let is_listed = topology.lists(ctx.me(), identity.directory());
        require_later_epoch(topology, identity.lost_through(), is_listed)?;
    }
    let sources = |p: &PartitionId| Sources::of(topology, *p, ctx.me(), true).without(&lost);
    let incomplete: BTreeSet<_> = partitions
        .iter()
        .copied()
        .filter(|p| !sources(p).possible())
        .collect();
    let lacks_any_copy = partitions
        .iter()
        .any(|p| sources(p).candidates().is_empty());
    let wanted = partitions.len();
    let scanned = scan_all(ctx, topology, partitions, Some(&lost), scans).await?;
    if !incomplete.is_empty() {
        let not_intact = decision.have_blocked();
        let with_watermark = |p| (p, scanned.gc_watermark(p, &not_intact));
        let missing = Loss {
            partitions: incomplete.into_iter().map(with_watermark).collect(),
            of_all: wanted,
            lacks_any_copy,
            is_accepted: accepted,
        };
        let continued = missing
            .continue_with(ctx, topology, fallback.as_ref())
            .await;
        continued.map_err(|error| format!("{error:#}"))?;
    }
    let store = ctx.replica.store.clone();
    let identity = ctx.replica.identity.clone();
    let votes = accepted && data_recovery::needs_my_vote(topology, ctx.me(), &lost);
    let epoch = topology.epoch;
    set_off_thread(move || {
        anyhow::ensure!(
            identity.mark_recovered(epoch)?,
            "epoch {epoch} was replaced while the data was being recovered"
        );
        if votes {
            identity.vote_again()?;
        }
        Ok(store.discard_fallback()?)
    })
    .await?;
    decision.end();
    let held = ctx.replica.store.stats().keys;
    let (wanted, keys) = (plural(wanted, "partition"), plural(scanned.keys, "key"));
    let what = format!("recovered the lost data of {wanted}: copied {keys}, and has {held} in all");
    ctx.events.info(EventCode::PartitionsFilled, None, what);
    Ok(())
}

/// Scans enough replicas of every partition.
/// With `recovery` it recovers lost data, without scanning those replicas. A failing partition does not
/// stop the others, so that all damage at a source is found in one attempt.
async fn scan_all(
    ctx: &ReplicationContext,
    topology: &Arc<Topology>,
    partitions: Vec<PartitionId>,
    recovery: Option<&BTreeSet<NodeId>>,
    scans: &Scans,
) -> Result<Complete, String> {
    scans.begin(topology, recovery.is_some(), partitions.len());
    let mut left = partitions.len() as u64;
    ctx.jobs().advance(Job::Transfer, 0, Some(left));
    // replicas that failed once are skipped for the rest of this attempt
    let unavailable = Mutex::default();
    let unavailable = &unavailable;
    let each = partitions.into_iter().map(|partition| async move {
        let enough = scan_enough(ctx, topology, partition, recovery, scans, unavailable).await;
        enough.map_err(|error| (partition, error))
    });
    let mut done = stream::iter(each).buffer_unordered(AT_ONCE);
    let mut first: Option<(PartitionId, String)> = None;
    while let Some(result) = done.next().await {
        let Err((partition, ScanError { why, scope })) = result else {
            scans.copied();
            left -= 1;
            ctx.jobs().advance(Job::Transfer, 1, Some(left));
            continue;
        };
        if scope == Scope::Receiver {
            return Err(why);
        }
        // always the lowest partition, so that retries report the same reason
        if first.as_ref().is_none_or(|first| partition < first.0) {
            first = Some((partition, why));
        }
        let now = ctx.replica.topology.current();
        if now.is_none_or(|now| now.epoch != topology.epoch) {
            break;
        }
    }
    match first {
        Some((_, why)) => Err(why),
        None => Ok(scans.end()),
    }
}

/// Scans replicas of one partition until they suffice.
async fn scan_enough(
    ctx: &ReplicationContext,
    topology: &Arc<Topology>,
    partition: PartitionId,
    recovery: Option<&BTreeSet<NodeId>>,
    scans: &Scans,
    unavailable: &Mutex<BTreeMap<NodeId, String>>,
) -> Result<(), ScanError> {
    let sources = Sources::of(topology, partition, ctx.me(), recovery.is_some());
    let sources = match recovery {
        Some(lost) => sources.without(lost),
        None => sources,
    };
    let candidates = sources.candidates();
    let possible = sources.possible();
    let mut scanned = scans.of(partition);
    scanned.retain(|id| candidates.contains(id));
    let mut failures = BTreeMap::new();
    // spread the load: each partition starts with another replica
    let first = usize::from(partition) % candidates.len().max(1);
    for id in candidates.iter().cycle().skip(first).take(candidates.len()) {
        if possible && sources.suffice(&scanned) {
            break;
        }
        if scanned.contains(id) {
            continue;
        }
        if let Some(why) = unavailable.lock().get(id) {
            failures.insert(id.clone(), why.clone());
            continue;
        }
        match scan(ctx, topology, partition, id).await {
            Ok(complete) => {
                scans.add(partition, id, complete);
                scanned.insert(id.clone());
            }
            Err(error) if error.scope == Scope::Receiver => return Err(error),
            Err(ScanError { why, scope }) => {
                if scope == Scope::Replica {
                    unavailable.lock().insert(id.clone(), why.clone());
                }
                failures.insert(id.clone(), why);
            }
        }
    }
    let enough = if possible {
        sources.suffice(&scanned)
    } else {
        scanned.len() == candidates.len()
    };
    if enough {
        if !possible {
            scan_gaining(ctx, topology, partition, scans).await;
        }
        return Ok(());
    }
    let why = failures.iter().map(|(id, why)| format!("{id} ({why})"));
    Err(format!(
        "partition {partition} cannot be copied yet, too few replicas respond: {}",
        list::with_commas(why)
    )
    .into())
}

/// Also scans the gaining replicas of a ring change. Where the current replicas cannot restore
/// everything, these have what was copied to them and what was written since.
async fn scan_gaining(
    ctx: &ReplicationContext,
    topology: &Topology,
    partition: PartitionId,
    scans: &Scans,
) {
    let scanned = scans.of(partition);
    for id in topology.all_replicas(partition) {
        if id == *ctx.me() || scanned.contains(&id) {
            continue;
        }
        match scan(ctx, topology, partition, &id).await {
            Ok(complete) => scans.add(partition, &id, complete),
            Err(ScanError { why, .. }) => {
                tracing::debug!(%id, partition, why, "cannot scan a gaining replica");
            }
        }
    }
}

async fn set_off_thread<F>(set: F) -> Result<(), String>
where
    F: FnOnce() -> anyhow::Result<()> + Send + 'static,
{
    let set = tokio::task::spawn_blocking(set).await;
    set.map_err(|error| error.to_string())?
        .map_err(|error| format!("{error:#}"))
}

#[cfg(test)]
mod tests;
