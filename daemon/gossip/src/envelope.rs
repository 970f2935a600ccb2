//! The envelope of every gossip message. Its format is the same in all protocol versions.
//!
//! `"RG"`, the version of the content, the lowest and the highest version that the sender supports,
//! and flags. In a plaintext message a CRC-32 of everything else follows, then the content. In an
//! encrypted message the content follows directly, and these six bytes are part of its associated
//! data. So any two nodes can find out whether they have a version in common.
//!
//! A message of version 0 is a hello, which contains only the sender's ID.

use std::{collections::HashMap, fmt};

use ringmaster_shared::id::NodeId;

const MAGIC: [u8; 2] = *b"RG";
/// Bytes before the checksum or the encrypted content.
pub const HEADER_BYTES: usize = 6;
const CHECKSUM_BYTES: usize = 4;
/// Bytes that the envelope adds to plaintext content.
pub const ENVELOPE_BYTES: usize = HEADER_BYTES + CHECKSUM_BYTES;
/// The version of hellos.
const HELLO: u8 = 0;
const ENCRYPTED: u8 = 1;
/// Members whose versions are remembered: twice the size of a member list. Others are sent the
/// lowest version.
const REMEMBERED_MAX: usize = 32_768;

/// A range of protocol versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VersionRange {
    pub lowest: u8,
    pub highest: u8,
}

impl VersionRange {
    /// The versions that this program supports.
    pub const OURS: Self = Self {
        lowest: 2,
        highest: 2,
    };

    pub fn includes(self, version: u8) -> bool {
        (self.lowest..=self.highest).contains(&version)
    }

    /// The highest version in both ranges.
    pub fn common(self, other: Self) -> Option<u8> {
        let highest = self.highest.min(other.highest);
        (highest >= self.lowest.max(other.lowest)).then_some(highest)
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.lowest == self.highest {
            write!(f, "{}", self.lowest)
        } else {
            write!(f, "{} to {}", self.lowest, self.highest)
        }
    }
}

/// The parts of any message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Envelope<'a> {
    pub version: u8,
    pub supported: VersionRange,
    pub sealed: bool,
    pub header: [u8; HEADER_BYTES],
    pub content: &'a [u8],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EnvelopeError {
    #[error("not a gossip message")]
    NotGossip,
    #[error("truncated or damaged (checksum)")]
    Damaged,
    #[error("of an unknown format (flags or version range)")]
    Unknown,
}

impl Envelope<'_> {
    pub fn is_hello(&self) -> bool {
        self.version == HELLO
    }
}

pub fn header(version: u8, supported: VersionRange, sealed: bool) -> [u8; HEADER_BYTES] {
    let flags = if sealed { ENCRYPTED } else { 0 };
    [
        MAGIC[0],
        MAGIC[1],
        version,
        supported.lowest,
        supported.highest,
        flags,
    ]
}

/// A complete plaintext message.
pub fn plain(version: u8, supported: VersionRange, content: &[u8]) -> Vec<u8> {
    let header = header(version, supported, false);
    let mut bytes = Vec::with_capacity(ENVELOPE_BYTES + content.len());
    bytes.extend_from_slice(&header);
    bytes.extend_from_slice(&checksum(header, content));
    bytes.extend_from_slice(content);
    bytes
}

/// A complete encrypted message.
pub fn sealed(header: [u8; HEADER_BYTES], content: &[u8]) -> Vec<u8> {
    [&header, content].concat()
}

