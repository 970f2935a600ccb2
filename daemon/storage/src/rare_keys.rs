//! Indexes in memory of the few keys that a sample would miss: locks, and large values. The summary stores them.
//!
//! **Invariant.** A complete index has every such key of its partition. It may have others, so readers check the record.

use std::{
    collections::{BTreeSet, HashSet},
    ops::Bound,
    sync::LazyLock,
};

use memchr::memmem::Finder;
use parking_lot::Mutex;
use ringmaster_shared::{
    id::PartitionId,
    key::Key,
    version::{Record, Value},
};
use serde::{Deserialize, Serialize};

use crate::{
    StorageError, Store,
    core::{Core, split_item_key},
    record::{INLINE_MAX, Meta},
    table::{Row, TableError},
};

/// A stored record of this size is large.
const LARGE_RECORD_BYTES: u64 = 16 * 1024;
/// Of one index of one partition.
const INDEX_BYTES_MAX: usize = 8 * 1024;
/// Memory of an entry without the text of its key.
const ENTRY_BYTES: usize = 32;

/// A field of the value that the client's lock writes.
static HOLDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(br#""holder""#));

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Index {
    keys: BTreeSet<Key>,
    bytes: usize,
    state: State,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum State {
    #[default]
    Complete,
    /// A scan is adding the stored keys.
    Filling,
    /// The keys did not fit, and none is kept.
    Overflowed,
}

impl Index {
    fn set(&mut self, key: &Key, belongs: bool) {
        let bytes = ENTRY_BYTES + key.as_str().len();
        if !belongs {
            if self.keys.remove(key) {
                self.bytes -= bytes;
            }
        } else if self.state != State::Overflowed && self.keys.insert(key.clone()) {
            self.bytes += bytes;
            if self.bytes > INDEX_BYTES_MAX {
                self.reset(State::Overflowed);
            }
        }
    }

    fn reset(&mut self, state: State) {
        *self = Self {
            state,
            ..Self::default()
        };
    }

    fn add_all(&mut self, other: &Self, except: &HashSet<u64>) {
        if other.state != State::Complete {
            self.reset(State::Overflowed);
        }
        for key in other
            .keys
            .iter()
            .filter(|key| !except.contains(&key.hash()))
        {
            self.set(key, true);
        }
    }

    fn complete_keys(&self) -> Option<Vec<Key>> {
        (self.state == State::Complete).then(|| self.keys.iter().cloned().collect())
    }
}

/// Of one partition. Part of the store summary: a change of it needs a new summary format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Indexes {
    locks: Index,
    large: Index,
}

pub(super) struct RareKeys {
    partitions: Vec<Mutex<Indexes>>,
    /// Held while an index is filled.
    filling: Mutex<()>,
}

impl RareKeys {
    pub fn new(partition_count: u16) -> Self {
        Self {
            partitions: (0..partition_count).map(|_| Mutex::default()).collect(),
            filling: Mutex::default(),
        }
    }

    fn of(&self, key: &Key) -> &Mutex<Indexes> {
        &self.partitions[usize::from(key.partition(self.partitions.len() as u16))]
    }

    /// The table has stored this record.
    pub fn note_stored(&self, key: &Key, record: &Record, meta: &Meta) {
        self.set(key, is_lock(record), is_large(meta));
    }

    pub fn note_removed(&self, key: &Key) {
        self.set(key, false, false);
    }

    fn set(&self, key: &Key, is_lock: bool, is_large: bool) {
        let mut indexes = self.of(key).lock();
        indexes.locks.set(key, is_lock);
        indexes.large.set(key, is_large);
    }

    pub fn all(&self) -> Vec<Indexes> {
        self.partitions.iter().map(|p| p.lock().clone()).collect()
    }

    /// Adds the keys of a summary, except those with the hashes that the replay of the log has noted.
    pub fn restore(&self, stored: &[Indexes], replayed: &HashSet<u64>) {
        for (indexes, stored) in self.partitions.iter().zip(stored) {
            let mut indexes = indexes.lock();
            indexes.locks.add_all(&stored.locks, replayed);
            indexes.large.add_all(&stored.large, replayed);
        }
    }

    pub fn clear(&self) {
        for indexes in &self.partitions {
            *indexes.lock() = Indexes::default();
        }
    }

    /// `None` if the partition has too many.
    pub fn large(&self, partition: PartitionId) -> Option<Vec<Key>> {
        let indexes = self.partitions.get(usize::from(partition))?;
        indexes.lock().large.complete_keys()
    }
}

pub(super) fn is_large(meta: &Meta) -> bool {
    meta.stored_len >= LARGE_RECORD_BYTES
}

fn is_lock(record: &Record) -> bool {
    let is_claim = |value: &Value| {
        // both fields come before the command, which may be long
        let start = &value.bytes()[..value.len().min(INLINE_MAX)];
        let is_object = value.value_type().is_json() && start.starts_with(b"{");
        is_object
            && HOLDER.find(start).is_some()
            && memchr::memmem::find(start, br#""pid""#).is_some()
    };
    let mut values = record.siblings.iter().filter_map(|s| s.value.as_ref());
    values.any(is_claim)
}

impl Core {
    /// Adds a row that a scan of the table has found.
    pub(super) fn index_row(&self, key: &Key, row: Row) -> Result<(), TableError> {
        let is_large = is_large(&row.meta);
        let is_lock = self.is_lock_row(row)?;
        if is_lock || is_large {
            self.rare_keys.set(key, is_lock, is_large);
        }
        Ok(())
    }

    fn is_lock_row(&self, row: Row) -> Result<bool, TableError> {
        // reading all bodies would take too long, and a lock is small
        if row.meta.body.is_some() || HOLDER.find(row.head()).is_none() {
            return Ok(false);
        }
        Ok(self.table.records.load(row)?.is_some_and(|r| is_lock(&r)))
    }

    fn locks(&self, partition: PartitionId) -> Result<Vec<Key>, TableError> {
        let Some(indexes) = self.rare_keys.partitions.get(usize::from(partition)) else {
            return Ok(Vec::new());
        };
        let _filling = self.rare_keys.filling.lock();
        if let Some(keys) = indexes.lock().locks.complete_keys() {
            return Ok(keys);
        }
        indexes.lock().locks.reset(State::Filling);
        let (prefix, mut found) = (partition.to_be_bytes(), Vec::new());
        let from = Bound::Included(prefix.to_vec());
        for row in self.table.records.range(from, &prefix) {
            let row = row?;
            let (_, key) = split_item_key(row.key.as_ref())?;
            if self.is_lock_row(row)? {
                indexes.lock().locks.set(&key, true);
                found.push(key);
            }
        }
        let locks = &mut indexes.lock().locks;
        if locks.state == State::Filling {
            locks.state = State::Complete;
        }
        Ok(found)
    }
}

impl Store {
    /// The keys of a partition whose value looks like a lock, and perhaps some that did before. It scans the partition
    /// only if that has had more than its index holds.
    pub fn locks(&self, partition: PartitionId) -> Result<Vec<Key>, StorageError> {
        self.read(self.core()?.locks(partition))
    }
}
