//! The state shared by the committer and the readers: the table, and digests and counters in memory.
//!
//! **Invariant.** Entries are applied to the table only after they are synced in the commit log, so
//! readers of the table see only durable data. Only the committer and its applier (and recovery, before
//! they start) change what the table holds; a flush only moves records from the memtable to sled.

pub(super) mod counting;
pub(super) mod filtering;
mod hidden;
mod records;
mod size;
mod sync_times;

use std::{
    io,
    path::PathBuf,
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
};

use ringd_base::durable::runs_tasks;
use ringmaster_shared::{
    clock::Hlc,
    id::PartitionId,
    key::{Key, partition_of_hash},
    version::Record,
};

use super::{
    StorageError, StoreConfig, StoreStats,
    change_buffer::ChangeBuffer,
    commit_log::LogOp,
    committer::flusher::Signal,
    damaged::Damaged,
    deadlines::Deadlines,
    digest::Digests,
    dirty::{self, Dirty},
    filter::Filters,
    gc_watermarks::{self, GcWatermarks},
    hints::{self, HintTotals},
    pinned::Pinned,
    proposals::Proposals,
    rare_keys::RareKeys,
    record::{Brief, Meta},
    stalls::Stalls,
    summary::{self, Summary},
    table::{Table, TableError},
};
use records::RecentKeys;
use size::SizeCache;
use sync_times::SyncTimes;

const PARTITION_BYTES: usize = 2;

pub(super) struct Core {
    /// Directory of the store.
    pub dir: PathBuf,
    pinned_dir: Pinned,
    pub table: Table,
    pub memtable_bytes_max: usize,
    recent_keys: RecentKeys,
    /// Of the keys.
    pub filters: Filters,
    /// Of the outer folders of the keys.
    pub folder_filters: Filters,
    pub flusher: Signal,
    pub changes: ChangeBuffer,
    pub deadlines: Deadlines,
    pub rare_keys: RareKeys,
    pub digests: Digests,
    pub hint_totals: HintTotals,
    pub watermarks: GcWatermarks,
    pub dirty: Dirty,
    pub proposals: Proposals,
    pub partition_count: u16,
    pub hint_bytes_max: u64,
    pub log_syncs: AtomicU64,
    pub sync_times: SyncTimes,
    pub stalls: Stalls,
    /// The last synced entry of the log.
    pub last_lsn: AtomicU64,
    pub log_records: AtomicU64,
    pub log_bytes: AtomicU64,
    /// Keys with a value, by partition.
    keys_in: Vec<AtomicU64>,
    hidden: Vec<hidden::HiddenKeys>,
    /// Records with a deadline, by partition.
    expiring_in: Vec<AtomicU64>,
    tombstones: AtomicU64,
    /// Tombstones by partition, so that GC can skip partitions without any.
    tombstones_in: Vec<AtomicU32>,
    /// Tombstones removed by GC since the start.
    forgotten: AtomicU64,
    poison: OnceLock<String>,
    /// A read of the table has failed, so no summary may be written.
    unreadable: AtomicBool,
    pub damaged: Damaged,
    /// The failed read has been reported.
    reported_unreadable: AtomicBool,
    size: SizeCache,
}

/// `partition u16 BE, key`: one partition is one range, in key order.
pub(super) fn item_key(partition: PartitionId, key: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(PARTITION_BYTES + key.len());
    bytes.extend_from_slice(&partition.to_be_bytes());
    bytes.extend_from_slice(key);
    bytes
}

/// The key in an item key, as bytes.
pub(super) fn key_part(item: &[u8]) -> &[u8] {
    item.get(PARTITION_BYTES..).unwrap_or_default()
}

pub(super) fn split_item_key(item: &[u8]) -> Result<(PartitionId, Key), TableError> {
    let partition = item.first_chunk().map(|b| PartitionId::from_be_bytes(*b));
    let key = std::str::from_utf8(key_part(item)).ok();
    partition
        .zip(key.and_then(|k| Key::new(k).ok()))
        .ok_or_else(|| TableError::Damaged("a stored key is invalid".to_owned()))
}

