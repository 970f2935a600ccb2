//! Removes expired values in the background, in [groups](crate::coordinator::combining::groups) that share their elections' messages.
//!
//! The first reachable replica of a partition sweeps it. Another one takes a page when the oldest due value has stayed
//! for some seconds, which also repairs its own copy. Two that sweep one key only outbid each other.
//! While more is due than one step takes, the keys that clients watch go first.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::join_all;
use ringd_base::jobs::Job;
use ringd_storage::{Deadline, Store};
use ringmaster_shared::{id::PartitionId, key::Key};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

use crate::coordinator::{
    Inner, ReplicationError, combining::due_values, driver::multiplexer::Source, interrupted,
};

const INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(5);
/// Keys that one pass takes of a partition.
const PAGE: usize = 32;
/// What an expiry counts towards the bytes of a step.
const KEY_BYTES: usize = 1024;
const STEP_KEYS_MAX: usize = 256;
/// The surveys of a large backlog take at most this part of the time.
const SURVEY_PARTS: u32 = 20;
/// The second replica waits so long for the first, and the third twice as long.
const TAKEOVER: Duration = Duration::from_secs(3);
/// A read-only store misses most renewals and may refuse expiries, so its copies stay due. It tries again after so long.
const READ_ONLY_PAUSE: Duration = Duration::from_secs(60);

pub fn start(inner: &Arc<Inner>) {
    let mut sweep = Sweep::new(inner);
    inner.ctx.spawn_job(Job::ExpirySweep, async move {
        loop {
            let has_more = sweep.pass().await;
            let has_more =
                has_more.inspect_err(|why| tracing::debug!("the sweep is delayed: {why}"));
            if !has_more.unwrap_or(false) {
                sweep.inner.ctx.jobs().finish(Job::ExpirySweep, None);
                sweep.left = None;
                sleep(INTERVAL).await;
            }
        }
    });
}

/// A partition with deadlines, and the number of reachable replicas before this node.
type Ranked = (PartitionId, u32);

pub(super) struct Sweep {
    inner: Arc<Inner>,
    oldest: HashMap<PartitionId, Oldest>,
    /// The last step could not take all that was due.
    has_backlog: bool,
    next_survey: Instant,
    /// Due keys that this node sweeps, as far as the last survey knew them.
    left: Option<u64>,
}

/// The oldest due value of a partition.
struct Oldest {
    deadline: Deadline,
    since: Instant,
    /// When this node last tried to expire it.
    tried_at: Option<Instant>,
}

impl Sweep {
    pub fn new(inner: &Arc<Inner>) -> Self {
        Self {
            inner: inner.clone(),
            oldest: HashMap::new(),
            has_backlog: false,
            next_survey: Instant::now(),
            left: None,
        }
    }

    /// Takes one page of each partition. `true`: it has expired values, and more are due.
    pub async fn pass(&mut self) -> Result<bool, ReplicationError> {
        let (inner, ranks) = (self.inner.clone(), self.ranks());
        let is_ranked = |p: &PartitionId| ranks.binary_search_by_key(p, |(p, _)| *p).is_ok();
        self.oldest.retain(|partition, _| is_ranked(partition));
        if ranks.is_empty() {
            inner.expiries.lag_ms.store(0, Relaxed);
        }
        let before = inner.expiries.by_sweep.load(Relaxed);
        let (mut rest, mut has_full_page) = (&ranks[..], false);
        while !rest.is_empty() {
            let step = inner.ctx.jobs().step(Job::ExpirySweep).await;
            let now = inner.ask_time(Instant::now() + TIMEOUT).await?.earlier;
            let mut keys = self.survey(&ranks, now).await?;
            for page in self.next_pages(&mut rest, now).await? {
                has_full_page |= page.len() == PAGE;
                keys.extend(page.into_iter().map(|(_, key)| key));
            }
            self.has_backlog = has_full_page || !rest.is_empty();
            if keys.is_empty() {
                step.was_trivial();
            } else {
                self.expire(keys, now).await;
            }
        }
        Ok(has_full_page && inner.expiries.by_sweep.load(Relaxed) > before)
    }

    async fn expire(&mut self, keys: BTreeSet<Key>, now: u64) {
        let (inner, count, until) = (&self.inner, keys.len() as u64, Instant::now() + TIMEOUT);
        let expire = |key| async move {
            if let Err(why) = due_values::expire(inner, key, now, until, Source::Background).await {
                tracing::debug!("a due value has not expired: {why}");
            }
        };
        join_all(keys.into_iter().map(expire)).await;
        // the other replicas may have been the quorum, and the next step would find these keys again
        let _ = inner.ctx.replica.store.catch_up().await;
        self.left = self.left.map(|left| left.saturating_sub(count));
        inner.ctx.jobs().advance(Job::ExpirySweep, count, self.left);
    }

