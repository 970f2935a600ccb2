//! Finds the keys that contain a text, in which `*` stands for any text. Nodes list only by prefix, so the console
//! reads the names and filters them.
//!
//! The likely places come first: the keys that begin with the text, then the open folder, then all keys.

use std::{
    collections::{BTreeSet, VecDeque},
    ops::Range,
};

use ringmaster_shared::api::data::ListResponse;

use super::listing::{AHEAD, Failure, KEYS_MAX, KeyRow};

/// Names that one search reads.
pub const SCAN_MAX: u64 = 1_000_000;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Search {
    pub text: String,
    /// In the order in which they were found.
    pub found: Vec<KeyRow>,
    pub scanned: u64,
    pub failure: Option<Failure>,
    /// It has skipped the keys that have no quorum.
    pub is_partial: bool,
    seen: BTreeSet<String>,
    /// The prefixes that are left to read.
    scopes: VecDeque<String>,
    cursor: Option<String>,
}

/// Where `key` contains `text`, whatever the case of ASCII letters.
pub fn find(key: &str, text: &str) -> Option<Range<usize>> {
    let (mut start, mut end) = (None, 0);
    for part in text.split('*').filter(|part| !part.is_empty()) {
        let mut windows = key.as_bytes()[end..].windows(part.len());
        let at = end + windows.position(|window| window.eq_ignore_ascii_case(part.as_bytes()))?;
        (start, end) = (start.or(Some(at)), at + part.len());
    }
    Some(start.unwrap_or(0)..end)
}

impl Search {
    /// `known` are the results of the previous text. Those that still match stay, so the list narrows without a gap.
    pub fn new(text: &str, folder: &str, known: Vec<KeyRow>) -> Self {
        let start = text.split('*').next().filter(|start| !start.is_empty());
        let mut scopes: VecDeque<String> = start.map(str::to_owned).into_iter().collect();
        if !folder.is_empty() && start.is_none_or(|start| !folder.starts_with(start)) {
            scopes.push_back(folder.to_owned());
        }
        scopes.push_back(String::new());
        let mut search = Self {
            text: text.to_owned(),
            scopes,
            ..Self::default()
        };
        search.take(known.into_iter().map(|row| row.key));
        search
    }

    fn take(&mut self, keys: impl IntoIterator<Item = String>) {
        for key in keys {
            if find(&key, &self.text).is_some() && self.seen.insert(key.clone()) {
                self.found.push(KeyRow::unread(key));
            }
        }
    }

    pub fn is_complete(&self) -> bool {
        self.scopes.is_empty()
    }

    /// Whether it has stopped at a limit.
    pub fn is_cut(&self) -> bool {
        !self.is_complete() && (self.found.len() >= KEYS_MAX || self.scanned >= SCAN_MAX)
    }

    /// The prefix and the cursor of the next page, unless enough results lie below `row`.
    pub fn next(&self, row: usize) -> Option<(&str, Option<String>)> {
        let is_needed = !self.is_cut() && row + AHEAD >= self.found.len();
        let scope = self.scopes.front().filter(|_| is_needed)?;
        Some((scope, self.cursor.clone()))
    }

    pub fn add(&mut self, page: ListResponse) {
        self.failure = None;
        self.is_partial |= page.partial;
        self.scanned += page.keys.len() as u64;
        self.take(page.keys);
        self.cursor = page.cursor;
        if self.cursor.is_none() {
            self.scopes.pop_front();
        }
    }

    /// A prefix that the token may not list is skipped.
    pub fn failed(&mut self, failure: Failure) {
        if failure.is_denied {
            self.scopes.pop_front();
            self.cursor = None;
        }
        self.failure = Some(failure);
    }

    /// Follows an operation of this console.
    pub fn learn(&mut self, key: &str, exists: bool) {
        if exists {
            self.take([key.to_owned()]);
        } else if self.seen.remove(key) {
            self.found.retain(|row| row.key != key);
        }
    }
}
