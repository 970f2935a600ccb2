//! Completes a page with the records of its keys, and ends it at its size limit.
//!
//! The queries have returned the [settled](mod@super::join) records. Each other key gets a quorum read.

use std::sync::Arc;

use futures_util::future::try_join_all;
use ringmaster_shared::{
    api::data::{BATCH_MAX, Consistency},
    key::Key,
    version::Record,
};
use tokio::time::Instant;

use super::Listing;
use crate::{
    coordinator::{Inner, ReplicationError, value_of},
    replica::{PAGE_BYTES_MAX, weight},
};

/// A page ends with the key that takes it past this size.
pub(super) const PAGE_BYTES: usize = PAGE_BYTES_MAX;
/// Reads of single keys at once. Their records may be large.
const SINGLES_AT_ONCE: usize = 4;

/// The settled records of a listing so far.
#[derive(Default)]
pub(super) struct Records {
    /// In byte order.
    settled: Vec<(Key, Arc<Record>)>,
    bytes: usize,
}

fn size(key: &Key, record: &Record) -> usize {
    key.as_str().len() + weight(record)
}

impl Records {
    pub fn add(&mut self, key: &Key, record: Arc<Record>) {
        self.bytes += size(key, &record);
        self.settled.push((key.clone(), record));
    }

    /// Whether a further query would only add what the page has no room for.
    pub fn fill_a_page(&self) -> bool {
        self.bytes > PAGE_BYTES / 2
    }

    /// One for each of these keys, which are in byte order.
    fn of(self, keys: &[Key]) -> Vec<Option<Arc<Record>>> {
        let mut settled = self.settled.into_iter().peekable();
        let record = |key: &Key| {
            while settled.next_if(|(other, _)| other < key).is_some() {}
            Some(settled.next_if(|(other, _)| other == key)?.1)
        };
        keys.iter().map(record).collect()
    }
}

impl Inner {
    /// Keys that a read finds deleted leave the page. After `soft_deadline`, it ends at the first key that needs a read.
    pub(super) async fn add_records(
        self: &Arc<Self>,
        listing: &mut Listing,
        settled: Records,
        (soft_deadline, deadline): (Instant, Instant),
    ) -> Result<(), ReplicationError> {
        let keys = std::mem::take(&mut listing.keys);
        let mut records = settled.of(&keys);
        let (mut bytes, mut batched_to) = (0, 0);
        for (at, key) in keys.iter().enumerate() {
            let is_late = || records[at].is_none() && Instant::now() > soft_deadline;
            if at > 0 && (bytes > PAGE_BYTES || is_late()) {
                let last = keys[at - 1].as_str();
                listing.folders.retain(|folder| *folder.prefix < *last);
                listing.after = Some(last.to_owned());
                break;
            }
            if records[at].is_none() && at >= batched_to {
                batched_to = at
                    + self
                        .read_together(&keys[at..], &mut records[at..], deadline)
                        .await?;
            }
            if records[at].is_none() {
                self.read_alone(&keys[at..batched_to], &mut records[at..], deadline)
                    .await?;
            }
            if let Some(record) = records[at].take().filter(|r| value_of(r).is_some()) {
                bytes += size(key, &record);
                listing.keys.push(key.clone());
                listing.records.push(record);
            }
        }
        Ok(())
    }

    /// Reads a batch of the keys without a record, and returns how far that goes. Keys that fail remain without one.
    async fn read_together(
        self: &Arc<Self>,
        keys: &[Key],
        records: &mut [Option<Arc<Record>>],
        deadline: Instant,
    ) -> Result<usize, ReplicationError> {
        let places = missing(&records[..keys.len()], BATCH_MAX);
        let wanted: Vec<Key> = places.iter().map(|at| keys[*at].clone()).collect();
        let reads = self.read_each(&wanted, Consistency::Quorum, None, deadline);
        for (at, read) in places.iter().zip(reads.await?) {
            records[*at] = read.and_then(Result::ok).map(|outcome| outcome.record);
        }
        Ok(places.last().map_or(0, |last| last + 1))
    }

    async fn read_alone(
        self: &Arc<Self>,
        keys: &[Key],
        records: &mut [Option<Arc<Record>>],
        deadline: Instant,
    ) -> Result<(), ReplicationError> {
        let places = missing(&records[..keys.len()], SINGLES_AT_ONCE);
        let read = |at: &usize| self.current(keys[*at].clone(), false, (deadline, deadline));
        for (at, record) in places
            .iter()
            .zip(try_join_all(places.iter().map(read)).await?)
        {
            records[*at] = Some(record);
        }
        Ok(())
    }
}

/// The first places without a record.
fn missing(records: &[Option<Arc<Record>>], most: usize) -> Vec<usize> {
    let places = (0..records.len()).filter(|at| records[*at].is_none());
    places.take(most).collect()
}
