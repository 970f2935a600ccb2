//! The interface of a node's durable key-value engine. Reads are in [`reading`] and [`scan`], hints in
//! [`hinting`], conditional writes in [`proposals`].
//!
//! A commit log is the source of truth ([`commit_log`]); it feeds a table in sled ([`table`]). One
//! thread commits ([`committer`]), another applies synced batches to the table. Readers go straight to
//! the table, so they see only synced data. Its small records reach sled later, through a memtable.
//! [`recovery`] opens the store. The [`journal`]s keep earlier versions of some keys.
//!
//! Versions are data here: the engine merges records, and knows nothing of the meaning of a write, the
//! owners of a partition, or the time.

mod answers;
mod change_buffer;
mod checkpoint;
mod commit_log;
mod committer;
mod compactor;
mod core;
mod damaged;
mod deadlines;
mod digest;
mod dirty;
mod fallback;
mod filter;
mod gc_watermarks;
mod handover;
mod hinting;
mod hints;
mod inventory;
pub mod journal;
mod last_entry;
mod listing;
mod lost_values;
mod own_files;
mod pinned;
mod proposals;
mod rare_keys;
pub mod read_only;
mod reading;
mod record;
mod recovery;
pub mod salvage;
mod scan;
mod sizes;
mod space;
mod stalls;
mod summary;
mod table;
#[cfg(any(test, feature = "test-hooks"))]
mod test_hooks;
mod threads;

#[cfg(test)]
#[path = "../../../tests/fixtures/storage.rs"]
pub mod testing;
#[cfg(test)]
#[path = "../tests/store/mod.rs"]
mod tests;

use std::{
    fs::File,
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use parking_lot::Mutex;
use ringd_base::jobs::Jobs;
use ringmaster_shared::{
    clock::Hlc,
    id::PartitionId,
    key::Key,
    version::{Record, Value},
};
use tokio::sync::{Semaphore, mpsc, oneshot};

use self::{
    commit_log::{
        CommitLog,
        disk::{FileDisk, LogDisk},
    },
    committer::{
        checkpointer::SPARES_MAX,
        request::{Reply, Request, Ticket},
    },
    core::Core,
    journal::{JournalConfig, Journals},
    last_entry::Recorder,
    own_files::Directory,
    read_only::Origin,
    space::guard::Guard,
    table::TableError,
};

pub use self::answers::{
    FingerprintPage, MergeResult, Merged, PendingHintPage, RecoveryReport, ScanPage, StorageError,
    StoreStats,
};
pub use self::change_buffer::{ChangeCursor, Changes};
pub use self::damaged::MAX as DAMAGED_RECORDS_MAX;
pub use self::deadlines::Deadline;
pub use self::digest::BRANCHES;
pub use self::listing::ListQuery;
pub use self::proposals::ProposalPage;
pub use self::recovery::contents::{Closed, Contents, LogEnd};
pub use self::sizes::{SizedKey, Visit};
pub use self::space::guard::{free_bytes, is_full};
pub use self::table::KeptTable;
pub use fallback::Fallback;

#[derive(Debug, Clone)]
pub struct StoreConfig {
    /// Directory of the store, inside the data directory; created if missing.
    pub dir: PathBuf,
    pub partition_count: u16,
    /// Size at which a commit log segment is closed, bytes.
    pub segment_bytes: u64,
    /// sled's page cache, bytes. The memtable takes up to an eighth more, and the filters five sixteenths.
    pub cache_bytes: u64,
    /// Maximum bytes of hints for one node.
    pub hint_bytes_max: u64,
    /// Size of the ballast file, which is released when the disk is almost full.
    pub reserve_bytes: u64,
    /// Below this much free space the store is read-only.
    pub min_free_bytes: u64,
    /// After so long without writes, the store prepares for a quick start after a crash.
    pub quiet: Duration,
    /// Paces the compaction.
    pub jobs: Jobs,
    pub history: JournalConfig,
    /// The log has lost its end, as [`Contents`] shows, and the caller has recorded that. The store then continues with
    /// whatever its table and its log hold.
    pub accepts_lost_end: bool,
}

impl StoreConfig {
    /// Between two checks of the store's files.
    fn check_interval(&self) -> Duration {
        self.quiet / 10
    }
}

/// Requests that may wait for the committer.
const QUEUE_REQUESTS: usize = 4096;
/// Kibibytes of records that may wait for the committer.
const QUEUE_KIB: u32 = 64 * 1024;
/// [`Store::merge_each`] splits longer lists into requests of about this many bytes.
const REQUEST_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Cheap handle of the engine. When the last one is dropped without [`Store::close`], the engine
/// stops as in a crash: everything acknowledged is safe, and replayed at the next start.
#[derive(Clone)]
pub struct Store {
    inner: Arc<Inner>,
}

struct Inner {
    core: Arc<Core>,
    queue: Option<mpsc::Sender<Ticket>>,
    /// Bounds the bytes in the queue, in KiB.
    budget: Arc<Semaphore>,
    closed: AtomicBool,
    guard: Arc<Guard>,
    last_entry: Arc<Recorder>,
    journals: Arc<Journals>,
    threads: Mutex<Vec<thread::JoinHandle<()>>>,
    /// Released last.
    lock: File,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.queue = None; // ends the committer after its current batch
        let threads = self.threads.get_mut();
        for thread in threads.drain(..) {
            // the threads catch their own panics
            let _ = thread.join();
        }
    }
}

