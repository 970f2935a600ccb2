//! Lists the keys of a prefix in byte order. The table is ordered by partition first, so a listing merges one range of
//! each partition that has keys in the prefix's folder.

use std::{
    cmp::Ordering,
    collections::{BinaryHeap, binary_heap::PeekMut},
    ops::Bound,
    sync::Arc,
};

use ringmaster_shared::{
    id::PartitionId,
    key::Key,
    version::{ListedKey, Record},
};

use super::{
    StorageError, Store,
    core::{Core, item_key, key_part, split_item_key},
    table::{Row, TableError},
};

/// Which keys with a value to list.
#[derive(Debug, Clone, Copy)]
pub struct ListQuery<'a> {
    pub partitions: &'a [PartitionId],
    /// The partitions whose records are returned too, in ascending order.
    pub whole: &'a [PartitionId],
    pub prefix: &'a str,
    pub after: Option<&'a str>,
    pub limit: usize,
    /// Of the stored records of all listed keys, so that equal replicas end at the same key. One key always fits.
    pub max_bytes: u64,
}

/// The lowest row of a range that is not listed yet.
struct Head {
    row: Row,
    range: usize,
}

impl Ord for Head {
    /// Reversed, because the heap has its greatest item on top.
    fn cmp(&self, other: &Self) -> Ordering {
        key_part(other.row.key.as_ref()).cmp(key_part(self.row.key.as_ref()))
    }
}

impl PartialOrd for Head {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Head {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Head {}

fn next_present(
    rows: &mut impl Iterator<Item = Result<Row, TableError>>,
) -> Result<Option<Row>, TableError> {
    rows.find(|row| !matches!(row, Ok(row) if !row.meta.presence.has_value()))
        .transpose()
}

impl Store {
    /// The lowest keys, and whether more follow.
    pub fn list_records(&self, query: ListQuery) -> Result<(Vec<ListedKey>, bool), StorageError> {
        self.read(self.core()?.list(query))
    }

    /// The lowest keys with a value, each with the deadline of that.
    pub fn list(
        &self,
        partitions: &[PartitionId],
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<(Key, Option<u64>)>, StorageError> {
        let (keys, _) = self.list_records(ListQuery {
            partitions,
            whole: &[],
            prefix,
            after,
            limit,
            max_bytes: u64::MAX,
        })?;
        Ok(keys.into_iter().map(|k| (k.key, k.deadline)).collect())
    }
}

impl Core {
    fn list(&self, query: ListQuery) -> Result<(Vec<ListedKey>, bool), TableError> {
        let mut partitions = self.partitions_with(query.prefix, query.partitions);
        partitions.sort_unstable();
        partitions.dedup();
        let prefix_in = |p: &PartitionId| item_key(*p, query.prefix.as_bytes());
        let prefixes: Vec<Vec<u8>> = partitions.iter().map(prefix_in).collect();
        let after = query.after.filter(|after| *after >= query.prefix);
        let mut ranges = Vec::with_capacity(prefixes.len());
        let mut heads = BinaryHeap::with_capacity(prefixes.len());
        for (&partition, prefix) in partitions.iter().zip(&prefixes) {
            let from = match after {
                Some(after) => Bound::Excluded(item_key(partition, after.as_bytes())),
                None => Bound::Included(prefix.clone()),
            };
            let mut rows = self.table.records.range(from, prefix).peekable();
            if after.is_none() && rows.peek().is_none() {
                self.note_absent_prefix(partition, query.prefix);
            }
            if let Some(row) = next_present(&mut rows)? {
                let range = ranges.len();
                heads.push(Head { row, range });
                ranges.push(rows);
            }
        }
        let (mut keys, mut bytes) = (Vec::new(), 0);
        while let Some(mut lowest) = heads.peek_mut() {
            bytes += lowest.row.meta.stored_len + lowest.row.key.as_ref().len() as u64;
            if keys.len() >= query.limit || (bytes > query.max_bytes && !keys.is_empty()) {
                return Ok((keys, true));
            }
            let row = match next_present(&mut ranges[lowest.range])? {
                Some(next) => std::mem::replace(&mut lowest.row, next),
                None => PeekMut::pop(lowest).row,
            };
            keys.push(self.listed(row, query.whole)?);
        }
        Ok((keys, false))
    }

    fn listed(&self, row: Row, whole: &[PartitionId]) -> Result<ListedKey, TableError> {
        let (partition, key) = split_item_key(row.key.as_ref())?;
        let meta = row.meta;
        let record = match whole.binary_search(&partition) {
            Ok(_) => self.table.records.load(row),
            Err(_) => Ok(None),
        };
        let record = match record {
            Err(TableError::Damaged(_)) => {
                self.note_damaged(&key);
                None
            }
            loaded => loaded?,
        };
        // only a body is read after its head, so only such a record can have been replaced
        let is_of_row =
            |record: &Record| meta.body.is_none() || record.fingerprint() == meta.fingerprint;
        Ok(ListedKey {
            key,
            deadline: meta.presence.deadline(),
            fingerprint: meta.fingerprint,
            record: record.filter(is_of_row).map(Arc::new),
        })
    }
}
