//! One key with its values, from and to the [line](ringmaster_shared::export) that stores it.

use anyhow::{Context, bail, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use jiff::Timestamp;
use ring::digest::{self, SHA256};
use ringmaster_client::admin::Content;
use ringmaster_ops::format::hex;
use ringmaster_shared::{
    collection::{self, CollectionKind},
    export::{Line, Sibling},
    json_text::JsonText,
    time,
};

/// One sibling.
#[derive(Debug, Clone, PartialEq)]
pub struct Value {
    pub content: Content,
    pub expires_at: Option<Timestamp>,
}

impl From<Content> for Value {
    fn from(content: Content) -> Self {
        Self {
            content,
            expires_at: None,
        }
    }
}

impl Value {
    pub fn is_due(&self, now: Timestamp) -> bool {
        self.expires_at.is_some_and(|deadline| deadline <= now)
    }

    /// A value with the same deadline, which has a hash in place of the content.
    #[must_use]
    pub fn digest(&self) -> Self {
        let mut hash = digest::Context::new(&SHA256);
        let (tag, bytes) = match &self.content {
            Content::Json(text) => (b"j", text.as_str().as_bytes()),
            Content::Raw(bytes) => (b"r", bytes.as_slice()),
            Content::Collection(CollectionKind::Hash, text) => (b"h", text.as_str().as_bytes()),
            Content::Collection(CollectionKind::SortedSet, text) => {
                (b"z", text.as_str().as_bytes())
            }
        };
        hash.update(tag);
        hash.update(bytes);
        Self {
            content: Content::Json(JsonText::string(&hex(hash.finish().as_ref()))),
            expires_at: self.expires_at,
        }
    }

    /// Whether this is the `saved` value, perhaps after a renewal.
    pub fn continues(&self, saved: &Self) -> bool {
        self.content == saved.content
            && self.expires_at.is_some() == saved.expires_at.is_some()
            && self.expires_at >= saved.expires_at
    }
}

/// Siblings without repetitions: equal ones are no conflict, and count as one value. The deadline of the winning
/// stays, because an older value never outlives it.
pub fn distinct(values: Vec<Value>) -> Vec<Value> {
    if values.len() < 2 {
        return values;
    }
    let mut distinct: Vec<Value> = Vec::with_capacity(values.len());
    for value in values {
        if distinct.iter().all(|newer| newer.content != value.content) {
            distinct.push(value);
        }
    }
    distinct
}

/// Whether a key has these siblings and no others, in any order. They may be renewed, and those that are due may be gone.
pub fn holds(found: &[Value], values: &[Value], now: Timestamp) -> bool {
    let is_found = |own: &Value| found.iter().any(|value| value.continues(own));
    let is_own = |value: &Value| values.iter().any(|own| value.continues(own));
    found.iter().all(is_own) && values.iter().all(|own| own.is_due(now) || is_found(own))
}

/// A key that has a value.
#[derive(Debug, Clone, PartialEq)]
pub struct Entry {
    pub key: String,
    /// The winner first. Several are siblings.
    pub values: Vec<Value>,
}

impl Value {
    fn to_sibling(&self) -> Sibling {
        let (json, base64, kind) = match &self.content {
            Content::Json(text) => (Some(text.clone()), None, None),
            Content::Raw(bytes) => (None, Some(STANDARD.encode(bytes)), None),
            Content::Collection(kind, text) => (Some(text.clone()), None, Some(*kind)),
        };
        Sibling {
            value: json,
            base64,
            kind,
            expires_at: self.expires_at.map(|deadline| deadline.to_string()),
        }
    }

    fn from_sibling(sibling: Sibling) -> anyhow::Result<Self> {
        let content = match (sibling.value, sibling.base64, sibling.kind) {
            (Some(value), None, None) => json(&value)?,
            (Some(value), None, Some(kind)) => {
                let text = collection::canonical(kind, value.as_str());
                Content::Collection(
                    kind,
                    text.with_context(|| format!("its value is no {kind}"))?,
                )
            }
            (None, Some(_), Some(_)) => bail!("\"type\" needs \"value\""),
            (None, Some(text), None) => {
                Content::Raw(STANDARD.decode(text).context("its base64 is invalid")?)
            }
            _ => bail!("it needs either \"value\" or \"base64\""),
        };
        Ok(Self {
            content,
            expires_at: sibling.expires_at.as_deref().map(deadline).transpose()?,
        })
    }
}

/// In whole milliseconds, as nodes store it.
fn deadline(text: &str) -> anyhow::Result<Timestamp> {
    let time = time::timestamp(text).context("its expires_at is invalid")?;
    Ok(Timestamp::from_millisecond(time.as_millisecond())?)
}

fn json(value: &JsonText) -> anyhow::Result<Content> {
    match JsonText::parse(value.as_str()) {
        Ok(Some(json)) => Ok(Content::Json(json.compact())),
        Ok(None) => bail!("its value is not JSON"),
        Err(why) => bail!("its value cannot be stored: {why}"),
    }
}

impl Entry {
    /// The line, without its end.
    pub fn to_line(&self) -> serde_json::Result<String> {
        let siblings = self.values.iter().map(Value::to_sibling).collect();
        serde_json::to_string(&Line::new(self.key.clone(), siblings))
    }

    pub fn parse(line: &str) -> anyhow::Result<Self> {
        let line: Line = serde_json::from_str(line)?;
        let key = line.key;
        let siblings = match (line.siblings, line.value, line.base64, line.expires_at) {
            (Some(siblings), None, None, None) if line.kind.is_none() => siblings,
            (None, value, base64, expires_at) => vec![Sibling {
                value,
                base64,
                kind: line.kind,
                expires_at,
            }],
            (_, None, None, _) => {
                bail!("{key:?} needs its \"expires_at\" or \"type\" in each sibling")
            }
            _ => bail!("{key:?} has both \"siblings\" and a value"),
        };
        ensure!(!siblings.is_empty(), "{key:?} has no value");
        let values: anyhow::Result<_> = siblings.into_iter().map(Value::from_sibling).collect();
        let values = values.with_context(|| format!("{key:?}"))?;
        Ok(Self {
            key,
            values: distinct(values),
        })
    }

    /// Bytes of the key and its values.
    pub fn bytes(&self) -> usize {
        let values = self.values.iter().map(|value| value.content.bytes());
        self.key.len() + values.sum::<usize>()
    }

    /// The deadline of the key: that of its winning value, after which it reads as absent whatever siblings it has.
    pub fn expires_at(&self) -> Option<Timestamp> {
        self.values.first()?.expires_at
    }

    pub fn is_due(&self, now: Timestamp) -> bool {
        self.expires_at().is_some_and(|deadline| deadline <= now)
    }

    pub fn has_collection(&self) -> bool {
        (self.values.iter()).any(|value| matches!(value.content, Content::Collection(..)))
    }

    /// Whether any sibling has one.
    pub fn has_deadline(&self) -> bool {
        self.values.iter().any(|value| value.expires_at.is_some())
    }

    /// Whether a value of the cluster is one of its values.
    pub fn has(&self, found: &Value) -> bool {
        self.values.iter().any(|own| found.continues(own))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn same(line: &str) {
        let entry = Entry::parse(line).expect(line);
        assert_eq!(entry.to_line().expect("JSON"), line);
    }

    #[test]
    fn a_line_keeps_every_digit_and_byte() {
        for line in [
            r#"{"key":"n","value":12345678901234567890123.10}"#,
            r#"{"key":"null","value":null}"#,
            r#"{"key":"a\u0000\"\n","value":{"b":1,"b":2}}"#,
            r#"{"key":"photo","base64":"AP8="}"#,
            r#"{"key":"h","value":{"b":"1","a":{"base64":"AP8="}},"type":"hash"}"#,
            r#"{"key":"z","siblings":[{"value":{"m":0.1},"type":"zset"},{"value":{"m":0.1}}]}"#,
            r#"{"key":"looks raw","value":{"base64":"AP8="}}"#,
            r#"{"key":"cart","siblings":[{"value":["tea"]},{"base64":""},{"value":null}]}"#,
            r#"{"key":"s","base64":"AP8=","expires_at":"2027-01-05T10:30:00.123Z"}"#,
            r#"{"key":"s","siblings":[{"value":1},{"value":2,"expires_at":"2027-01-05T10:30:00Z"}]}"#,
        ] {
            same(line);
        }
        let spaced =
            Entry::parse(" {\"key\": \"k\", \"value\": {\"a b\": [1, 2]}}\r").expect("valid");
        assert_eq!(
            spaced.to_line().expect("JSON"),
            r#"{"key":"k","value":{"a b":[1,2]}}"#
        );
    }

    #[test]
    fn a_line_that_would_lose_something_is_refused() {
        for (line, cause) in [
            (r#"{"key":"k"}"#, "either"),
            (r#"{"key":"k","value":1,"base64":"AA=="}"#, "either"),
            (r#"{"key":"k","value":1,"siblings":[{"value":2}]}"#, "both"),
            (r#"{"key":"k","siblings":[]}"#, "no value"),
            (r#"{"key":"k","siblings":[{}]}"#, "either"),
            (r#"{"key":"k","base64":"A"}"#, "base64"),
            (r#"{"key":"k","value":1,"ttl":5}"#, "unknown field"),
            (r#"{"key":"k","value":1,"expires_at":""}"#, "RFC 3339"),
            (
                r#"{"key":"k","value":1,"expires_at":"2027-01-05T10:30:00"}"#,
                "offset",
            ),
            (
                r#"{"key":"k","siblings":[{"value":1}],"expires_at":"2027-01-05T10:30:00Z"}"#,
                "each sibling",
            ),
            (r#"{"key":"k","value":1e999}"#, "64-bit float"),
            (r#"{"value":1}"#, "missing field"),
            ("{\"key\":\"k\",\"val", "EOF"),
        ] {
            let why = format!("{:#}", Entry::parse(line).expect_err(line));
            assert!(why.contains(cause), "{line}: {why}");
        }
    }

    #[test]
    fn a_renewal_or_the_expiry_of_a_sibling_is_no_difference() {
        let time = |second| Timestamp::from_second(second).expect("a time");
        let value = |text, deadline: Option<i64>| Value {
            content: Content::Json(JsonText::string(text)),
            expires_at: deadline.map(time),
        };
        let entry = Entry {
            key: "k".to_owned(),
            values: vec![value("new", Some(20)), value("old", Some(10))],
        };
        for (deadline, now, is_same) in [
            (Some(20), 10, true),
            (Some(21), 10, true),
            (Some(20), 9, false),
            (Some(19), 10, false),
            (None, 10, false),
        ] {
            let found = [value("new", deadline)];
            let same = holds(&found, &entry.values, time(now));
            assert_eq!(same, is_same, "{deadline:?} at {now}");
        }
        assert!(!value("v", Some(20)).continues(&value("v", None)));
    }

    proptest! {
        #[test]
        fn any_entry_survives(key in "\\PC{1,20}", values in prop::collection::vec(value(), 1..4)) {
            let entry = Entry { key, values: distinct(values) };
            let line = entry.to_line().expect("JSON");
            prop_assert!(!line.contains('\n'));
            prop_assert_eq!(Entry::parse(&line).expect("its own line"), entry);
        }
    }

    fn value() -> impl Strategy<Value = Value> {
        let deadline =
            (0..1_i64 << 42).prop_map(|ms| Timestamp::from_millisecond(ms).expect("a time"));
        (content(), prop::option::of(deadline)).prop_map(|(content, expires_at)| Value {
            content,
            expires_at,
        })
    }

    fn content() -> impl Strategy<Value = Content> {
        prop_oneof![
            ".{0,20}".prop_map(|text| Content::Json(JsonText::string(&text))),
            any::<f64>().prop_map(|n| Content::Json(serde_json::json!(n).into())),
            prop::collection::vec(any::<u8>(), 0..20).prop_map(Content::Raw),
        ]
    }
}
