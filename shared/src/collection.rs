//! Hashes and sorted sets, each of which is one value: a list of pairs with distinct names.
//!
//! - A hash has fields and their values, in the order of their creation.
//! - A sorted set has members and their scores, sorted by score and then by member. A score is a little-endian `f64`.
//! - The stored form is each name and value after its length in LEB128. It is part of data format 6.
//! - The JSON form is an object, or a list of pairs if a name is not text. Other bytes than text are `{"base64": …}`.

use std::{cmp::Ordering, collections::HashSet, fmt};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{MapAccess, SeqAccess, Visitor},
};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use crate::json_text::JsonText;

/// Of one hash or sorted set. Each change rewrites all of them.
pub const ELEMENTS_MAX: usize = 10_000;

const TYPICAL_PAIR_BYTES: usize = 20;

/// The order of the variants is the stored format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, strum::Display)]
pub enum CollectionKind {
    #[serde(rename = "hash")]
    #[strum(to_string = "hash")]
    Hash,
    #[serde(rename = "zset")]
    #[strum(to_string = "sorted set")]
    SortedSet,
}

/// A field and its value, or a member and its score.
pub type Pair<'a> = (&'a [u8], &'a [u8]);

#[derive(Debug, thiserror::Error)]
pub enum InvalidCollection {
    #[error("it is neither an object nor a list of pairs")]
    Shape,
    #[error(r#"the value of {0:?} is neither a string nor {{"base64": "…"}}"#)]
    Value(String),
    #[error(r#"the score of {0:?} is neither a number nor "inf" or "-inf""#)]
    Score(String),
    #[error("{0:?} occurs twice")]
    Repeated(String),
    #[error("it has {0} elements; 1 to {ELEMENTS_MAX} are allowed")]
    Count(usize),
}

pub fn decode(mut stored: &[u8]) -> Vec<Pair<'_>> {
    let mut pairs = Vec::with_capacity((stored.len() / TYPICAL_PAIR_BYTES).min(ELEMENTS_MAX));
    while let (Some(name), Some(value)) = (take_word(&mut stored), take_word(&mut stored)) {
        pairs.push((name, value));
    }
    pairs
}

#[inline]
fn take_word<'a>(stored: &mut &'a [u8]) -> Option<&'a [u8]> {
    let word;
    (word, *stored) = match *stored {
        // a shortcut for the usual length, because each command passes over all words
        [length @ ..0x80, rest @ ..] => rest.split_at_checked(usize::from(*length))?,
        _ => postcard::take_from_bytes(stored).ok()?,
    };
    Some(word)
}

