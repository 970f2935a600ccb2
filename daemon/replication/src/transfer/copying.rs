//! Copies one partition of one replica: its open proposals, then its records.

use std::time::Duration;

use ringd_base::{failpoints::broken, jobs::Job};
use ringd_rpc::{
    UnexpectedResponse,
    frames::{Request, Response},
    peers::Class,
};
use ringd_storage::StorageError;
use ringmaster_shared::{
    clock::Hlc,
    id::{Epoch, NodeId, PartitionId},
    key::Key,
    topology::Topology,
    version::Record,
};
use tokio::time::Instant;

use crate::{
    context::ReplicationContext, replica::paced_scans::exempt_if_trivial, replica_client::AskError,
};

const CALL_TIMEOUT: Duration = Duration::from_secs(15);

const NO_ROOM: &str =
    "paused: more data would make the disk of this node too full for writes; free some space";

pub(super) struct ScanError {
    pub why: String,
    pub scope: Scope,
}

/// What else would fail in the same way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Partition,
    Replica,
    /// This node has no space for the records of any replica.
    Receiver,
}

impl ScanError {
    fn of_replica(why: String, is_partition_only: bool) -> Self {
        let scope = if is_partition_only {
            Scope::Partition
        } else {
            Scope::Replica
        };
        Self { why, scope }
    }
}

impl From<String> for ScanError {
    fn from(why: String) -> Self {
        Self::of_replica(why, true)
    }
}

impl From<AskError> for ScanError {
    fn from(error: AskError) -> Self {
        let is_partition_only = error.is_storage_error();
        Self::of_replica(error.why(), is_partition_only)
    }
}

impl From<&str> for ScanError {
    fn from(why: &str) -> Self {
        why.to_owned().into()
    }
}

/// The result of a complete scan.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Scanned {
    /// Records that were new here.
    pub keys: usize,
    /// The replica's tombstone GC watermark for the partition.
    pub gc_watermark: Hlc,
}

/// Scans a partition of one replica to the end.
pub(super) async fn scan(
    ctx: &ReplicationContext,
    topology: &Topology,
    partition: PartitionId,
    from: &NodeId,
) -> Result<Scanned, ScanError> {
    if !ctx.client.is_reachable(from) {
        return Err("unreachable".into());
    }
    let epoch = topology.epoch;
    // must precede the first read there
    let issued = ctx.issued();
    copy_proposals(ctx, epoch, partition, from).await?;
    let mut highest = Hlc::default();
    let mut after = None;
    let mut keys = 0;
    loop {
        let step = ctx.jobs().step(Job::Transfer).await;
        let request = Request::Scan {
            partition,
            after: after.clone(),
            max_bytes: ctx.jobs().step_bytes(),
        };
        let deadline = Instant::now() + CALL_TIMEOUT;
        let ask = ctx
            .client
            .ask(from, Class::Bulk, epoch, request, deadline)
            .await;
        let (entries, next) = match ask {
            Ok(Response::Page {
                entries,
                next,
                gc_watermark: watermark,
            }) => {
                if ctx.is_too_far_ahead(from, watermark) {
                    return Err("its GC watermark is more than a year in the future".into());
                }
                highest = highest.max(watermark);
                (entries, next)
            }
            Ok(_) => return Err(UnexpectedResponse.to_string().into()),
            Err(AskError::Newer { topology, .. }) => {
                let later = topology.epoch;
                ctx.client.adopt(*topology, deadline).await?;
                return Err(format!("the ring is at the later epoch {later}").into());
            }
            Err(error) => return Err(error.into()),
        };
        if entries
            .iter()
            .any(|(_, record)| ctx.is_too_far_ahead(from, record.max_hlc()))
        {
            return Err("holds versions stamped more than a year in the future".into());
        }
        let records = entries.len();
        if records > 0 && !has_room(ctx, topology, partition) {
            if !has_all(ctx, entries).await {
                let (why, scope) = (NO_ROOM.to_owned(), Scope::Receiver);
                return Err(ScanError { why, scope });
            }
        } else if records > 0 {
            let merged = ctx.replica.store.merge_many_issued(entries, issued).await;
            let merged = merged.map_err(|error| {
                let is_partition_only = matches!(error, StorageError::Read { .. });
                ScanError::of_replica(error.to_string(), is_partition_only)
            })?;
            keys += merged.changed;
            if merged.stale > 0 {
                return Err("tombstones were dropped during the scan; restarting it".into());
            }
        }
        exempt_if_trivial(step, records, next.as_ref());
        match next {
            // a cursor that does not advance would never end
            Some(next) if after.as_ref().is_some_and(|last| *last >= next) => {
                return Err("sent pages out of order".into());
            }
            Some(next) => after = Some(next),
            None => break,
        }
    }
    if highest > Hlc::default() {
        // even if it already applies here: it may not be on disk yet
        let raised = ctx
            .replica
            .store
            .raise_gc_watermarks(vec![(partition, highest)]);
        raised.await.map_err(|error| error.to_string())?;
    }
    Ok(Scanned {
        keys,
        gc_watermark: highest,
    })
}

/// A gained partition leaves a margin. Lost or missed data may take all the space for writes, because it belongs here.
fn has_room(ctx: &ReplicationContext, topology: &Topology, partition: PartitionId) -> bool {
    let store = &ctx.replica.store;
    if ctx.replica.identity.needs_refill() || topology.replicas(partition).contains(ctx.me()) {
        return !store.is_read_only();
    }
    store.stats().transfer_room_bytes != Some(0)
}

/// Whether merging these records would change nothing.
async fn has_all(ctx: &ReplicationContext, entries: Vec<(Key, Record)>) -> bool {
    let compared = ctx.replica.store.off_thread(move |store| {
        let is_stored = |(key, record): &(Key, Record)| matches!(store.get(key), Ok(Some(own)) if own.merge(record) == own);
        entries.iter().all(is_stored)
    });
    compared.await.unwrap_or(false)
}

/// Copies the conditional writes that may have won without being stored. Before the records, because a
/// proposal is removed when its record is stored.
async fn copy_proposals(
    ctx: &ReplicationContext,
    epoch: Epoch,
    partition: PartitionId,
    from: &NodeId,
) -> Result<(), ScanError> {
    if broken("copied-proposals") {
        return Ok(());
    }
    let mut after = None;
    loop {
        let request = Request::Proposals {
            partition,
            after: after.clone(),
        };
        let deadline = Instant::now() + CALL_TIMEOUT;
        let ask = ctx
            .client
            .ask(from, Class::Bulk, epoch, request, deadline)
            .await;
        let Response::Proposals {
            found,
            next,
            promised,
        } = ask?
        else {
            return Err(UnexpectedResponse.to_string().into());
        };
        if ctx.is_too_far_ahead(from, Hlc::from_parts(promised, 0)) {
            return Err("has promised a ballot more than a year in the future".into());
        }
        let copied = ctx.replica.copy_proposals(found, promised).await;
        copied.map_err(|error| format!("{error:#}"))?;
        match next {
            Some(next) if after.as_ref().is_none_or(|last| *last < next) => after = Some(next),
            Some(_) => return Err("sent pages out of order".into()),
            None => return Ok(()),
        }
    }
}
