//! Reads only those entries of a key that a [`Window`] needs, so that a busy key costs no more than a calm one.
//!
//! Those are the latest ones up to `until`, the first after `since`, and the last before it.

use std::{
    collections::BTreeMap,
    ops::Bound::{Excluded, Included, Unbounded},
};

use ringd_storage::journal::{
    Entries, Reader,
    entry::{Entry, Kind},
};
use ringmaster_shared::{clock::Hlc, key::Key, version::Value};

use super::{
    PAGE_BYTES,
    found::{Gathering, SPARE_AUTHORS, Window},
};

/// Beyond the window: the version that its last one replaced, one that shows that there are more, and some that
/// rank out of the order of their timestamps.
const SPARE_VERSIONS: usize = 4;

struct Search<'a> {
    reader: &'a Reader<'a>,
    key: &'a Key,
    window: &'a Window,
    gathering: &'a mut Gathering,
    /// The writes up to `until` that were read, with the bytes that their values take in a report.
    writes: BTreeMap<Hlc, usize>,
    spare: usize,
}

pub fn gather(reader: &Reader, key: &Key, window: &Window) -> Gathering {
    let mut gathering = Gathering::default();
    for (kind, spare) in [
        (Kind::Versions, SPARE_VERSIONS),
        (Kind::Authors, SPARE_AUTHORS + 1),
    ] {
        let search = Search {
            reader,
            key,
            window,
            gathering: &mut gathering,
            writes: BTreeMap::new(),
            spare,
        };
        search.run(reader.entries(key, kind));
    }
    gathering
}

impl Search<'_> {
    fn run(mut self, mut unread: Vec<Entries>) {
        let Window { since, until, .. } = *self.window;
        unread.retain(|entries| until.is_none_or(|until| entries.earliest <= until));
        unread.sort_unstable_by_key(|entries| entries.latest);
        while let Some(entries) =
            unread.pop_if(|e| Some(e.latest) > since && !self.fills_window_after(e.latest))
        {
            self.read(&entries);
        }
        let Some(since) = since else { return };
        let mut later = unread.split_off(unread.partition_point(|e| e.latest <= since));
        later.sort_unstable_by_key(|entries| entries.earliest);
        for entries in later {
            let first = self.writes.range((Excluded(since), Unbounded)).next();
            if first.is_some_and(|(first, _)| *first < entries.earliest) {
                break;
            }
            self.read(&entries);
        }
        while let Some(entries) = unread.pop_if(|e| {
            let mut between = self.writes.range((Excluded(e.latest), Included(since)));
            between.nth(self.spare - 1).is_none()
        }) {
            self.read(&entries);
        }
    }

    /// Whether the writes after `hlc` fill the window, by their number or by their bytes.
    fn fills_window_after(&self, hlc: Hlc) -> bool {
        let mut latest = self.writes.range((Excluded(hlc), Unbounded)).rev();
        let mut bytes = 0;
        for (_, size) in latest.by_ref().take(self.window.versions) {
            bytes += size;
            if bytes > PAGE_BYTES {
                break;
            }
        }
        latest.nth(self.spare - 1).is_some()
    }

    fn read(&mut self, entries: &Entries) {
        let window = self.window;
        self.reader.read(self.key, entries, |entry| {
            let mut note = |hlc, size| {
                if window.until.is_none_or(|until| hlc <= until) {
                    self.writes.insert(hlc, size);
                }
            };
            match &entry {
                Entry::Authors(authors) => note(authors.hlc, 0),
                Entry::Versions(versions) => {
                    for sibling in versions.iter().map(|version| &version.sibling) {
                        let value = sibling.value.as_ref().filter(|_| window.has_values);
                        note(sibling.hlc, value.map_or(0, Value::len));
                    }
                }
            }
            self.gathering.add(entry, window);
        });
    }
}

#[cfg(test)]
mod tests;
