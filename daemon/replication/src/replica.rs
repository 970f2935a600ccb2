//! Serves replica operations, for remote callers and for the coordinator on this node alike.
//!
//! - Epoch-checked operations are refused if the caller is at another epoch.
//! - A replica that lost its data serves no reads.
//! - Writes are acknowledged only after they are synced.
//! - Every response fits into a frame.

mod batches;
mod changes;
mod cutoffs;
mod listing;
pub mod paced_scans;
mod refusals;
pub(crate) mod rules;
mod tombstones;
mod votes;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use ringd_base::{identity::IdentityStore, jobs::Jobs, lifecycle::LifecycleHandle};
use ringd_rpc::frames::{FRAME_BYTES_MAX, Held, KeyAnswer, RefusalCode, Request, Response};
use ringd_storage::{BRANCHES, StorageError, Store};
use ringd_topology::{EpochGuard, TopologyHandle};
use ringmaster_shared::{
    clock::Hlc,
    id::{Epoch, NodeId, PartitionId},
    key::Key,
    version::Record,
};
use tokio::time::Instant;

#[cfg(test)]
pub(crate) use self::batches::BATCH_ANSWER_BYTES;
use self::refusals::{ReplicaRefusal, not_replica, refusal};
use super::{
    clock::HybridClock, incoming_hints::IncomingHints, incoming_merge::IncomingMerge,
    key_locks::KeyLocks, promises::Promises, traffic::wire_bytes, watched_keys::WatchedKeys,
};

/// Maximum bytes of records per response; a single larger record is still sent.
pub const PAGE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Bytes of a frame reserved for the key and the headers.
const FRAME_ROOM: u64 = 16 * 1024;
/// Maximum keys per request or response.
pub const KEYS_MAX: usize = 10_000;
/// Maximum bytes of keys per response that lists the versions of leaves.
const LEAF_BYTES_MAX: usize = 16 * 1024 * 1024;

/// What a replica needs to serve requests. Cheap to clone.
#[derive(Clone)]
pub struct LocalReplica {
    pub node_id: NodeId,
    pub identity: IdentityStore,
    pub store: Store,
    pub topology: TopologyHandle,
    pub lifecycle: LifecycleHandle,
    /// The node's clock; clones share it.
    pub clock: HybridClock,
    /// To coordinators of conditional writes; clones share them.
    pub promises: Promises,
    /// From other nodes; clones share them.
    pub incoming_hints: IncomingHints,
    /// Of another cluster; clones share it.
    pub incoming_merge: IncomingMerge,
    /// By any node; clones share them.
    pub watched: WatchedKeys,
    /// Of this node; clones share them.
    pub jobs: Jobs,
    /// The keys that this node's coordinator is writing.
    pub own_writes: Arc<KeyLocks>,
    /// `storage.tombstone_grace`, ms.
    pub grace_ms: u64,
}

impl LocalReplica {
    /// Serves one replica operation; `epoch` is the caller's. Refuses other requests.
    pub async fn serve(&self, epoch: Epoch, request: Request) -> Response {
        match self.answer(epoch, request).await {
            Ok(response) => response,
            Err(ReplicaRefusal(response)) => *response,
        }
    }

    /// Serves a read of keys or of the clock without waiting; `None` for other requests.
    pub fn read_now(&self, epoch: Epoch, request: &Request) -> Option<Response> {
        let answer = match request {
            Request::ReadVersion { key } => self.read_key(epoch, key, false),
            Request::ReadRecord { key } => self.read_key(epoch, key, true),
            Request::ReadBatch { keys, whole } => self.read_batch(epoch, keys, *whole),
            Request::Clock => Ok(Response::Clock {
                unix_ms: self.clock.wall_ms(),
            }),
            _ => return None,
        };
        Some(answer.unwrap_or_else(|ReplicaRefusal(response)| *response))
    }

    fn read_key(&self, epoch: Epoch, key: &Key, whole: bool) -> Result<Response, ReplicaRefusal> {
        self.must_replicate()?;
        let _guard = self.guard_read(epoch, key)?;
        let held = self.held(key, whole)?;
        Ok(self.respond(self.with_round(key, held)))
    }

    fn held(&self, key: &Key, whole: bool) -> Result<Held, StorageError> {
        Ok(if whole {
            Held::Record(self.store.get(key)?)
        } else {
            Held::Version(self.store.version(key)?)
        })
    }

    fn respond(&self, answer: KeyAnswer) -> Response {
        if !self.store.is_read_only() {
            return answer.into();
        }
        Response::ReadOnly {
            takes_deletes: self.store.takes_deletes(),
            answer: Box::new(answer),
        }
    }

