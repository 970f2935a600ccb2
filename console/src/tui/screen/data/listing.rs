//! The loaded part of one folder: its subfolders and its keys.
//!
//! Two passes read it. The names come first and page by page, as far as the operator moves. The counts follow, because
//! they take longer. A page replaces the rows that it covers, so reading again does not empty the screen.

mod deadlines;
mod window;

use std::collections::BTreeMap;

use ringmaster_shared::api::data::{Folder, ListResponse};

use self::deadlines::Deadlines;
use super::countdown::Countdown;
use crate::tui::message::{Listed, NAMES_PAGE};

/// Keys that are loaded at once.
pub const KEYS_MAX: usize = 10_000;
/// Rows that are loaded below the cursor.
pub const AHEAD: usize = NAMES_PAGE / 2;
pub const NO_QUORUM: &str = "no quorum";
/// Requests of one pass.
const PAGES_MAX: usize = 100;
/// Requests that look for subfolders behind the loaded names.
const DISCOVERY_MAX: usize = 10;
/// Time before a failed page is requested again.
const RETRY_MS: u64 = 5_000;
/// Time before changed subfolders are counted again. Counting reads every key, so each so many add a millisecond.
const RECOUNT_MS: u64 = 2_000;
const RECOUNT_KEYS_PER_MS: u64 = 2;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRow {
    pub key: String,
    pub size: Option<u64>,
    pub countdown: Option<Countdown>,
}

