//! Decides which keys one page of a listing reads, and groups them into folders. It is pure.
//!
//! - A key is listed, and a folder listed or counted, only for a key that is known to have a value.
//! - Once a folder is known (or counted up to [`COUNT_MAX`]), the next query starts behind it. So a folder costs a
//!   bounded number of keys, however many it has.
//! - A page takes at most [`QUERIES_MAX`] queries, and may end after any step. No entry is on two pages.

use std::{collections::VecDeque, ops::Range, sync::Arc};

use ringmaster_shared::{
    api::data::Folder,
    folder::{COUNT_MAX, folder_of},
    id::PartitionId,
    key::{HIDDEN_PREFIX, KEY_MAX_BYTES, Key},
    version::Record,
};

use crate::replica::KEYS_MAX;

/// Queries of one page. After the last one it returns what it has, with the start of the next page.
const QUERIES_MAX: usize = 64;
/// Keys that a query asks of each replica. Fewer than the minimum save nothing: a replica seeks once in each of its
/// partitions.
const BATCH_MIN: usize = 64;
const BATCH_MAX: usize = 1000;
/// Of a listing whose first keys may all be skipped.
const BATCH_FIRST: usize = 16;
/// Concurrent quorum reads of keys about which replicas disagree.
const CHECKS_AT_ONCE: usize = 8;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListRequest {
    pub prefix: String,
    /// Keys with this prefix are skipped like those of a folder.
    pub except: Option<&'static str>,
    /// Otherwise the hidden keys are skipped too.
    pub shows_hidden: bool,
    /// Without any, there are no folders.
    pub delimiters: Vec<String>,
    /// [`Listing::after`] of the previous page.
    pub after: Option<String>,
    /// Keys and folders together.
    pub limit: usize,
    pub counts: bool,
    pub sizes: bool,
    /// Return the record of each key, as a quorum read finds it. Not with `allows_stale`.
    pub values: bool,
    /// Skip the partitions without a quorum, unless none has one.
    pub allows_partial: bool,
    /// List those partitions from the replicas that remain, if there are any.
    pub allows_stale: bool,
    /// `None` lists all.
    pub partitions: Option<Range<PartitionId>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing {
    /// In byte order.
    pub keys: Vec<Key>,
    /// On request, one for each key. Each has a value.
    pub records: Vec<Arc<Record>>,
    /// On request, one for each key.
    pub sizes: Vec<Option<u64>>,
    /// One for each key, if any of them has one.
    pub deadlines: Vec<Option<u64>>,
    /// In byte order.
    pub folders: Vec<Folder>,
    /// The start of the next page, if there may be one. A page can be short or empty without being the last.
    pub after: Option<String>,
    /// Partitions were skipped.
    pub is_partial: bool,
}

/// A position at or behind every key in the folder, and before every later key.
pub fn end_of_folder(folder: &str) -> String {
    let greatest = std::iter::repeat_n(char::MAX, KEY_MAX_BYTES / char::MAX.len_utf8());
    folder.chars().chain(greatest).collect()
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Ask the replicas for their lowest keys, and call [`Walk::listed`].
    List {
        after: Option<String>,
        limit: usize,
    },
    /// Read these keys with a quorum, and call [`Walk::checked`].
    Check(Vec<Key>),
    Done,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Present,
    Deleted,
    Disputed,
}

enum Entry {
    Key(Key),
    Folder { prefix: String, count: u64 },
}

pub(super) struct Walk<'a> {
    request: &'a ListRequest,
    entries: Vec<Entry>,
    /// The last entry is a folder that is still being counted.
    is_counting: bool,
    /// All keys up to here are accounted for.
    after: Option<String>,
    /// The keys of the last query that lie behind `after`.
    queue: VecDeque<(Key, Presence)>,
    /// Keys may follow those in the queue.
    more: bool,
    batch: usize,
    /// Keys of the last query.
    received: usize,
    queries: usize,
}

impl<'a> Walk<'a> {
    pub fn new(request: &'a ListRequest) -> Self {
        let batch = match (request.delimiters.is_empty(), request.counts) {
            _ if request.except.is_some() && request.after.is_none() => BATCH_FIRST,
            (true, _) => request.limit.clamp(1, KEYS_MAX),
            (false, true) => BATCH_MAX,
            (false, false) => BATCH_MIN,
        };
        Self {
            request,
            entries: Vec::new(),
            is_counting: false,
            after: request.after.clone(),
            queue: VecDeque::new(),
            more: true,
            batch,
            received: 0,
            queries: 0,
        }
    }

