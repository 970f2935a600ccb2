//! Reads of records, pages and digests. They run on the caller's thread, straight on the table, and see
//! only synced data. Request threads may call only those that handle [stalls](crate::stalls).

use ringmaster_shared::{
    id::PartitionId,
    key::Key,
    version::{Record, RecordVersion, Value},
};

use super::{BRANCHES, ScanPage, StorageError, Store, damaged, table::TableError};

/// After a scan has met damage, it searches at most this many bytes of valid records for more. Missing
/// bodies cost next to nothing.
const DAMAGE_SEARCH_BYTES: usize = 64 * 1024 * 1024;
/// It also stops after this many damaged records, because more are not recorded.
const DAMAGE_SEARCH_RECORDS: usize = damaged::MAX;
const DAMAGE_SEARCH_PAGE_BYTES: usize = 1024 * 1024;

/// Approximate bytes read for a record.
fn size(record: &Record) -> usize {
    let values = record.siblings.iter().filter_map(|s| s.value.as_ref());
    values.map(Value::len).sum::<usize>() + 128
}

impl Store {
    /// The keys with a value in each partition, without hidden ones. No lock.
    pub fn keys_by_partition(&self) -> Vec<u64> {
        self.inner.core.visible_keys_in().collect()
    }

    /// Upper bound of the tombstones in a partition. No lock.
    pub fn tombstones_in(&self, partition: PartitionId) -> u32 {
        self.inner.core.tombstones_in(partition)
    }

    /// Records a failed read that the caller is about to report; `true` the first time. After any failed
    /// read the next start scans the whole table, even after a clean close.
    pub fn scan_at_next_start(&self) -> bool {
        self.inner.core.tell_unreadable()
    }

    /// Number of known damaged records, to be repaired from replicas.
    pub fn damaged(&self) -> usize {
        self.inner.core.damaged.len()
    }

    /// Number of records found damaged since the start, including repaired ones.
    pub fn damage_seen(&self) -> usize {
        self.inner.core.damaged.seen()
    }

    /// The first `limit` damaged keys after `after`, in order, that are `wanted`.
    pub fn damaged_keys(
        &self,
        after: Option<&Key>,
        limit: usize,
        wanted: impl Fn(&Key) -> bool,
    ) -> Vec<Key> {
        self.inner.core.damaged.first(after, limit, wanted)
    }

    /// Waits until a record is found damaged; supports one waiter.
    pub async fn damage_found(&self) {
        self.inner.core.damaged.found().await;
    }

    /// The fingerprint of the stored record.
    pub fn fingerprint(&self, key: &Key) -> Result<Option<u64>, StorageError> {
        let row = self.read(self.core()?.row(key))?;
        Ok(row.map(|row| row.meta.fingerprint))
    }

    pub fn get(&self, key: &Key) -> Result<Option<Record>, StorageError> {
        self.unless_stalled(key, |store, key| {
            store.read_of(key, store.core()?.record(key))
        })
    }

    pub fn version(&self, key: &Key) -> Result<Option<RecordVersion>, StorageError> {
        self.unless_stalled(key, |store, key| {
            store.read_of(key, store.core()?.version(key))
        })
    }

    fn read_of<T>(&self, key: &Key, found: Result<T, TableError>) -> Result<T, StorageError> {
        if let Err(TableError::Damaged(_)) = found {
            self.inner.core.note_damaged(key);
        }
        self.read(found)
    }

    /// Records of a partition in key order, after `after`, until about `max_bytes`. Fails if one of them
    /// is damaged, because the page would be incomplete. The caller has to retry after a repair, so the
    /// rest of the partition is searched for damage at once, to be repaired together.
    pub fn scan_partition(
        &self,
        partition: PartitionId,
        after: Option<&Key>,
        max_bytes: usize,
    ) -> Result<ScanPage, StorageError> {
        let seen = self.damage_seen();
        let page = self.scan_sound(partition, after, max_bytes)?;
        let Some((key, why)) = page.damaged.first() else {
            return Ok(page);
        };
        // not again for known damage that cannot be repaired
        if self.damage_seen() > seen {
            self.search_damage(partition, page.next);
        }
        Err(StorageError::Read {
            what: format!(
                "{} of the records of partition {partition} (the first: key hash {:016x})",
                page.damaged.len(),
                key.hash()
            ),
            why: why.clone(),
        })
    }

    /// Searches a partition for damage after a key, within limits.
    fn search_damage(&self, partition: PartitionId, mut after: Option<Key>) {
        let (mut bytes, mut damaged) = (0, 0);
        while let Some(from) = after.take()
            && bytes < DAMAGE_SEARCH_BYTES
            && damaged < DAMAGE_SEARCH_RECORDS
        {
            let Ok(page) = self.scan_sound(partition, Some(&from), DAMAGE_SEARCH_PAGE_BYTES) else {
                return;
            };
            bytes += page.entries.iter().map(|(_, r)| size(r)).sum::<usize>();
            damaged += page.damaged.len();
            after = page.next;
        }
    }

    /// [`Self::list`] without the deadlines.
    #[cfg(test)]
    pub fn list_keys(
        &self,
        partitions: &[PartitionId],
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<Key>, StorageError> {
        let listed = self.list(partitions, prefix, after, limit)?;
        Ok(listed.into_iter().map(|(key, _)| key).collect())
    }

    /// Order-independent digest of a partition; 0 when empty.
    pub fn digest_root(&self, partition: PartitionId) -> u64 {
        self.inner.core.digests.root(partition)
    }

    /// Number of digest changes since the start.
    pub fn digest_changes(&self) -> u64 {
        self.inner.core.digests.changes()
    }

    /// Digests of the partition's [`BRANCHES`] branches.
    pub fn digest_branches(&self, partition: PartitionId) -> [u64; BRANCHES] {
        self.inner.core.digests.branches(partition)
    }

    /// Digests of the leaves of one branch; the first is leaf `branch * BRANCHES`.
    pub fn digest_leaves(&self, partition: PartitionId, branch: u16) -> [u64; BRANCHES] {
        let digests = &self.inner.core.digests;
        digests.leaves(partition, usize::from(branch))
    }
}
