//! Estimates the size of each folder in some partitions of this node's store, with bounded work.
//!
//! Hashes spread each folder evenly over the partitions, so any partitions are a random sample of it.
//!
//! 1. Large values come from the store's index, because a sample would miss the few that fill a disk.
//! 2. Partition after partition is read, skipping each folder whose estimate is precise. So small folders are exact.
//! 3. Keys outside folders and countless tiny folders cannot be skipped. After [`SEARCH_ROWS`], the sample looks for no
//!    further folder, and only refines the largest that it knows.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, HashMap},
    thread::sleep,
    time::{Duration, Instant},
};

use ringd_base::jobs::{Job, Jobs};
use ringd_storage::{SizedKey, StorageError, Store, Visit};
use ringmaster_shared::{
    api::contents::{KeySize, PrefixSize, Size, SizesResponse},
    id::PartitionId,
    key::{HIDDEN_PREFIX, Key, is_hidden},
};
use serde::{Deserialize, Serialize};

use crate::usage::{Disclosure, Scope};

/// Rows that all members together read while they look for folders.
const SEARCH_ROWS: usize = 120_000;
/// A member also ends its search when it knows this many folders.
const FOLDERS_MAX: usize = 10_000;
/// Rows that they read in all.
const ROWS_MAX: usize = 250_000;
/// Folders that are refined after the search.
const REFINED_MAX: usize = 100;
/// An estimate is precise when it rests on the equivalent of this many keys of equal size: its standard error is 2.5 %.
const PRECISE_KEYS: f64 = 1600.0;
/// Then the sample ends with what it has.
pub const TIME_MAX: Duration = Duration::from_millis(2500);

/// The sizes in the partitions that one member was asked for.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    pub sizes: SizesResponse,
    /// A folder that it does not list has no keys in these partitions.
    pub lists_all: bool,
}

/// Called before each partition but the first. It may pause; `false` ends the sample.
pub fn paced(jobs: &Jobs, asked: Instant) -> impl FnMut() -> bool {
    let mut step = Some(jobs.begin_step(Job::Sampling));
    move || {
        drop(step.take());
        let pause = jobs.pause(Job::Sampling);
        if asked.elapsed() + pause > TIME_MAX {
            return false;
        }
        sleep(pause);
        step = Some(jobs.begin_step(Job::Sampling));
        true
    }
}

#[derive(Debug, Default)]
struct Folder {
    /// The keys that the client may read, and the others.
    sampled: [Size; 2],
    /// The same for large keys, in all partitions.
    large: [Size; 2],
    /// Of the bytes of each sampled key.
    sum_of_squares: f64,
    /// The partitions that `sampled` covers, once it is skipped in further ones.
    ended_after: Option<usize>,
}

impl Folder {
    fn sampled_bytes(&self) -> u64 {
        self.sampled[0].bytes + self.sampled[1].bytes
    }

    fn is_precise(&self) -> bool {
        (self.sampled_bytes() as f64).powi(2) > PRECISE_KEYS * self.sum_of_squares
    }

    /// In `all` partitions, of which the sample has `read` some.
    fn estimate(&self, read: usize, all: usize) -> [Size; 2] {
        let read = self.ended_after.unwrap_or(read);
        [0, 1].map(|part| {
            let mut size = scaled(self.sampled[part], read, all);
            size += self.large[part];
            size
        })
    }
}

/// The size in `all` partitions, from that in `read` of them.
pub fn scaled(size: Size, read: usize, all: usize) -> Size {
    let scale = |figure: u64| (figure * all as u64 + read as u64 / 2) / read.max(1) as u64;
    Size {
        keys: scale(size.keys),
        bytes: scale(size.bytes),
        expiring: scale(size.expiring),
        estimated: size.estimated || read < all,
    }
}

struct Sample<'a> {
    scope: &'a Scope,
    rows: usize,
    /// The scope's own prefix stands for the keys in no folder.
    folders: HashMap<String, Folder>,
    largest: BinaryHeap<Reverse<(u64, Key)>>,
    has_all_large: bool,
}

pub fn of(
    store: &Store,
    scope: &Scope,
    partitions: &[PartitionId],
    rows: usize,
    mut go_on: impl FnMut() -> bool,
) -> Result<Report, StorageError> {
    let mut sample = Sample::of_large_keys(store, scope, partitions, rows)?;
    let own_share = |rows: usize| rows * partitions.len() / store.keys_by_partition().len();
    let (search_rows, rows_max) = (own_share(SEARCH_ROWS), own_share(ROWS_MAX));
    let (mut read, mut rows_read) = (0, 0);
    while read < partitions.len() {
        let has_room = rows_read < search_rows && sample.folders.len() < FOLDERS_MAX;
        if read > 0 && !(has_room && go_on()) {
            break;
        }
        rows_read += store.visit_sizes(partitions[read], &scope.prefix, |key| sample.visit(key))?;
        read += 1;
        sample.end_precise_folders(read);
    }
    let has_searched_all = read == partitions.len();
    let (mut refined, unrefined) = sample.end_search(read, has_searched_all);
    while read < partitions.len() && !refined.is_empty() && rows_read < rows_max && go_on() {
        for folder in &refined {
            // a seek costs about as much as a few rows
            rows_read +=
                4 + store.visit_sizes(partitions[read], folder, |key| sample.visit(key))?;
        }
        read += 1;
        refined.retain(|name| !sample.end_if_precise(name, read));
    }
    let mut report = sample.report(read, partitions.len(), &unrefined);
    report.lists_all &= has_searched_all;
    report.sizes.total.estimated |= !has_searched_all;
    Ok(report)
}

