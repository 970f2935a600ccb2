//! Joins the entries of one key by their dots, and keeps the part that a client has asked for. Pure.
//!
//! A member does so with its journals, and the node that was asked does the same with the members' results.

use std::{cmp::Reverse, collections::HashMap};

use bytes::Bytes;
use ringd_storage::journal::entry::{Authors, Entry, Version};
use ringmaster_shared::{
    clock::Hlc,
    version::{Dot, Record, Value},
};
use serde::{Deserialize, Serialize};

use super::PAGE_BYTES;

/// A member may have coordinated a write that it does not replicate, so it selects authors by their time alone.
/// These further ones make up for writes that rank out of that order, or that no replica stored.
const SPARE_AUTHORS: usize = 8;
/// What a version takes in a report beside its value, at most.
const VERSION_BYTES: usize = 128;

/// Which versions of a key.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Window {
    pub since: Option<Hlc>,
    pub until: Option<Hlc>,
    pub versions: usize,
    /// Otherwise each value is empty, and keeps only its type and deadline.
    pub has_values: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Found {
    /// Those after `since`, the highest rank first. It has one more than the window, to show what the last replaced.
    pub versions: Vec<Version>,
    /// There are further ones.
    pub is_cut: bool,
    /// The one with the highest rank up to `since`.
    pub before: Option<Version>,
    pub authors: Vec<Authors>,
}

#[derive(Default)]
pub struct Gathering {
    versions: HashMap<Dot, Version>,
    authors: Vec<Authors>,
}

fn size(version: &Version) -> usize {
    VERSION_BYTES + version.sibling.value.as_ref().map_or(0, Value::len)
}

/// Of two copies of one write, the higher one says more: an expiry or a purge has taken the value of the other.
fn detail(version: &Version) -> (bool, bool, Option<u64>) {
    let sibling = &version.sibling;
    (
        sibling.value.is_some(),
        version.is_purged,
        sibling.deadline().or(sibling.expired_at),
    )
}

impl Gathering {
    pub fn add(&mut self, entry: Entry, window: &Window) {
        let is_within = |hlc| window.until.is_none_or(|until| hlc <= until);
        match entry {
            Entry::Authors(authors) => self
                .authors
                .extend(is_within(authors.hlc).then_some(authors)),
            Entry::Versions(versions) => {
                for mut version in versions.into_iter().filter(|v| is_within(v.sibling.hlc)) {
                    if let Some(value) = version
                        .sibling
                        .value
                        .as_mut()
                        .filter(|_| !window.has_values)
                    {
                        *value = Value::new(value.value_type(), Bytes::new(), value.deadline());
                    }
                    let known = self.versions.get(&version.sibling.dot);
                    if known.is_none_or(|known| detail(known) < detail(&version)) {
                        self.versions.insert(version.sibling.dot.clone(), version);
                    }
                }
            }
        }
    }

    pub fn finish(mut self, window: &Window) -> Found {
        let is_after = |hlc| Some(hlc) > window.since;
        let (mut versions, earlier): (Vec<_>, Vec<_>) = self
            .versions
            .into_values()
            .partition(|v| is_after(v.sibling.hlc));
        versions.sort_unstable_by(|a, b| b.sibling.rank().cmp(&a.sibling.rank()));
        let mut bytes = 0;
        let fitting = versions.iter().take(window.versions).take_while(|version| {
            let has_room = bytes <= PAGE_BYTES;
            bytes += size(version);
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
            before: earlier
                .into_iter()
                .max_by(|a, b| a.sibling.rank().cmp(&b.sibling.rank())),
            authors: self.authors,
        }
    }
}

impl Found {
    pub fn bytes(&self) -> usize {
        let versions: usize = self.versions.iter().chain(&self.before).map(size).sum();
        let clients = self.authors.iter().map(|authors| authors.clients.len());
        versions + clients.sum::<usize>() * VERSION_BYTES
    }

    /// The reports of the members and the `current` record as one. It reaches no further back than each report does.
    pub fn join(
        parts: impl Iterator<Item = Self>,
        current: Option<&Record>,
        window: &Window,
    ) -> Self {
        let (mut all, mut authors, mut cut_at) = (Gathering::default(), Vec::new(), usize::MAX);
        for part in parts {
            if part.is_cut {
                cut_at = cut_at.min(part.versions.len());
            }
            authors.extend(part.authors);
            all.add(
                Entry::Versions(part.versions.into_iter().chain(part.before).collect()),
                window,
            );
        }
        let current = current.iter().flat_map(|record| record.siblings.clone());
        all.add(
            Entry::Versions(current.map(Version::from).collect()),
            window,
        );
        let mut found = all.finish(window);
        found.versions.truncate(cut_at);
        found.is_cut |= cut_at < usize::MAX;
        Self { authors, ..found }
    }

    /// How many of the versions the client gets. The next one, if there is one, is what the last of them replaced.
    pub fn shown(&self, window: &Window) -> usize {
        let known = self.versions.len() - usize::from(self.is_cut);
        known.min(window.versions)
    }
}
