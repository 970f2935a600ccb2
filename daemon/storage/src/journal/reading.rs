//! Finds the entries of keys.
//!
//! Segments have no index on disk, so that appends stay cheap. The first reader builds one in memory for its prefix,
//! which serves the further queries, and is dropped when no reader has come for a while.

use std::{
    cmp::Reverse,
    collections::HashMap,
    fs::File,
    io,
    os::unix::fs::FileExt,
    time::{Duration, Instant},
};

use parking_lot::MutexGuard;
use ringd_base::time::unix_ms;
use ringmaster_shared::{clock::Hlc, key::Key};

use super::{
    Journals,
    entry::{Entry, Kind},
    index::{Group, Index},
    segment::{self, SegmentId},
};

/// Long enough for an operator to read a history and revert.
const IDLE: Duration = Duration::from_secs(300);
/// An index of all keys costs about as much as so many of one key.
const NARROW_MAX: u32 = 8;
/// So much of a segment is in memory at a time.
const PART_BYTES: u64 = if cfg!(test) { 4 << 10 } else { 2 << 20 };
/// Most frames take one read of this size.
const FRAME_BYTES: usize = 512;

#[derive(Default)]
pub struct Indexes {
    of_segment: HashMap<SegmentId, Parts>,
    /// They have the keys that begin with this.
    prefix: String,
    /// How often they were built for another prefix.
    rebuilt: u32,
    used: Option<Instant>,
}

/// The indexes of one segment.
#[derive(Default)]
struct Parts {
    all: Vec<Index>,
    /// The bytes that were read.
    len: u64,
}

impl Indexes {
    /// After several readers with different prefixes, they cover all keys.
    fn cover(&mut self, prefix: &str) {
        if self.used.is_none() || !prefix.starts_with(&self.prefix) {
            self.of_segment.clear();
            self.rebuilt += 1;
            let prefix = if self.rebuilt > NARROW_MAX {
                ""
            } else {
                prefix
            };
            prefix.clone_into(&mut self.prefix);
        }
        self.used = Some(Instant::now());
    }

    pub fn drop_if_idle(&mut self) {
        if self.used.is_some_and(|used| used.elapsed() > IDLE) {
            *self = Self::default();
        }
    }
}

impl Parts {
    /// Indexes the next part of a file of `len` bytes. Returns whether that is intact.
    fn extend(&mut self, file: &File, len: u64, prefix: &str) -> io::Result<bool> {
        let mut start = self.all.last().map_or(0, |last| last.bytes.end);
        // each query of a growing segment would otherwise add a part
        let is_small = |last: &Index, start: u64| {
            start - last.bytes.start <= 2 * (len - start) && len - last.bytes.start <= PART_BYTES
        };
        while let Some(last) = self.all.pop_if(|last| is_small(last, start)) {
            (start, self.len) = (last.bytes.start, last.bytes.start);
        }
        let mut size = PART_BYTES;
        loop {
            let end = len.min(start + size);
            let mut bytes = vec![0; (end - start) as usize];
            file.read_exact_at(&mut bytes, start)?;
            let (index, is_intact) = Index::of(&bytes, start, prefix);
            if !index.bytes.is_empty() || end == len {
                self.all.push(index);
                self.len = end;
                return Ok(is_intact);
            }
            // its first frame is larger
            size *= 2;
        }
    }
}

/// The entries of the keys that begin with one prefix, as they were at its creation. One reader exists at a time.
pub struct Reader<'a> {
    journals: &'a Journals,
    prefix: &'a str,
    segments: Vec<(SegmentId, File)>,
    /// The authors that no segment has yet.
    unwritten: (Vec<u8>, Index),
    indexes: MutexGuard<'a, Indexes>,
}

/// Some entries of one key and one kind, which are not read yet.
pub struct Entries<'a> {
    /// No version or write in them has an earlier timestamp.
    pub earliest: Hlc,
    /// And none has a later one.
    pub latest: Hlc,
    kind: Kind,
    group: Group<'a>,
    /// `None` for the unwritten authors.
    segment: Option<&'a (SegmentId, File)>,
    start: u64,
}

impl Journals {
    /// Blocking, and so are its methods. It writes nothing.
    pub fn reader<'a>(&'a self, prefix: &'a str) -> Reader<'a> {
        self.reader_until(prefix, || false)
    }

    /// Works on the index for about this time, and returns whether the next reader of `prefix` finds it ready. Blocking.
    pub fn prepare(&self, prefix: &str, time: Duration) -> bool {
        let (began, mut is_late) = (Instant::now(), false);
        drop(self.reader_until(prefix, || {
            is_late = began.elapsed() > time;
            is_late
        }));
        !is_late
    }