impl<'a> Sample<'a> {
    fn of_large_keys(
        store: &Store,
        scope: &'a Scope,
        partitions: &[PartitionId],
        rows: usize,
    ) -> Result<Self, StorageError> {
        let empty = |has_all_large| Self {
            scope,
            rows,
            folders: HashMap::new(),
            largest: BinaryHeap::new(),
            has_all_large,
        };
        let mut sample = empty(true);
        for &partition in partitions {
            // so many that a sample finds enough of them
            let Some(keys) = store.large_keys(partition, &scope.prefix)? else {
                return Ok(empty(false));
            };
            for key in keys.into_iter().filter(|key| !is_hidden(key.key.as_str())) {
                sample.add(key, |folder| &mut folder.large);
            }
        }
        Ok(sample)
    }

    fn visit(&mut self, key: SizedKey) -> Visit {
        if is_hidden(key.key.as_str()) {
            return Visit::SkipPrefix(HIDDEN_PREFIX.len());
        }
        let name = self.scope.folder(key.key.as_str());
        if self
            .folders
            .get(name)
            .is_some_and(|f| f.ended_after.is_some())
        {
            return Visit::SkipPrefix(name.len());
        }
        if !(key.is_large && self.has_all_large) {
            let square = (key.bytes as f64).powi(2);
            self.add(key, |folder| {
                folder.sum_of_squares += square;
                &mut folder.sampled
            });
        }
        Visit::Next
    }

    fn add(&mut self, key: SizedKey, sums_of: impl FnOnce(&mut Folder) -> &mut [Size; 2]) {
        let is_named = match self.scope.disclosure(Some(key.key.as_str())) {
            Disclosure::Named(_) => true,
            Disclosure::Anonymous => false,
            Disclosure::Excluded => return,
        };
        let name = self.scope.folder(key.key.as_str());
        let folder = self.folders.entry(name.to_owned()).or_default();
        sums_of(folder)[usize::from(!is_named)] += Size {
            keys: 1,
            bytes: key.bytes,
            expiring: key.expires.into(),
            estimated: false,
        };
        if is_named {
            self.largest.push(Reverse((key.bytes, key.key)));
            if self.largest.len() > self.rows {
                self.largest.pop();
            }
        }
    }

    fn end_precise_folders(&mut self, read: usize) {
        for (name, folder) in &mut self.folders {
            if *name != self.scope.prefix && folder.is_precise() {
                folder.ended_after.get_or_insert(read);
            }
        }
    }

    fn end_if_precise(&mut self, name: &str, read: usize) -> bool {
        let precise = self.folders.get_mut(name).filter(|f| f.is_precise());
        precise.map(|f| f.ended_after = Some(read)).is_some()
    }

    /// Returns the folders to refine, and those whose estimates are good only as a sum.
    fn end_search(&mut self, read: usize, has_searched_all: bool) -> (Vec<String>, Vec<Folder>) {
        if has_searched_all {
            return Default::default();
        }
        if let Some(loose) = self.folders.get_mut(&self.scope.prefix) {
            loose.ended_after = Some(read);
        }
        let open = self.folders.iter().filter(|(_, f)| f.ended_after.is_none());
        let bytes = |f: &Folder| f.sampled_bytes() + f.large[0].bytes + f.large[1].bytes;
        let mut open: Vec<_> = open
            .map(|(name, f)| (Reverse(bytes(f)), name.clone()))
            .collect();
        open.sort_unstable();
        let mut refined: Vec<String> = open.into_iter().map(|(_, name)| name).collect();
        let rest = refined.split_off(refined.len().min(REFINED_MAX));
        let rest = rest.iter().filter_map(|name| self.folders.remove(name));
        let ended = |folder| Folder {
            ended_after: Some(read),
            ..folder
        };
        (refined, rest.map(ended).collect())
    }

    fn report(self, read: usize, all: usize, unlisted: &[Folder]) -> Report {
        let mut sizes = SizesResponse::default();
        let listed = self.folders.iter().map(|(name, f)| (Some(name), f));
        for (name, folder) in listed.chain(unlisted.iter().map(|folder| (None, folder))) {
            let [size, hidden] = folder.estimate(read, all);
            sizes.total += size;
            if hidden.keys > 0 {
                sizes.total += hidden;
                sizes.other += hidden;
            }
            if let Some(prefix) = name.filter(|_| size.keys > 0).cloned() {
                sizes.prefixes.push(PrefixSize { prefix, size });
            }
        }
        let lists_all = sizes.prefixes.len() <= self.rows;
        let largest = self
            .largest
            .into_iter()
            .map(|Reverse((bytes, key))| KeySize {
                key: key.to_string(),
                bytes,
            });
        sizes.largest = largest.collect();
        keep_largest(&mut sizes, self.rows);
        Report { sizes, lists_all }
    }
}

/// Sorts both lists, and cuts them to `rows`.
pub fn keep_largest(sizes: &mut SizesResponse, rows: usize) {
    let SizesResponse {
        prefixes, largest, ..
    } = sizes;
    prefixes.sort_by(|a, b| (b.size.bytes, &a.prefix).cmp(&(a.size.bytes, &b.prefix)));
    prefixes.truncate(rows);
    largest.sort_by(|a, b| (b.bytes, &a.key).cmp(&(a.bytes, &b.key)));
    largest.truncate(rows);
}

#[cfg(test)]
mod tests;