impl Core {
    pub fn new(table: Table, config: &StoreConfig) -> io::Result<Self> {
        let partition_count = config.partition_count;
        let memtable_bytes_max = records::memtable_bytes_max(config);
        Ok(Self {
            dir: config.dir.clone(),
            pinned_dir: Pinned::open(&config.dir)?,
            table,
            memtable_bytes_max,
            recent_keys: RecentKeys::new(memtable_bytes_max),
            filters: Filters::new(partition_count, config.cache_bytes / 4),
            folder_filters: Filters::new(partition_count, config.cache_bytes / 16),
            flusher: Signal::default(),
            changes: ChangeBuffer::new(),
            deadlines: Deadlines::new(partition_count, config.cache_bytes / 4),
            rare_keys: RareKeys::new(partition_count),
            digests: Digests::new(partition_count),
            hint_totals: HintTotals::default(),
            watermarks: GcWatermarks::new(partition_count),
            dirty: Dirty::default(),
            proposals: Proposals::default(),
            partition_count,
            hint_bytes_max: config.hint_bytes_max,
            log_syncs: AtomicU64::new(0),
            sync_times: SyncTimes::default(),
            stalls: Stalls::new(),
            last_lsn: AtomicU64::new(0),
            log_records: AtomicU64::new(0),
            log_bytes: AtomicU64::new(0),
            keys_in: (0..partition_count).map(|_| AtomicU64::new(0)).collect(),
            hidden: (0..partition_count)
                .map(|_| hidden::HiddenKeys::default())
                .collect(),
            expiring_in: (0..partition_count).map(|_| AtomicU64::new(0)).collect(),
            tombstones: AtomicU64::new(0),
            tombstones_in: (0..partition_count).map(|_| AtomicU32::new(0)).collect(),
            forgotten: AtomicU64::new(0),
            poison: OnceLock::new(),
            unreadable: AtomicBool::new(false),
            damaged: Damaged::default(),
            reported_unreadable: AtomicBool::new(false),
            size: SizeCache::default(),
        })
    }

    /// Whether the whole directory was deleted, moved or replaced. The store then restores no file at its path.
    pub fn has_lost_directory(&self) -> bool {
        self.pinned_dir.is_lost(0)
    }

    /// Records a failed read of the table. The next start has to scan it.
    pub fn note_unreadable(&self) {
        if !self.unreadable.swap(true, Ordering::AcqRel) {
            // without a sync, because a request may have found the damage; the next checkpoint makes it durable
            let path = summary::path(&self.dir);
            let remove = move || drop(std::fs::remove_file(path));
            if runs_tasks() {
                tokio::task::spawn_blocking(remove);
            } else {
                remove();
            }
        }
    }

    pub fn remove_summary(&self) {
        if let Err(e) = summary::remove(&self.dir) {
            tracing::warn!("cannot remove the store summary: {e}; delete it before the next start");
        }
    }

    /// Marks the record of this key as damaged. If its head is valid, the digests show another
    /// fingerprint until it is replaced, so that anti-entropy repairs it.
    pub fn note_damaged(&self, key: &Key) {
        self.note_unreadable();
        let item = self.record_item(key);
        // it may have been replaced since
        let still = matches!(self.table.records.get(&item), Err(TableError::Damaged(_)));
        let head = self.table.records.meta(&item).ok().flatten();
        if let Some(head) = head.filter(|_| still)
            && self.damaged.note(key, head.fingerprint)
        {
            let shown = Damaged::shown(head.fingerprint);
            self.update_digest(key, Some(head.fingerprint), Some(shown));
        }
    }

    /// Whether `incoming` may replace the key's record, which cannot be read.
    ///
    /// It may if it is the same record, by the fingerprint in the head. It also may if the record is
    /// damaged and `incoming` dominates the version vector in its head. Then merging both would keep no
    /// sibling that `incoming` lacks: a record's vector covers all its siblings, and a sibling that is
    /// covered but absent was superseded. Merging could only keep fewer: siblings that the damaged
    /// record alone knew to be superseded may reappear.
    pub fn may_replace_damaged(&self, key: &Key, incoming: &Record) -> Option<Brief> {
        let item = self.record_item(key);
        let head = self.table.records.meta(&item).ok().flatten()?;
        let version = || self.table.records.version(&item).ok().flatten();
        let may = head.fingerprint == incoming.fingerprint()
            || (self.damaged.is(key, head.fingerprint)
                && version().is_some_and(|stored| incoming.clock.dominates(&stored.clock)));
        may.then(|| Brief::from(&head))
    }

    /// Clears the damage mark of this key: its record was read and is valid.
    pub fn note_sound(&self, key: &Key) {
        if let Some(fingerprint) = self.damaged.forget(key) {
            let shown = Damaged::shown(fingerprint);
            self.update_digest(key, Some(shown), Some(fingerprint));
        }
    }

    /// The fingerprint that other nodes see for the stored record.
    pub fn shown_fingerprint(&self, key: &Key, stored: u64) -> u64 {
        if self.damaged.is(key, stored) {
            Damaged::shown(stored)
        } else {
            stored
        }
    }

    fn update_digest(&self, key: &Key, old: Option<u64>, new: Option<u64>) {
        let hash = key.hash();
        let partition = key.partition(self.partition_count);
        self.digests.change(partition, hash, old, new);
    }