    async fn answer(&self, epoch: Epoch, request: Request) -> Result<Response, ReplicaRefusal> {
        if let Some(answer) = self.read_now(epoch, &request) {
            return Ok(answer);
        }
        self.must_replicate()?;
        match request {
            Request::Write {
                key,
                record,
                issued,
            } => {
                self.must_know_topology()?;
                let (clients, began) = (self.jobs.clients(), Instant::now());
                clients.single_write_arrived(began);
                // held until the record is synced, so that the epoch cannot settle before
                let guard = self.topology.guard(epoch)?;
                self.must_hold(&guard, guard.topology.partition_of(&key))?;
                let written = record.max_hlc();
                self.must_not_be_far_ahead(written)?;
                self.store.merge_issued(key.clone(), record, issued).await?;
                drop(guard);
                clients.served(began.elapsed());
                if self.is_overtaken(&key, written) {
                    return Ok(Response::Overtaken);
                }
                Ok(Response::Done)
            }
            Request::WriteBatch { entries, issued } => {
                let began = Instant::now();
                let written = self.write_batch(epoch, entries, issued).await;
                self.jobs.clients().served_in_bulk(began.elapsed());
                written
            }
            Request::WriteGroup {
                entries,
                issued,
                is_background: true,
            } => self.write_batch(epoch, entries, issued).await,
            Request::WriteGroup {
                entries, issued, ..
            } => self.write_group(epoch, entries, issued).await,
            Request::Commit { entries, issued } => self.commit(epoch, entries, issued).await,
            Request::PrepareGroup { entries } => self.prepare_group(epoch, &entries).await,
            Request::ProposeGroup { entries, issued } => {
                let replica = self.clone();
                let accept = async move { replica.accept_group(epoch, entries, issued).await };
                to_its_end(Box::pin(accept)).await
            }
            Request::Prepare { key, ballot, whole } => {
                self.prepare(epoch, &key, ballot, whole).await
            }
            Request::Propose {
                key,
                proposal,
                issued,
            } => {
                let replica = self.clone();
                let accept = async move { replica.accept(epoch, key, proposal, issued).await };
                to_its_end(Box::pin(accept)).await
            }
            // rare, so boxed: their state would enlarge the future of every write
            other => Box::pin(self.maintain(epoch, other)).await,
        }
    }

    /// Serves the requests of repair, transfers and tombstone GC.
    async fn maintain(&self, epoch: Epoch, request: Request) -> Result<Response, ReplicaRefusal> {
        match request {
            Request::PromiseAll { round } => {
                // only a merge sends it, from before its first record until its last
                self.incoming_merge.note(self.grace_ms);
                self.off_thread(|store| {
                    store.journals().note_merge();
                    Ok(Response::Done)
                })
                .await?;
                self.promise_all(epoch, round).await
            }
            Request::Merge { entries, issued } => self.merge(epoch, entries, issued).await,
            Request::TombstoneCheck { partition, keys } => {
                self.check_tombstones(epoch, partition, keys).await
            }
            Request::LogPosition => self.log_position(),
            Request::TombstonesStored { positions } => self.save_positions(epoch, positions).await,
            Request::TombstoneDrop {
                partition,
                keys,
                gc_watermark: watermark,
            } => {
                self.drop_tombstones(epoch, partition, keys, watermark)
                    .await
            }
            Request::Scan {
                partition,
                after,
                max_bytes,
            } => self.scan(epoch, partition, after, max_bytes).await,
            Request::Proposals { partition, after } => {
                self.proposals(epoch, partition, after).await
            }
            other => self.compare(epoch, other).await,
        }
    }