    /// From time to time during a backlog: counts it, and returns the due keys that clients watch.
    async fn survey(
        &mut self,
        ranks: &[Ranked],
        now: u64,
    ) -> Result<BTreeSet<Key>, ReplicationError> {
        let began = Instant::now();
        if !self.has_backlog || began < self.next_survey {
            return Ok(BTreeSet::new());
        }
        let replica = &self.inner.ctx.replica;
        let (store, mut selection) = (replica.store.clone(), replica.watched.selection());
        let own = ranks.iter().filter(|(_, rank)| *rank == 0);
        let own: Vec<PartitionId> = own.map(|(partition, _)| *partition).collect();
        let surveying = spawn_blocking(move || {
            let (mut due, mut watched) = (0, BTreeSet::new());
            for partition in own {
                store.visit_due(partition, now, |key| {
                    due += 1;
                    if watched.len() < STEP_KEYS_MAX && selection.takes(key) {
                        watched.insert(key.clone());
                    }
                });
            }
            (due, watched)
        });
        let (due, watched) = surveying.await.map_err(|_| interrupted())?;
        self.left = Some(due);
        self.next_survey = began + INTERVAL.max(began.elapsed() * SURVEY_PARTS);
        Ok(watched)
    }

    /// Looks at the first partitions of `rest`, until it has the keys of one step. Returns the pages that this node
    /// sweeps, and leaves the other partitions in `rest`.
    async fn next_pages(
        &mut self,
        rest: &mut &[Ranked],
        now: u64,
    ) -> Result<Vec<Vec<Deadline>>, ReplicationError> {
        let ctx = &self.inner.ctx;
        let wanted = (ctx.jobs().step_bytes() as usize / KEY_BYTES).min(STEP_KEYS_MAX);
        let turn = |&(partition, rank): &Ranked| (partition, self.is_its_turn(partition, rank));
        let turns: Vec<_> = rest.iter().map(turn).collect();
        let store = ctx.replica.store.clone();
        let pages = spawn_blocking(move || due_pages(&store, &turns, now, wanted));
        let pages = pages.await.map_err(|_| interrupted())?;
        let (visited, later) = rest.split_at(pages.len());
        *rest = later;
        let mut own = Vec::new();
        for (&(partition, rank), page) in visited.iter().zip(pages) {
            // the first replica may have continued since the last pass
            self.note_oldest(partition, page.first());
            if self.is_its_turn(partition, rank)
                && let Some(oldest) = self.oldest.get_mut(&partition)
            {
                oldest.tried_at = Some(Instant::now());
                own.push(page);
            }
        }
        let first = self.oldest.values().map(|oldest| oldest.deadline.0).min();
        let lag = first.map_or(0, |deadline| now.saturating_sub(deadline));
        self.inner.expiries.lag_ms.store(lag, Relaxed);
        Ok(own)
    }

    /// In the order of the partitions.
    fn ranks(&self) -> Vec<Ranked> {
        let (ctx, Ok(topology)) = (&self.inner.ctx, self.inner.topology()) else {
            return Vec::new();
        };
        let partitions =
            (0..topology.partition_count()).filter(|p| ctx.replica.store.expiring_in(*p) > 0);
        let mut partitions = partitions.peekable();
        if partitions.peek().is_none() || !ctx.replica.lifecycle.get().replicates() {
            return Vec::new();
        }
        let unreachable = self.inner.unreachable_members(&topology);
        let rank = |partition| {
            let mut replicas = topology.replicas(partition);
            replicas.retain(|id| !unreachable.contains_key(id));
            Some((
                partition,
                replicas.iter().position(|id| id == ctx.me())? as u32,
            ))
        };
        partitions.filter_map(rank).collect()
    }

    fn is_its_turn(&self, partition: PartitionId, rank: u32) -> bool {
        let Some(oldest) = self.oldest.get(&partition) else {
            return rank == 0;
        };
        let has_tried = oldest
            .tried_at
            .is_some_and(|at| at.elapsed() < READ_ONLY_PAUSE);
        oldest.since.elapsed() >= TAKEOVER * rank
            && !(has_tried && self.inner.ctx.replica.store.is_read_only())
    }

    fn note_oldest(&mut self, partition: PartitionId, deadline: Option<&Deadline>) {
        let before = self.oldest.remove(&partition);
        let Some(deadline) = deadline else {
            return;
        };
        let same = before.filter(|known| known.deadline == *deadline);
        let oldest = same.unwrap_or_else(|| Oldest {
            deadline: deadline.clone(),
            since: Instant::now(),
            tried_at: None,
        });
        self.oldest.insert(partition, oldest);
    }
}

/// A page of each partition whose turn it is, until they have `wanted` keys, and the oldest due value of the others.
/// A partition that cannot be read holds up no other.
fn due_pages(
    store: &Store,
    turns: &[(PartitionId, bool)],
    now: u64,
    wanted: usize,
) -> Vec<Vec<Deadline>> {
    let (mut pages, mut keys) = (Vec::new(), 0);
    for &(partition, is_its_turn) in turns {
        let due = store.due(partition, now, if is_its_turn { PAGE } else { 1 });
        let due =
            due.inspect_err(|why| tracing::debug!(partition, "cannot find the due values: {why}"));
        let page = due.unwrap_or_default();
        keys += if is_its_turn { page.len() } else { 0 };
        pages.push(page);
        if keys >= wanted {
            break;
        }
    }
    pages
}