    /// Records a failed read that is about to be reported; `true` the first time.
    pub fn tell_unreadable(&self) -> bool {
        self.note_unreadable();
        !self.reported_unreadable.swap(true, Ordering::Relaxed)
    }

    pub fn is_unreadable(&self) -> bool {
        self.unreadable.load(Ordering::Acquire)
    }

    pub fn record_item(&self, key: &Key) -> Vec<u8> {
        item_key(key.partition(self.partition_count), key.as_str().as_bytes())
    }

    /// Applies a synced log entry to the table, the digests and the counters.
    pub fn apply(&self, op: &LogOp, lsn: u64) -> Result<(), TableError> {
        match op {
            LogOp::Put { key, record } => self.put(key, record, lsn)?,
            LogOp::Replace { key, record, old } => self.replace(key, record, *old, lsn)?,
            LogOp::Propose { key, proposal } => self.apply_proposal(key, proposal, lsn)?,
            LogOp::Drop { partition, through } => {
                for row in self.table.records.rows(&partition.to_be_bytes(), None) {
                    let item = row?.key;
                    if key_part(item.as_ref()) > through.as_str().as_bytes() {
                        break;
                    }
                    let old = self.table.records.remove(item.as_ref())?;
                    let (_, key) = split_item_key(item.as_ref())?;
                    self.count(&key, old.as_ref(), None);
                }
                self.drop_proposals(*partition, through)?;
            }
            LogOp::HintPut {
                target,
                key,
                record,
            } => {
                let item = hints::item_key(target, key);
                let (old, new) = self.table.hints.put(&item, record, lsn)?;
                self.hint_totals
                    .change(target, old.map(|o| o.stored_len), Some(new.stored_len));
            }
            LogOp::HintRemove { target, key } => {
                let old = self.table.hints.remove(&hints::item_key(target, key))?;
                self.hint_totals
                    .change(target, old.map(|o| o.stored_len), None);
            }
            LogOp::Forget {
                partition,
                keys,
                watermark,
                ..
            } => {
                for key in keys {
                    let old = self.table.records.remove(&self.record_item(key))?;
                    self.count(key, old.as_ref(), None);
                    self.forgotten.fetch_add(1, Ordering::Relaxed);
                }
                self.keep_watermark(*partition, *watermark)?;
            }
            LogOp::RaiseGcWatermark {
                partition,
                watermark,
            } => {
                self.keep_watermark(*partition, *watermark)?;
            }
            LogOp::MarkDirty { target, partition } => {
                self.table.notes.set(&dirty::note(target, *partition), 1)?;
                self.dirty.set(target, *partition, true);
            }
            LogOp::ClearDirty { target, partition } => {
                self.table.notes.remove(&dirty::note(target, *partition))?;
                self.dirty.set(target, *partition, false);
            }
        }
        Ok(())
    }

    fn keep_watermark(&self, partition: PartitionId, watermark: Hlc) -> Result<(), TableError> {
        self.watermarks.keep(partition, watermark);
        // a lower one may be replayed, or follow in the same batch
        let highest = self.watermarks.kept(partition);
        self.table
            .notes
            .set(&gc_watermarks::note(partition), highest.0)
    }

    /// The keys with a value in each partition.
    pub fn keys_in(&self) -> impl Iterator<Item = u64> {
        self.keys_in.iter().map(|n| n.load(Ordering::Relaxed))
    }

    pub fn expiring_in(&self, partition: PartitionId) -> u64 {
        let count = self.expiring_in.get(usize::from(partition));
        count.map_or(0, |n| n.load(Ordering::Relaxed))
    }

    /// Upper bound of the tombstones in a partition.
    pub fn tombstones_in(&self, partition: PartitionId) -> u32 {
        let count = self.tombstones_in.get(usize::from(partition));
        count.map_or(0, |n| n.load(Ordering::Relaxed))
    }

    /// [`Self::apply`] for an entry that the table may already contain, or be ahead of: records are
    /// merged. A record with a valid head but a damaged body is replaced, because the log has all of it.
    /// A damaged head ends the replay, and recovery treats the table as damaged. A body in a file is
    /// rewritten even if it is unchanged: see `table/files.rs`.
    pub fn replay(&self, op: LogOp, lsn: u64) -> Result<(), TableError> {
        let (key, mut record) = match op {
            LogOp::Put { key, record } | LogOp::Replace { key, record, .. } => (key, record),
            other => return self.apply(&other, lsn),
        };
        let (item, records) = (self.record_item(&key), &self.table.records);
        match records.get(&item) {
            Ok(Some(current)) => {
                let merged = current.merge(&record);
                if merged == current && !records.is_in_file(&item)? {
                    // the summary lacks it
                    if let Some(meta) = records.meta(&item)? {
                        self.rare_keys.note_stored(&key, &merged, &meta);
                    }
                    return self.remove_if_decided(&key, &merged.clock);
                }
                record = merged;
            }
            Ok(None) | Err(TableError::Damaged(_)) => {}
            Err(failed) => return Err(failed),
        }
        self.put(&key, &record, lsn)
    }

