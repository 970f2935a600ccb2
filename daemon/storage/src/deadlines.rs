//! Finds the records that are due, for the sweep. Only the heads of the records are on disk.
//!
//! Each partition has a *window* in memory: its earliest deadlines, as many as fit. When the window runs out of due
//! keys, a scan of the partition's heads fills it again.
//!
//! **Invariant.** Each record with a deadline before `missing_from` is in the window. A write changes the table
//! first, and then the window.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use ringmaster_shared::{id::PartitionId, key::Key};

use crate::{
    StorageError, Store,
    core::{Core, split_item_key},
    table::TableError,
};

/// Memory of an entry without the text of its key.
const ENTRY_BYTES: usize = 64;
/// Room for several of the longest keys.
const WINDOW_BYTES_MIN: usize = 8 * 1024;
/// A window with so many due keys needs no scan yet, however large it is.
const DUE_BYTES_ENOUGH: usize = 16 * 1024;

/// The earliest deadline of a record, and its key.
pub type Deadline = (u64, Key);

#[derive(Default)]
struct Window {
    entries: BTreeSet<Deadline>,
    bytes: usize,
    /// 0 until the first scan.
    missing_from: u64,
}

fn size((_, key): &Deadline) -> usize {
    ENTRY_BYTES + key.as_str().len()
}

impl Window {
    fn insert(&mut self, entry: Deadline, bytes_max: usize) {
        let bytes = size(&entry);
        if self.entries.insert(entry) {
            self.bytes += bytes;
        }
        while self.bytes > bytes_max
            && let Some(last) = self.entries.pop_last()
        {
            self.bytes -= size(&last);
            self.missing_from = self.missing_from.min(last.0);
        }
    }

    fn remove(&mut self, entry: &Deadline) {
        if self.entries.remove(entry) {
            self.bytes -= size(entry);
        }
    }

    fn due(&self, now: u64) -> impl Iterator<Item = &Deadline> {
        self.entries.iter().take_while(move |(at, _)| *at <= now)
    }

    /// It does not wait for the last due key, which may be one that cannot expire.
    fn needs_scan(&self, now: u64, bytes_max: usize) -> bool {
        let mut due_bytes = 0;
        let is_enough = |entry| {
            due_bytes += size(entry);
            due_bytes >= (bytes_max / 4).min(DUE_BYTES_ENOUGH)
        };
        self.missing_from <= now && !self.due(now).any(is_enough)
    }
}

pub(super) struct Deadlines {
    windows: Vec<Mutex<Window>>,
    /// Of one window.
    bytes_max: usize,
}

impl Deadlines {
    /// All windows together take at most about `bytes_max`.
    pub fn new(partition_count: u16, bytes_max: u64) -> Self {
        let share = usize::try_from(bytes_max / u64::from(partition_count)).unwrap_or(usize::MAX);
        Self {
            windows: (0..partition_count).map(|_| Mutex::default()).collect(),
            bytes_max: share.max(WINDOW_BYTES_MIN),
        }
    }

    fn of(&self, partition: PartitionId) -> &Mutex<Window> {
        &self.windows[usize::from(partition)]
    }

    /// The table has changed the earliest deadline of a key.
    pub fn change(&self, key: &Key, old: Option<u64>, new: Option<u64>) {
        if old == new {
            return;
        }
        let mut window = self.of(key.partition(self.windows.len() as u16)).lock();
        if let Some(old) = old {
            window.remove(&(old, key.clone()));
        }
        if let Some(new) = new {
            window.insert((new, key.clone()), self.bytes_max);
        }
    }
}

impl Core {
    fn due(
        &self,
        partition: PartitionId,
        now: u64,
        limit: usize,
    ) -> Result<Vec<Deadline>, TableError> {
        let (window, bytes_max) = (self.deadlines.of(partition), self.deadlines.bytes_max);
        if window.lock().needs_scan(now, bytes_max) {
            window.lock().missing_from = u64::MAX;
            let scanned = self.fill_window(partition);
            scanned.inspect_err(|_| window.lock().missing_from = 0)?;
        }
        let candidates: Vec<Deadline> = window.lock().due(now).take(limit).cloned().collect();
        let mut due = Vec::with_capacity(candidates.len());
        for entry in candidates {
            let is_stored = || {
                let row = self.row(&entry.1)?;
                Ok::<_, TableError>(row.and_then(|row| row.meta.deadline) == Some(entry.0))
            };
            // a scan may have added it after a write removed it
            if is_stored()? {
                due.push(entry);
                continue;
            }
            // again with the lock, or a write that restores the deadline could lose its entry
            let mut window = window.lock();
            if !is_stored()? {
                window.remove(&entry);
            }
        }
        Ok(due)
    }

    fn fill_window(&self, partition: PartitionId) -> Result<(), TableError> {
        for row in self.table.records.rows(&partition.to_be_bytes(), None) {
            let row = row?;
            if let Some(deadline) = row.meta.deadline {
                let (_, key) = split_item_key(row.key.as_ref())?;
                self.deadlines.change(&key, None, Some(deadline));
            }
        }
        Ok(())
    }
}

impl Store {
    /// The records of a partition in which a value has a deadline. No lock.
    pub fn expiring_in(&self, partition: PartitionId) -> u64 {
        self.inner.core.expiring_in(partition)
    }

    /// Passes the due keys that are known without a scan to `each`, the earliest first. Writes of the partition's
    /// deadlines wait until it returns.
    pub fn visit_due(&self, partition: PartitionId, now: u64, mut each: impl FnMut(&Key)) {
        let window = self.inner.core.deadlines.of(partition).lock();
        window.due(now).for_each(|(_, key)| each(key));
    }

    /// Up to `limit` records of a partition with a value that is due at `now`, about the earliest first. It may scan
    /// the partition, and supports one caller.
    pub fn due(
        &self,
        partition: PartitionId,
        now: u64,
        limit: usize,
    ) -> Result<Vec<Deadline>, StorageError> {
        self.read(self.core()?.due(partition, now, limit))
    }
}
