//! Counts the hidden keys that have a value, so that the key counts which users see can omit them.
//!
//! The summary counts them like other keys, as all releases have stored it. So each start finds them anew.

use std::{
    collections::HashMap,
    sync::atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;
use ringmaster_shared::{
    id::PartitionId,
    key::{HIDDEN_PREFIX, Key, is_hidden},
};

use super::{Brief, Core, item_key, split_item_key};
use crate::{Store, table::TableError};

/// Of one partition.
#[derive(Default)]
pub(super) struct HiddenKeys {
    /// Whether each has a deadline, by its hash.
    hashes: Mutex<HashMap<u64, bool>>,
    /// Their number, and that of those with a deadline, for readers that must not wait for the disk.
    count: AtomicU64,
    expiring: AtomicU64,
}

impl HiddenKeys {
    fn note(&self, hashes: &mut HashMap<u64, bool>, key: &Key, brief: Option<Brief>) {
        let has_deadline = brief.and_then(Brief::deadline).is_some();
        let is_present = brief.is_some_and(Brief::is_present);
        if hashes.remove(&key.hash()) == Some(true) {
            self.expiring.fetch_sub(1, Ordering::Relaxed);
        }
        if is_present {
            hashes.insert(key.hash(), has_deadline);
            self.expiring
                .fetch_add(u64::from(has_deadline), Ordering::Relaxed);
        }
        self.count.store(hashes.len() as u64, Ordering::Relaxed);
    }
}

impl Core {
    /// The table has changed the record of this key.
    pub(super) fn note_if_hidden(&self, key: &Key, new: Option<Brief>) {
        if !is_hidden(key.as_str()) {
            return;
        }
        let hidden = &self.hidden[usize::from(key.partition(self.partition_count))];
        hidden.note(&mut hidden.hashes.lock(), key, new);
    }

    pub(super) fn expiring_hidden_keys(&self) -> u64 {
        let counts = self.hidden.iter().map(|hidden| &hidden.expiring);
        counts.map(|count| count.load(Ordering::Relaxed)).sum()
    }

    /// The keys with a value in each partition that clients can list.
    pub fn visible_keys_in(&self) -> impl Iterator<Item = u64> {
        let counts = self.keys_in().zip(&self.hidden);
        counts.map(|(all, hidden)| all.saturating_sub(hidden.count.load(Ordering::Relaxed)))
    }

    fn find_hidden_keys(&self, partition: PartitionId) -> Result<(), TableError> {
        let (hidden, prefix) = (
            &self.hidden[usize::from(partition)],
            item_key(partition, HIDDEN_PREFIX.as_bytes()),
        );
        // a change that this scan misses is noted after it
        let mut hashes = hidden.hashes.lock();
        for row in self.table.records.rows(&prefix, None) {
            let row = row?;
            let key = split_item_key(row.key.as_ref())?.1;
            hidden.note(&mut hashes, &key, Some(Brief::from(&row.meta)));
        }
        Ok(())
    }
}

impl Store {
    /// Until this has run, the key counts may include hidden keys from before the start. Blocking.
    pub fn find_hidden_keys(&self) {
        let core = &self.inner.core;
        for (partition, _) in (0..).zip(core.keys_in()).filter(|(_, keys)| *keys > 0) {
            // the reads of those keys report a damaged table
            drop(core.find_hidden_keys(partition));
        }
    }
}