    fn reader_until<'a>(&'a self, prefix: &'a str, mut stops: impl FnMut() -> bool) -> Reader<'a> {
        let mut indexes = self.indexes.lock();
        indexes.cover(prefix);
        let covered = indexes.prefix.clone();
        let state = self.state.lock();
        indexes.of_segment.retain(|id, _| state.contains(*id));
        let segments = state.segments_for(prefix);
        let authors = self.authors.lock().unwritten.concat();
        drop(state);
        let (of_authors, _) = Index::of(&authors, 0, prefix);
        let open = |(id, len): (SegmentId, u64)| {
            let parts = indexes.of_segment.entry(id).or_default();
            let opened = File::open(self.dir.join(id.name())).and_then(|file| {
                let present = file.metadata()?.len().min(len);
                let mut is_intact = present == len;
                while parts.len < present && !stops() {
                    is_intact &= parts.extend(&file, present, &covered)?;
                }
                if !is_intact {
                    self.note_unreadable(id, None);
                }
                Ok((id, file))
            });
            opened
                .map_err(|error| self.note_unreadable(id, Some(error)))
                .ok()
        };
        Reader {
            journals: self,
            prefix,
            segments: segments.into_iter().filter_map(open).collect(),
            unwritten: (authors, of_authors),
            indexes,
        }
    }

    fn note_unreadable(&self, id: SegmentId, error: Option<io::Error>) {
        let mut state = self.state.lock();
        state.note_loss(id, unix_ms());
        if error.is_some_and(|error| error.kind() == io::ErrorKind::NotFound) {
            state.set_len(id, None);
        }
    }
}

impl Reader<'_> {
    fn parts(&self) -> impl Iterator<Item = (Option<&(SegmentId, File)>, &Index)> {
        let written = self.segments.iter().flat_map(|segment| {
            let parts = self.indexes.of_segment.get(&segment.0).into_iter();
            parts
                .flat_map(|parts| &parts.all)
                .map(move |index| (Some(segment), index))
        });
        written.chain([(None, &self.unwritten.1)])
    }

    /// For each part of the journals, the latest first: its latest timestamp, and its keys after `after` in byte order,
    /// each with its latest timestamp there.
    pub fn keys<'s>(
        &'s self,
        after: Option<&'s str>,
    ) -> impl Iterator<Item = (Hlc, impl Iterator<Item = (&'s str, Hlc)>)> {
        let mut parts: Vec<&Index> = self.parts().map(|(_, index)| index).collect();
        parts.sort_unstable_by_key(|index| Reverse(index.latest));
        parts.into_iter().map(move |index| {
            let groups = index.groups_from(move |key| key < self.prefix || Some(key) <= after);
            let mut groups = groups
                .take_while(|(key, _)| key.starts_with(self.prefix))
                .peekable();
            let keys = std::iter::from_fn(move || {
                let (key, Group { mut latest, .. }) = groups.next()?;
                while let Some((_, group)) = groups.next_if(|(next, _)| *next == key) {
                    latest = latest.max(group.latest);
                }
                Some((key, latest))
            });
            (index.latest, keys)
        })
    }

    /// From this time on, it has all that this replica acknowledged; `None` if the setting does not cover its prefix.
    /// Call it last, because reading may detect corruption.
    pub fn complete_since(&self) -> Option<u64> {
        let journal = self.journals.covering(self.prefix)?;
        Some(
            self.journals
                .state
                .lock()
                .complete_since(journal, self.prefix),
        )
    }

    /// All entries of a key that have this kind, in the order of their segments. It does no I/O.
    pub fn entries(&self, key: &Key, kind: Kind) -> Vec<Entries<'_>> {
        let mut all = Vec::new();
        for (segment, index) in self.parts() {
            let groups = index.groups_from(|other| other < key.as_str());
            for (_, group) in groups.take_while(|(other, _)| *other == key.as_str()) {
                if group.places.iter().any(|place| place.is(kind)) {
                    all.push(Entries {
                        earliest: group.earliest,
                        latest: group.latest,
                        kind,
                        group,
                        segment,
                        start: index.bytes.start,
                    });
                }
            }
        }
        all
    }

    pub fn read(&self, key: &Key, entries: &Entries, mut each: impl FnMut(Entry)) {
        let places = entries.group.places.iter();
        for place in places.filter(|place| place.is(entries.kind)) {
            let at = entries.start + place.offset();
            let Some((id, file)) = entries.segment else {
                let frame = segment::frame(&self.unwritten.0[at as usize..]);
                frame.and_then(|frame| frame.entry()).map(&mut each);
                continue;
            };
            let Some(mut entry) = entry_at(file, at) else {
                self.journals.note_unreadable(*id, None);
                continue;
            };
            if let Entry::Versions(versions) = &mut entry {
                // a purge may have ended before it came to this segment
                self.journals.hide_purged(key, versions);
            }
            each(entry);
        }
    }
}

fn entry_at(file: &File, at: u64) -> Option<Entry> {
    let mut bytes = vec![0; FRAME_BYTES];
    let read = file.read_at(&mut bytes, at).ok()?;
    bytes.resize(segment::frame_len(&bytes[..read])?, 0);
    if let Some(rest) = bytes.get_mut(read..) {
        file.read_exact_at(rest, at + read as u64).ok()?;
    }
    segment::frame(&bytes)?.entry()
}
