//! One key with its values, and the line that stores it.
//!
//! ```json
//! {"key": "greeting", "value": "hello"}
//! {"key": "photo", "base64": "AP8="}
//! {"key": "cart", "siblings": [{"value": ["tea"]}, {"value": ["milk"]}]}
//! ```

use anyhow::{Context, bail, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use ringmaster_client::admin::Content;
use ringmaster_shared::json_text::{JsonText, present};
use serde::{Deserialize, Serialize};

/// Siblings without repetitions: equal ones are no conflict, and count as one value.
pub fn distinct(values: Vec<Content>) -> Vec<Content> {
    if values.len() < 2 {
        return values;
    }
    let mut distinct: Vec<Content> = Vec::with_capacity(values.len());
    for value in values {
        if !distinct.contains(&value) {
            distinct.push(value);
        }
    }
    distinct
}

/// A key that has a value.
#[derive(Debug, Clone, PartialEq)]
pub struct Entry {
    pub key: String,
    /// The newest first. Several are siblings.
    pub values: Vec<Content>,
}

/// With the fields of [`Value`], because flattening them would round numbers.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    key: String,
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    value: Option<JsonText>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    base64: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    siblings: Option<Vec<Value>>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Value {
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    value: Option<JsonText>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    base64: Option<String>,
}

impl Value {
    fn of(content: &Content) -> Self {
        match content {
            Content::Json(text) => Self {
                value: Some(text.clone()),
                base64: None,
            },
            Content::Raw(bytes) => Self {
                value: None,
                base64: Some(STANDARD.encode(bytes)),
            },
        }
    }

    fn content(self) -> anyhow::Result<Content> {
        match (self.value, self.base64) {
            (Some(value), None) => json(&value),
            (None, Some(text)) => {
                let bytes = STANDARD.decode(text);
                Ok(Content::Raw(bytes.context("its base64 is invalid")?))
            }
            _ => bail!("it needs either \"value\" or \"base64\""),
        }
    }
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
        let mut line = Line {
            key: self.key.clone(),
            value: None,
            base64: None,
            siblings: None,
        };
        if let [only] = self.values.as_slice() {
            let only = Value::of(only);
            (line.value, line.base64) = (only.value, only.base64);
        } else {
            line.siblings = Some(self.values.iter().map(Value::of).collect());
        }
        serde_json::to_string(&line)
    }

    pub fn parse(line: &str) -> anyhow::Result<Self> {
        let line: Line = serde_json::from_str(line)?;
        let key = line.key;
        let values = match (line.siblings, line.value, line.base64) {
            (Some(siblings), None, None) => {
                ensure!(!siblings.is_empty(), "{key:?} has no value");
                let values = siblings.into_iter().map(Value::content);
                values.collect::<anyhow::Result<Vec<_>>>()
            }
            (None, value, base64) => Value { value, base64 }.content().map(|only| vec![only]),
            _ => bail!("{key:?} has both \"siblings\" and a value"),
        };
        let values = values.with_context(|| format!("{key:?}"))?;
        Ok(Self {
            key,
            values: distinct(values),
        })
    }

    /// Bytes of the key and its values.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.values.iter().map(Content::bytes).sum::<usize>()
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
            r#"{"key":"looks raw","value":{"base64":"AP8="}}"#,
            r#"{"key":"cart","siblings":[{"value":["tea"]},{"base64":""},{"value":null}]}"#,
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
            (r#"{"key":"k","value":1e999}"#, "64-bit float"),
            (r#"{"value":1}"#, "missing field"),
            ("{\"key\":\"k\",\"val", "EOF"),
        ] {
            let why = format!("{:#}", Entry::parse(line).expect_err(line));
            assert!(why.contains(cause), "{line}: {why}");
        }
    }

    proptest! {
        #[test]
        fn any_entry_survives(key in "\\PC{1,20}", values in prop::collection::vec(content(), 1..4)) {
            let entry = Entry { key, values: distinct(values) };
            let line = entry.to_line().expect("JSON");
            prop_assert!(!line.contains('\n'));
            prop_assert_eq!(Entry::parse(&line).expect("its own line"), entry);
        }
    }

    fn content() -> impl Strategy<Value = Content> {
        prop_oneof![
            ".{0,20}".prop_map(|text| Content::Json(JsonText::string(&text))),
            any::<f64>().prop_map(|n| Content::Json(serde_json::json!(n).into())),
            prop::collection::vec(any::<u8>(), 0..20).prop_map(Content::Raw),
        ]
    }
}
