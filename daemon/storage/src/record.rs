//! The encoding of a record in the table: a head, and a separate body if the record is large.
//!
//! The head starts with fixed fields (fingerprint, newest timestamp, whether there is a value) that most
//! reads need, without decoding. Its checksum also covers the key, to detect an item under a wrong key.
//! A small record fits in its head. The siblings of a large one are in the body, which the table splits
//! into chunks or puts into a file, because sled puts large items into files that it never syncs.
//! Little-endian; see [`encode`] for the layout.

use ringmaster_shared::{
    clock::Hlc,
    version::{Presence, Record, RecordVersion, Sibling, VersionVector},
};
use serde::{Deserialize, Serialize};

use crate::commit_log::frame::{u32_at, u64_at};

/// Format byte of a head; another one is refused.
const FORMAT: u8 = 1;
const PRESENT: u8 = 1;
const HAS_BODY: u8 = 2;
const VECTOR_IN_BODY: u8 = 4;
const HAS_DEADLINES: u8 = 8;
/// In place of the deadline of a winning sibling that has none.
const NO_DEADLINE: u64 = u64::MAX;

const CRC_AT: usize = 2;
const FIXED: usize = 22;
const DEADLINES: usize = 16;
const BODY_REF: usize = 16;

/// A record that encodes to more than this gets a body. A leaf of sled holds up to about 19
/// items and is written as a whole: 19 of these with the longest keys stay under its blob limit.
pub(super) const INLINE_MAX: usize = 4096;
/// A version vector beyond this moves into the body as well.
const VECTOR_INLINE_MAX: usize = 2048;

/// The location of a body: its chunks or its file are named by the LSN of the write that made it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BodyRef {
    pub lsn: u64,
    pub len: u32,
    crc: u32,
}

/// The fields of a stored record that need no decoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Meta {
    pub fingerprint: u64,
    pub hlc: Hlc,
    /// Of the winning sibling.
    pub presence: Presence,
    /// The earliest of all siblings.
    pub deadline: Option<u64>,
    pub body: Option<BodyRef>,
    /// Bytes of head and body together.
    pub stored_len: u64,
}

/// What digests and counters need to know of a record. Part of the log format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Brief {
    pub fingerprint: u64,
    kind: Kind,
    /// The record is known to have no body. Not in the log.
    #[serde(skip)]
    pub is_inline: bool,
}

/// The first two are encoded as `false` and `true`, which is all that records without deadlines need.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Kind {
    Absent,
    Present,
    WithDeadline { is_present: bool, earliest: u64 },
}

impl Brief {
    fn new(fingerprint: u64, presence: Presence, deadline: Option<u64>, is_inline: bool) -> Self {
        let kind = match (presence.has_value(), deadline) {
            (is_present, Some(earliest)) => Kind::WithDeadline {
                is_present,
                earliest,
            },
            (true, None) => Kind::Present,
            (false, None) => Kind::Absent,
        };
        Self {
            fingerprint,
            kind,
            is_inline,
        }
    }

    /// Whether the winning sibling holds a value.
    pub fn is_present(self) -> bool {
        matches!(
            self.kind,
            Kind::Present
                | Kind::WithDeadline {
                    is_present: true,
                    ..
                }
        )
    }

    /// The earliest of all siblings.
    pub fn deadline(self) -> Option<u64> {
        match self.kind {
            Kind::WithDeadline { earliest, .. } => Some(earliest),
            Kind::Absent | Kind::Present => None,
        }
    }
}

impl From<&Meta> for Brief {
    fn from(meta: &Meta) -> Self {
        Self::new(
            meta.fingerprint,
            meta.presence,
            meta.deadline,
            meta.body.is_none(),
        )
    }
}

impl From<&Record> for Brief {
    fn from(record: &Record) -> Self {
        let (presence, deadline) = (record.presence(), record.earliest_deadline());
        Self::new(record.fingerprint(), presence, deadline, is_inline(record))
    }
}

/// The bytes before the version vector, in a head with this earliest deadline.
fn fixed_len(deadline: Option<u64>) -> usize {
    FIXED + deadline.map_or(0, |_| DEADLINES)
}

/// An encoded record.
pub(super) struct Encoded {
    pub head: Vec<u8>,
    pub body: Option<Vec<u8>>,
    pub meta: Meta,
}

/// Appends `value` to `bytes`.
fn append(bytes: Vec<u8>, value: &impl Serialize) -> Result<Vec<u8>, String> {
    postcard::to_io(value, bytes).map_err(|e| format!("cannot encode a record: {e}"))
}

fn serialized_len(value: &impl Serialize) -> usize {
    postcard::serialize_with_flavor(value, postcard::ser_flavors::Size::default()).unwrap_or(0)
}

