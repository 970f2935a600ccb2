//! Joins the entries of one key by their dots, and keeps the part that a client has asked for. Pure.
//!
//! A member does so with its journals, and the node that was asked does the same with the members' results.

use std::{
    cmp::{Ordering, Reverse},
    collections::{HashMap, HashSet},
};

use bytes::Bytes;
use ringd_storage::journal::entry::{Authors, Entry, Version};
use ringmaster_shared::{
    clock::Hlc,
    version::{Dot, Record, Value},
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::PAGE_BYTES;

/// A member may have the authors of a write that it does not replicate, so it selects authors by their time alone.
/// These further ones make up for writes that rank out of that order, or that no replica stored.
pub(super) const SPARE_AUTHORS: usize = 8;
/// What a version takes in a report beside its value, at most.
const VERSION_BYTES: usize = 128;

/// Which versions of a key.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Window {
    pub since: Option<Hlc>,
    pub until: Option<Hlc>,
    pub versions: usize,
    /// Otherwise each value keeps its type and deadline, and has a hash for its bytes.
    pub has_values: bool,
}

/// A version, and how long the key is known to have had it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Known {
    pub version: Version,
    /// The timestamp of the latest entry that has this version. A replica still stored the version at that time.
    pub seen: Hlc,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Found {
    /// Those after `since`, the highest rank first. It has one more than the window, to show what the last replaced.
    pub versions: Vec<Known>,
    /// There are further ones.
    pub is_cut: bool,
    /// The timestamp of the first version after `since`, and whether that had a TTL, or may have deleted a value with one.
    pub first: Option<(Hlc, bool)>,
    /// The one with the highest rank up to `since`, of those that may have lasted until then.
    pub before: Option<Known>,
    pub authors: Vec<Authors>,
}

#[derive(Default)]
pub struct Gathering {
    versions: HashMap<Dot, Known>,
    /// The writes that have an entry of their own. The delete of a value with a TTL has none.
    journaled: HashSet<Dot>,
    authors: Vec<Authors>,
}

impl Known {
    fn of(mut version: Version, seen: Hlc, window: &Window) -> Self {
        if let Some(value) = version
            .sibling
            .value
            .as_mut()
            .filter(|_| !window.has_values)
        {
            let hash = Bytes::copy_from_slice(&xxh3_128(value.bytes()).to_le_bytes());
            *value = Value::new(value.value_type(), hash, value.deadline());
        }
        Self { version, seen }
    }

    /// Whether both certainly have the same value, with the same deadline.
    pub fn has_value_of(&self, other: &Self, window: &Window) -> bool {
        let value = &self.version.sibling.value;
        let is_known = value
            .as_ref()
            .is_some_and(|value| window.has_values || !value.is_empty());
        is_known && *value == other.version.sibling.value
    }

    fn size(&self) -> usize {
        VERSION_BYTES + self.version.sibling.value.as_ref().map_or(0, Value::len)
    }

    fn by_rank(&self, other: &Self) -> Ordering {
        self.version
            .sibling
            .rank()
            .cmp(&other.version.sibling.rank())
    }

    pub fn deadline(&self) -> Option<u64> {
        let sibling = &self.version.sibling;
        sibling.deadline().or(sibling.expired_at)
    }

    /// False for a lasting value that no write from `hlc` on has found: a gap of the journals may hide its delete.
    pub fn may_have_lasted(&self, hlc: Hlc) -> bool {
        self.seen >= hlc || !self.has_value() || self.deadline().is_some()
    }

    pub fn has_value(&self) -> bool {
        self.version.is_purged || self.version.sibling.value.is_some()
    }

    /// Of two copies of one write, the higher one is kept: an expiry or a purge has taken the value of the other.
    fn detail(&self) -> (Option<bool>, bool, Option<u64>) {
        (
            self.version
                .sibling
                .value
                .as_ref()
                .map(|value| !value.is_empty()),
            self.version.is_purged,
            self.deadline(),
        )
    }
}

