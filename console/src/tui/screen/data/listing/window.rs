//! The part of a large folder that is loaded. It follows the cursor, so every key can be reached in bounded memory.
//!
//! Nodes list only forwards. To load the keys above the cursor, the window begins again at an earlier name.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};

use super::{AHEAD, KEYS_MAX, Listing, NAMES_PAGE, Pass};

/// Pages that are read on the way to the selected key before the window jumps to it.
const NEAR_PAGES: usize = 5;
/// Rows that are loaded above the cursor.
const ABOVE: usize = AHEAD / 2;

impl Listing {
    /// Lets the names be read again from the start of the window.
    pub(super) fn restart_names(&mut self) {
        // the cursor that a node returns for a page that ends with this name
        let cursor = (!self.start.is_empty()).then(|| URL_SAFE_NO_PAD.encode(&self.start));
        let known = cursor.clone().map(|cursor| (self.start.clone(), cursor));
        self.deadlines.cursors.extend(known);
        self.names = Pass {
            cursor,
            reached: self.start.clone(),
            pages: 0,
        };
    }

    /// Drops the first keys of a full window.
    pub(super) fn slide(&mut self) {
        let reached = &self.names.reached;
        let read = self.keys.partition_point(|row| row.key <= *reached);
        if read >= KEYS_MAX && !self.names.is_complete() {
            let last = self.keys.drain(..read - KEYS_MAX / 2).next_back();
            self.start = last.map(|row| row.key).unwrap_or_default();
            self.names.pages = 1;
        }
    }

    /// Moves the window to the start of the folder.
    pub fn rewind(&mut self) {
        if !self.start.is_empty() {
            self.start.clear();
            self.keys.clear();
            self.reload();
        }
    }

    /// Moves the window until it has the selected key of this `folder`, and some rows above it.
    pub fn follow(&mut self, folder: &str, key: &str) {
        let start = if self.covers(key) {
            self.is_seeking = false;
            let row = self.keys.partition_point(|row| row.key.as_str() < key);
            if self.start.is_empty() || row >= ABOVE {
                return;
            }
            // names differ from here on within about a page
            let below = self.keys.get(AHEAD).or(self.keys.last());
            let below = below.map_or("", |row| &row.key).chars();
            let shared = self.start.chars().zip(below).take_while(|(a, b)| a == b);
            earlier(self.start.chars().take(shared.count() + 1).collect())
        } else if key <= self.start.as_str() || (self.names.pages >= NEAR_PAGES && !self.is_seeking)
        {
            let last = key.char_indices().next_back();
            key[..last.map_or(0, |(at, _)| at)].to_owned()
        } else {
            return;
        };
        self.start = if start.len() > folder.len() {
            start
        } else {
            String::new()
        };
        self.keys.retain(|row| row.key > self.start);
        self.keys.truncate(NAMES_PAGE);
        self.is_seeking = true;
        self.reload();
    }
}

/// A name shortly before this one. It has no new delimiter, so it lies in the same folder.
fn earlier(mut name: String) -> String {
    let last = name.pop().filter(char::is_ascii);
    name.extend(last.and_then(|last| ('0'..last).rfind(char::is_ascii_alphanumeric)));
    name
}
