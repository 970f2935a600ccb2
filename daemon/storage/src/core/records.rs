//! Lookups and writes of single records: through the filter of their partition, and the memtable.

use std::sync::atomic::{AtomicU16, Ordering};

use ringmaster_shared::{
    key::{Key, partition_of_hash},
    version::{Record, RecordVersion},
};

use super::{Core, item_key};
use crate::{
    StoreConfig,
    record::{self, Brief},
    table::{Row, TableError},
};

/// Maximum memory of the memtable, bytes. In sled its records take several times as much, and on a full
/// disk they must fit into the reserve.
pub(super) fn memtable_bytes_max(config: &StoreConfig) -> usize {
    let room = match config.reserve_bytes {
        0 => config.cache_bytes,
        reserve => config.cache_bytes.min(reserve),
    };
    usize::try_from(room / 8).unwrap_or(usize::MAX)
}

/// Remembers roughly which keys were written last, by a part of their hashes. A wrong answer only costs
/// time.
pub(super) struct RecentKeys(Box<[AtomicU16]>);

impl RecentKeys {
    /// For about as many keys as a memtable of this size holds between two checkpoints.
    pub fn new(memtable_bytes: usize) -> Self {
        let slots = 0..=(memtable_bytes / 256).min(u16::MAX.into());
        Self(slots.map(|_| AtomicU16::new(0)).collect())
    }

    fn slot(&self, hash: u64) -> (&AtomicU16, u16) {
        let at = hash as u32 as usize % self.0.len();
        (&self.0[at], (hash >> 32) as u16)
    }

    fn add(&self, hash: u64) {
        let (slot, tag) = self.slot(hash);
        slot.store(tag, Ordering::Relaxed);
    }

    fn contains(&self, hash: u64) -> bool {
        let (slot, tag) = self.slot(hash);
        slot.load(Ordering::Relaxed) == tag
    }
}

impl Core {
    pub fn row(&self, key: &Key) -> Result<Option<Row>, TableError> {
        let hash = key.hash();
        let partition = partition_of_hash(hash, self.partition_count);
        if !self.filters.may_contain(partition, hash) {
            return Ok(None);
        }
        let item = item_key(partition, key.as_str().as_bytes());
        let row = self.table.records.row(&item)?;
        if row.is_none() {
            self.note_miss(&self.filters, partition);
        }
        Ok(row)
    }

    pub fn record(&self, key: &Key) -> Result<Option<Record>, TableError> {
        let row = self.row(key)?;
        row.map_or(Ok(None), |row| self.table.records.load(row))
    }

    pub fn version(&self, key: &Key) -> Result<Option<RecordVersion>, TableError> {
        let row = self.row(key)?;
        row.map_or(Ok(None), |row| self.table.records.version_of(row))
    }

    /// Writes a record straight to sled.
    pub(super) fn put(&self, key: &Key, record: &Record, lsn: u64) -> Result<(), TableError> {
        let item = self.add_to_filters(key);
        let (old, new) = self.table.records.put(&item, record, lsn)?;
        self.count(key, old.as_ref(), Some(&new));
        self.rare_keys.note_stored(key, record, &new);
        self.remove_if_decided(key, &record.clock)
    }

    /// Whether `record` goes to the memtable when it replaces `old`. Otherwise it goes straight to sled.
    pub fn is_for_memtable(&self, key: &Key, record: &Record, old: Option<Brief>) -> bool {
        let hash = key.hash();
        let admitted = match old {
            None => true,
            // the committer has just read the page of a cold key, and a later flush might have to read it again
            Some(old) => old.is_inline && self.recent_keys.contains(hash),
        };
        admitted && record::is_inline(record)
    }

    /// Writes a record in place of `old`, which the committer has read.
    pub(super) fn replace(
        &self,
        key: &Key,
        record: &Record,
        old: Option<Brief>,
        lsn: u64,
    ) -> Result<(), TableError> {
        let records = &self.table.records;
        let is_for_memtable = self.is_for_memtable(key, record, old);
        self.recent_keys.add(key.hash());
        let item = self.add_to_filters(key);
        let new = if is_for_memtable {
            while records.memtable_bytes() > self.memtable_bytes_max {
                // the flusher is behind
                records.flush_some()?;
            }
            records.put_in_memtable(&item, record, lsn)?
        } else {
            records.put(&item, record, lsn)?.1
        };
        self.remove_if_decided(key, &record.clock)?;
        // last, because the entry is applied again if one of its writes finds the disk full
        self.note_change(key, old, Some(Brief::from(&new)));
        self.rare_keys.note_stored(key, record, &new);
        Ok(())
    }
}