impl Gathering {
    pub fn add(&mut self, entry: Entry, window: &Window) {
        let seen = entry.hlc();
        match entry {
            Entry::Authors(_) if window.until.is_some_and(|until| seen > until) => {}
            Entry::Authors(authors) => self.authors.push(authors),
            Entry::Versions(versions) => {
                for version in versions {
                    if version.sibling.hlc == seen {
                        self.journaled.insert(version.sibling.dot.clone());
                    }
                    self.add_version(Known::of(version, seen, window), window);
                }
            }
        }
    }

    /// Adds a version that a replica still stores.
    pub fn add_stored(&mut self, version: Version, window: &Window) {
        self.add_version(Known::of(version, Hlc(u64::MAX), window), window);
    }

    fn add_version(&mut self, new: Known, window: &Window) {
        let sibling = &new.version.sibling;
        if window.until.is_some_and(|until| sibling.hlc > until) {
            return;
        }
        if let Some(known) = self.versions.get_mut(&sibling.dot) {
            known.seen = known.seen.max(new.seen);
            if known.detail() < new.detail() {
                known.version = new.version;
            }
        } else {
            self.versions.insert(sibling.dot.clone(), new);
        }
    }

    pub fn finish(mut self, window: &Window) -> Found {
        let is_after = |hlc| Some(hlc) > window.since;
        let all = self.versions.into_values();
        let (mut versions, mut earlier): (Vec<_>, Vec<_>) =
            all.partition(|known| is_after(known.version.sibling.hlc));
        earlier.retain(|known| known.may_have_lasted(Hlc(window.since.unwrap_or_default().0 + 1)));
        let start = |known: &Known| {
            let sibling = &known.version.sibling;
            let is_other_delete = !known.has_value() && !self.journaled.contains(&sibling.dot);
            (sibling.hlc, known.deadline().is_some() || is_other_delete)
        };
        let first = window.since.and_then(|_| versions.iter().map(start).min());
        versions.sort_unstable_by(|a, b| b.by_rank(a));
        let mut bytes = 0;
        let fitting = versions.iter().take(window.versions).take_while(|known| {
            let has_room = bytes <= PAGE_BYTES;
            bytes += known.size();
            has_room
        });
        let kept = fitting.count() + 1;
        let is_cut = versions.len() > kept;
        versions.truncate(kept);
        self.authors
            .sort_unstable_by_key(|authors| Reverse(authors.hlc));
        let later = self
            .authors
            .partition_point(|authors| is_after(authors.hlc));
        self.authors.truncate(later + SPARE_AUTHORS);
        self.authors.drain(later.min(kept + SPARE_AUTHORS)..later);
        Found {
            versions,
            is_cut,
            first,
            before: earlier.into_iter().max_by(Known::by_rank),
            authors: self.authors,
        }
    }
}

impl Found {
    pub fn bytes(&self) -> usize {
        let versions: usize = self
            .versions
            .iter()
            .chain(&self.before)
            .map(Known::size)
            .sum();
        let clients = self.authors.iter().map(|authors| authors.clients.len());
        versions + clients.sum::<usize>() * VERSION_BYTES
    }

    /// The reports of the members and the `current` record as one. It reaches no further back than each report does.
    pub fn join(
        parts: impl Iterator<Item = Self>,
        current: Option<&Record>,
        window: &Window,
    ) -> Self {
        let (mut all, mut authors, mut firsts) = (Gathering::default(), Vec::new(), Vec::new());
        let mut cut_at = usize::MAX;
        for part in parts {
            if part.is_cut {
                cut_at = cut_at.min(part.versions.len());
            }
            authors.extend(part.authors);
            firsts.extend(part.first);
            for known in part.versions.into_iter().chain(part.before) {
                all.add_version(known, window);
            }
        }
        for sibling in current.iter().flat_map(|record| record.siblings.clone()) {
            all.add_stored(sibling.into(), window);
        }
        let mut found = all.finish(window);
        found.versions.truncate(cut_at);
        found.is_cut |= cut_at < usize::MAX;
        found.first = firsts.into_iter().chain(found.first).min();
        Self { authors, ..found }
    }

    /// How many of the versions the client gets. The next one, if there is one, is what the last of them replaced.
    pub fn shown(&self, window: &Window) -> usize {
        let known = self.versions.len() - usize::from(self.is_cut);
        known.min(window.versions)
    }
}
