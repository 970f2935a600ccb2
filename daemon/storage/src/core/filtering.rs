//! What the Bloom filters of a partition hold: its keys, for lookups, and their outer folders, for listings.
//!
//! One scan builds both, so a store that has taken many writes serves its first listing from a filter.

use std::sync::atomic::Ordering;

use ringmaster_shared::{
    folder,
    id::PartitionId,
    key::{Key, partition_of_hash},
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Core, item_key, split_item_key};
use crate::{filter::Filters, table::TableError};

/// Deeper folders would fill the filter, and rarely contain keys in all partitions.
const FOLDER_DEPTH: usize = 4;

/// With a seed, so that a false positive does not repeat in all partitions.
fn folder_hash(partition: PartitionId, folder: &str) -> u64 {
    xxh3_64_with_seed(folder.as_bytes(), partition.into())
}

fn innermost_folder(prefix: &str) -> Option<&str> {
    folder::enclosing(prefix).take(FOLDER_DEPTH).last()
}

impl Core {
    fn both_filters(&self) -> [&Filters; 2] {
        [&self.filters, &self.folder_filters]
    }

    fn add_to_both(&self, partition: PartitionId, key: &Key) {
        self.filters.add(partition, key.hash());
        for folder in folder::enclosing(key.as_str()).take(FOLDER_DEPTH) {
            (self.folder_filters).add(partition, folder_hash(partition, folder));
        }
    }

    /// To be called before the table gets the key. Returns the item key.
    pub(super) fn add_to_filters(&self, key: &Key) -> Vec<u8> {
        let partition = partition_of_hash(key.hash(), self.partition_count);
        self.add_to_both(partition, key);
        item_key(partition, key.as_str().as_bytes())
    }

    /// Those of `partitions` that may have a record with this prefix.
    pub fn partitions_with(&self, prefix: &str, partitions: &[PartitionId]) -> Vec<PartitionId> {
        let folder = innermost_folder(prefix);
        let may_have = |&p: &PartitionId| {
            p < self.partition_count
                && folder.is_none_or(|f| self.folder_filters.may_contain(p, folder_hash(p, f)))
        };
        partitions.iter().copied().filter(may_have).collect()
    }

    /// A scan has found no record with this prefix.
    pub fn note_absent_prefix(&self, partition: PartitionId, prefix: &str) {
        // of another prefix, even an exact filter would not have known that
        if innermost_folder(prefix) == Some(prefix) {
            self.note_miss(&self.folder_filters, partition);
        }
    }

    pub(super) fn note_miss(&self, filters: &Filters, partition: PartitionId) {
        filters.note_miss(partition);
        if filters.is_due(partition, self.records_in(partition)) {
            self.flusher.wake();
        }
    }

    fn records_in(&self, partition: PartitionId) -> u64 {
        let keys = self.keys_in[usize::from(partition)].load(Ordering::Relaxed);
        keys.saturating_add(self.tombstones_in(partition).into())
    }

    pub fn needs_filters(&self, partition: PartitionId) -> bool {
        let records = self.records_in(partition);
        (self.both_filters().iter()).any(|filters| filters.is_due(partition, records))
    }

    /// Gives the partition empty filters. No batch may be being applied.
    pub fn begin_filters(&self, partition: PartitionId) {
        let records = self.records_in(partition);
        for filters in self.both_filters() {
            if filters.has_room_for(records) {
                filters.begin(partition, records);
            }
        }
    }

    /// Adds the stored keys to the filters that were begun. They stay unused if the scan fails, or is
    /// stopped by `go_on`.
    pub fn complete_filters(
        &self,
        partition: PartitionId,
        go_on: impl Fn() -> bool,
    ) -> Result<(), TableError> {
        for row in self.table.records.rows(&partition.to_be_bytes(), None) {
            if !go_on() {
                return Ok(());
            }
            let (_, key) = split_item_key(row?.key.as_ref())?;
            self.add_to_both(partition, &key);
        }
        for filters in self.both_filters() {
            filters.complete(partition);
        }
        Ok(())
    }
}
