//! The segments of all journals, since when each journal is complete, and the file `state`, which records both.
//!
//! The directory lists which segments exist. The file only reveals those that were deleted or truncated, so its loss
//! costs no entry, but counts as a gap.

use std::{collections::BTreeMap, fs, path::Path};

use ringd_base::{failpoints::broken, time::timestamp_of_ms};
use ringmaster_shared::{
    api::versions::JournalStatus,
    id::{ClusterId, Epoch, NodeId},
};
use serde::{Deserialize, Serialize};

use super::segment::{SegmentId, journal_id};
use crate::commit_log::frame::u32_at;

pub const NAME: &str = "state";
/// A segment takes this part of the limits on bytes and age.
const SEGMENTS: u64 = 16;
/// What a file takes on disk at least.
const BLOCK_BYTES: u64 = 4096;
const RINGS_MAX: usize = 256;
/// How far a clock may be ahead without counting as wrong.
const SKEW_MS: u64 = 60_000;

/// The members of which each write of an epoch needs a quorum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ring {
    pub cluster: ClusterId,
    pub epoch: Epoch,
    /// When this node first had the epoch, in Unix milliseconds.
    pub seen_ms: u64,
    pub members: Vec<NodeId>,
    /// The size of the smallest write quorum.
    pub quorum: usize,
}

/// The order of the fields is the format.
#[derive(Default, Serialize, Deserialize)]
struct Saved {
    /// Of the covered prefixes, in the order of the setting.
    journals: Vec<Journal>,
    /// With their lengths; also those of prefixes that have left the setting.
    segments: BTreeMap<SegmentId, u64>,
    rings: Vec<Ring>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Journal {
    prefix: String,
    id: u64,
    complete_since: u64,
    is_full: bool,
    /// Its last segment, while entries are appended to it.
    #[serde(skip)]
    open: Option<SegmentId>,
}

/// A journal whose prefix the setting has replaced with a longer or a shorter one. For the keys that both cover, it
/// continues its successor into the past, until that has a gap. These follow [`Saved`] in the file; old files have none.
#[derive(Serialize, Deserialize)]
struct Predecessor {
    journal: Journal,
    successor: u64,
}

pub struct State {
    known: Saved,
    predecessors: Vec<Predecessor>,
    /// Segments whose files are still to be deleted.
    pub removed: Vec<SegmentId>,
    /// Why the last append has failed, if it has.
    pub failure: Option<String>,
    is_saved: bool,
    /// The number of gaps that this process has noted.
    gaps: u64,
}

fn read(dir: &Path) -> Option<(Saved, Vec<Predecessor>)> {
    let bytes = fs::read(dir.join(NAME)).ok()?;
    let content = bytes.get(4..)?;
    let is_intact = u32_at(&bytes, 0)? == crc32fast::hash(content);
    let (saved, rest) = postcard::take_from_bytes(content)
        .ok()
        .filter(|_| is_intact)?;
    Some((saved, postcard::from_bytes(rest).unwrap_or_default()))
}

fn overlap(one: &str, other: &str) -> bool {
    one.starts_with(other) || other.starts_with(one)
}

fn segments_in(dir: &Path) -> BTreeMap<SegmentId, u64> {
    let found = |file: fs::DirEntry| {
        let id = SegmentId::parse(file.file_name().to_str()?)?;
        Some((
            id,
            fs::metadata(file.path())
                .ok()
                .filter(fs::Metadata::is_file)?
                .len(),
        ))
    };
    let files = fs::read_dir(dir).into_iter().flatten().flatten();
    files.filter_map(found).collect()
}

impl State {
    pub fn load(dir: &Path, prefixes: &[String], is_continuous: bool, now: u64) -> Self {
        let (saved, mut predecessors) = read(dir).unwrap_or_default();
        for prefix in prefixes {
            let replaced = saved.journals.iter();
            let replaced = replaced.filter(|j| j.prefix != *prefix && overlap(&j.prefix, prefix));
            predecessors.extend(replaced.map(|journal| Predecessor {
                journal: journal.clone(),
                successor: journal_id(prefix),
            }));
        }
        let is_covered = |id| prefixes.iter().any(|prefix| journal_id(prefix) == id);
        predecessors.retain(|earlier| is_continuous && is_covered(earlier.successor));
        let journal = |prefix: &String| {
            let before = saved
                .journals
                .iter()
                .find(|j| j.prefix == *prefix && is_continuous);
            Journal {
                prefix: prefix.clone(),
                id: journal_id(prefix),
                complete_since: before.map_or(now, |before| before.complete_since),
                is_full: before.is_some_and(|before| before.is_full),
                open: None,
            }
        };
        let mut state = Self {
            known: Saved {
                journals: prefixes.iter().map(journal).collect(),
                segments: segments_in(dir),
                rings: saved.rings,
            },
            predecessors,
            removed: Vec::new(),
            failure: None,
            is_saved: false,
            gaps: 0,
        };
        for (id, len) in saved.segments {
            if state
                .known
                .segments
                .get(&id)
                .is_none_or(|found| *found < len)
            {
                state.note_loss(id, now);
            }
        }
        state
    }

