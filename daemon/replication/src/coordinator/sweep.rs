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
use ringd_storage::{Deadline, Store};
use ringmaster_shared::id::PartitionId;
use tokio::time::{Instant, sleep};

use super::{Inner, ReplicationError, interrupted};

const EVERY: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(5);
/// Keys that one pass takes of a partition.
const PAGE: usize = 32;
const AT_ONCE: usize = 32;
/// For a second after this node has refused a client.
const AT_ONCE_OVERLOADED: usize = 4;
const OVERLOADED_FOR: Duration = Duration::from_secs(1);
/// The second replica waits so long for the first, and the third twice as long.
const TAKEOVER: Duration = Duration::from_secs(3);

pub fn start(inner: &Arc<Inner>) {
    let mut sweep = Sweep {
        inner: inner.clone(),
        oldest: HashMap::new(),
    };
    let stop = inner.ctx.stop.clone();
    tokio::spawn(async move {
        stop.run_until_cancelled(async {
            loop {
                let has_more = sweep.pass().await;
                let has_more =
                    has_more.inspect_err(|why| tracing::debug!("the sweep is delayed: {why}"));
                if !has_more.unwrap_or(false) {
                    sleep(EVERY).await;
                }
            }
        })
        .await;
    });
}

struct Sweep {
    inner: Arc<Inner>,
    /// The oldest due value of each partition, and since when it has been that.
    oldest: HashMap<PartitionId, (Deadline, Instant)>,
}

impl Sweep {
    /// Takes one page of each partition. `true`: it has expired values, and more are due.
    async fn pass(&mut self) -> Result<bool, ReplicationError> {
        let (inner, limits) = (self.inner.clone(), self.limits());
        if limits.is_empty() {
            self.note_oldest(&[], 0);
            return Ok(false);
        }
        let now = inner.ask_time(Instant::now() + TIMEOUT).await?.earlier;
        let (store, asked) = (inner.ctx.replica.store.clone(), limits.clone());
        let pages = tokio::task::spawn_blocking(move || due_pages(&store, &asked, now));
        let pages = pages.await.map_err(|_| interrupted())?;
        self.note_oldest(&pages, now);
        let own = pages
            .into_iter()
            .zip(limits)
            .filter(|(_, (_, limit))| *limit == PAGE);
        let own: Vec<Vec<Deadline>> = own.map(|((_, page), _)| page).collect();
        let has_more = own.iter().any(|page| page.len() == PAGE);
        let overloaded_at = *inner.expiries.overloaded_at.lock();
        let at_once = match overloaded_at {
            Some(at) if at.elapsed() < OVERLOADED_FOR => AT_ONCE_OVERLOADED,
            _ => AT_ONCE,
        };
        let (counter, mut expiring) = (&inner.expiries.by_sweep, Vec::new());
        let before = counter.load(Relaxed);
        for (_, key) in own.into_iter().flatten() {
            let inner = &inner;
            expiring.push(async move {
                if let Err(why) = inner
                    .expire(key, now, Instant::now() + TIMEOUT, counter)
                    .await
                {
                    tracing::debug!("a due value has not expired: {why}");
                }
            });
        }
        stream::iter(expiring)
            .buffer_unordered(at_once)
            .collect::<()>()
            .await;
        Ok(has_more && counter.load(Relaxed) > before)
    }

    /// The partitions with deadlines, each with the keys to read: a page if it is this node's turn, or the oldest.
    fn limits(&mut self) -> Vec<(PartitionId, usize)> {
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
        let limit = |partition| {
            let mut replicas = topology.replicas(partition);
            replicas.retain(|id| !unreachable.contains_key(id));
            let rank = replicas.iter().position(|id| id == ctx.me())? as u32;
            let stayed = self
                .oldest
                .get(&partition)
                .map(|(_, since)| since.elapsed());
            let is_its_turn = rank == 0 || stayed >= Some(TAKEOVER * rank);
            Some((partition, if is_its_turn { PAGE } else { 1 }))
        };
        partitions.filter_map(limit).collect()
    }

    fn note_oldest(&mut self, pages: &[(PartitionId, Vec<Deadline>)], now: u64) {
        let mut before = std::mem::take(&mut self.oldest);
        for (partition, page) in pages {
            if let Some(oldest) = page.first() {
                let same = before
                    .remove(partition)
                    .filter(|(known, _)| known == oldest);
                let entry = same.unwrap_or_else(|| (oldest.clone(), Instant::now()));
                self.oldest.insert(*partition, entry);
            }
        }
        let first = self
            .oldest
            .values()
            .map(|((deadline, _), _)| *deadline)
            .min();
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
