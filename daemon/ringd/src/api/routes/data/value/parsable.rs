//! Checks that a JSON value can be parsed, without building it.

use std::fmt;

use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, SeqAccess, Visitor},
};

/// Fails where `serde_json::Value` fails. `IgnoredAny` would check neither depth, numbers nor surrogates.
pub struct Parsable;

impl<'de> Deserialize<'de> for Parsable {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self)
    }
}

impl<'de> Visitor<'de> for Parsable {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_str<E>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        while items.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self, A::Error> {
        while fields.next_entry::<Self, Self>()?.is_some() {}
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_fails_where_a_tree_fails() {
        let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
        let cases = [
            (r#"{"a": [null, true, -1, 1, 1.5, "\n"], "a": {}}"#, true),
            (&nested(127), true),
            (&nested(128), false),
            (r#"{"a": [1e999]}"#, false),
            (r#"["\ud800"]"#, false),
            (r#"{"\ud800": 1}"#, false),
        ];
        for (text, is_accepted) in cases {
            let error = serde_json::from_str::<Parsable>(text).err();
            let of_tree = serde_json::from_str::<serde_json::Value>(text).err();
            assert_eq!(error.is_none(), is_accepted, "{text}");
            assert_eq!(format!("{error:?}"), format!("{of_tree:?}"));
        }
    }
}