/// Approximate size of a record in memory and in the log, bytes.
fn weight(key: &Key, record: &Record) -> usize {
    let values = record.siblings.iter();
    let values: usize = values
        .map(|s| 64 + s.value.as_ref().map_or(0, Value::len))
        .sum();
    key.as_str().len() + values + 32 * record.clock.0.len() + 64
}

impl Store {
    /// Opens, recovers and replays. Blocking; call it off the async threads.
    #[allow(clippy::needless_pass_by_value)] // the callers are done with it
    pub fn open(config: StoreConfig) -> Result<(Self, RecoveryReport), StorageError> {
        Self::open_on(&config, Box::new(FileDisk::new(config.segment_bytes)))
    }

    /// [`Self::open`] with a log on `disk`.
    fn open_on(
        config: &StoreConfig,
        mut disk: Box<dyn LogDisk>,
    ) -> Result<(Self, RecoveryReport), StorageError> {
        let failed = |e: io::Error| StorageError::Open {
            path: config.dir.display().to_string(),
            why: e.to_string(),
        };
        let log_dir = recovery::log_dir(&config.dir);
        // before the recovery writes to it
        let written_ms = commit_log::files::last_written_ms(&log_dir).unwrap_or(0);
        let (recovered, report) = recovery::recover(config, disk.as_mut())?;
        let applied = recovered.log.next_lsn - 1;
        let log = CommitLog::resume(
            &log_dir,
            disk,
            config.segment_bytes,
            SPARES_MAX,
            recovered.log,
        )
        .map_err(failed)?;
        let core = Arc::new(recovered.core);
        core.last_lsn.store(applied, Ordering::Release);
        let guard = Arc::new(recovered.guard);
        let (queue, requests) = mpsc::channel(QUEUE_REQUESTS);
        let last_entry = Arc::new(Recorder::open(&config.dir, applied));
        let journals = Arc::new(Journals::open(
            &config.dir,
            config.history.clone(),
            applied,
            written_ms,
        ));
        let started = threads::start(config, &core, &guard, log, &last_entry, &journals, requests);
        let inner = Inner {
            core,
            queue: Some(queue),
            budget: Arc::new(Semaphore::new(QUEUE_KIB as usize)),
            closed: AtomicBool::new(false),
            guard,
            last_entry,
            journals,
            threads: Mutex::new(started.map_err(failed)?),
            lock: recovered.lock,
        };
        let inner = Arc::new(inner);
        Ok((Self { inner }, report))
    }

    /// The shared state, unless the engine is closing.
    fn core(&self) -> Result<&Core, StorageError> {
        if self.inner.closed.load(Ordering::Acquire) {
            return Err(StorageError::Closed);
        }
        Ok(&self.inner.core)
    }