/// `format u8, flags u8, crc u32, fingerprint u64, hlc u64`, then if a value expires
/// `earliest deadline u64, deadline of the winner u64`, then for a small record
/// `clock, siblings`, for a large one `[clock,] lsn u64, body length u32, body crc u32`.
pub(super) fn encode(key: &[u8], record: &Record, lsn: u64) -> Result<Encoded, String> {
    let clock_len = serialized_len(&record.clock);
    let len = clock_len + serialized_len(&record.siblings);
    let (fingerprint, hlc) = (record.fingerprint(), record.max_hlc());
    let (presence, deadline) = (record.presence(), record.earliest_deadline());
    let mut head = Vec::with_capacity(fixed_len(deadline) + len.min(INLINE_MAX));
    let flags = if presence.has_value() { PRESENT } else { 0 };
    head.extend_from_slice(&[FORMAT, flags, 0, 0, 0, 0]);
    head.extend_from_slice(&fingerprint.to_le_bytes());
    head.extend_from_slice(&hlc.0.to_le_bytes());
    if let Some(earliest) = deadline {
        head[1] |= HAS_DEADLINES;
        head.extend_from_slice(&earliest.to_le_bytes());
        head.extend_from_slice(&presence.deadline().unwrap_or(NO_DEADLINE).to_le_bytes());
    }
    let (mut body, mut body_ref) = (None, None);
    if len <= INLINE_MAX {
        head = append(append(head, &record.clock)?, &record.siblings)?;
    } else {
        head[1] |= HAS_BODY;
        let mut bytes = Vec::with_capacity(len);
        if clock_len <= VECTOR_INLINE_MAX {
            head = append(head, &record.clock)?;
        } else {
            head[1] |= VECTOR_IN_BODY;
            bytes = append(bytes, &record.clock)?;
        }
        let bytes = append(bytes, &record.siblings)?;
        let len = u32::try_from(bytes.len()).map_err(|_| "the record is larger than 4 GiB")?;
        let crc = crc32fast::hash(&bytes);
        head.extend_from_slice(&lsn.to_le_bytes());
        head.extend_from_slice(&len.to_le_bytes());
        head.extend_from_slice(&crc.to_le_bytes());
        (body, body_ref) = (Some(bytes), Some(BodyRef { lsn, len, crc }));
    }
    let crc = checksum(key, &head).to_le_bytes();
    head[CRC_AT..CRC_AT + 4].copy_from_slice(&crc);
    let meta = Meta {
        fingerprint,
        hlc,
        presence,
        deadline,
        body: body_ref,
        stored_len: (head.len() + body.as_ref().map_or(0, Vec::len)) as u64,
    };
    Ok(Encoded { head, body, meta })
}

/// The length that [`encode`] would produce, in bytes.
pub(super) fn encoded_len(record: &Record) -> u64 {
    (fixed_len(record.earliest_deadline()) + variable_len(record)) as u64
}

fn variable_len(record: &Record) -> usize {
    serialized_len(&record.clock) + serialized_len(&record.siblings)
}

/// Whether [`encode`] would produce no body.
pub(super) fn is_inline(record: &Record) -> bool {
    variable_len(record) <= INLINE_MAX
}

fn checksum(key: &[u8], head: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(key);
    crc.update(&head[..CRC_AT]);
    crc.update(&head[CRC_AT + 4..]);
    crc.finalize()
}

/// Checks a head and reads its fixed part.
pub(super) fn meta(key: &[u8], head: &[u8]) -> Result<Meta, String> {
    let damaged = || "its checksum does not match".to_owned();
    if head.len() < FIXED {
        return Err("it is truncated".to_owned());
    }
    if head[0] != FORMAT {
        return Err(format!(
            "its format is {}, this daemon reads {FORMAT}",
            head[0]
        ));
    }
    if u32_at(head, CRC_AT) != Some(checksum(key, head)) {
        return Err(damaged());
    }
    let body = if head[1] & HAS_BODY == 0 {
        None
    } else {
        let at = head.len().checked_sub(BODY_REF).filter(|at| *at >= FIXED);
        let at = at.ok_or_else(damaged)?;
        Some(BodyRef {
            lsn: u64_at(head, at).ok_or_else(damaged)?,
            len: u32_at(head, at + 8).ok_or_else(damaged)?,
            crc: u32_at(head, at + 12).ok_or_else(damaged)?,
        })
    };
    let (deadline, of_winner) = if head[1] & HAS_DEADLINES == 0 {
        (None, NO_DEADLINE)
    } else {
        let both = u64_at(head, FIXED).zip(u64_at(head, FIXED + 8));
        let (earliest, of_winner) = both.ok_or_else(damaged)?;
        (Some(earliest), of_winner)
    };
    Ok(Meta {
        fingerprint: u64_at(head, 6).ok_or_else(damaged)?,
        hlc: Hlc(u64_at(head, 14).ok_or_else(damaged)?),
        presence: match of_winner {
            _ if head[1] & PRESENT == 0 => Presence::Absent,
            NO_DEADLINE => Presence::Present,
            deadline => Presence::Until(deadline),
        },
        deadline,
        stored_len: head.len() as u64 + body.map_or(0, |b| u64::from(b.len)),
        body,
    })
}

fn undecodable(e: &postcard::Error) -> String {
    format!("it does not decode: {e}")
}

