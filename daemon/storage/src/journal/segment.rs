//! One file of a journal: its name, and its frames.
//!
//! ```text
//! name  = hash of the prefix "-" number "-" Unix milliseconds of its creation, all in hex
//! frame = length u32 | !length u32 | crc u32 | key | latest timestamp | entry
//! ```

use ringmaster_shared::{clock::Hlc, key::Key};
use serde::{Deserialize, Serialize};

use super::entry::{Entry, Kind};
use crate::commit_log::frame::u32_at;

const HEAD: usize = 12;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SegmentId {
    /// See [`journal_id`].
    pub journal: u64,
    pub number: u64,
    pub created_ms: u64,
}

/// A prefix may be too long for the name of a file.
pub fn journal_id(prefix: &str) -> u64 {
    xxhash_rust::xxh3::xxh3_64(prefix.as_bytes())
}

impl SegmentId {
    pub fn name(self) -> String {
        format!(
            "{:016x}-{:x}-{:x}",
            self.journal, self.number, self.created_ms
        )
    }

    pub fn parse(name: &str) -> Option<Self> {
        let mut parts = name
            .split('-')
            .map(|part| u64::from_str_radix(part, 16).ok());
        let id = Self {
            journal: parts.next()??,
            number: parts.next()??,
            created_ms: parts.next()??,
        };
        (id.name() == name).then_some(id)
    }
}

pub fn is_name(name: &str) -> bool {
    SegmentId::parse(name).is_some()
}

pub fn push_frame(frames: &mut Vec<u8>, key: &Key, entry: &Entry) {
    let start = frames.len();
    frames.extend([0; HEAD]);
    let content = (key.as_str(), entry.hlc(), entry);
    if postcard::to_io(&content, &mut *frames).is_err() {
        return frames.truncate(start);
    }
    let body = &frames[start + HEAD..];
    let (len, crc) = (body.len() as u32, crc32fast::hash(body));
    for (word, at) in [len, !len, crc].into_iter().zip((start..).step_by(4)) {
        frames[at..at + 4].copy_from_slice(&word.to_le_bytes());
    }
}

/// An intact frame.
pub struct Frame<'a> {
    pub key: &'a str,
    pub hlc: Hlc,
    /// The whole frame.
    pub bytes: &'a [u8],
    entry: &'a [u8],
}

impl Frame<'_> {
    /// `None` for an entry of a later release.
    pub fn entry(&self) -> Option<Entry> {
        postcard::from_bytes(self.entry).ok()
    }

    pub fn kind(&self) -> Kind {
        // an entry begins with the number of its variant
        if self.entry.first() == Some(&1) {
            Kind::Authors
        } else {
            Kind::Versions
        }
    }

    /// The timestamp of its earliest write.
    pub fn earliest(&self) -> Hlc {
        let entry = (self.kind() == Kind::Versions).then(|| self.entry());
        let Some(Some(Entry::Versions(all))) = entry else {
            return self.hlc;
        };
        all.iter().map(|v| v.sibling.hlc).fold(self.hlc, Hlc::min)
    }
}

/// The frame with which `bytes` begin.
pub fn frame(bytes: &[u8]) -> Option<Frame<'_>> {
    let whole = bytes.get(..frame_len(bytes)?)?;
    let body = &whole[HEAD..];
    if u32_at(bytes, 8)? != crc32fast::hash(body) {
        return None;
    }
    let ((key, hlc), entry) = postcard::take_from_bytes(body).ok()?;
    Some(Frame {
        key,
        hlc,
        bytes: whole,
        entry,
    })
}

/// Of the frame with which `bytes` begin, even if they have only its head.
pub fn frame_len(bytes: &[u8]) -> Option<usize> {
    let len = u32_at(bytes, 0)?;
    (u32_at(bytes, 4)? == !len).then_some(HEAD + len as usize)
}

/// Visits the intact frames with their offsets, also those after damage. Returns where they end, and whether there was
/// no damage.
///
/// An incomplete last frame is no damage: the process ended during its append, and never acknowledged it.
pub fn visit<'a>(bytes: &'a [u8], mut each: impl FnMut(usize, Frame<'a>)) -> (usize, bool) {
    let (mut at, mut is_intact) = (0, true);
    while bytes.len() - at >= HEAD {
        let rest = &bytes[at..];
        match (frame(rest), frame_len(rest)) {
            (Some(found), _) => {
                let len = found.bytes.len();
                each(at, found);
                at += len;
            }
            (None, Some(len)) if len > rest.len() && is_intact => break,
            (None, len) => {
                is_intact = false;
                at += len.filter(|len| *len <= rest.len()).unwrap_or(1);
            }
        }
    }
    (at, is_intact)
}