    pub fn step(&mut self) -> Step {
        let mut skipped = 0;
        while let Some((key, presence)) = self.queue.front().cloned() {
            let folder = folder_of(key.as_str(), &self.request.prefix, &self.request.delimiters);
            if let (true, Some(Entry::Folder { prefix, .. })) =
                (self.is_counting, self.entries.last())
                && Some(prefix.as_str()) != folder
            {
                (self.after, self.is_counting) = (Some(end_of_folder(prefix)), false);
            }
            if self.is_full() {
                return Step::Done;
            }
            let hidden = (!self.request.shows_hidden).then_some(HIDDEN_PREFIX);
            let mut skipped_prefixes = self.request.except.into_iter().chain(hidden);
            let except = skipped_prefixes.find(|prefix| key.as_str().starts_with(prefix));
            if presence == Presence::Disputed && except.is_none() {
                let disputed = self.disputed().map(|(key, _)| key.clone());
                return Step::Check(disputed.take(CHECKS_AT_ONCE).collect());
            }
            self.after = Some(except.map_or_else(|| key.as_str().to_owned(), end_of_folder));
            if presence == Presence::Present && except.is_none() {
                self.add(&key, folder);
            }
            let after = self.after.as_deref();
            let passed = self
                .queue
                .iter()
                .take_while(|(key, _)| Some(key.as_str()) <= after);
            skipped = passed.count();
            self.queue.drain(..skipped);
        }
        if !self.more || self.is_full() || self.queries == QUERIES_MAX {
            return Step::Done;
        }
        self.adapt_batch(skipped);
        self.queries += 1;
        Step::List {
            after: self.after.clone(),
            limit: self.batch,
        }
    }

    /// The keys in byte order, each with whether all replicas that answered have it.
    pub fn listed(&mut self, keys: Vec<(Key, bool)>, more: bool) {
        (self.received, self.more) = (keys.len(), more);
        let presence = |agreed| {
            if agreed {
                Presence::Present
            } else {
                Presence::Disputed
            }
        };
        let keys = keys
            .into_iter()
            .map(|(key, agreed)| (key, presence(agreed)));
        self.queue = keys.collect();
    }

    /// Whether each key of [`Step::Check`] has a value.
    pub fn checked(&mut self, present: &[bool]) {
        for ((_, presence), &present) in self.disputed().zip(present) {
            *presence = if present {
                Presence::Present
            } else {
                Presence::Deleted
            };
        }
    }

    /// Whether a page that ends here is of use.
    pub fn has_advanced(&self) -> bool {
        self.after != self.request.after || self.is_at_end()
    }

    pub fn finish(mut self) -> Listing {
        let is_at_end = self.is_at_end();
        let mut is_cut = self.is_counting && !is_at_end;
        if is_cut {
            // the next page has all its queries to count this folder; as the only entry it keeps a lower bound
            if self.entries.len() > 1 {
                self.entries.pop();
                is_cut = false;
            }
            self.after = self.entries.last().map(|entry| match entry {
                Entry::Key(key) => key.to_string(),
                Entry::Folder { prefix, .. } => end_of_folder(prefix),
            });
        }
        let mut listing = Listing {
            after: self.after.filter(|_| !is_at_end),
            ..Listing::default()
        };
        for entry in self.entries {
            match entry {
                Entry::Key(key) => listing.keys.push(key),
                Entry::Folder { prefix, count } => listing.folders.push(Folder {
                    prefix,
                    count: self.request.counts.then_some(count),
                    at_least: is_cut || count == COUNT_MAX,
                }),
            }
        }
        listing
    }

    fn add(&mut self, key: &Key, folder: Option<&str>) {
        let Some(folder) = folder else {
            return self.entries.push(Entry::Key(key.clone()));
        };
        if !self.is_counting {
            let prefix = folder.to_owned();
            self.entries.push(Entry::Folder { prefix, count: 0 });
        }
        if let Some(Entry::Folder { count, .. }) = self.entries.last_mut() {
            *count += 1;
            self.is_counting = self.request.counts && *count < COUNT_MAX;
        }
        if !self.is_counting {
            self.after = Some(end_of_folder(folder));
        }
    }

    /// Small batches waste little on large folders; large ones pass many keys and small folders in one query.
    fn adapt_batch(&mut self, skipped: usize) {
        let skips = !self.request.delimiters.is_empty() || self.request.except.is_some();
        if !skips || self.request.counts || self.received == 0 {
            return;
        }
        self.batch = if skipped * 2 > self.received {
            BATCH_MIN
        } else {
            (self.batch * 4).min(BATCH_MAX)
        };
    }

    fn disputed(&mut self) -> impl Iterator<Item = &mut (Key, Presence)> {
        let queue = self.queue.iter_mut();
        queue.filter(|(_, presence)| *presence == Presence::Disputed)
    }

    fn is_full(&self) -> bool {
        self.entries.len() >= self.request.limit.max(1) && !self.is_counting
    }

    fn is_at_end(&self) -> bool {
        !self.more && self.queue.is_empty()
    }
}

#[cfg(test)]
mod tests;
