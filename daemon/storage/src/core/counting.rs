//! Rebuilds the digests and counters at a start: from a summary and the log entries after it, or from
//! the whole table.
//!
//! **Invariant.** A summary counts exactly the entries up to its LSN. So the sum of it and of what each
//! later entry replaced is the state after the replay, whatever the replay itself has counted.

use std::{
    collections::HashSet,
    ops::Bound,
    panic::resume_unwind,
    sync::atomic::{AtomicU32, Ordering},
    thread,
};

use ringmaster_shared::{id::PartitionId, key::partition_of_hash};

use super::{Core, split_item_key};
use crate::{commit_log::LogOp, hints, record::Brief, summary::Summary, table::TableError};

/// What the log entries after a summary change in it.
#[derive(Default)]
pub(crate) struct Changes {
    /// By key hash: the records before and after.
    records: Vec<(u64, Option<Brief>, Option<Brief>)>,
    hints: bool,
    /// The partitions with an entry that does not say what it replaced or removed.
    unknown: HashSet<PartitionId>,
}

/// A change of one record in so many hardly changes the size of the table.
const SMALL_PART: u64 = 8;

impl Changes {
    /// Whether the table is still about as large as at this summary.
    pub fn are_small(&self, summary: &Summary) -> bool {
        let stored = summary.keys_in.iter().sum::<u64>() + summary.tombstones;
        self.unknown.is_empty() && self.records.len() as u64 <= stored / SMALL_PART
    }

    pub fn add(&mut self, op: &LogOp, partition_count: u16) {
        match op {
            LogOp::Replace { key, record, old } => {
                self.records
                    .push((key.hash(), *old, Some(Brief::from(record))));
            }
            LogOp::Forget { keys, removed, .. } if keys.len() == removed.len() => {
                let removed = keys.iter().zip(removed);
                self.records
                    .extend(removed.map(|(key, old)| (key.hash(), Some(*old), None)));
            }
            LogOp::Drop { partition, .. } | LogOp::Forget { partition, .. } => {
                self.unknown.insert(*partition);
            }
            LogOp::Put { key, .. } => {
                self.unknown.insert(key.partition(partition_count));
            }
            LogOp::HintPut { .. } | LogOp::HintRemove { .. } => self.hints = true,
            // in other trees of the table
            LogOp::RaiseGcWatermark { .. }
            | LogOp::MarkDirty { .. }
            | LogOp::ClearDirty { .. }
            | LogOp::Propose { .. } => {}
        }
    }
}

impl Core {
    /// Takes the digests and counters from a summary and the `changes` since, and counts the partitions about which
    /// those do not say enough. `false`: the summary does not fit.
    pub fn restore(&self, mut summary: Summary, changes: Changes) -> Result<bool, TableError> {
        if !summary.fits(self.partition_count) {
            return Ok(false);
        }
        let unknown =
            (0..self.partition_count).filter(|partition| changes.unknown.contains(partition));
        unknown
            .clone()
            .for_each(|partition| summary.clear(partition));
        if !self.digests.restore(&summary.leaves) {
            return Ok(false);
        }
        self.read_notes()?;
        for (count, value) in self.tombstones_in.iter().zip(&summary.tombstones_in) {
            count.store(*value, Ordering::Relaxed);
        }
        let keys = self.keys_in.iter().zip(&summary.keys_in);
        for (count, value) in keys.chain(self.expiring_in.iter().zip(&summary.expiring_in)) {
            count.store(*value, Ordering::Relaxed);
        }
        self.tombstones.store(summary.tombstones, Ordering::Relaxed);
        let replayed = changes.records.iter().map(|(hash, ..)| *hash).collect();
        self.rare_keys.restore(&summary.rare_keys, &replayed);
        for (key_hash, old, new) in changes.records {
            if !changes
                .unknown
                .contains(&partition_of_hash(key_hash, self.partition_count))
            {
                self.tally(key_hash, old, new);
            }
        }
        for partition in unknown {
            self.count_partition(partition, &mut HashSet::new())?;
        }
        self.forgotten.store(0, Ordering::Relaxed);
        if changes.hints {
            self.count_hints()?;
        } else {
            self.hint_totals.restore(summary.hints);
        }
        Ok(true)
    }

    /// Loads tombstone GC watermarks and dirty partitions from the table.
    fn read_notes(&self) -> Result<(), TableError> {
        self.dirty.clear();
        self.table.notes.visit(|name, value| {
            if !self.watermarks.remember(name, value)? {
                self.dirty.remember(name);
            }
            Ok(())
        })
    }

    /// Rebuilds digests and counters, and removes bodies that a kill left orphaned. Returns the highest LSN of a body.
    pub fn recount(&self) -> Result<u64, TableError> {
        let bodies = self.scan()?;
        self.table.records.remove_orphans(|s| bodies.contains(&s))?;
        Ok(bodies
            .into_iter()
            .fold(self.remove_other_orphans()?, u64::max))
    }