/// Separates envelope and content. Checks only the envelope and the checksum of plaintext.
pub fn open(bytes: &[u8]) -> Result<Envelope<'_>, EnvelopeError> {
    if bytes.get(..2) != Some(&MAGIC) {
        return Err(EnvelopeError::NotGossip);
    }
    let Some((header, rest)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
        return Err(EnvelopeError::Damaged);
    };
    let [_, _, version, lowest, highest, flags] = *header;
    let mut envelope = Envelope {
        version,
        supported: VersionRange { lowest, highest },
        sealed: flags & ENCRYPTED != 0,
        header: *header,
        content: rest,
    };
    if !envelope.sealed {
        let Some((sum, content)) = rest.split_first_chunk::<CHECKSUM_BYTES>() else {
            return Err(EnvelopeError::Damaged);
        };
        if *sum != checksum(*header, content) {
            return Err(EnvelopeError::Damaged);
        }
        envelope.content = content;
    }
    if flags & !ENCRYPTED != 0 || lowest > highest {
        return Err(EnvelopeError::Unknown);
    }
    Ok(envelope)
}

fn checksum(header: [u8; HEADER_BYTES], content: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut sum = crc32fast::Hasher::new();
    sum.update(&header);
    sum.update(content);
    sum.finalize().to_le_bytes()
}

/// A hello: tells nodes without a common version who the sender is and what it supports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionHello {
    pub id: NodeId,
    /// Whether the sender wants a hello in return.
    pub asks: bool,
}

impl VersionHello {
    pub fn message(&self, supported: VersionRange) -> Vec<u8> {
        let content = [&[u8::from(self.asks)], self.id.as_str().as_bytes()].concat();
        plain(HELLO, supported, &content)
    }

    pub fn read(content: &[u8]) -> Option<Self> {
        let (asks, id) = content.split_first()?;
        Some(Self {
            id: NodeId::new(std::str::from_utf8(id).ok()?).ok()?,
            asks: *asks != 0,
        })
    }
}

/// The versions that members support, in a bounded number. The least recently active are dropped
/// first, so that short-lived IDs do not displace active members.
#[derive(Debug)]
pub struct Versions {
    pub ours: VersionRange,
    recent: HashMap<NodeId, VersionRange>,
    older: HashMap<NodeId, VersionRange>,
}

impl Versions {
    pub fn new(ours: VersionRange) -> Self {
        Self {
            ours,
            recent: HashMap::new(),
            older: HashMap::new(),
        }
    }

    pub fn learn(&mut self, id: &NodeId, supported: VersionRange) {
        if let Some(known) = self.recent.get_mut(id) {
            *known = supported;
            return;
        }
        if self.recent.len() >= REMEMBERED_MAX / 2 {
            self.older = std::mem::take(&mut self.recent);
        }
        self.older.remove(id);
        self.recent.insert(id.clone(), supported);
    }