    /// The error for a request that could not be queued or was not answered.
    fn gone(&self) -> StorageError {
        if self.inner.core.poisoned().is_none() && self.inner.closed.load(Ordering::Acquire) {
            return StorageError::Closed;
        }
        self.inner.core.poison_error()
    }

    /// Queues a request of about `bytes` and waits for its answer.
    async fn ask<T>(
        &self,
        bytes: usize,
        request: impl FnOnce(Reply<T>) -> Request,
    ) -> Result<T, StorageError> {
        if self.inner.core.poisoned().is_some() {
            return Err(self.inner.core.poison_error());
        }
        let kib = u32::try_from(bytes / 1024 + 1).unwrap_or(QUEUE_KIB);
        let budget = Arc::clone(&self.inner.budget);
        let permit = budget.acquire_many_owned(kib.min(QUEUE_KIB)).await;
        let permit = permit.map_err(|_| self.gone())?;
        let (reply, answer) = oneshot::channel();
        let ticket = Ticket {
            request: request(reply),
            bytes,
            permit,
        };
        let queue = self.inner.queue.as_ref().ok_or(StorageError::Closed)?;
        queue.send(ticket).await.map_err(|_| self.gone())?;
        let answer = answer.await.map_err(|_| self.gone())?;
        answer.inspect_err(|error| {
            if matches!(error, StorageError::Read { .. }) {
                self.inner.core.note_unreadable();
            }
        })
    }

    /// Converts the result of a table read, and records damage.
    fn read<T>(&self, found: Result<T, TableError>) -> Result<T, StorageError> {
        found.map_err(|error| {
            if let TableError::Damaged(_) = error {
                self.inner.core.note_unreadable();
            }
            StorageError::Read {
                what: "the table".to_owned(),
                why: error.why().to_owned(),
            }
        })
    }

    /// [`Self::merge_issued`] that is never stale.
    pub async fn merge(&self, key: Key, incoming: Record) -> Result<bool, StorageError> {
        self.merge_issued(key, incoming, Hlc(u64::MAX)).await
    }

    /// Merges `incoming` into the stored record and syncs the result. `true`: the record changed.
    /// `issued` is when the sender began, before it read what it sends. Fails with
    /// [`StorageError::Stale`] if that is not after the partition's tombstone GC watermark.
    pub async fn merge_issued(
        &self,
        key: Key,
        incoming: Record,
        issued: Hlc,
    ) -> Result<bool, StorageError> {
        let mut results = self.merge_each(vec![(key, incoming)], issued).await;
        results.pop().unwrap_or_else(|| Err(self.gone()))
    }

    /// [`Self::merge_issued`] for many entries with one sync (a few, beyond some megabytes). Returns a
    /// result for each entry, in their order. With `issued` 0, the oldest sibling of each record counts.
    ///
    /// A read-only store accepts entries that change nothing: reads must be able to confirm what is
    /// stored on a full disk. [`read_only`] says which others it accepts from a coordinator.
    pub async fn merge_each(&self, entries: Vec<(Key, Record)>, issued: Hlc) -> Vec<MergeResult> {
        self.merge_from(Origin::Coordinator, entries, issued).await
    }

    async fn merge_from(
        &self,
        origin: Origin,
        mut entries: Vec<(Key, Record)>,
        issued: Hlc,
    ) -> Vec<MergeResult> {
        let mut results = Vec::new();
        while !entries.is_empty() {
            let (mut count, mut bytes) = (0, 0);
            while bytes < REQUEST_BYTES_MAX
                && let Some((key, record)) = entries.get(count)
            {
                bytes += weight(key, record);
                count += 1;
            }
            let rest = entries.split_off(count);
            let part = std::mem::replace(&mut entries, rest);
            match self.merge_part(origin, part, bytes, issued).await {
                Ok(part) if results.is_empty() => results = part,
                Ok(part) => results.extend(part),
                Err(error) => results.resize(results.len() + count, Err(error)),
            }
        }
        results
    }