    /// Whether the table has the records that the restored digests describe. Removes nothing.
    pub fn matches_digests(&self) -> Result<bool, TableError> {
        let expected = self.digests.all();
        self.scan()?;
        Ok(self.digests.all() == expected)
    }

    /// Rebuilds digests and counters, and returns the bodies in use.
    fn scan(&self) -> Result<HashSet<u64>, TableError> {
        self.digests.clear();
        self.rare_keys.clear();
        for count in self.keys_in.iter().chain(&self.expiring_in) {
            count.store(0, Ordering::Relaxed);
        }
        self.tombstones.store(0, Ordering::Relaxed);
        self.forgotten.store(0, Ordering::Relaxed);
        for count in &self.tombstones_in {
            count.store(0, Ordering::Relaxed);
        }
        self.read_notes()?;
        self.count_records()
    }

    /// Whether the indexed large records account for all files of records. If not, only a scan can tell the orphans.
    pub fn knows_all_files(&self) -> Result<bool, TableError> {
        let mut files: HashSet<u64> = self.table.records.file_lsns()?.into_iter().collect();
        let large =
            (0..self.partition_count).filter_map(|partition| self.rare_keys.large(partition));
        for key in large.flatten() {
            let meta = self.table.records.meta(&self.record_item(&key))?;
            if let Some(body) = meta.and_then(|meta| meta.body) {
                files.remove(&body.lsn);
            }
        }
        Ok(files.is_empty())
    }

    /// Removes the orphaned bodies of hints and proposals. Returns the highest LSN of the others.
    pub fn remove_other_orphans(&self) -> Result<u64, TableError> {
        let of_hints = self.count_hints()?;
        self.table.hints.remove_orphans(|s| of_hints.contains(&s))?;
        let bodies = self.load_proposals()?;
        let proposals = &self.table.proposals;
        proposals.remove_orphans(|s| bodies.contains(&s))?;
        Ok(of_hints.into_iter().chain(bodies).max().unwrap_or(0))
    }

    /// Counts the pending hints. Returns the LSNs of their bodies.
    fn count_hints(&self) -> Result<HashSet<u64>, TableError> {
        self.hint_totals.clear();
        let mut bodies = HashSet::new();
        for row in self.table.hints.range(Bound::Unbounded, &[]) {
            let row = row?;
            let (target, _) = hints::split_item_key(row.key.as_ref())?;
            self.hint_totals
                .change(&target, None, Some(row.meta.stored_len));
            bodies.extend(row.meta.body.map(|b| b.lsn));
        }
        Ok(bodies)
    }

    /// Counts the records, partition by partition, on all processors. Returns the LSNs of their bodies.
    fn count_records(&self) -> Result<HashSet<u64>, TableError> {
        let next = AtomicU32::new(0);
        let work = || -> Result<HashSet<u64>, TableError> {
            let mut bodies = HashSet::new();
            loop {
                match PartitionId::try_from(next.fetch_add(1, Ordering::Relaxed)) {
                    Ok(partition) if partition < self.partition_count => {
                        self.count_partition(partition, &mut bodies)?;
                    }
                    _ => return Ok(bodies),
                }
            }
        };
        let threads = thread::available_parallelism().map_or(1, usize::from);
        thread::scope(|scope| {
            // this thread takes part, so it also works where no other can be started
            let others = (1..threads).map(|_| thread::Builder::new().spawn_scoped(scope, work));
            let counting: Vec<_> = others.filter_map(Result::ok).collect();
            let mut bodies = work()?;
            for thread in counting {
                let counted = thread.join().unwrap_or_else(|panic| resume_unwind(panic));
                bodies.extend(counted?);
            }
            Ok(bodies)
        })
    }

    fn count_partition(
        &self,
        partition: PartitionId,
        bodies: &mut HashSet<u64>,
    ) -> Result<(), TableError> {
        let first = partition.to_be_bytes();
        // whatever is behind the last partition is checked with it
        let is_last = partition + 1 == self.partition_count;
        let prefix: &[u8] = if is_last { &[] } else { &first };
        let from = Bound::Included(first.to_vec());
        for row in self.table.records.range(from, prefix) {
            let row = row?;
            let (found, key) = split_item_key(row.key.as_ref())?;
            if found != key.partition(self.partition_count) {
                let count = self.partition_count;
                return Err(TableError::Failed(format!(
                    "its data was not written with {count} partitions; it belongs to another cluster"
                )));
            }
            self.count(&key, None, Some(&row.meta));
            bodies.extend(row.meta.body.map(|b| b.lsn));
            self.index_row(&key, row)?;
        }
        Ok(())
    }
}