    fn of_journal(&self, journal: u64) -> impl DoubleEndedIterator<Item = (SegmentId, u64)> {
        let all = self.known.segments.iter().map(|(id, len)| (*id, *len));
        all.filter(move |(id, _)| id.journal == journal)
    }

    fn bytes_of(&self, journal: u64) -> u64 {
        let each = self.of_journal(journal);
        each.map(|(_, len)| len.next_multiple_of(BLOCK_BYTES)).sum()
    }

    /// When the next segment began, if there is one.
    fn end_of(&self, id: SegmentId) -> Option<u64> {
        let next = self.of_journal(id.journal).find(|(other, _)| *other > id);
        next.map(|(next, _)| next.created_ms)
    }

    pub fn has_segments(&self) -> bool {
        !self.known.segments.is_empty()
    }

    pub fn segment_names(&self) -> impl Iterator<Item = String> {
        self.known.segments.keys().map(|id| id.name())
    }

    /// Those that may have keys that begin with `prefix`, with their lengths.
    pub fn segments_for(&self, prefix: &str) -> Vec<(SegmentId, u64)> {
        let journals = &self.known.journals;
        let is_other = |id| {
            journals
                .iter()
                .any(|j| j.id == id && !overlap(&j.prefix, prefix))
        };
        let all = self.known.segments.iter().map(|(id, len)| (*id, *len));
        all.filter(|(id, _)| !is_other(id.journal)).collect()
    }

    /// For the keys of a journal that begin with `prefix`.
    pub fn complete_since(&self, journal: usize, prefix: &str) -> u64 {
        let own = &self.known.journals[journal];
        let earlier = self.predecessors.iter();
        let earlier =
            earlier.filter(|p| p.successor == own.id && prefix.starts_with(&p.journal.prefix));
        earlier
            .map(|p| p.journal.complete_since)
            .fold(own.complete_since, u64::min)
    }

    pub fn status(&self, limit_bytes: u64) -> Vec<JournalStatus> {
        let stats = |journal: &Journal| JournalStatus {
            prefix: journal.prefix.clone(),
            bytes: self.bytes_of(journal.id),
            limit_bytes,
            complete_since: timestamp_of_ms(journal.complete_since),
            full: journal.is_full,
            error: self.failure.clone(),
        };
        self.known.journals.iter().map(stats).collect()
    }

    pub fn note_gap(&mut self, journal: usize, now: u64) {
        self.advance(self.known.journals[journal].id, now + 1, false);
        self.gaps += 1;
    }

    /// Entries of this segment are lost.
    pub fn note_loss(&mut self, id: SegmentId, now: u64) {
        self.close(id);
        if !broken("history-damage") {
            self.advance(id.journal, self.end_of(id).unwrap_or(now) + 1, false);
        }
    }

    fn advance(&mut self, journal: u64, to: u64, is_full: bool) {
        self.predecessors
            .retain(|earlier| earlier.successor != journal);
        let earlier = self
            .predecessors
            .iter_mut()
            .map(|earlier| &mut earlier.journal);
        let all = self.known.journals.iter_mut().chain(earlier);
        for journal in all.filter(|j| j.id == journal && j.complete_since < to) {
            (journal.complete_since, journal.is_full) = (to, is_full);
        }
        self.is_saved = false;
    }