    /// Serves the read-only requests of anti-entropy, listings and watches.
    async fn compare(&self, epoch: Epoch, request: Request) -> Result<Response, ReplicaRefusal> {
        match request {
            Request::DigestRoots { .. } if self.incoming_hints.postpone_repair() => {
                let why = "hints are arriving here; anti-entropy follows";
                Err(refusal(RefusalCode::TooBusy, why))
            }
            Request::DigestRoots { partitions } => {
                self.off_thread(move |store| {
                    let roots = partitions.iter().map(|p| store.digest_root(*p)).collect();
                    Ok(Response::Roots { roots })
                })
                .await
            }
            Request::DigestBranches { partition } => {
                self.off_thread(move |store| {
                    let leaves = store.digest_branches(partition).to_vec();
                    Ok(Response::Leaves { leaves })
                })
                .await
            }
            Request::DigestLeaves {
                partition,
                branches,
            } => {
                self.off_thread(move |store| {
                    let branches = branches.iter().take(BRANCHES);
                    let leaves = branches.flat_map(|b| store.digest_leaves(partition, *b));
                    let leaves = leaves.collect();
                    Ok(Response::Leaves { leaves })
                })
                .await
            }
            Request::LeavesVersions { partition, leaves } => {
                self.off_thread(move |store| {
                    let leaves = leaves.into_iter().collect();
                    let versions = within_bytes(store.leaves_versions(partition, &leaves)?);
                    Ok(Response::Versions { versions })
                })
                .await
            }
            Request::FetchRecords { keys } => {
                self.off_thread(move |store| fetch(store, &keys)).await
            }
            Request::ListKeys {
                partitions,
                prefix,
                after,
                limit,
            } => self.list(epoch, partitions, prefix, after, limit).await,
            Request::ListRecords {
                partitions,
                whole,
                prefix,
                after,
                limit,
                max_bytes,
            } => {
                let (range, limits) = ((prefix, after), (limit, max_bytes));
                self.list_records(epoch, (partitions, whole), range, limits)
                    .await
            }
            Request::Changes {
                caller,
                cursor,
                filter,
                hold_ms,
            } => self.changes(epoch, caller, cursor, filter, hold_ms).await,
            Request::ScanVersions {
                partitions,
                prefix,
                after,
                limit,
            } => {
                self.scan_versions(epoch, partitions, prefix, after, limit)
                    .await
            }
            _ => Err(refusal(RefusalCode::BadRequest, "not a replica operation")),
        }
    }

    fn must_not_be_far_ahead(&self, time: Hlc) -> Result<(), ReplicaRefusal> {
        if time.exceeds_max_drift(self.identity.least_time_ms()) {
            return Err(refusal(RefusalCode::BadRequest, SKEWED));
        }
        Ok(())
    }

    async fn merge(
        &self,
        epoch: Epoch,
        mut entries: Vec<(Key, Record)>,
        issued: Hlc,
    ) -> Result<Response, ReplicaRefusal> {
        // held until all is synced; hints and data of another cluster have no epoch
        let _guard = match epoch {
            0 => {
                self.incoming_hints.arrived();
                None
            }
            epoch => Some(self.topology.guard(epoch)?),
        };
        let Some(topology) = self.topology.current() else {
            return Err(refusal(
                RefusalCode::NotServing,
                "this node has no topology yet",
            ));
        };
        let foreign = |key: &Key| !topology.is_replica(topology.partition_of(key), &self.node_id);
        if let Some((key, _)) = entries.iter().find(|(key, _)| foreign(key)) {
            return Err(not_replica(topology.partition_of(key)));
        }
        let now = self.identity.least_time_ms();
        let offered = entries.len();
        entries.retain(|(_, record)| !record.max_hlc().exceeds_max_drift(now));
        if entries.len() < offered {
            tracing::warn!(
                refused = offered - entries.len(),
                "refused records: {SKEWED}"
            );
        }
        let merged = self.store.merge_many_issued(entries, issued).await?;
        if merged.stale > 0 {
            tracing::debug!(
                refused = merged.stale,
                "refused records issued before the GC watermark"
            );
        }
        Ok(Response::Merged {
            changed: u32::try_from(merged.changed).unwrap_or(u32::MAX),
        })
    }

    async fn scan(
        &self,
        epoch: Epoch,
        partition: PartitionId,
        after: Option<Key>,
        max_bytes: u32,
    ) -> Result<Response, ReplicaRefusal> {
        let guard = self.guard_copy(epoch, partition)?;
        let max_bytes = (max_bytes as usize).min(PAGE_BYTES_MAX);
        let answer = self
            .off_thread(move |store| {
                let page = store.scan_partition(partition, after.as_ref(), max_bytes)?;
                Ok(Response::Page {
                    entries: page.entries,
                    next: page.next,
                    gc_watermark: store.gc_watermark(partition),
                })
            })
            .await;
        drop(guard);
        answer
    }

    /// For a replica that copies the partition.
    fn guard_copy(
        &self,
        epoch: Epoch,
        partition: PartitionId,
    ) -> Result<EpochGuard, ReplicaRefusal> {
        let guard = self.topology.guard(epoch)?;
        self.must_hold(&guard, partition)?;
        self.must_have_data()?;
        if self.topology.settled_epoch() < epoch {
            // a write of an earlier epoch may not be in the store yet, and its coordinator does not
            // send it to the new replica that scans here
            return Err(refusal(
                RefusalCode::TooBusy,
                "requests of an earlier epoch are still in progress",
            ));
        }
        Ok(guard)
    }

    fn guard_read(&self, epoch: Epoch, key: &Key) -> Result<EpochGuard, ReplicaRefusal> {
        let guard = self.topology.guard(epoch)?;
        self.must_hold(&guard, guard.topology.partition_of(key))?;
        self.must_have_data()?;
        Ok(guard)
    }

