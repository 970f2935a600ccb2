//! Range reads: the versions of a prefix, pages of a partition, the keys of a digest leaf.
//!
//! They run on the caller's thread, straight on the table, and are bounded by the caller's limits, so
//! that every page costs about the same.

use std::{collections::BTreeSet, ops::Bound};

use ringmaster_shared::{
    clock::Hlc,
    id::{NodeId, PartitionId},
    key::Key,
};

use super::{
    FingerprintPage, PendingHintPage, ScanPage, StorageError, Store,
    core::{item_key, split_item_key},
    digest::leaf_of,
    hints,
    table::TableError,
};

/// Bytes after which a page of hints ends early.
const HINTS_PAGE_BYTES: u64 = 8 * 1024 * 1024;

impl Store {
    /// The first `limit` keys of a prefix with their fingerprints, tombstones included, partition by partition.
    /// `after` is a key of the first partition.
    pub fn versions(
        &self,
        partitions: &[PartitionId],
        prefix: &str,
        after: Option<&Key>,
        limit: usize,
    ) -> Result<Vec<(Key, u64)>, StorageError> {
        let core = self.core()?;
        let mut found = Vec::new();
        for partition in core.partitions_with(prefix, partitions) {
            let item_prefix = item_key(partition, prefix.as_bytes());
            let from = match after.filter(|_| partition == partitions[0]) {
                Some(key) => Bound::Excluded(item_key(partition, key.as_str().as_bytes())),
                None => Bound::Included(item_prefix.clone()),
            };
            let rows = core.table.records.range(from, &item_prefix);
            for row in rows.take(limit - found.len()) {
                let row = self.read(row)?;
                let (_, key) = self.read(split_item_key(row.key.as_ref()))?;
                found.push((key, row.meta.fingerprint));
            }
            if found.len() == limit {
                break;
            }
        }
        Ok(found)
    }

    /// Records of a partition after a key. A page has at least one record, valid or damaged, unless none is
    /// left. Damaged records are listed separately, and recorded so that they are repaired.
    pub fn scan_sound(
        &self,
        partition: PartitionId,
        after: Option<&Key>,
        max_bytes: usize,
    ) -> Result<ScanPage, StorageError> {
        let core = self.core()?;
        let prefix = partition.to_be_bytes();
        let mut page = ScanPage::default();
        let mut bytes = 0;
        let mut last = None;
        for row in core.table.records.rows(&prefix, after) {
            let row = self.read(row)?;
            if bytes >= max_bytes as u64 && last.is_some() {
                page.next = last;
                break;
            }
            let (_, key) = self.read(split_item_key(row.key.as_ref()))?;
            bytes += row.meta.stored_len + key.as_str().len() as u64;
            match core.table.records.load(row) {
                Ok(Some(record)) => page.entries.push((key.clone(), record)),
                Ok(None) => continue,
                Err(TableError::Damaged(why)) => {
                    core.note_damaged(&key);
                    page.damaged.push((key.clone(), why));
                }
                Err(failed) => return self.read(Err(failed)),
            }
            last = Some(key);
        }
        Ok(page)
    }

    /// Keys of these leaves with their fingerprints, in key order. Reads the heads of the partition
    /// once, for any number of leaves.
    pub fn leaves_versions(
        &self,
        partition: PartitionId,
        leaves: &BTreeSet<u16>,
    ) -> Result<Vec<(Key, u64)>, StorageError> {
        let core = self.core()?;
        let prefix = partition.to_be_bytes();
        let mut found = Vec::new();
        for row in core.table.records.rows(&prefix, None) {
            let row = self.read(row)?;
            let (_, key) = self.read(split_item_key(row.key.as_ref()))?;
            if leaves.contains(&leaf_of(key.hash())) {
                let fingerprint = core.shown_fingerprint(&key, row.meta.fingerprint);
                found.push((key, fingerprint));
            }
        }
        Ok(found)
    }