    /// Further entries go to a new segment.
    pub fn close(&mut self, id: SegmentId) {
        for journal in &mut self.known.journals {
            journal.open.take_if(|open| *open == id);
        }
    }

    pub fn contains(&self, id: SegmentId) -> bool {
        self.known.segments.contains_key(&id)
    }

    /// `None` if its file is gone.
    pub fn set_len(&mut self, id: SegmentId, len: Option<u64>) {
        match len {
            Some(len) => drop(self.known.segments.insert(id, len)),
            None => drop(self.known.segments.remove(&id)),
        }
        self.is_saved = false;
    }

    pub fn is_open(&self, id: SegmentId) -> bool {
        self.known.journals.iter().any(|j| j.open == Some(id))
    }

    /// The segment for the next entries of a journal, and its length. One of length 0 has no file yet.
    pub fn open_segment(&mut self, journal: usize, now: u64) -> (SegmentId, u64) {
        let of = self.known.journals[journal].id;
        let last = self.of_journal(of).next_back();
        let id = *self.known.journals[journal].open.get_or_insert(SegmentId {
            journal: of,
            number: last.map_or(0, |(last, _)| last.number + 1),
            created_ms: now,
        });
        (id, self.known.segments.get(&id).copied().unwrap_or(0))
    }

    /// Records an append, and removes the oldest segments of its journal beyond `bytes_max`.
    pub fn grow(&mut self, id: SegmentId, len: u64, bytes_max: u64, now: u64) {
        self.set_len(id, Some(len));
        if len >= bytes_max / SEGMENTS {
            self.close(id);
        }
        while self.bytes_of(id.journal) > bytes_max
            && let Some((oldest, _)) = { self.of_journal(id.journal).next() }
        {
            if !broken("history-trim") {
                self.advance(id.journal, self.end_of(oldest).unwrap_or(now) + 1, true);
            }
            self.remove(oldest);
        }
    }

    fn remove(&mut self, id: SegmentId) {
        self.close(id);
        self.set_len(id, None);
        self.removed.push(id);
    }

    /// A segment takes entries for a part of `max_age`, so it is deleted at most that much too late.
    pub fn remove_old(&mut self, max_age: u64, now: u64) {
        let span = max_age / SEGMENTS;
        for id in self.known.segments.keys().copied().collect::<Vec<_>>() {
            let age = now.saturating_sub(id.created_ms);
            if age >= max_age.saturating_add(span) {
                self.advance(id.journal, now - max_age, false);
                self.remove(id);
            } else if age >= span / 2 {
                self.close(id);
            }
        }
        // a gap that was noted while the clock was ahead
        for journal in &mut self.known.journals {
            journal.complete_since = journal.complete_since.min(now + SKEW_MS);
        }
    }

    pub fn rings(&self) -> &[Ring] {
        &self.known.rings
    }

    pub fn note_ring(&mut self, ring: Ring) {
        let rings = &mut self.known.rings;
        rings.retain(|known| known.cluster == ring.cluster && known.epoch <= ring.epoch);
        if rings.last().is_none_or(|last| last.epoch < ring.epoch) {
            rings.drain(..rings.len().saturating_sub(RINGS_MAX - 1));
            rings.push(ring);
            self.is_saved = false;
        }
    }

    /// The content of the file if that is out of date, and the argument for [`Self::saved`].
    pub fn unsaved(&mut self) -> Option<(Vec<u8>, u64)> {
        if std::mem::replace(&mut self.is_saved, true) {
            return None;
        }
        let content = postcard::to_allocvec(&(&self.known, &self.predecessors)).ok()?;
        let crc = crc32fast::hash(&content).to_le_bytes();
        Some(([&crc[..], &content].concat(), self.gaps))
    }

    /// Returns whether the file has all gaps.
    pub fn saved(&mut self, is_saved: bool, gaps: u64) -> bool {
        self.is_saved &= is_saved;
        is_saved && gaps == self.gaps
    }
}
