//! Finds the entries of keys.
//!
//! Segments have no index on disk, so that appends stay cheap. The first reader builds one in memory for its prefix,
//! which serves the further pages of its client, and is dropped when no reader has come for a while.

use std::{
    collections::{BTreeMap, HashMap},
    fs::File,
    io,
    ops::Bound,
    os::unix::fs::FileExt,
    time::{Duration, Instant},
};

use parking_lot::MutexGuard;
use ringd_base::time::unix_ms;
use ringmaster_shared::{clock::Hlc, key::Key};

use super::{
    Journals,
    entry::Entry,
    segment::{self, SegmentId},
};

const IDLE: Duration = Duration::from_secs(30);
/// An index of all keys costs about as much as so many of one key.
const NARROW_MAX: u32 = 8;

#[derive(Default)]
pub struct Indexes {
    of_segment: HashMap<SegmentId, Index>,
    /// They have the keys that begin with this.
    prefix: String,
    /// How often they were built for another prefix.
    rebuilt: u32,
    used: Option<Instant>,
}

#[derive(Default)]
struct Index {
    /// The bytes that it covers.
    len: u64,
    keys: BTreeMap<Box<str>, Frames>,
}

#[derive(Default)]
struct Frames {
    latest: Hlc,
    /// Offset and length.
    places: Vec<(u32, u32)>,
}

impl Indexes {
    /// After several readers with different prefixes, as in a revert, they cover all keys.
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

impl Index {
    /// Returns whether the new part is intact.
    fn extend_to(&mut self, file: &File, len: u64, prefix: &str) -> io::Result<bool> {
        let present = file.metadata()?.len().min(len);
        let mut bytes = vec![0; present.saturating_sub(self.len) as usize];
        file.read_exact_at(&mut bytes, self.len)?;
        let is_intact = self.add(&bytes, prefix);
        self.len = len;
        Ok(is_intact && present == len)
    }

    /// Adds the frames that follow those that it covers. Returns whether they are intact.
    fn add(&mut self, bytes: &[u8], prefix: &str) -> bool {
        segment::visit(bytes, |at, frame| {
            if !frame.key.starts_with(prefix) {
                return;
            }
            let frames = self.keys.entry(frame.key.into()).or_default();
            frames.latest = frames.latest.max(frame.hlc);
            let place = (self.len as u32 + at as u32, frame.bytes.len() as u32);
            frames
                .places
                .reserve_exact(usize::from(frames.places.is_empty()));
            frames.places.push(place);
        })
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

impl Journals {
    /// Blocking, and so are its methods. It writes nothing.
    pub fn reader<'a>(&'a self, prefix: &'a str) -> Reader<'a> {
        let mut indexes = self.indexes.lock();
        indexes.cover(prefix);
        let covered = indexes.prefix.clone();
        let state = self.state.lock();
        indexes.of_segment.retain(|id, _| state.contains(*id));
        let segments = state.segments_for(prefix);
        let authors = self.authors.lock().concat();
        drop(state);
        let mut of_authors = Index::default();
        of_authors.add(&authors, prefix);
        let open = |(id, len): (SegmentId, u64)| {
            let index = indexes.of_segment.entry(id).or_default();
            let opened = File::open(self.dir.join(id.name())).and_then(|file| {
                if !index.extend_to(&file, len, &covered)? {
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
    fn indexes(&self) -> impl Iterator<Item = (SegmentId, &File, &Index)> {
        let segments = self.segments.iter();
        segments.filter_map(|(id, file)| Some((*id, file, self.indexes.of_segment.get(id)?)))
    }

    /// For each segment, its keys after `after` in byte order, each with its latest timestamp there.
    pub fn keys<'s>(
        &'s self,
        after: Option<&'s str>,
    ) -> impl Iterator<Item = impl Iterator<Item = (&'s str, Hlc)>> {
        let start = match after.filter(|after| *after >= self.prefix) {
            Some(after) => Bound::Excluded(after),
            None => Bound::Included(self.prefix),
        };
        let written = self.indexes().map(|(.., index)| index);
        written.chain([&self.unwritten.1]).map(move |index| {
            let keys = index.keys.range::<str, _>((start, Bound::Unbounded));
            let keys = keys.take_while(|(key, _)| key.starts_with(self.prefix));
            keys.map(|(key, frames)| (&**key, frames.latest))
        })
    }

    /// From this time on, it has all that this replica acknowledged; `None` if the setting does not cover its prefix.
    /// Call it last, because reading may detect corruption.
    pub fn complete_since(&self) -> Option<u64> {
        let journal = self.journals.covering(self.prefix)?;
        Some(self.journals.state.lock().complete_since(journal))
    }

    /// Visits the entries of one key.
    pub fn visit(&self, key: &Key, mut each: impl FnMut(Entry)) {
        let mut bytes = Vec::new();
        for (id, file, index) in self.indexes() {
            let places = index.keys.get(key.as_str()).into_iter();
            for &(at, len) in places.flat_map(|frames| &frames.places) {
                bytes.resize(len as usize, 0);
                let read = file.read_exact_at(&mut bytes, at.into()).ok();
                match read.and_then(|()| segment::frame(&bytes)?.entry()) {
                    Some(mut entry) => {
                        if let Entry::Versions(versions) = &mut entry {
                            // a purge may have ended before it came to this segment
                            self.journals.hide_purged(key, versions);
                        }
                        each(entry);
                    }
                    None => self.journals.note_unreadable(id, None),
                }
            }
        }
        let (authors, index) = &self.unwritten;
        let places = index.keys.get(key.as_str()).into_iter();
        places
            .flat_map(|frames| &frames.places)
            .filter_map(|&(at, _)| segment::frame(&authors[at as usize..])?.entry())
            .for_each(each);
    }
}
