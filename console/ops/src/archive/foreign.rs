//! Exports of etcd and Consul: `etcdctl get --prefix -w json` and `consul kv export`.
//!
//! Both hold keys and values in base64. They are read entry by entry, as they may be larger than memory.

use std::{fmt, io::BufRead};

use anyhow::{bail, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use ringmaster_client::admin::Content;
use ringmaster_shared::json_text::JsonText;
use serde::{
    Deserialize, Deserializer,
    de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor},
};
use serde_json::Value;

use super::entry::Entry;

/// Where a file comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    Etcd,
    Consul,
}

impl Source {
    /// Recognizes the beginning of a file; `None` for lines of entries.
    pub fn of(text: &[u8]) -> Option<Self> {
        let text = String::from_utf8_lossy(text);
        let mut text = text.trim_start_matches('\u{feff}').trim_start();
        if text.starts_with('[') {
            return Some(Self::Consul);
        }
        text = text.strip_prefix('{')?.trim_start();
        let is_etcd = ["\"header\"", "\"kvs\"", "\"count\""]
            .iter()
            .any(|name| text.starts_with(name));
        is_etcd.then_some(Self::Etcd)
    }
}

/// How values are taken over.
#[derive(Debug, Clone, Copy, Default)]
pub struct Rules {
    /// As bytes, even if they are JSON or text.
    pub raw: bool,
    /// Also keys that expire there.
    pub with_leases: bool,
}

/// What was left out.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Skipped {
    /// They would never expire here.
    pub leases: u64,
    /// Empty Consul keys that end with `/`.
    pub folders: u64,
    /// Keys that are not UTF-8.
    pub keys: Vec<String>,
    /// The export was limited, and has only some of the keys.
    pub is_part: bool,
}

#[derive(Deserialize)]
struct Pair {
    key: String,
    #[serde(default)]
    value: Option<Value>,
    #[serde(default)]
    lease: i64,
    /// Only Consul has it.
    #[serde(default)]
    flags: Option<IgnoredAny>,
}

/// Passes all entries to `each`.
pub fn convert(
    source: Source,
    text: impl BufRead,
    rules: Rules,
    each: &mut dyn FnMut(Entry) -> anyhow::Result<()>,
) -> anyhow::Result<Skipped> {
    let mut skipped = Skipped::default();
    let pairs = Pairs {
        source,
        rules,
        each,
        skipped: &mut skipped,
    };
    let mut json = serde_json::Deserializer::from_reader(text);
    match source {
        Source::Etcd => json.deserialize_map(Answer(pairs))?,
        Source::Consul => pairs.deserialize(&mut json)?,
    }
    json.end()?;
    Ok(skipped)
}

/// The answer of etcd, with the keys in `kvs`.
struct Answer<'a>(Pairs<'a>);

impl<'de> Visitor<'de> for Answer<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("an answer of etcd")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<(), A::Error> {
        while let Some(name) = map.next_key::<String>()? {
            match name.as_str() {
                "kvs" => map.next_value_seed(self.0.reborrow())?,
                "more" => self.0.skipped.is_part = map.next_value()?,
                _ => {
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        Ok(())
    }
}

/// A list of pairs.
struct Pairs<'a> {
    source: Source,
    rules: Rules,
    each: &'a mut dyn FnMut(Entry) -> anyhow::Result<()>,
    skipped: &'a mut Skipped,
}

impl Pairs<'_> {
    fn reborrow(&mut self) -> Pairs<'_> {
        Pairs {
            source: self.source,
            rules: self.rules,
            each: self.each,
            skipped: self.skipped,
        }
    }

    fn take(&mut self, pair: &Pair) -> anyhow::Result<()> {
        let key = match self.source {
            Source::Consul => {
                ensure!(
                    pair.flags.is_some(),
                    "it is a list, but not from `consul kv export`; for a list of keys and values use `put --batch`"
                );
                pair.key.clone()
            }
            Source::Etcd => match String::from_utf8(STANDARD.decode(&pair.key)?) {
                Ok(key) => key,
                Err(other) => {
                    let shown = String::from_utf8_lossy(other.as_bytes()).into_owned();
                    self.skipped.keys.push(shown);
                    return Ok(());
                }
            },
        };
        let value = match &pair.value {
            None | Some(Value::Null) => Vec::new(),
            Some(Value::String(text)) => STANDARD.decode(text)?,
            Some(_) => bail!("its value is not base64"),
        };
        if pair.lease != 0 && !self.rules.with_leases {
            self.skipped.leases += 1;
            return Ok(());
        }
        if self.source == Source::Consul && value.is_empty() && key.ends_with('/') {
            self.skipped.folders += 1;
            return Ok(());
        }
        let value = if self.rules.raw {
            Content::Raw(value)
        } else {
            content(value)
        };
        (self.each)(Entry {
            key,
            values: vec![value],
        })
    }
}