    fn must_replicate(&self) -> Result<(), ReplicaRefusal> {
        let lifecycle = self.lifecycle.get();
        if lifecycle.replicates() {
            return Ok(());
        }
        Err(refusal(RefusalCode::NotServing, lifecycle.as_str()))
    }

    /// An earlier process, whose data directory is lost, may have settled a later epoch than this one
    /// knows. Nodes that rely on that must not find a write acknowledged here at the earlier epoch.
    fn must_know_topology(&self) -> Result<(), ReplicaRefusal> {
        if !self.topology.may_acknowledge() {
            // not `Recovering`, because such a replica accepts writes
            return Err(refusal(
                RefusalCode::NotServing,
                "data directory lost; waiting until the other replicas know the new one",
            ));
        }
        Ok(())
    }

    fn must_have_data(&self) -> Result<(), ReplicaRefusal> {
        if self.identity.needs_refill() {
            return Err(refusal(
                RefusalCode::Recovering,
                "recovering: its data was lost and is being copied from other replicas",
            ));
        }
        Ok(())
    }

    fn must_hold(&self, guard: &EpochGuard, partition: PartitionId) -> Result<(), ReplicaRefusal> {
        if guard.topology.is_replica(partition, &self.node_id) {
            return Ok(());
        }
        Err(not_replica(partition))
    }

    /// Runs long reads outside the network threads.
    async fn off_thread<F>(&self, read: F) -> Result<Response, ReplicaRefusal>
    where
        F: FnOnce(&Store) -> Result<Response, StorageError> + Send + 'static,
    {
        match self.store.off_thread(read).await {
            Ok(answer) => Ok(answer?),
            Err(_) => Err(refusal(
                RefusalCode::Storage,
                "reading the store was interrupted",
            )),
        }
    }
}

/// Runs a request in a task of its own, so that it holds its locks until it is stored, even if the caller is gone.
async fn to_its_end(
    request: BoxFuture<'static, Result<Response, ReplicaRefusal>>,
) -> Result<Response, ReplicaRefusal> {
    let interrupted = |_| refusal(RefusalCode::Storage, "the request was interrupted");
    tokio::spawn(request).await.map_err(interrupted)?
}

const SKEWED: &str = "the record is stamped more than a year in the future; set the clock of the node that wrote it, or of this one";

/// Returns the records of `keys` in that order until the page is full, without missing ones. The caller
/// continues after the last key it received.
///
/// A damaged record is omitted as well. The store notes the damage and reports another fingerprint from
/// then on, so that the record never compares as equal.
fn fetch(store: &Store, keys: &[Key]) -> Result<Response, StorageError> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    for key in keys.iter().take(KEYS_MAX) {
        let record = match store.get(key) {
            Err(StorageError::Read { .. }) => None,
            read => read?,
        };
        let Some(record) = record else {
            continue;
        };
        bytes += key.as_str().len() + weight(&record);
        if bytes > PAGE_BYTES_MAX && !entries.is_empty() {
            break;
        }
        entries.push((key.clone(), record));
    }
    Ok(Response::Records { entries })
}

/// Whether an entry fits into one message between nodes.
pub fn fits_frame(key: &Key, record: &Record) -> bool {
    let about = key.as_str().len() + weight(record);
    about <= FRAME_BYTES_MAX / 2 || wire_bytes(record) + FRAME_ROOM <= FRAME_BYTES_MAX as u64
}

/// Approximate size of a record in a frame.
pub fn weight(record: &Record) -> usize {
    let values: usize = record
        .siblings
        .iter()
        .map(|s| {
            64 + s
                .value
                .as_ref()
                .map_or(0, ringmaster_shared::version::Value::len)
        })
        .sum();
    values + 64 * record.clock.0.len()
}

/// Keeps the lowest keys that fit. Later runs find the others, once the keys before them are equal.
fn within_bytes(mut versions: Vec<(Key, u64)>) -> Vec<(Key, u64)> {
    versions.sort_by(|a, b| a.0.cmp(&b.0));
    let mut bytes = 0;
    versions.retain(|(key, _)| {
        bytes += key.as_str().len() + 16;
        bytes <= LEAF_BYTES_MAX
    });
    versions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_versions_of_a_leaf_fit_into_a_frame() {
        let many: Vec<(Key, u64)> = (0..20_000)
            .map(|n| {
                let text = format!("{n:01024}");
                (Key::new(&text).expect("valid"), n)
            })
            .rev()
            .collect();
        let kept = within_bytes(many.clone());
        assert!(kept.len() < many.len() && kept.len() * 1024 <= LEAF_BYTES_MAX);
        assert_eq!(kept[0].1, 0, "the lowest keys come first");
        assert_eq!(within_bytes(many[..10].to_vec()).len(), 10);
    }
}