    async fn merge_part(
        &self,
        origin: Origin,
        entries: Vec<(Key, Record)>,
        bytes: usize,
        issued: Hlc,
    ) -> Result<Vec<MergeResult>, StorageError> {
        let core = self.core()?;
        let request = |reply| Request::Merge {
            origin,
            entries,
            issued,
            reply,
        };
        let results = self.ask(bytes, request).await?;
        let is_unreadable = |result: &MergeResult| matches!(result, Err(StorageError::Read { .. }));
        if results.iter().any(is_unreadable) {
            core.note_unreadable();
        }
        Ok(results)
    }

    /// [`Self::merge_each`] for repair, with one result for all: stale entries are counted, and any other refused
    /// entry fails the call. After an error any part of the entries may have been stored.
    pub async fn merge_many_issued(
        &self,
        entries: Vec<(Key, Record)>,
        issued: Hlc,
    ) -> Result<Merged, StorageError> {
        self.core()?;
        let mut all = Merged::default();
        let mut unreadable = None;
        for result in self.merge_from(Origin::Repair, entries, issued).await {
            match result {
                Ok(changed) => all.changed += usize::from(changed),
                Err(StorageError::Stale { .. }) => all.stale += 1,
                // an error of the whole store matters more
                Err(error @ StorageError::Read { .. }) => drop(unreadable.get_or_insert(error)),
                Err(error) => return Err(error),
            }
        }
        unreadable.map_or(Ok(all), Err)
    }

    /// The tombstone GC watermark of a partition: writes issued at or before it are refused. Lock-free.
    pub fn gc_watermark(&self, partition: PartitionId) -> Hlc {
        self.inner.core.watermarks.get(partition)
    }

    /// The highest tombstone GC watermark of all partitions.
    pub fn highest_gc_watermark(&self) -> Hlc {
        self.inner.core.watermarks.highest()
    }

    /// Raises tombstone GC watermarks, durably. They never decrease.
    pub async fn raise_gc_watermarks(
        &self,
        watermarks: Vec<(PartitionId, Hlc)>,
    ) -> Result<(), StorageError> {
        self.core()?;
        let bytes = watermarks.len() * 16;
        self.ask(bytes, |reply| Request::RaiseGcWatermarks {
            watermarks,
            reply,
        })
        .await
    }

    /// Waits until the small writes that are queued already are applied.
    pub async fn catch_up(&self) -> Result<(), StorageError> {
        self.raise_gc_watermarks(Vec::new()).await
    }

    /// Removes those of these records whose fingerprint is unchanged, and raises the partition's
    /// tombstone GC watermark, in one durable step.
    pub async fn forget_tombstones(
        &self,
        partition: PartitionId,
        keys: Vec<(Key, u64)>,
        watermark: Hlc,
    ) -> Result<(), StorageError> {
        self.core()?;
        let bytes = keys.iter().map(|(key, _)| key.as_str().len() + 32).sum();
        self.ask(bytes, |reply| Request::Forget {
            partition,
            keys,
            watermark,
            reply,
        })
        .await
    }

    /// Deletes a partition that this node no longer holds, in steps between other writes. Records
    /// merged into it before the end may be deleted too.
    pub async fn drop_partition(&self, partition: PartitionId) -> Result<(), StorageError> {
        self.core()?;
        self.ask(0, |reply| Request::DropPartition { partition, reply })
            .await
    }

    pub fn stats(&self) -> StoreStats {
        let mut stats = self.inner.core.stats();
        stats.journals = self.inner.journals.stats();
        stats.read_only = self.inner.guard.reason();
        stats.stuck = self.why_stuck();
        stats.disk_free_bytes = self.inner.guard.free();
        stats.transfer_room_bytes = self.inner.guard.transfer_room(stats.data_bytes);
        stats
    }

    pub fn journals(&self) -> &Arc<Journals> {
        &self.inner.journals
    }

    /// The last entry of the log that is on disk. It never decreases, also across restarts.
    pub fn last_lsn(&self) -> u64 {
        self.inner.core.last_lsn.load(Ordering::Acquire)
    }

