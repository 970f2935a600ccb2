//! The result types of the engine.

use std::{path::PathBuf, time::Duration};

use ringmaster_shared::{api::versions::JournalStatus, clock::Hlc, key::Key, version::Record};
use thiserror::Error;

#[cfg(doc)]
use super::Store;

#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum StorageError {
    /// A write or sync failed earlier; nothing more is accepted.
    #[error("the storage engine stopped: {0}")]
    Poisoned(String),
    #[error("the storage engine is closing")]
    Closed,
    /// The disk is nearly full: no value is stored until space is freed.
    #[error("read-only: {0}")]
    ReadOnly(String),
    /// Issued at or before the partition's tombstone GC watermark: it could resurrect deleted keys.
    #[error("issued before the tombstone GC watermark of its partition")]
    Stale { watermark: Hlc },
    #[error("a read is waiting for a stalled write; check the disk")]
    Stalled,
    #[error("cannot read {what}: {why}")]
    Read { what: String, why: String },
    #[error("cannot open the store in {path}: {why}")]
    Open { path: String, why: String },
}

/// What opening found.
#[derive(Debug, Clone, Default)]
pub struct RecoveryReport {
    /// Commit log entries replayed.
    pub replayed: u64,
    /// The whole table was scanned to rebuild digests and counters; not needed with a valid summary.
    pub counted: bool,
    /// Bytes truncated from a torn log tail.
    pub torn_bytes: u64,
    /// Unfinished snapshots and damaged files that were set aside.
    pub set_aside: Vec<String>,
    /// The table had later entries than the log, so the log has lost its end.
    pub was_table_ahead: bool,
    /// The old data was unusable: the store is empty, needs a new actor and must be re-replicated.
    pub lost_data: bool,
    /// Nothing was ever written here and [`Store::mark_in_use`] was never called: a first start,
    /// a wiped directory, or a crash right after `lost_data` was reported. If the node had a store
    /// before, its data is lost.
    pub empty: bool,
}

/// Statistics for status, metrics and gossip.
#[derive(Debug, Clone, Default)]
pub struct StoreStats {
    pub journals: Vec<JournalStatus>,
    pub keys: u64,
    /// Keys with a value that has a deadline.
    pub expiring_keys: u64,
    /// Conditional writes that this replica has accepted, and whose outcome it does not know yet.
    pub open_proposals: u64,
    pub tombstones: u64,
    /// Tombstones removed by GC since the start.
    pub tombstones_forgotten: u64,
    /// Bytes of log and table.
    pub data_bytes: u64,
    /// Disk space that the store takes, with spare segments and the ballast.
    pub bytes_on_disk: u64,
    /// See [`Store::mark_only_copy`].
    pub only_copy: Option<PathBuf>,
    /// The limit of the table's page cache.
    pub cache_bytes: u64,
    /// Syncs of the commit log so far.
    pub log_syncs: u64,
    /// Their total time, microseconds.
    pub log_sync_us: u64,
    /// The mean of the latest ones; `None` if there were none in the last seconds.
    pub recent_sync_us: Option<u32>,
    /// How long the current write has waited for the disk.
    pub write_wait: Duration,
    /// Entries appended so far.
    pub log_records: u64,
    /// Why the store is read-only, if it is.
    pub read_only: Option<String>,
    /// See [`Store::why_stuck`].
    pub stuck: Option<String>,
    /// Free bytes on the file system of the store; `None` if unknown.
    pub disk_free_bytes: Option<u64>,
    /// What a transfer may still add without making the store read-only; `None` if unknown.
    pub transfer_room_bytes: Option<u64>,
}

/// The result of merging one record. `true`: the stored one changed.
pub type MergeResult = Result<bool, StorageError>;

/// The result of merging many records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Merged {
    pub changed: usize,
    /// Refused, because they were issued at or before the tombstone GC watermark of their partition.
    pub stale: usize,
}

/// Keys and fingerprints of some tombstones of a partition, or of some hints for one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FingerprintPage {
    pub found: Vec<(Key, u64)>,
    /// Continue after this key; `None` at the end.
    pub next: Option<Key>,
}

/// Pending hints for one node.
#[derive(Debug, Clone, Default)]
pub struct PendingHintPage {
    pub found: Vec<(Key, Record)>,
    /// Damaged hints: keys and expected fingerprints.
    pub damaged: Vec<(Key, u64)>,
    /// Continue after this key; `None` if there were no hints.
    pub last: Option<Key>,
}

/// A page of a partition.
#[derive(Debug, Clone, Default)]
pub struct ScanPage {
    pub entries: Vec<(Key, Record)>,
    /// Keys whose records are damaged, and why each could not be read.
    pub damaged: Vec<(Key, String)>,
    /// Continue after this key; `None` at the end.
    pub next: Option<Key>,
}
