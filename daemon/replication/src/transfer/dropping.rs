//! Drops partitions that this node does not hold any more, and old copies of those that it gains again.

use futures_util::future::try_join_all;
use ringd_base::{jobs::Job, plural::plural, time::unix_ms};
use ringd_storage::Store;
use ringd_topology::BeforeGaining;
use ringmaster_shared::{id::PartitionId, topology::Topology};
use tokio::time::timeout;

use crate::{clock::HybridClock, replica::LocalReplica, settings::RepairSettings};

/// The hook for [`TopologyHandle::before_gaining`](ringd_topology::TopologyHandle::before_gaining):
/// drops old copies of the partitions, which may contain keys deleted since. GC watermarks are raised
/// first, so that no old value arrives after the drop.
pub fn drop_old_copies(
    store: Store,
    settings: RepairSettings,
    clock: HybridClock,
) -> BeforeGaining {
    Box::new(move |partitions| {
        let (store, clock) = (store.clone(), clock.clone());
        Box::pin(async move {
            // timestamps follow the watermark, so it must not come from a clock that is ahead
            let _ = timeout(settings.clock_check_wait, clock.first_check.cancelled()).await;
            // too low a watermark is unsafe, so a doubt is not enough
            let now_ms = if clock.time().is_refuted() {
                clock.now_ms()
            } else {
                unix_ms()
            };
            let watermark = settings.initial_gc_watermark(now_ms);
            let watermarks = partitions.iter().map(|p| (*p, watermark)).collect();
            store.raise_gc_watermarks(watermarks).await?;
            let with_data = |p: &&PartitionId| store.digest_root(**p) != 0;
            let dropped = partitions.iter().filter(with_data).count();
            // even the empty ones: this also waits for an earlier drop that is still queued
            try_join_all(partitions.iter().map(|p| store.drop_partition(*p))).await?;
            if dropped > 0 {
                let dropped = plural(dropped, "partition");
                tracing::info!("dropped old copies of {dropped} that this node gains again");
            }
            Ok(())
        })
    })
}

/// Drops partitions that this node does not hold, while the epoch stays the same.
pub async fn drop_moved_partitions(
    replica: &LocalReplica,
    topology: &Topology,
    partitions: Vec<PartitionId>,
) -> Result<(), String> {
    let store = replica.store.clone();
    let candidates = tokio::task::spawn_blocking(move || {
        let mut kept = partitions;
        let has_proposals = |p| !store.open_proposals(1, |of, _, _| of == p).is_empty();
        kept.retain(|p| store.digest_root(*p) != 0 || has_proposals(*p));
        kept
    })
    .await
    .map_err(|error| error.to_string())?;
    let mut dropped = 0_usize;
    for (at, &partition) in candidates.iter().enumerate() {
        let left = (candidates.len() - at) as u64;
        replica
            .jobs
            .advance(Job::Transfer, u64::from(at > 0), Some(left));
        let _step = replica.jobs.step(Job::Transfer).await;
        let current = replica.topology.current().map(|t| t.epoch);
        if current != Some(topology.epoch) || replica.topology.settled_epoch() < topology.epoch {
            break;
        }
        let result = replica.store.drop_partition(partition).await;
        result.map_err(|error| error.to_string())?;
        dropped += 1;
    }
    if dropped > 0 {
        let dropped = plural(dropped, "partition");
        tracing::info!("dropped {dropped} that moved to other nodes");
    }
    Ok(())
}
