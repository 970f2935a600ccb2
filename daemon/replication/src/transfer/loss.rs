//! A node serves although it lacks acknowledged writes, because no replica can supply them.
//!
//! - The node merges its [`Fallback`], apart from the records that an intact replica may have deleted for good.
//! - It reports a loss that no operator has accepted, and a fallback whose data it serves.

use std::collections::BTreeMap;

use ringd_base::{
    identity::{IdentityError, IdentityStore},
    time::unix_ms,
};
use ringd_storage::Fallback;
use ringmaster_shared::{
    clock::Hlc,
    event::EventCode,
    id::{NodeId, PartitionId},
    key::Key,
    topology::Topology,
    version::Record,
};
use tokio::{sync::mpsc, task::spawn_blocking};

use super::data_recovery;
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

/// What a recovery could not get from the other replicas.
pub(super) struct Loss {
    /// The partitions that may lack writes, each with the highest tombstone GC watermark of its intact replicas.
    pub partitions: BTreeMap<PartitionId, Hlc>,
    /// The number of all partitions of this node.
    pub of_all: usize,
    /// For some of them, no other replica had any data.
    pub lacks_any_copy: bool,
    /// An operator has ordered the node to continue.
    pub is_accepted: bool,
}

impl Loss {
    /// Takes what the fallback has, and records what the operator has to know.
    pub(super) async fn continue_with(
        &self,
        ctx: &ReplicationContext,
        topology: &Topology,
        fallback: Option<&Fallback>,
    ) -> anyhow::Result<()> {
        let reported = match fallback {
            None => self.log_lost_writes(ctx, false).await?,
            Some(fallback) => match self.merge(ctx, topology, fallback.clone()).await {
                Ok(changed) => self.log_fallback(ctx, fallback, changed),
                Err(why) => {
                    tracing::error!("cannot use the store that was set aside: {why:#}");
                    self.log_lost_writes(ctx, true).await?
                }
            },
        };
        ctx.replica.promises.raise(last_possible_round()).await?;
        if let Some(what) = reported {
            let identity = ctx.replica.identity.clone();
            spawn_blocking(move || record(&identity, what)).await??;
        }
        Ok(())
    }

    /// Returns the clause for the status, unless the other replicas had everything that the node has taken.
    fn log_fallback(
        &self,
        ctx: &ReplicationContext,
        fallback: &Fallback,
        changed: usize,
    ) -> Option<String> {
        let (code, path) = (EventCode::StorageRecovered, fallback.path.display());
        if changed == 0 && !self.lacks_any_copy {
            let text = format!(
                "took no value from {path}: the other replicas have the same or later ones"
            );
            ctx.events.warn(code, None, text);
            return None;
        }
        let what = format!("it has taken its data from {path}, which lacks the latest writes");
        ctx.events.error(code, None, message(ctx.me(), &what));
        Some(what)
    }

    /// Returns the clause for the status, unless the loss is accepted, or the status names a store to salvage.
    async fn log_lost_writes(
        &self,
        ctx: &ReplicationContext,
        has_store: bool,
    ) -> anyhow::Result<Option<String>> {
        let identity = ctx.replica.identity.clone();
        spawn_blocking(move || identity.record_time_of_loss()).await??;
        let (count, of_all) = (self.partitions.len(), self.of_all);
        let mut message = format!(
            "{count} of {of_all} partitions have too few other replicas to recover all data of \
             this node: writes that existed only here are lost"
        );
        let mut only_copy = None;
        if self.lacks_any_copy || has_store {
            let store = ctx.replica.store.clone();
            let marked = spawn_blocking(move || store.mark_only_copy()).await;
            only_copy = marked.ok().flatten();
            message += &data_recovery::way_out(only_copy.as_deref());
        }
        ctx.events.error(EventCode::StorageRecovered, None, message);
        Ok((!self.is_accepted && only_copy.is_none()).then(|| {
            format!("it has started without its data, and no other replica had {count} of its {of_all} partitions")
        }))
    }

    /// Returns the number of values that were new here.
    async fn merge(
        &self,
        ctx: &ReplicationContext,
        topology: &Topology,
        fallback: Fallback,
    ) -> anyhow::Result<usize> {
        let (watermarks, count) = (self.partitions.clone(), topology.partition_count());
        let (records, mut received) = mpsc::channel(BATCH_RECORDS);
        let reading = spawn_blocking(move || {
            fallback.read(count, |key, record| {
                // a collected tombstone is older than the watermark, and so is each value that it has superseded
                let watermark = watermarks.get(&key.partition(count));
                let is_wanted = watermark.is_some_and(|at| record.max_hlc() > *at);
                !is_wanted || records.blocking_send((key, record)).is_ok()
            })
        });
        let (mut batch, mut changed) = (Vec::new(), 0);
        while received.recv_many(&mut batch, BATCH_RECORDS).await > 0 {
            // the log of the fallback still has tombstones that every replica has collected
            let (deleted, live) = batch.drain(..).partition(|(_, record)| record.is_deleted());
            store_all(ctx, deleted).await?;
            changed += store_all(ctx, live).await?;
        }
        reading.await??;
        Ok(changed)
    }
}

/// Returns the number of records that were new here.
async fn store_all(ctx: &ReplicationContext, records: Vec<(Key, Record)>) -> anyhow::Result<usize> {
    let merging = ctx.replica.store.merge_many_issued(records, ctx.issued());
    let merged = merging.await?;
    anyhow::ensure!(
        merged.stale == 0,
        "the tombstone GC watermark is ahead of the clock"
    );
    Ok(merged.changed)
}