/// JSON if it is valid, else text, else raw bytes.
fn content(bytes: Vec<u8>) -> Content {
    match String::from_utf8(bytes) {
        Ok(text) => {
            let json = JsonText::parse(text.trim()).ok().flatten();
            Content::Json(json.map_or_else(|| JsonText::string(&text), JsonText::compact))
        }
        Err(other) => Content::Raw(other.into_bytes()),
    }
}

impl<'de> DeserializeSeed<'de> for Pairs<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for Pairs<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("a list of keys and values")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<(), A::Error> {
        while let Some(pair) = list.next_element::<Pair>()? {
            let taken = self.take(&pair);
            taken.map_err(|why| A::Error::custom(format!("{}: {why:#}", pair.key)))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn converted(text: &str, rules: Rules) -> anyhow::Result<(Vec<String>, Skipped)> {
        let source = Source::of(text.as_bytes()).expect("recognized");
        let mut lines = Vec::new();
        let mut add = |entry: Entry| {
            lines.push(entry.to_line()?);
            Ok(())
        };
        let skipped = convert(source, text.as_bytes(), rules, &mut add)?;
        Ok((lines, skipped))
    }

    #[test]
    fn an_export_of_etcd() {
        // keys app/conf, app/text, app/bytes, app/empty, app/lease and one that is not UTF-8
        let text = r#"{"header":{"revision":9},"kvs":[
            {"key":"YXBwL2NvbmY=","create_revision":3,"mod_revision":3,"version":1,"value":"eyJhIjogMX0="},
            {"key":"YXBwL3RleHQ=","value":"aGVsbG8="},
            {"key":"YXBwL2J5dGVz","value":"AP8="},
            {"key":"YXBwL2VtcHR5"},
            {"key":"YXBwL2xlYXNl","value":"MQ==","lease":7587862094705301510},
            {"key":"/w==","value":"MQ=="}],"more":true,"count":6}"#;
        let (lines, skipped) = converted(text, Rules::default()).expect("valid");
        assert_eq!(
            lines,
            [
                r#"{"key":"app/conf","value":{"a":1}}"#,
                r#"{"key":"app/text","value":"hello"}"#,
                r#"{"key":"app/bytes","base64":"AP8="}"#,
                r#"{"key":"app/empty","value":""}"#,
            ]
        );
        assert_eq!(
            (skipped.leases, skipped.keys.len(), skipped.is_part),
            (1, 1, true)
        );
        let all = Rules {
            raw: true,
            with_leases: true,
        };
        let (lines, skipped) = converted(text, all).expect("valid");
        assert_eq!(lines[0], r#"{"key":"app/conf","base64":"eyJhIjogMX0="}"#);
        assert_eq!((lines.len(), skipped.leases), (5, 0));
    }

    #[test]
    fn an_export_of_consul() {
        let text = r#"[
	{
		"key": "app/",
		"flags": 0,
		"value": ""
	},
	{
		"key": "app/number",
		"flags": 42,
		"value": "MS4xMA=="
	}
]"#;
        let (lines, skipped) = converted(text, Rules::default()).expect("valid");
        assert_eq!(lines, [r#"{"key":"app/number","value":1.10}"#]);
        assert_eq!(skipped.folders, 1);
    }

    #[test]
    fn other_files_are_refused_or_not_recognized() {
        assert_eq!(Source::of(br#"{"key": "a", "value": 1}"#), None);
        assert_eq!(Source::of(b""), None);
        for value in [r#""MQ==""#, r#"{"a": 1}"#] {
            let batch = format!(r#"[{{"key": "a", "value": {value}}}]"#);
            let why = converted(&batch, Rules::default())
                .expect_err("a batch")
                .to_string();
            assert!(why.contains("put --batch"), "{why}");
        }
        for cut in [
            r#"{"kvs":[{"key":"YQ=="}"#,
            r#"[{"key":"a","flags":0"#,
            "[] x",
        ] {
            assert!(converted(cut, Rules::default()).is_err(), "{cut}");
        }
    }
}
