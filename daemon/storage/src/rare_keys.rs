//! Indexes in memory of the few keys that a sample would miss: locks, and large values. The summary stores them.
//!
//! **Invariant.** A complete index has every such key of its partition. It may have others, so readers check the record.

use std::{
    collections::{BTreeSet, HashSet},
    ops::{Bound, ControlFlow},
};

use parking_lot::Mutex;
use ringmaster_shared::{
    id::PartitionId,
    key::Key,
    lock::may_contain_claim,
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
/// The sizes of one partition's indexes.
const LOCKS_BYTES_MAX: usize = 64 * 1024;
const LARGE_BYTES_MAX: usize = 8 * 1024;
/// Memory of an entry without the text of its key.
const ENTRY_BYTES: usize = 32;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Index<const BYTES_MAX: usize> {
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

impl<const BYTES_MAX: usize> Index<BYTES_MAX> {
    fn set(&mut self, key: &Key, belongs: bool) {
        let bytes = ENTRY_BYTES + key.as_str().len();
        if !belongs {
            if self.keys.remove(key) {
                self.bytes -= bytes;
            }
        } else if self.state != State::Overflowed && self.keys.insert(key.clone()) {
            self.bytes += bytes;
            if self.bytes > BYTES_MAX {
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
    locks: Index<LOCKS_BYTES_MAX>,
    large: Index<LARGE_BYTES_MAX>,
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
        let start = &value.bytes()[..value.len().min(INLINE_MAX)];
        let is_object = value.value_type().is_json() && start.starts_with(b"{");
        is_object && may_contain_claim(start)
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
        if row.meta.body.is_some() || !may_contain_claim(row.head()) {
            return Ok(false);
        }
        Ok(self.table.records.load(row)?.is_some_and(|r| is_lock(&r)))
    }

    /// Passes the keys of a partition from `first` on to `visit`, each with whether it may be a lock.
    fn scan_for_locks(
        &self,
        partition: PartitionId,
        first: &str,
        mut visit: impl FnMut(&Key, bool) -> ControlFlow<()>,
    ) -> Result<(), TableError> {
        let prefix = partition.to_be_bytes();
        let from = Bound::Included([&prefix[..], first.as_bytes()].concat());
        for row in self.table.records.range(from, &prefix) {
            let row = row?;
            let (_, key) = split_item_key(row.key.as_ref())?;
            if visit(&key, self.is_lock_row(row)?).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn rebuild_lock_index(&self, partition: PartitionId) -> Result<(), TableError> {
        let indexes = &self.rare_keys.partitions[usize::from(partition)];
        let _filling = self.rare_keys.filling.lock();
        if indexes.lock().locks.state == State::Complete {
            return Ok(());
        }
        indexes.lock().locks.reset(State::Filling);
        self.scan_for_locks(partition, "", |key, is_lock| {
            let locks = &mut indexes.lock().locks;
            if is_lock {
                locks.set(key, true);
            }
            match locks.state {
                State::Overflowed => ControlFlow::Break(()),
                _ => ControlFlow::Continue(()),
            }
        })?;
        let locks = &mut indexes.lock().locks;
        if locks.state == State::Filling {
            locks.state = State::Complete;
        }
        Ok(())
    }
}

impl Store {
    /// Rebuilds the lock indexes that have overflowed, if their keys fit again. It scans those partitions.
    pub fn rebuild_lock_indexes(&self) -> Result<(), StorageError> {
        let core = self.core()?;
        let mut partitions = 0..core.rare_keys.partitions.len() as PartitionId;
        self.read(partitions.try_for_each(|partition| core.rebuild_lock_index(partition)))
    }

    /// Passes keys of a partition from `first` on to `visit`, in order, until it breaks. All that look like locks come
    /// with `true`, and perhaps some that did before. If the index has overflowed, the others come with `false`.
    pub fn visit_locks(
        &self,
        partition: PartitionId,
        first: Option<&Key>,
        mut visit: impl FnMut(&Key, bool) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        let core = self.core()?;
        if let Some(indexes) = core.rare_keys.partitions.get(usize::from(partition)) {
            let locks = &indexes.lock().locks;
            if locks.state == State::Complete {
                let from = first.map_or(Bound::Unbounded, Bound::Included);
                let mut keys = locks.keys.range::<Key, _>((from, Bound::Unbounded));
                let _ = keys.try_for_each(|key| visit(key, true));
                return Ok(());
            }
        }
        self.read(core.scan_for_locks(partition, first.map_or("", Key::as_str), visit))
    }
}