    /// Tombstones (no sibling has a value) of a partition with timestamps up to `until`, after a key; scans
    /// `rows` records and returns at most `limit`.
    pub fn tombstones(
        &self,
        partition: PartitionId,
        after: Option<&Key>,
        until: Hlc,
        (rows, limit): (usize, usize),
    ) -> Result<FingerprintPage, StorageError> {
        let core = self.core()?;
        let prefix = partition.to_be_bytes();
        let mut page = FingerprintPage::default();
        for (n, row) in core.table.records.rows(&prefix, after).enumerate() {
            let row = self.read(row)?;
            let stop = n + 1 >= rows;
            // the head says whether the winner is a tombstone, the record whether all siblings are
            let is_candidate = !row.meta.presence.has_value() && row.meta.hlc <= until;
            if !is_candidate && !stop {
                continue;
            }
            let (_, key) = self.read(split_item_key(row.key.as_ref()))?;
            if is_candidate {
                let record = match core.table.records.load(row) {
                    // a damaged one is not returned, so it stays
                    Err(TableError::Damaged(_)) => {
                        core.note_damaged(&key);
                        None
                    }
                    loaded => self.read(loaded)?,
                };
                if let Some(record) = record.filter(|r| r.is_deleted() && r.max_hlc() <= until) {
                    page.found.push((key.clone(), record.fingerprint()));
                }
            }
            if stop || page.found.len() >= limit {
                page.next = Some(key);
                break;
            }
        }
        Ok(page)
    }

    /// Hints for a node older than `before`, after a key; scans `rows` hints.
    pub fn hints_before(
        &self,
        target: &NodeId,
        after: Option<&Key>,
        before: Hlc,
        rows: usize,
    ) -> Result<FingerprintPage, StorageError> {
        let core = self.core()?;
        let prefix = hints::item_prefix(target);
        let mut page = FingerprintPage::default();
        for (n, row) in core.table.hints.rows(&prefix, after).enumerate() {
            let row = self.read(row)?;
            let (_, key) = self.read(hints::split_item_key(row.key.as_ref()))?;
            if row.meta.hlc < before {
                page.found.push((key.clone(), row.meta.fingerprint));
            }
            if n + 1 >= rows {
                page.next = Some(key);
                break;
            }
        }
        Ok(page)
    }

    /// Whether a hint for the key is pending, for any node.
    pub fn is_hinted(&self, key: &Key) -> Result<bool, StorageError> {
        let core = self.core()?;
        for target in core.hint_totals.counts().keys() {
            let item = hints::item_key(target, key);
            if self.read(core.table.hints.meta(&item))?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Hints for `target` after a key, in key order: at most `limit`, and fewer if they are large.
    /// Damaged ones are listed separately.
    pub fn hints_after(
        &self,
        target: &NodeId,
        after: Option<&Key>,
        limit: usize,
    ) -> Result<PendingHintPage, StorageError> {
        let start = (target.clone(), after.cloned());
        self.unless_stalled(&start, move |store, (target, after)| {
            store.read_hints(target, after.as_ref(), limit)
        })
    }

    fn read_hints(
        &self,
        target: &NodeId,
        after: Option<&Key>,
        limit: usize,
    ) -> Result<PendingHintPage, StorageError> {
        let core = self.core()?;
        let prefix = hints::item_prefix(target);
        let mut page = PendingHintPage::default();
        let mut bytes = 0;
        for (n, row) in core.table.hints.rows(&prefix, after).enumerate() {
            if n >= limit || bytes >= HINTS_PAGE_BYTES {
                break;
            }
            let row = self.read(row)?;
            bytes += row.meta.stored_len;
            let fingerprint = row.meta.fingerprint;
            let (_, key) = self.read(hints::split_item_key(row.key.as_ref()))?;
            page.last = Some(key.clone());
            match core.table.hints.load(row) {
                Ok(record) => page.found.extend(record.map(|record| (key, record))),
                Err(TableError::Damaged(_)) => {
                    core.note_unreadable();
                    page.damaged.push((key, fingerprint));
                }
                Err(failed) => return self.read(Err(failed)),
            }
        }
        Ok(page)
    }
}