pub fn encode(pairs: &[Pair<'_>]) -> Bytes {
    let size = |(name, value): &Pair<'_>| name.len() + value.len() + 2;
    let mut stored = Vec::with_capacity(pairs.iter().map(size).sum());
    let mut push = |word: &[u8]| {
        let mut length = word.len();
        while length >= 0x80 {
            stored.push(length as u8 | 0x80);
            length >>= 7;
        }
        stored.push(length as u8);
        stored.extend_from_slice(word);
    };
    for (name, value) in pairs {
        push(name);
        push(value);
    }
    stored.into()
}

#[inline]
pub fn score_of(value: &[u8]) -> f64 {
    f64::from_le_bytes(value.try_into().unwrap_or_default())
}

/// The order of a sorted set.
#[inline]
pub fn by_score(a: &Pair<'_>, b: &Pair<'_>) -> Ordering {
    let scores = score_of(a.1).partial_cmp(&score_of(b.1));
    scores.unwrap_or(Ordering::Equal).then_with(|| a.0.cmp(b.0))
}

pub fn to_json(kind: CollectionKind, pairs: &[Pair<'_>]) -> String {
    let is_object = pairs.iter().all(|(name, _)| as_text(name).is_some());
    let items = pairs.iter().map(|(name, value)| {
        let value = match (kind, score_of(value)) {
            (CollectionKind::Hash, _) => word_to_json(value),
            (_, score) if score.is_infinite() => format!("\"{score}\""),
            (_, score) if score.abs() < 1e21 && score.fract() == 0.0 => score.to_string(),
            (_, score) => format!("{score:?}"),
        };
        match word_to_json(name) {
            name if is_object => format!("{name}:{value}"),
            name => format!("[{name},{value}]"),
        }
    });
    match items.collect::<Vec<_>>().join(",") {
        items if is_object => format!("{{{items}}}"),
        items => format!("[{items}]"),
    }
}

/// As a node returns it, so that equal values have equal texts.
pub fn canonical(kind: CollectionKind, json: &str) -> Result<JsonText, InvalidCollection> {
    let text = to_json(kind, &decode(&from_json(kind, json)?));
    serde_json::from_str(&text).or(Err(InvalidCollection::Shape))
}

/// The stored form.
pub fn from_json(kind: CollectionKind, json: &str) -> Result<Bytes, InvalidCollection> {
    let given = serde_json::Deserializer::from_str(json).deserialize_any(PairsVisitor);
    let given = given.or(Err(InvalidCollection::Shape))?;
    if !(1..=ELEMENTS_MAX).contains(&given.len()) {
        return Err(InvalidCollection::Count(given.len()));
    }
    let (mut names, mut values) = (HashSet::new(), Vec::new());
    for (Word(name), value) in &given {
        let shown = || String::from_utf8_lossy(name).chars().take(64).collect();
        if !names.insert(name) {
            return Err(InvalidCollection::Repeated(shown()));
        }
        values.push(match kind {
            CollectionKind::Hash => serde_json::from_str(value.get())
                .map(|Word(bytes)| bytes)
                .map_err(|_| InvalidCollection::Value(shown()))?,
            CollectionKind::SortedSet => parse_score(value.get())
                .map(|score| score.to_le_bytes().into())
                .ok_or_else(|| InvalidCollection::Score(shown()))?,
        });
    }
    let pairs = given.iter().zip(&values);
    let mut pairs: Vec<Pair<'_>> = pairs.map(|((name, _), v)| (&name.0[..], &v[..])).collect();
    if kind == CollectionKind::SortedSet {
        pairs.sort_by(by_score);
    }
    Ok(encode(&pairs))
}

/// From the digits, because `serde_json` may round the last one.
fn parse_score(json: &str) -> Option<f64> {
    match json {
        r#""inf""# => Some(f64::INFINITY),
        r#""-inf""# => Some(f64::NEG_INFINITY),
        digits => digits.parse().ok().filter(|score: &f64| score.is_finite()),
    }
}

/// Control characters would be six times as long in JSON, and are no text to a reader.
fn as_text(word: &[u8]) -> Option<&str> {
    let is_binary = |byte: &u8| *byte < b' ' && !b"\n\r\t".contains(byte);
    str::from_utf8(word)
        .ok()
        .filter(|_| !word.iter().any(is_binary))
}

fn word_to_json(word: &[u8]) -> String {
    match as_text(word) {
        Some(text) => serde_json::Value::from(text).to_string(),
        None => format!(r#"{{"base64":"{}"}}"#, STANDARD.encode(word)),
    }
}

#[derive(Deserialize)]
#[serde(try_from = "JsonWord")]
struct Word(Vec<u8>);

#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields)]
enum JsonWord {
    Text(String),
    Binary { base64: String },
}

impl TryFrom<JsonWord> for Word {
    type Error = base64::DecodeError;

    fn try_from(word: JsonWord) -> Result<Self, Self::Error> {
        match word {
            JsonWord::Text(text) => Ok(Self(text.into())),
            JsonWord::Binary { base64 } => STANDARD.decode(base64).map(Self),
        }
    }
}

/// Keeps the order and the repetitions that a map would lose.
struct PairsVisitor;

impl<'de> Visitor<'de> for PairsVisitor {
    type Value = Vec<(Word, &'de RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("pairs")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| list.next_element().transpose()).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::{
        collection::{btree_map, vec},
        prelude::*,
    };

    use super::{CollectionKind::*, *};

    fn normalised(kind: CollectionKind, json: &str) -> Result<String, String> {
        let text = canonical(kind, json).map_err(|why| why.to_string())?;
        Ok(text.as_str().to_owned())
    }

    #[test]
    fn the_stored_form_stays() {
        let long = [b'x'; 300];
        let stored = encode(&[(b"a", b""), (b"", &long)]);
        assert_eq!(stored, [&b"\x01a\x00\x00\xac\x02"[..], &long].concat());
        let stored = from_json(SortedSet, r#"{"m": 1}"#).expect("valid");
        assert_eq!(stored, &b"\x01m\x08\0\0\0\0\0\0\xf0\x3f"[..]);
    }

    #[test]
    fn json_is_readable_and_keeps_the_order_of_fields() {
        for (kind, given, shown) in [
            (Hash, r#"{"b": "1\n", "a": "ü"}"#, r#"{"b":"1\n","a":"ü"}"#),
            (Hash, r#"[["a", "\u0000"]]"#, r#"{"a":{"base64":"AA=="}}"#),
            (Hash, r#"{"\u0001": ""}"#, r#"[[{"base64":"AQ=="},""]]"#),
            (
                SortedSet,
                r#"{"c": "inf", "b": 1767225600123456, "a": 0.10, "d": 1e300}"#,
                r#"{"a":0.1,"b":1767225600123456,"d":1e300,"c":"inf"}"#,
            ),
        ] {
            assert_eq!(normalised(kind, given).as_deref(), Ok(shown));
        }
    }

    #[test]
    fn invalid_json_is_refused_with_its_cause() {
        let many: Vec<_> = (0..=ELEMENTS_MAX).map(|n| format!(r#""{n}":1"#)).collect();
        for (kind, given, cause) in [
            (Hash, "7", "neither an object"),
            (Hash, r#"[["a"]]"#, "neither an object"),
            (Hash, "{}", "0 elements"),
            (Hash, r#"{"a": 1}"#, r#"the value of "a""#),
            (Hash, r#"{"a": {"base64": "!"}}"#, r#"the value of "a""#),
            (Hash, r#"{"a": "", "a": ""}"#, "twice"),
            (SortedSet, r#"{"a": "1"}"#, "the score"),
            (SortedSet, r#"{"a": 1e999}"#, "the score"),
            (SortedSet, &format!("{{{}}}", many.join(",")), "10001"),
        ] {
            let why = normalised(kind, given).expect_err(cause);
            assert!(why.contains(cause), "{why}");
        }
    }

    fn word() -> impl Strategy<Value = Vec<u8>> {
        prop_oneof![vec(any::<u8>(), 0..200), ".{0,9}".prop_map(Vec::from)]
    }

    proptest! {
        #[test]
        fn json_keeps_every_byte_and_score(map in btree_map(word(), (word(), any::<f64>()), 1..6)) {
            let scores: Vec<_> = map.values().map(|(_, score)| score.to_le_bytes()).collect();
            let hash: Vec<Pair<'_>> = map.iter().map(|(name, (v, _))| (&name[..], &v[..])).collect();
            let mut set: Vec<Pair<'_>> = map.keys().zip(&scores).map(|(m, s)| (&m[..], &s[..])).collect();
            set.sort_by(by_score);
            for (kind, pairs) in [(Hash, hash), (SortedSet, set)] {
                let stored = from_json(kind, &to_json(kind, &pairs)).expect("valid");
                assert_eq!(decode(&stored), pairs);
            }
        }
    }
}
