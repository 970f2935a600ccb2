//! IDs of nodes and clusters, and the counters that order generations, refutations and topologies.

use std::{fmt, str::FromStr, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Visitor};
use smol_str::SmolStr;
use thiserror::Error;
use xxhash_rust::xxh3::xxh3_128;

/// Longest accepted node ID, in bytes.
pub const NODE_ID_MAX_BYTES: usize = 64;

/// Orders the processes of one node: `max(persisted + 1, unix milliseconds)`.
pub type Generation = u64;
/// Orders the refutations within one generation.
pub type Incarnation = u64;
/// Orders the committed topologies of a cluster, starting with 1.
pub type Epoch = u64;
/// Index of a partition, `0..partition_count`.
pub type PartitionId = u16;

#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum IdError {
    #[error("a node id needs 1 to {NODE_ID_MAX_BYTES} characters, this has {0}")]
    Length(usize),
    #[error("a node id may hold letters, digits, '-', '_' and '.', not {0:?}")]
    Character(char),
    #[error("a cluster id is a UUID, not {0:?}")]
    Cluster(String),
    #[error("the id of a data directory has 16 hex digits, not {0:?}")]
    Directory(String),
}

/// Node ID chosen by the operator, unique in its cluster: letters, digits, `-`, `_`, `.`, at most
/// 64 bytes. Cheap to clone: a short ID is stored inline, and a long one is shared.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(SmolStr);

impl NodeId {
    pub fn new(text: &str) -> Result<Self, IdError> {
        if text.is_empty() || text.len() > NODE_ID_MAX_BYTES {
            return Err(IdError::Length(text.chars().count()));
        }
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        match text.chars().find(|c| !is_allowed(*c)) {
            Some(bad) => Err(IdError::Character(bad)),
            None => Ok(Self(SmolStr::new(text))),
        }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl FromStr for NodeId {
    type Err = IdError;
    fn from_str(text: &str) -> Result<Self, IdError> {
        Self::new(text)
    }
}

// Not derived: every record on the wire and in the store contains node IDs, and the derived code
// would allocate an additional `String` for each.
impl Serialize for NodeId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for NodeId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(TextVisitor("a node id", Self::new))
    }
}

/// Parses a value from a string without allocating a `String`.
pub(crate) struct TextVisitor<T, E>(pub &'static str, pub fn(&str) -> Result<T, E>);

impl<T, E: fmt::Display> Visitor<'_> for TextVisitor<T, E> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }

    fn visit_str<D: serde::de::Error>(self, text: &str) -> Result<T, D> {
        (self.1)(text).map_err(D::custom)
    }
}

impl TryFrom<String> for NodeId {
    type Error = IdError;
    fn try_from(text: String) -> Result<Self, IdError> {
        Self::new(&text)
    }
}

impl From<NodeId> for String {
    fn from(id: NodeId) -> Self {
        id.as_str().to_owned()
    }
}

/// UUID generated when the cluster is founded. Every message between nodes contains it, so that two
/// clusters cannot mix by accident.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ClusterId(Arc<str>);

impl ClusterId {
    /// Accepts only the hyphenated form, in lower case.
    pub fn new(text: &str) -> Result<Self, IdError> {
        let shape_ok = text.len() == 36
            && text.bytes().enumerate().all(|(i, b)| match i {
                8 | 13 | 18 | 23 => b == b'-',
                _ => b.is_ascii_digit() || (b'a'..=b'f').contains(&b),
            });
        if shape_ok {
            Ok(Self(text.into()))
        } else {
            Err(IdError::Cluster(text.to_owned()))
        }
    }

    /// The ID of a copy of this cluster, equal on all its nodes.
    #[must_use]
    pub fn of_copy(&self, name: &str) -> Self {
        let hash = xxh3_128(format!("{self}\n{name}").as_bytes());
        let hex = format!("{hash:032x}");
        let parts = [
            &hex[..8],
            &hex[8..12],
            &hex[12..16],
            &hex[16..20],
            &hex[20..],
        ];
        Self(parts.join("-").into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl TryFrom<String> for ClusterId {
    type Error = IdError;
    fn try_from(text: String) -> Result<Self, IdError> {
        Self::new(&text)
    }
}

impl From<ClusterId> for String {
    fn from(id: ClusterId) -> Self {
        id.0.to_string()
    }
}

/// Random ID of a data directory. A topology lists one for each member: by its node ID alone, an
/// outdated copy of a member's disk would count as the member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct DirectoryId(u64);

impl DirectoryId {
    pub fn new(random: u64) -> Self {
        Self(random)
    }
}

impl fmt::Display for DirectoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for DirectoryId {
    type Err = IdError;
    fn from_str(text: &str) -> Result<Self, IdError> {
        let digits = text.len() == 16 && text.bytes().all(|b| b.is_ascii_hexdigit());
        let number = u64::from_str_radix(text, 16).ok().filter(|_| digits);
        number
            .map(Self)
            .ok_or_else(|| IdError::Directory(text.to_owned()))
    }
}

impl TryFrom<String> for DirectoryId {
    type Error = IdError;
    fn try_from(text: String) -> Result<Self, IdError> {
        text.parse()
    }
}

impl From<DirectoryId> for String {
    fn from(id: DirectoryId) -> Self {
        id.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_ids_are_checked() {
        let long = "x".repeat(65);
        for bad in ["", "a b", "a/b", "ä", long.as_str()] {
            assert!(NodeId::new(bad).is_err(), "{bad:?} must be refused");
        }
        for good in ["node-1", "a", "A_b.c-9"] {
            assert_eq!(NodeId::new(good).expect("valid").as_str(), good);
        }
        assert!(
            serde_json::from_str::<NodeId>("\"a b\"").is_err(),
            "serde checks as well"
        );
    }

    #[test]
    fn cluster_ids_are_uuids() {
        assert!(ClusterId::new("0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111").is_ok());
        assert!(ClusterId::new("0b9c7c1e2f434a529f7e3c1de9c0a111").is_err());
        assert!(ClusterId::new("zb9c7c1e-2f43-4a52-9f7e-3c1de9c0a111").is_err());

        let original = ClusterId::new("0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111").expect("valid");
        let copy = original.of_copy("trial");
        assert_eq!(ClusterId::new(copy.as_str()), Ok(copy.clone()));
        assert_eq!(copy, original.of_copy("trial"));
        assert!(copy != original && copy != original.of_copy("other"));
    }
    #[test]
    fn ids_of_data_directories_are_hex() {
        let id = DirectoryId::new(0xab);
        assert_eq!(id.to_string(), "00000000000000ab");
        assert_eq!(id.to_string().parse(), Ok(id));
        for bad in ["", "ab", "+0000000000000ab", "00000000000000abc"] {
            assert!(bad.parse::<DirectoryId>().is_err(), "{bad:?}");
        }
    }
}
