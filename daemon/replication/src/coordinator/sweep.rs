//! Expires the values that no request meets.
//!
//! The first reachable replica of a partition sweeps it. Another one takes a page when the oldest due value has stayed
//! for some seconds, which also repairs its own copy. Two that sweep one key only outbid each other.

use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::{StreamExt, stream};
use ringd_base::jobs::Job;
use ringd_storage::{Deadline, Store};
use ringmaster_shared::id::PartitionId;
use tokio::time::{Instant, sleep};

use super::{Inner, ReplicationError, interrupted};

const EVERY: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(5);
/// Keys that one pass takes of a partition.
const PAGE: usize = 32;
const AT_ONCE: usize = 32;
/// The second replica waits so long for the first, and the third twice as long.
const TAKEOVER: Duration = Duration::from_secs(3);
/// A read-only store misses most renewals and may refuse expiries, so its copies stay due. It tries again after so long.
const READ_ONLY_PAUSE: Duration = Duration::from_secs(60);

pub fn start(inner: &Arc<Inner>) {
    let mut sweep = Sweep {
        inner: inner.clone(),
        oldest: HashMap::new(),
    };
    inner.ctx.spawn_job(Job::ExpirySweep, async move {
        loop {
            let has_more = sweep.pass().await;
            let has_more =
                has_more.inspect_err(|why| tracing::debug!("the sweep is delayed: {why}"));
            if !has_more.unwrap_or(false) {
                sweep.inner.ctx.jobs().finish(Job::ExpirySweep, None);
                sleep(EVERY).await;
            }
        }
    });
}

struct Sweep {
    inner: Arc<Inner>,
    oldest: HashMap<PartitionId, Oldest>,
}

/// The oldest due value of a partition.
struct Oldest {
    deadline: Deadline,
    since: Instant,
    /// When this node last tried to expire it.
    tried_at: Option<Instant>,
}

impl Sweep {
    /// Takes one page of each partition. `true`: it has expired values, and more are due.
    async fn pass(&mut self) -> Result<bool, ReplicationError> {
        let (inner, ranks) = (self.inner.clone(), self.ranks());
        if ranks.is_empty() {
            self.note_oldest(&[], 0);
            return Ok(false);
        }
        let now = inner.ask_time(Instant::now() + TIMEOUT).await?.earlier;
        let limit = |&(partition, rank): &(PartitionId, u32)| {
            (
                partition,
                if self.is_its_turn(partition, rank) {
                    PAGE
                } else {
                    1
                },
            )
        };
        let (store, limits): (_, Vec<_>) = (
            inner.ctx.replica.store.clone(),
            ranks.iter().map(limit).collect(),
        );
        let pages = tokio::task::spawn_blocking(move || due_pages(&store, &limits, now));
        let pages = pages.await.map_err(|_| interrupted())?;
        // the first replica may have gone on during the last pass
        self.note_oldest(&pages, now);
        let mut own = Vec::new();
        for ((partition, page), (_, rank)) in pages.into_iter().zip(ranks) {
            if self.is_its_turn(partition, rank)
                && let Some(oldest) = self.oldest.get_mut(&partition)
            {
                oldest.tried_at = Some(Instant::now());
                own.push(page);
            }
        }
        let has_more = own.iter().any(|page| page.len() == PAGE);
        let (counter, mut expiring) = (&inner.expiries.by_sweep, Vec::new());
        let before = counter.load(Relaxed);
        for (_, key) in own.into_iter().flatten() {
            let inner = &inner;
            expiring.push(async move {
                let _step = inner.ctx.jobs().step(Job::ExpirySweep).await;
                inner.ctx.jobs().advance(Job::ExpirySweep, 1, None);
                if let Err(why) = inner
                    .expire(key, now, Instant::now() + TIMEOUT, counter)
                    .await
                {
                    tracing::debug!("a due value has not expired: {why}");
                }
            });
        }
        stream::iter(expiring)
            .buffer_unordered(AT_ONCE)
            .collect::<()>()
            .await;
        Ok(has_more && counter.load(Relaxed) > before)
    }

    /// The partitions with deadlines, each with the number of reachable replicas before this node.
    fn ranks(&self) -> Vec<(PartitionId, u32)> {
        let (ctx, Ok(topology)) = (&self.inner.ctx, self.inner.topology()) else {
            return Vec::new();
        };
        let partitions =
            (0..topology.partition_count()).filter(|p| ctx.replica.store.expiring_in(*p) > 0);
        let mut partitions = partitions.peekable();
        if partitions.peek().is_none() || !ctx.replica.lifecycle.get().replicates() {
            return Vec::new();
        }
        let unreachable = self.inner.off(&topology);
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

    fn note_oldest(&mut self, pages: &[(PartitionId, Vec<Deadline>)], now: u64) {
        let mut before = std::mem::take(&mut self.oldest);
        for (partition, page) in pages {
            if let Some(deadline) = page.first() {
                let same = before
                    .remove(partition)
                    .filter(|known| known.deadline == *deadline);
                let oldest = same.unwrap_or_else(|| Oldest {
                    deadline: deadline.clone(),
                    since: Instant::now(),
                    tried_at: None,
                });
                self.oldest.insert(*partition, oldest);
            }
        }
        let first = self.oldest.values().map(|oldest| oldest.deadline.0).min();
        let lag = first.map_or(0, |deadline| now - deadline);
        self.inner.expiries.lag_ms.store(lag, Relaxed);
    }
}

/// A partition that cannot be read holds up no other.
fn due_pages(
    store: &Store,
    limits: &[(PartitionId, usize)],
    now: u64,
) -> Vec<(PartitionId, Vec<Deadline>)> {
    let page = |&(partition, limit): &(PartitionId, usize)| {
        let due = store.due(partition, now, limit);
        let due =
            due.inspect_err(|why| tracing::debug!(partition, "cannot find the due values: {why}"));
        (partition, due.unwrap_or_default())
    };
    limits.iter().map(page).collect()
}
