//! Copies all records and hints of this node into another cluster.
//!
//! Guarantees: returns only when a write quorum of the other cluster's replicas has synced every record
//! and every hint, each under the epoch that was current there, so that no ring change misses one. Holds
//! one page of records in memory. Retries forever, and reports which nodes do not answer. Only damaged
//! records can fail it, after everything else was pushed: see `damaged`.
//!
//! Records keep their versions and merge there: concurrent writes of both clusters become siblings, and
//! pushing a record twice changes nothing.

mod damaged;
mod ordering;
mod record_pusher;

use ringd_base::{
    failure::Failure,
    identity::MergeRoute,
    plural::{plural, thousands},
};
use ringd_storage::{StorageError, Store};
use ringmaster_shared::{event::EventCode, key::Key};
use tokio::time::sleep;

use self::{damaged::Damaged, record_pusher::RecordPusher};
use super::{
    cluster_reader::ClusterReader,
    plan::{Seen, Verdict},
    verdict,
};
use crate::{
    data_dir::{blocking, on_disk},
    membership::{
        LocalMember,
        seeds::{BACKOFF, WaitReporter},
    },
};

/// Bytes of records read at once; a single larger record still fits.
const PAGE_BYTES: usize = 1024 * 1024;
/// Hints read at once.
const PAGE_HINTS: usize = 128;

/// Pushes everything, and returns the last known addresses of the other cluster's members.
pub async fn everything(
    node: &LocalMember,
    store: &Store,
    route: MergeRoute,
) -> Result<Vec<String>, Failure> {
    let (route, seen) = find(node, route).await?;
    let stats = store.stats();
    let hints: u64 = store.pending_hints().values().sum();
    let pusher = RecordPusher::new(node, &route, seen, stats.keys + stats.tombstones + hints);
    tracing::info!(
        "pushing about {} into cluster {}",
        plural(thousands(pusher.total), "record"),
        route.into
    );
    pusher.announce(node).await;
    tokio::select! {
        ended = push_records(node, store, &pusher) => ended?,
        never = pusher.keep_announcing() => match never {},
    }
    let message = format!(
        "pushed {} into cluster {}",
        plural(thousands(pusher.pushed()), "record"),
        route.into
    );
    node.info(EventCode::ClusterAdopted, message);
    Ok(pusher.addresses())
}

async fn push_records(
    node: &LocalMember,
    store: &Store,
    pusher: &RecordPusher,
) -> Result<(), Failure> {
    let mut damaged = Damaged::default();
    for partition in 0..pusher.route.partition_count {
        let mut after: Option<Key> = None;
        loop {
            let from = after.take();
            let page = read(store, move |store| {
                store.scan_sound(partition, from.as_ref(), PAGE_BYTES)
            })
            .await?;
            for (key, _) in page.damaged {
                damaged.note(store.version(&key).ok().flatten(), key);
            }
            pusher.push(node, page.entries).await;
            match page.next {
                Some(next) => after = Some(next),
                None => break,
            }
        }
    }
    push_hints(node, store, pusher, &mut damaged).await?;
    damaged.settle(node, pusher).await
}

/// Pending hints may be the only copy of a write.
async fn push_hints(
    node: &LocalMember,
    store: &Store,
    pusher: &RecordPusher,
    damaged: &mut Damaged,
) -> Result<(), Failure> {
    for target in store.pending_hints().into_keys() {
        let mut after = None;
        loop {
            let (node_id, from) = (target.clone(), after.take());
            let page = read(store, move |store| {
                store.hints_after(&node_id, from.as_ref(), PAGE_HINTS)
            })
            .await?;
            if page.last.is_none() {
                break;
            }
            after = page.last;
            for (key, _) in page.damaged {
                damaged.note(store.hint_version(&target, &key).ok().flatten(), key);
            }
            let batch = page.found;
            let done = batch.iter().map(|(k, r)| (k.clone(), r.fingerprint()));
            let done = done.collect();
            pusher.push(node, batch).await;
            let removed = store.hints_done(&target, done).await;
            removed.map_err(|e| Failure::Failed(e.to_string()))?;
        }
    }
    Ok(())
}

async fn read<T: Send + 'static>(
    store: &Store,
    look: impl FnOnce(&Store) -> Result<T, StorageError> + Send + 'static,
) -> Result<T, Failure> {
    let store = store.clone();
    let found = blocking("reading the store", move || look(&store)).await?;
    found.map_err(|e| Failure::Failed(e.to_string()))
}

/// A member of the cluster to push into: that of the route or, when the operator names other seeds with
/// `--adopt`, theirs.
async fn find(node: &LocalMember, route: MergeRoute) -> Result<(MergeRoute, Seen), Failure> {
    let reader = ClusterReader::new(node);
    let mut addresses = Vec::new();
    if node.config.adopt {
        addresses.extend(node.config.other_seeds());
    }
    addresses.extend(route.through.iter().cloned());
    let mut reporter = WaitReporter::default();
    let mut attempt = 0;
    loop {
        let mut reasons = Vec::new();
        for address in &addresses {
            let seen = match reader.fetch(address).await {
                Ok(seen) => seen,
                Err(why) => {
                    reasons.push(why);
                    continue;
                }
            };
            let found = &seen.topology.cluster_id;
            if *found == route.into {
                return Ok((route, seen));
            }
            match verdict(node, &seen) {
                Verdict::Go(other) if node.config.adopt => {
                    tracing::warn!(
                        "pushing into cluster {found} instead, as requested with --adopt"
                    );
                    let durable = other.clone();
                    on_disk(&node.identity, move |identity| {
                        identity.change_merge_target(durable)
                    })
                    .await?;
                    return Ok((other, seen));
                }
                Verdict::Wait(why) | Verdict::Refuse(why) if node.config.adopt => reasons.push(why),
                _ => reasons.push(format!(
                    "{address}: belongs to cluster {found}, not to {}",
                    route.into
                )),
            }
        }
        reporter.report_seeds(node, &reasons.join("; "));
        sleep(BACKOFF.jittered(attempt)).await;
        attempt += 1;
    }
}