    /// Why the store is read-only, if it is.
    pub fn read_only(&self) -> Option<String> {
        self.inner.guard.reason()
    }

    /// [`Self::read_only`] without the reason. Lock-free.
    pub fn is_read_only(&self) -> bool {
        self.inner.guard.is_read_only()
    }

    /// Whether there is space for deletes while the store is read-only. Lock-free.
    pub fn takes_deletes(&self) -> bool {
        self.inner.guard.takes_deletes()
    }

    /// How often the store became read-only since it was opened.
    pub fn times_read_only(&self) -> u64 {
        self.inner.guard.times_read_only()
    }

    /// Whether its whole directory was deleted, moved or replaced since it was opened.
    pub fn has_lost_directory(&self) -> bool {
        self.inner.core.has_lost_directory()
    }

    /// Why the engine stopped, if it did.
    pub fn poisoned(&self) -> Option<String> {
        self.inner.core.poisoned().map(str::to_owned)
    }

    /// Marks the store as in use: from then on an empty one has had no writes, rather than lost them.
    /// Call it once the node has recorded whether data was lost. Blocking.
    pub fn mark_in_use(&self, id: &str) -> Result<(), StorageError> {
        let dir = &self.inner.core.dir;
        recovery::mark(dir, id).map_err(|e| StorageError::Open {
            path: dir.display().to_string(),
            why: e.to_string(),
        })?;
        self.inner.last_entry.set_store(id);
        Ok(())
    }

    /// The ID from [`Self::mark_in_use`], if there is one.
    pub fn marked_id(dir: &std::path::Path) -> Option<String> {
        recovery::marked_id(dir)
    }

    /// Sets the data of a store aside that is not open, so that the next one starts empty. Returns where
    /// it is. Blocking.
    pub fn set_aside(dir: &std::path::Path) -> Result<std::path::PathBuf, StorageError> {
        recovery::set_aside::set_all_aside(dir)
    }

    /// Records that no replica could restore the data that this store has lost. Returns the store that it has set
    /// aside last, if any. The statistics name that until the operator removes it. Blocking.
    pub fn mark_only_copy(&self) -> Option<PathBuf> {
        recovery::set_aside::mark_only_copy(&self.inner.core.dir)
    }

    /// See [`Fallback::of`]. Blocking.
    pub fn fallback(&self) -> Option<Fallback> {
        Fallback::of(&self.inner.core.dir)
    }

    /// For a node that has recovered. The files stay. Blocking.
    pub fn discard_fallback(&self) -> std::io::Result<()> {
        Fallback::unmark_all(&self.inner.core.dir)
    }

    /// Deletes the data of a store that is not open. Foreign files and what was set aside stay. Blocking.
    pub fn wipe(dir: &std::path::Path) -> io::Result<()> {
        Directory::Store.wipe(dir)
    }

    /// Fails if this process lacks the rights to open the store in `dir`. Changes nothing. Blocking.
    pub fn check_permissions(dir: &std::path::Path) -> Result<(), StorageError> {
        let checked = Directory::Store.check_permissions(dir);
        checked.map_err(|e| StorageError::Open {
            path: dir.display().to_string(),
            why: e.to_string(),
        })
    }

    /// Releases the ballast of the store in `dir` if the disk has less than `reserve_bytes` free, so
    /// that a node can start on a full disk. Blocking.
    pub fn make_room(dir: &std::path::Path, reserve_bytes: u64) {
        space::guard::make_room(dir, reserve_bytes);
    }

    /// Keeps the table open after the store is dropped.
    pub fn keep_table(&self) -> KeptTable {
        self.inner.core.table.db.keep()
    }

    /// Makes a checkpoint and stops. Later calls fail with [`StorageError::Closed`].
    pub async fn close(&self) -> Result<(), StorageError> {
        if self.inner.closed.swap(true, Ordering::AcqRel) {
            return Ok(());
        }
        self.inner.core.changes.close();
        self.ask(0, |reply| Request::Close { reply }).await
    }
}
