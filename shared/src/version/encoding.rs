//! The binary form of a sibling.
//!
//! Up to data format 4, its last field is an `Option<Value>` with the tags 0 and 1. A third tag introduces the fields
//! of format 5, so a sibling without them keeps its bytes.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Anchor, Dot, Sibling, Value};
use crate::clock::Hlc;

impl Sibling {
    fn is_extended(&self) -> bool {
        self.anchor.is_some() || self.expired_at.is_some()
    }
}

/// The order of the variants and fields is the format.
#[derive(Serialize, Deserialize)]
enum Content<V, A> {
    Tombstone,
    Value(V),
    Extended {
        value: Option<V>,
        anchor: Option<A>,
        expired_at: Option<u64>,
    },
}

impl Serialize for Sibling {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let content = match &self.value {
            value if self.is_extended() => Content::Extended {
                value: value.as_ref(),
                anchor: self.anchor.as_ref(),
                expired_at: self.expired_at,
            },
            Some(value) => Content::Value(value),
            None => Content::Tombstone,
        };
        (&self.dot, self.hlc, content).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Sibling {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (dot, hlc, content) = <(Dot, Hlc, Content<Value, Anchor>)>::deserialize(deserializer)?;
        Ok(match content {
            Content::Tombstone => Self::new(dot, hlc, None),
            Content::Value(value) => Self::new(dot, hlc, Some(value)),
            Content::Extended {
                value,
                anchor,
                expired_at,
            } => Self {
                dot,
                hlc,
                value,
                anchor,
                expired_at,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::testing::{alone, delete, elected, put};

    #[test]
    fn a_sibling_without_the_new_fields_keeps_its_bytes() {
        for sibling in [put("a", 1), delete("a", 1)] {
            let plain = postcard::to_stdvec(&(&sibling.dot, sibling.hlc, &sibling.value));
            assert_eq!(postcard::to_stdvec(&sibling), plain);
        }
    }

    #[test]
    fn the_bytes_of_a_collection_stay() {
        let value = Value::Collection {
            kind: crate::collection::CollectionKind::SortedSet,
            deadline: Some(5),
            bytes: "x".into(),
        };
        assert_eq!(
            postcard::to_stdvec(&value),
            Ok(b"\x03\x01\x01\x05\x01x".to_vec())
        );
    }

    #[test]
    fn the_bytes_of_format_5_stay() {
        let mut record = elected(&alone(put("a", 3)), delete("b", 4));
        record.siblings[0].expired_at = Some(5);
        let bytes = b"\x01b\x01\x01\x04\x02\x00\x01\x03\x01\x01a\x01\x01\x01\x05";
        let sibling = &record.siblings[0];
        assert_eq!(postcard::to_stdvec(sibling), Ok(bytes.to_vec()));
        assert_eq!(postcard::from_bytes(bytes).as_ref(), Ok(sibling));
    }
}
