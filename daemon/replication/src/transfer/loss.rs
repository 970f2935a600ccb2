//! A node serves a store that lacks acknowledged writes, because no replica can supply them.

use std::collections::BTreeSet;

use ringd_base::{
    identity::{IdentityError, IdentityStore},
    time::unix_ms,
};
use ringmaster_shared::{
    event::EventCode,
    id::{NodeId, PartitionId},
    topology::Topology,
};
use tokio::{sync::mpsc, task::spawn_blocking};

use crate::{context::ReplicationContext, rounds};

/// Records of the fallback store that share one sync, at most.
const BATCH_RECORDS: usize = 128;

/// For the log. `what`: a clause about the store.
pub fn message(me: &NodeId, what: &str) -> String {
    format!(
        "{me} serves although {what}. If no replica has that data, `ringmaster restore DIR` adds it from a backup; \
         see `ringmaster doctor`"
    )
}

/// Keeps the loss for the status. Later versions and fencing tokens differ from those of the lost writes. Blocking.
pub fn record(identity: &IdentityStore, what: String) -> Result<(), IdentityError> {
    identity.record_loss(what, last_possible_round())
}

fn last_possible_round() -> u64 {
    let now = unix_ms();
    rounds::bound_above(rounds::last_unpaced(now), now)
}

/// Merges these partitions of the store that was set aside, after the operator has accepted their loss.
pub(super) async fn use_fallback(
    ctx: &ReplicationContext,
    topology: &Topology,
    partitions: BTreeSet<PartitionId>,
) -> anyhow::Result<()> {
    let (store, count) = (ctx.replica.store.clone(), topology.partition_count());
    let (records, mut received) = mpsc::channel(BATCH_RECORDS);
    let reading = spawn_blocking(move || {
        let fallback = store
            .fallback()
            .ok_or_else(|| anyhow::anyhow!("it is gone"))?;
        fallback.read(|key, record| {
            !partitions.contains(&key.partition(count))
                || records.blocking_send((key, record)).is_ok()
        })?;
        anyhow::Ok(fallback)
    });
    let mut batch = Vec::new();
    while received.recv_many(&mut batch, BATCH_RECORDS).await > 0 {
        let merging = ctx
            .replica
            .store
            .merge_many_issued(std::mem::take(&mut batch), ctx.issued());
        anyhow::ensure!(
            merging.await?.stale == 0,
            "the tombstone GC watermark is ahead of the clock"
        );
    }
    let fallback = reading.await??;
    let what = format!(
        "it has taken its data from {}, which lacks the latest writes",
        fallback.path().display()
    );
    ctx.events
        .error(EventCode::StorageRecovered, None, message(ctx.me(), &what));
    ctx.replica.promises.raise(last_possible_round()).await?;
    let identity = ctx.replica.identity.clone();
    Ok(spawn_blocking(move || record(&identity, what)).await??)
}