    /// The highest common version; for an unknown node the lowest, which most nodes can read.
    pub fn version_for(&self, id: &NodeId) -> u8 {
        let known = self.recent.get(id).or_else(|| self.older.get(id)).copied();
        let common = known.and_then(|theirs| self.ours.common(theirs));
        common.unwrap_or(self.ours.lowest)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::testing::id;
    use super::*;

    fn supported(lowest: u8, highest: u8) -> VersionRange {
        VersionRange { lowest, highest }
    }

    #[test]
    fn the_highest_common_version_is_used() {
        let cases = [
            ((1, 2), (1, 2), Some(2)),
            ((1, 2), (2, 4), Some(2)),
            ((2, 4), (1, 3), Some(3)),
            ((1, 2), (3, 4), None),
            ((3, 4), (1, 2), None),
            ((2, 2), (2, 2), Some(2)),
        ];
        for (a, b, want) in cases {
            assert_eq!(
                supported(a.0, a.1).common(supported(b.0, b.1)),
                want,
                "{a:?} {b:?}"
            );
        }
        let mut versions = Versions::new(supported(2, 5));
        assert_eq!(versions.version_for(&id("x")), 2, "an unknown node");
        versions.learn(&id("x"), supported(3, 4));
        assert_eq!(versions.version_for(&id("x")), 4);
        versions.learn(&id("x"), supported(3, 9));
        assert_eq!(versions.version_for(&id("x")), 5, "it was upgraded");
        assert_eq!(supported(3, 4).to_string(), "3 to 4");
        assert_eq!(supported(3, 3).to_string(), "3");
    }

    #[test]
    fn short_lived_ids_do_not_displace_active_members() {
        let mut versions = Versions::new(supported(2, 5));
        for n in 0..3 * REMEMBERED_MAX {
            versions.learn(&id(&format!("n{n}")), supported(2, 4));
            versions.learn(&id("busy"), supported(2, 3));
        }
        assert_eq!(versions.version_for(&id("busy")), 3);
        let newest = id(&format!("n{}", 3 * REMEMBERED_MAX - 1));
        assert_eq!(versions.version_for(&newest), 4);
        assert!(versions.recent.len() + versions.older.len() <= REMEMBERED_MAX);
    }

    #[test]
    fn the_envelope_of_any_version_can_be_read() {
        let bytes = plain(77, supported(70, 80), b"content of the future");
        let envelope = open(&bytes).expect("an envelope");
        assert_eq!(
            (envelope.version, envelope.supported),
            (77, supported(70, 80))
        );
        assert_eq!(envelope.content, b"content of the future");
        let sealed = sealed(header(77, supported(70, 80), true), b"encrypted");
        let envelope = open(&sealed).expect("an envelope");
        assert!(envelope.sealed && envelope.content == b"encrypted");
    }

    #[test]
    fn hellos_name_their_sender() {
        let card = VersionHello {
            id: id("node-3"),
            asks: true,
        };
        let bytes = card.message(supported(3, 4));
        let envelope = open(&bytes).expect("an envelope");
        assert!(envelope.is_hello());
        assert_eq!(envelope.supported, supported(3, 4));
        assert_eq!(VersionHello::read(envelope.content), Some(card));
        for wrong in [&b""[..], b"\x00", b"\x01no id!", b"\x01\xff"] {
            assert_eq!(VersionHello::read(wrong), None);
        }
    }

    #[test]
    fn invalid_messages_are_classified() {
        let good = plain(2, supported(2, 2), b"x");
        assert_eq!(open(b"GET / HTTP/1.1"), Err(EnvelopeError::NotGossip));
        assert_eq!(open(b""), Err(EnvelopeError::NotGossip));
        assert_eq!(open(&good[..4]), Err(EnvelopeError::Damaged));
        let flags = sealed([b'R', b'G', 2, 2, 2, 0b11], b"x");
        assert_eq!(open(&flags), Err(EnvelopeError::Unknown));
        let inverted = sealed(header(2, supported(3, 2), true), b"x");
        assert_eq!(open(&inverted), Err(EnvelopeError::Unknown));
    }

    proptest! {
        #[test]
        fn truncated_and_altered_plaintext_messages_are_rejected(
            content in prop::collection::vec(any::<u8>(), 0..200),
            at in any::<prop::sample::Index>(),
            bit in 0..8u8,
        ) {
            let good = plain(2, supported(2, 2), &content);
            let at = at.index(good.len());
            prop_assert!(open(&good[..at]).is_err());
            let mut flipped = good;
            flipped[at] ^= 1 << bit;
            // the flipped bit can make it look encrypted, which fails later
            if let Ok(envelope) = open(&flipped) {
                prop_assert!(envelope.sealed);
            }
        }

        #[test]
        fn random_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
            prop_assert!(open(&bytes).is_err());
            let framed = [&b"RG"[..], &bytes].concat();
            let sealed = framed.get(5).is_some_and(|flags| flags & ENCRYPTED != 0);
            prop_assert!(open(&framed).is_err() || sealed);
            if let Some(card) = VersionHello::read(&bytes) {
                let message = card.message(supported(2, 3));
                let envelope = open(&message).expect("an envelope");
                prop_assert_eq!(VersionHello::read(envelope.content), Some(card));
            }
        }
    }
}