impl KeyRow {
    /// Only its name is known.
    pub fn unread(key: String) -> Self {
        Self {
            key,
            size: None,
            countdown: None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    pub why: String,
    /// The token may not list these keys, so the request is not repeated.
    pub is_denied: bool,
    /// Console clock.
    pub at_ms: u64,
}

impl Failure {
    pub fn blocks(&self, now_ms: u64) -> bool {
        self.is_denied || now_ms < self.at_ms + RETRY_MS
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Pass {
    cursor: Option<String>,
    /// The last name so far.
    reached: String,
    pages: usize,
}

impl Pass {
    fn is_complete(&self) -> bool {
        self.pages > 0 && self.cursor.is_none()
    }

    fn may_continue(&self) -> bool {
        !self.is_complete() && self.pages < PAGES_MAX
    }

    fn advance(&mut self, page: &ListResponse) -> Covered {
        let last = last_name(page).unwrap_or(&self.reached).clone();
        self.cursor.clone_from(&page.cursor);
        self.pages += 1;
        Covered {
            after: std::mem::replace(&mut self.reached, last.clone()),
            last: page.cursor.is_some().then_some(last),
        }
    }
}

fn last_name(page: &ListResponse) -> Option<&String> {
    let folder = page.folders.last().map(|folder| &folder.prefix);
    folder.max(page.keys.last())
}

/// The names that a page covers.
struct Covered {
    after: String,
    last: Option<String>,
}

impl Covered {
    fn replace<T>(&self, rows: &mut Vec<T>, name: fn(&T) -> &String, new: Vec<T>) {
        let behind = |bound: &String| rows.partition_point(|row| name(row) <= bound);
        let from = behind(&self.after);
        let to = self.last.as_ref().map_or(rows.len(), behind);
        rows.splice(from..to.max(from), new);
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing {
    /// Both in byte order.
    pub folders: Vec<Folder>,
    pub keys: Vec<KeyRow>,
    pub failure: Option<Failure>,
    /// Whether a page has ever arrived.
    pub is_loaded: bool,
    /// It lacks the keys that have no quorum.
    pub is_partial: bool,
    /// Console clock at its last page.
    pub read_ms: u64,
    /// The loaded keys begin after this name; empty at the start of the folder.
    start: String,
    /// The window has moved, and its pages have not reached the selected key yet.
    is_seeking: bool,
    names: Pass,
    counts: Pass,
    /// A subfolder has changed since it was counted.
    pub has_old_counts: bool,
    /// The keys that have changed since their size was read, with the console clock at their first change.
    old_sizes: BTreeMap<String, u64>,
    /// A new key was left out, because the list is full.
    has_overflowed: bool,
    deadlines: Deadlines,
}

/// What decides whether a folder needs another page.
#[derive(Debug, Clone, Copy, Default)]
pub struct Interest {
    /// The row of the cursor, if the operator moves in this folder.
    pub row: Option<usize>,
    /// The tree shows its subfolders.
    pub is_open: bool,
}

impl Listing {
    /// Reads it again.
    pub fn reload(&mut self) {
        self.failure = None;
        self.old_sizes.clear();
        self.has_overflowed = false;
        self.deadlines = Deadlines::default();
        self.restart_names();
        self.recount();
    }

    pub fn recount(&mut self) {
        (self.counts, self.has_old_counts) = Default::default();
    }

    pub fn refresh_if_due(&mut self, now_ms: u64) {
        if self.is_partial && self.names.pages > 0 && now_ms >= self.read_ms + RETRY_MS {
            return self.reload();
        }
        let counted = || self.folders.iter().filter_map(|f| f.count).sum::<u64>();
        if self.has_old_counts
            && now_ms >= self.read_ms + RECOUNT_MS + counted() / RECOUNT_KEYS_PER_MS
        {
            self.recount();
        }
    }

    pub fn is_complete(&self) -> bool {
        self.start.is_empty()
            && self.names.is_complete()
            && !self.has_overflowed
            && !self.is_partial
    }

    /// Whether it has more rows than the console loads.
    pub fn is_cut(&self) -> bool {
        self.has_overflowed || (!self.names.is_complete() && !self.names.may_continue())
    }

    pub fn folder(&self, prefix: &str) -> Result<usize, usize> {
        self.folders
            .binary_search_by(|f| f.prefix.as_str().cmp(prefix))
    }

    fn key(&self, key: &str) -> Result<usize, usize> {
        self.keys.binary_search_by(|row| row.key.as_str().cmp(key))
    }

    /// Whether a key or a subfolder has a row.
    pub fn has(&self, name: &str) -> bool {
        self.key(name).or_else(|_| self.folder(name)).is_ok()
    }

    /// Whether the next page of `kind` is needed.
    pub fn needs(&self, kind: Listed, interest: Interest) -> bool {
        if kind == Listed::Counts {
            let is_uncounted = self
                .folders
                .last()
                .is_some_and(|f| f.prefix > self.counts.reached);
            let may_have_more =
                interest.is_open && !self.is_complete() && self.counts.pages < DISCOVERY_MAX;
            return self.counts.may_continue() && (is_uncounted || may_have_more);
        }
        let reached = &self.names.reached;
        let read = self.folders.len() + self.keys.partition_point(|row| row.key <= *reached);
        let is_near_end = interest.row.is_some_and(|row| row + AHEAD >= read);
        self.names.pages == 0 || (self.names.may_continue() && is_near_end)
    }

    pub fn cursor(&self, kind: Listed) -> Option<String> {
        match kind {
            Listed::Counts => self.counts.cursor.clone(),
            _ => self.names.cursor.clone(),
        }
    }

    pub fn add(&mut self, kind: Listed, mut page: ListResponse) {
        if page.partial && self.is_loaded && !self.is_partial {
            // its rows are more complete than this page
            self.failure = Some(Failure {
                why: NO_QUORUM.to_owned(),
                is_denied: false,
                at_ms: self.read_ms,
            });
            return;
        }
        let is_first = kind != Listed::Counts && self.names.pages == 0;
        self.is_partial = page.partial || (self.is_partial && !is_first);
        (self.failure, self.is_loaded) = (None, true);
        if kind == Listed::Counts {
            let covered = self.counts.advance(&page);
            return covered.replace(&mut self.folders, |f| &f.prefix, page.folders);
        }
        for folder in page.folders.iter_mut().filter(|f| f.count.is_none()) {
            if let Ok(at) = self.folder(&folder.prefix) {
                folder.clone_from(&self.folders[at]);
            }
        }
        let covered = self.names.advance(&page);
        self.deadlines
            .cursors
            .extend(covered.last.clone().zip(page.cursor));
        let (mut sizes, mut ttls) = (page.sizes.into_iter(), page.ttls.into_iter());
        let keys = page.keys.into_iter().map(|key| KeyRow {
            key,
            size: sizes.next().flatten(),
            countdown: Countdown::of(ttls.next().flatten(), self.read_ms),
        });
        let keys = keys.collect();
        covered.replace(&mut self.keys, |row| &row.key, keys);
        covered.replace(&mut self.folders, |f| &f.prefix, page.folders);
        self.slide();
    }

    /// Follows what the console has read or written of a key directly in this folder; `size` is `None` without a value.
    pub fn learn(&mut self, key: &str, size: Option<u64>) {
        self.old_sizes.remove(key);
        match (self.key(key), size) {
            (Ok(at), None) => drop(self.keys.remove(at)),
            (Ok(at), Some(_)) => self.keys[at].size = size,
            (Err(at), Some(_)) => {
                let row = KeyRow::unread(key.to_owned());
                self.keys.insert(at, KeyRow { size, ..row });
            }
            (Err(_), None) => {}
        }
    }

    /// Whether the pages so far would have had this name.
    fn covers(&self, name: &str) -> bool {
        name > self.start.as_str()
            && (self.names.is_complete() || name <= self.names.reached.as_str())
    }

    /// Follows a watch's report of a key directly in this folder. A later page brings the keys behind the loaded ones.
    pub fn key_changed(&mut self, key: &str, exists: bool, now_ms: u64) {
        if !exists {
            return self.learn(key, None);
        }
        if let Err(at) = self.key(key) {
            if !self.covers(key) {
                return;
            }
            if self.keys.len() >= KEYS_MAX {
                self.has_overflowed = true;
                return;
            }
            self.keys.insert(at, KeyRow::unread(key.to_owned()));
        }
        self.old_sizes.entry(key.to_owned()).or_insert(now_ms);
    }

    /// Follows a watch's report of a key that may have been added to a subfolder, or removed from it.
    pub fn subfolder_changed(&mut self, prefix: &str, exists: bool) {
        self.has_old_counts = true;
        if exists && self.covers(prefix) {
            self.learn_folder(prefix);
        }
    }

    /// The keys within `reach` rows of `row`.
    fn near(&self, row: usize, reach: usize) -> impl Iterator<Item = &KeyRow> {
        let near = self
            .keys
            .iter()
            .take((row + reach).saturating_sub(self.folders.len()));
        near.skip(row.saturating_sub(reach + self.folders.len()))
    }

    /// The key within `reach` rows of `row` whose size has been outdated longest.
    pub fn oldest_size(&self, row: usize, reach: usize) -> Option<&str> {
        let near = self.near(row, reach);
        let old = near.filter_map(|row| Some((self.old_sizes.get(&row.key)?, row.key.as_str())));
        old.min().map(|(_, key)| key)
    }

    /// Takes the answer to [`Listed::Size`]. After a failure size and deadline are unknown.
    pub fn set_size(&mut self, key: &str, page: Option<&ListResponse>, now_ms: u64) {
        self.old_sizes.remove(key);
        let page = page.filter(|page| page.keys.first().is_some_and(|first| first == key));
        if let Ok(at) = self.key(key) {
            self.keys[at].size = page.and_then(|page| *page.sizes.first()?);
            let ttl = page.and_then(|page| *page.ttls.first()?);
            self.keys[at].countdown = Countdown::of(ttl, now_ms);
        }
    }

    /// Adds a subfolder in which the console has seen a key.
    pub fn learn_folder(&mut self, prefix: &str) {
        if let Err(at) = self.folder(prefix) {
            self.folders.insert(at, uncounted(prefix));
        }
    }
}

pub fn uncounted(prefix: &str) -> Folder {
    Folder {
        prefix: prefix.to_owned(),
        count: None,
        at_least: false,
    }
}