    fn count(&self, key: &Key, old: Option<&Meta>, new: Option<&Meta>) {
        self.note_change(key, old.map(Brief::from), new.map(Brief::from));
        if new.is_none() {
            self.rare_keys.note_removed(key);
        }
    }

    /// The table has changed the record of a key.
    fn note_change(&self, key: &Key, old: Option<Brief>, new: Option<Brief>) {
        // the old record, perhaps damaged, is replaced
        self.note_sound(key);
        self.tally(key.hash(), old, new);
        self.note_if_hidden(key, new);
        let deadline = |brief: Option<Brief>| brief.and_then(Brief::deadline);
        self.deadlines.change(key, deadline(old), deadline(new));
    }

    /// Updates digests and counters: a record changed from `old` to `new`.
    fn tally(&self, key_hash: u64, old: Option<Brief>, new: Option<Brief>) {
        let partition = partition_of_hash(key_hash, self.partition_count);
        let fingerprint = |brief: Option<Brief>| brief.map(|b| b.fingerprint);
        self.digests
            .change(partition, key_hash, fingerprint(old), fingerprint(new));
        for (brief, by) in [(old, u64::MAX), (new, 1)] {
            // adding u64::MAX subtracts one
            if brief.and_then(Brief::deadline).is_some() {
                self.expiring_in[usize::from(partition)].fetch_add(by, Ordering::Relaxed);
            }
            let counter = match brief {
                Some(brief) if brief.is_present() => &self.keys_in[usize::from(partition)],
                Some(_) => {
                    if let Some(count) = self.tombstones_in.get(usize::from(partition)) {
                        count.fetch_add(by as u32, Ordering::Relaxed);
                    }
                    &self.tombstones
                }
                None => continue,
            };
            counter.fetch_add(by, Ordering::Relaxed);
        }
    }

    /// The digests and counters, to be stored for the next start.
    pub fn summary(&self, lsn: u64) -> Summary {
        Summary {
            lsn,
            boot: summary::boot(),
            partition_count: self.partition_count,
            keys_in: self.keys_in().collect(),
            expiring_in: (0..self.partition_count)
                .map(|p| self.expiring_in(p))
                .collect(),
            tombstones: self.tombstones.load(Ordering::Relaxed),
            tombstones_in: (0..self.partition_count)
                .map(|p| self.tombstones_in(p))
                .collect(),
            leaves: self.digests.all(),
            hints: self.hint_totals.all(),
            rare_keys: self.rare_keys.all(),
        }
    }

    /// Stops the engine for good; the first reason is kept.
    pub fn poison(&self, why: &str) -> StorageError {
        if self.poison.set(why.to_owned()).is_ok() {
            tracing::error!("storage stopped, nothing more is written: {why}");
        }
        self.poison_error()
    }

    pub fn poisoned(&self) -> Option<&str> {
        self.poison.get().map(String::as_str)
    }

    /// The error of a poisoned engine, also for waiters the committer could not answer.
    pub fn poison_error(&self) -> StorageError {
        let why = self
            .poisoned()
            .unwrap_or("its thread ended without an answer");
        StorageError::Poisoned(why.to_owned())
    }

    /// Updates the sizes in [`Self::stats`]. Blocking.
    pub fn measure_size(&self) {
        self.size.measure(&self.dir, &self.table);
    }

    /// It does no I/O.
    pub fn stats(&self) -> StoreStats {
        let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let size = self.size.get();
        StoreStats {
            keys: self.visible_keys_in().fold(0, u64::wrapping_add),
            expiring_keys: (self.expiring_in.iter().map(get).fold(0, u64::wrapping_add))
                .saturating_sub(self.expiring_hidden_keys()),
            open_proposals: self.proposals.count() as u64,
            tombstones: get(&self.tombstones),
            tombstones_forgotten: get(&self.forgotten),
            data_bytes: get(&self.log_bytes) + size.table,
            bytes_on_disk: size.taken,
            only_copy: size.only_copy,
            cache_bytes: self.table.cache_bytes(),
            log_syncs: get(&self.log_syncs),
            log_sync_us: self.sync_times.total_us(),
            recent_sync_us: self.sync_times.recent_us(),
            write_wait: self.stalls.write_wait(),
            log_records: get(&self.log_records),
            // the disk fields come from the guard
            ..StoreStats::default()
        }
    }
}