/// The record of a checked head; `body` is what its [`BodyRef`] points to.
pub(super) fn decode(head: &[u8], meta: &Meta, body: Option<&[u8]>) -> Result<Record, String> {
    let rest = head.get(fixed_len(meta.deadline)..).unwrap_or_default();
    let (clock, siblings): (VersionVector, &[u8]) = match (meta.body, body) {
        (None, _) => postcard::take_from_bytes(rest).map_err(|e| undecodable(&e))?,
        (Some(expected), Some(body)) => {
            if body.len() != expected.len as usize || crc32fast::hash(body) != expected.crc {
                return Err("the checksum of its body does not match".to_owned());
            }
            if head[1] & VECTOR_IN_BODY == 0 {
                (
                    postcard::take_from_bytes(rest)
                        .map_err(|e| undecodable(&e))?
                        .0,
                    body,
                )
            } else {
                postcard::take_from_bytes(body).map_err(|e| undecodable(&e))?
            }
        }
        (Some(_), None) => return Err("its body is missing".to_owned()),
    };
    let siblings: Vec<Sibling> = postcard::from_bytes(siblings).map_err(|e| undecodable(&e))?;
    Ok(Record { clock, siblings })
}

/// The version in a checked head; `None` when the vector is in the body.
pub(super) fn version(head: &[u8], meta: &Meta) -> Result<Option<RecordVersion>, String> {
    if head[1] & VECTOR_IN_BODY != 0 {
        return Ok(None);
    }
    let rest = head.get(fixed_len(meta.deadline)..).unwrap_or_default();
    let (clock, _) = postcard::take_from_bytes(rest).map_err(|e| undecodable(&e))?;
    Ok(Some(RecordVersion {
        clock,
        hlc: meta.hlc,
        fingerprint: meta.fingerprint,
        presence: meta.presence,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{expiring, record, tombstone, wide_clock};

    fn round_trip(record: &Record) {
        let encoded = encode(b"key", record, 7).expect("encodes");
        let total = encoded.head.len() + encoded.body.as_ref().map_or(0, Vec::len);
        assert!(encoded.head.len() <= fixed_len(record.earliest_deadline()) + INLINE_MAX);
        let meta = meta(b"key", &encoded.head).expect("sound");
        assert_eq!(meta.stored_len, total as u64);
        assert_eq!(meta, encoded.meta);
        assert_eq!(is_inline(record), encoded.body.is_none());
        assert_eq!(
            encoded_len(record) + meta.body.map_or(0, |_| BODY_REF as u64),
            meta.stored_len
        );
        assert_eq!(meta.fingerprint, record.fingerprint());
        assert_eq!(
            decode(&encoded.head, &meta, encoded.body.as_deref()).as_ref(),
            Ok(record)
        );
        match version(&encoded.head, &meta).expect("sound") {
            Some(version) => assert_eq!(version, record.version()),
            None => assert!(
                record.clock.0.len() > 20,
                "only a wide vector may be in the body"
            ),
        }
    }

    #[test]
    fn records_of_all_shapes_survive() {
        for len in [0, 1, 4000, 4095, 4096, 4097, 48 * 1024, 1 << 20] {
            round_trip(&record("a", 1, 10, len));
            let until = expiring(record("b", 1, 11, len), 500);
            round_trip(&until);
            round_trip(&until.merge(&record("a", 1, 12, 1)));
            round_trip(&until.merge(&tombstone("a", 1, 12)));
        }
        round_trip(&Record::default());
        round_trip(&tombstone("a", 2, 11));
        round_trip(&record("a", 1, 5, 100).merge(&record("b", 1, 6, 9000)));
        round_trip(&wide_clock(500));
    }

    #[test]
    fn a_brief_without_a_deadline_keeps_its_encoding() {
        for (record, is_present) in [(record("a", 1, 1, 1), true), (tombstone("a", 1, 1), false)] {
            let released = postcard::to_stdvec(&(record.fingerprint(), is_present));
            assert_eq!(postcard::to_stdvec(&Brief::from(&record)), released);
        }
    }

    #[test]
    fn an_edited_cut_or_misplaced_head_is_refused() {
        let encoded = encode(b"key", &record("a", 1, 10, 20), 7).expect("encodes");
        assert!(meta(b"kez", &encoded.head).is_err(), "another key");
        for i in 0..encoded.head.len() {
            let mut edited = encoded.head.clone();
            edited[i] ^= 0x40;
            assert!(meta(b"key", &edited).is_err(), "byte {i}");
            assert!(meta(b"key", &encoded.head[..i]).is_err(), "cut at {i}");
        }
        let large = encode(b"key", &record("a", 1, 10, 9000), 7).expect("encodes");
        let facts = meta(b"key", &large.head).expect("sound");
        let mut body = large.body.expect("large");
        body[4500] ^= 1;
        assert!(decode(&large.head, &facts, Some(&body)).is_err());
        assert!(decode(&large.head, &facts, None).is_err());
    }
}
