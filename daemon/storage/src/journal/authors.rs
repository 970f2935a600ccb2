//! The authors of writes on their way: into this node's journals, and to other members, which keep copies.

use ringd_base::time::unix_ms;
use ringmaster_shared::key::Key;

use super::{
    Journals,
    entry::{Authors, Entry, Kind},
    segment,
};

/// So many bytes may wait for each journal, and for other members. Beyond that, the authors of writes stay unknown.
pub const WAITING_BYTES_MAX: usize = 8 << 20;

/// Encoded entries.
pub struct Waiting {
    /// Those that no segment has yet, by the index of their prefix.
    pub unwritten: Vec<Vec<u8>>,
    /// Those of this coordinator that no other member has yet.
    unshared: Vec<u8>,
}

impl Waiting {
    pub fn new(journals: usize) -> Self {
        Self {
            unwritten: vec![Vec::new(); journals],
            unshared: Vec::new(),
        }
    }
}

/// Returns whether there was room.
fn push(frames: &mut Vec<u8>, frame: &[u8]) -> bool {
    let has_room = frames.len() < WAITING_BYTES_MAX;
    if has_room {
        frames.extend_from_slice(frame);
    }
    has_room
}

impl Journals {
    /// Keeps the clients of a write that this node has coordinated. It does no I/O.
    pub fn note_authors(&self, key: &Key, authors: Authors) {
        if let Some(journal) = self.covering(key.as_str()) {
            let mut frame = Vec::with_capacity(256);
            segment::push_frame(&mut frame, key, &Entry::Authors(authors));
            let mut waiting = self.authors.lock();
            push(&mut waiting.unwritten[journal], &frame);
            push(&mut waiting.unshared, &frame);
        }
    }

    /// The authors that were noted since the last call, for [`Self::keep_authors`] of another member.
    pub fn take_unshared_authors(&self) -> Vec<u8> {
        std::mem::take(&mut self.authors.lock().unshared)
    }

    /// Keeps the authors of another coordinator. Returns whether it has kept all. It does no I/O.
    pub fn keep_authors(&self, frames: &[u8]) -> bool {
        let mut has_all = true;
        let (_, is_intact) = segment::visit(frames, |_, frame| {
            let journal = self
                .covering(frame.key)
                .filter(|_| frame.kind() == Kind::Authors);
            has_all &= journal.is_some_and(|journal| {
                push(&mut self.authors.lock().unwritten[journal], frame.bytes)
            });
        });
        has_all && is_intact
    }

    pub(super) fn append_authors(&self) {
        let mut writer = self.writer.lock();
        let all = self.authors.lock().unwritten.clone();
        for (journal, frames) in all.iter().enumerate().filter(|(_, f)| !f.is_empty()) {
            // with the state, so that a reader finds each entry once
            let _state = self.write(&mut writer, journal, frames, unix_ms());
            let waiting = &mut self.authors.lock().unwritten[journal];
            *waiting = waiting.split_off(frames.len());
        }
        self.release_files(&mut writer);
    }
}
