//! Exports of etcd and Consul: `etcdctl get --prefix -w json`, `consul kv export`, and the answers of their HTTP APIs.
//!
//! All hold values in base64. They are read entry by entry, as they may be larger than memory.

use std::{
    cell::Cell,
    collections::BTreeMap,
    fmt,
    io::{self, BufReader, Read},
};

use anyhow::{Context, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use ringmaster_client::admin::Content;
use ringmaster_shared::json_text::JsonText;
use serde::{
    Deserializer,
    de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor},
};

use super::entry::Entry;

const MIB: usize = 1024 * 1024;
/// Text of one entry. It holds three times the largest value that a node can be set to accept.
const ENTRY_BYTES_MAX: usize = 16 * MIB;
/// The default of `limits.value_bytes`.
const VALUE_BYTES_DEFAULT: usize = MIB;

/// Plain text may look like base64, so only `flags` shows that a list is from Consul.
const WITHOUT_FLAGS: &str = "no entry has \"flags\", so its values may be base64 or plain. If it is a file for `consul kv import`, \
    import the output of `jq 'map(.flags = 0)'`; `put --batch` would store the values as they are";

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
        let mut text = text.trim_start();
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
    /// Also keys with a lease of etcd or a session of Consul.
    pub with_leases: bool,
    /// Also an export of etcd in which no key has a value.
    pub empty_values: bool,
}

/// What was left out or changed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Skipped {
    /// Keys with a lease or a session, which would never expire here.
    pub leases: u64,
    /// Empty Consul keys that end with `/`.
    pub folders: u64,
    /// Keys that are not UTF-8.
    pub keys: Vec<String>,
    /// The export was limited, and has only some of the keys.
    pub is_part: bool,
    /// The keys of a Redis that the cluster cannot store, by the reason: their number, and the first ones.
    pub unsupported: BTreeMap<String, (usize, Vec<String>)>,
}

#[derive(Default)]
struct Pair {
    /// In base64 for etcd.
    key: Option<String>,
    /// `None` for an empty value.
    value: Option<JsonText>,
    has_lease: bool,
    /// Only Consul has them.
    has_flags: bool,
    /// Only etcd has one. Its `kvs` alone are a list, like an export of Consul.
    has_revision: bool,
}

/// `etcdctl` prints numbers, and etcd's HTTP API prints them as strings.
fn is_zero(number: &JsonText) -> bool {
    number.as_str().trim_matches('"') == "0"
}

/// Fails when `left` bytes are read.
struct Limited<'a, R> {
    from: R,
    left: &'a Cell<usize>,
}

impl<R: Read> Read for Limited<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.left.get() == 0 {
            return Err(io::Error::other(format!(
                "it takes more than {} MiB of the file, and no node stores such a value; export the keys without it",
                ENTRY_BYTES_MAX / MIB
            )));
        }
        let read = self.from.read(buffer)?;
        self.left.set(self.left.get().saturating_sub(read));
        Ok(read)
    }
}

/// Passes all entries to `each`.
pub fn convert(
    source: Source,
    text: impl Read,
    rules: Rules,
    each: &mut dyn FnMut(Entry) -> anyhow::Result<()>,
) -> anyhow::Result<Skipped> {
    let left = &Cell::new(ENTRY_BYTES_MAX);
    let mut pairs = Pairs {
        source,
        rules,
        each,
        left,
        skipped: Skipped::default(),
        current: Pair::default(),
        has_keys: false,
        has_values: false,
        has_flags: false,
    };
    let mut json =
        serde_json::Deserializer::from_reader(BufReader::new(Limited { from: text, left }));
    let read = match source {
        Source::Etcd => json.deserialize_map(Answer(&mut pairs)),
        Source::Consul => pairs.deserialize(&mut json),
    };
    if let Some(key) = pairs.current_name() {
        read.with_context(|| format!("key {key:?}"))?;
    } else {
        read?;
    }
    json.end()
        .context("more follows the export; import one export at a time")?;
    ensure!(
        pairs.source == Source::Etcd || pairs.has_flags || !pairs.has_keys,
        WITHOUT_FLAGS
    );
    // etcd omits an empty value, so one key alone does not show the flag
    ensure!(
        pairs.source != Source::Etcd || pairs.has_values || !pairs.has_keys || rules.empty_values,
        "no key has a value; export them without --keys-only, or give --empty-values if all values are empty"
    );
    Ok(pairs.skipped)
}

/// The answer of etcd, with the keys in `kvs`.
struct Answer<'a, 'b>(&'a mut Pairs<'b>);

impl<'de> Visitor<'de> for Answer<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("an answer of etcd")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let mut counts_keys = false;
        while let Some(name) = map.next_key::<String>()? {
            match name.as_str() {
                "kvs" => map.next_value_seed(&mut *self.0)?,
                "more" => self.0.skipped.is_part = map.next_value()?,
                "count" => counts_keys = !is_zero(&map.next_value()?),
                _ => {
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        if counts_keys && !self.0.has_keys {
            return Err(A::Error::custom(
                "it only counts the keys; export them without --count-only",
            ));
        }
        Ok(())
    }
}

/// A list of pairs.
struct Pairs<'a> {
    source: Source,
    rules: Rules,
    each: &'a mut dyn FnMut(Entry) -> anyhow::Result<()>,
    /// Bytes that the current pair may still take.
    left: &'a Cell<usize>,
    skipped: Skipped,
    /// Kept here, so that an error in its value can name its key.
    current: Pair,
    has_keys: bool,
    has_values: bool,
    has_flags: bool,
}

impl Pairs<'_> {
    fn current_name(&self) -> Option<String> {
        let key = self.current.key.as_ref()?;
        let decoded = (self.source == Source::Etcd).then(|| STANDARD.decode(key).ok());
        let bytes = decoded.flatten().unwrap_or_else(|| key.clone().into());
        Some(String::from_utf8_lossy(&bytes).into_owned())
    }

    fn take_current(&mut self) -> anyhow::Result<()> {
        let pair = &self.current;
        self.has_flags |= pair.has_flags;
        if pair.has_revision && !self.has_keys {
            self.source = Source::Etcd;
        }
        let key = pair.key.as_ref().context("an entry has no key")?;
        self.has_keys = true;
        self.has_values |= pair.value.is_some();
        let key = match self.source {
            Source::Consul => key.clone(),
            Source::Etcd => match String::from_utf8(STANDARD.decode(key)?) {
                Ok(key) => key,
                Err(other) => {
                    let shown = String::from_utf8_lossy(other.as_bytes()).into_owned();
                    self.skipped.keys.push(shown);
                    return Ok(());
                }
            },
        };
        let value = match &pair.value {
            None => Vec::new(),
            Some(value) => {
                let bytes = value.contents().and_then(|text| STANDARD.decode(text).ok());
                let is_plain = self.source == Source::Consul && !self.has_flags;
                bytes.context(if is_plain {
                    "its value is not base64; for a list of keys and plain values use `put --batch`"
                } else {
                    "its value is not base64"
                })?
            }
        };
        if pair.has_lease && !self.rules.with_leases {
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
            exact_content(value)
        };
        (self.each)(Entry {
            key,
            values: vec![value.into()],
        })
    }
}

/// Whether it has control characters that no text has. Binary data may be valid UTF-8.
pub fn is_binary(bytes: &[u8]) -> bool {
    (bytes.iter()).any(|byte| *byte < b' ' && !b"\t\n\r".contains(byte))
}

/// JSON if it is valid, else text, else raw bytes.
pub fn content(bytes: Vec<u8>) -> Content {
    content_with(bytes, |_, _| true)
}

/// As [`content`], but JSON only if it reads back as the same text. A signature or a checksum may cover that.
fn exact_content(bytes: Vec<u8>) -> Content {
    content_with(bytes, |json, text| json.plain() == text)
}

fn content_with(bytes: Vec<u8>, accepts: fn(&JsonText, &str) -> bool) -> Content {
    let text = match String::from_utf8(bytes) {
        Ok(text) => text,
        Err(other) => return Content::Raw(other.into_bytes()),
    };
    if is_binary(text.as_bytes()) {
        return Content::Raw(text.into_bytes());
    }
    let json = JsonText::parse(text.trim_ascii())
        .ok()
        .flatten()
        .map(JsonText::compact);
    if let Some(json) = json.filter(|json| accepts(json, &text)) {
        return Content::Json(json);
    }
    let quoted = JsonText::string(&text);
    let fits_only_unquoted = (text.len()..quoted.as_str().len()).contains(&VALUE_BYTES_DEFAULT);
    if fits_only_unquoted {
        return Content::Raw(text.into_bytes());
    }
    Content::Json(quoted)
}

impl<'de> DeserializeSeed<'de> for &mut Pairs<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for &mut Pairs<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("a list of keys and values")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        while list.next_element_seed(&mut self.current)?.is_some() {
            let taken = self.take_current();
            taken.map_err(|why| A::Error::custom(format!("{why:#}")))?;
            self.current = Pair::default();
            self.left.set(ENTRY_BYTES_MAX);
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for &mut Pair {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for &mut Pair {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("a key with its value, as from `consul kv export`")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(name) = map.next_key::<String>()? {
            // Consul's HTTP API begins the names with capitals
            match name.as_str() {
                "key" | "Key" => self.key = Some(map.next_value()?),
                "value" | "Value" => self.value = map.next_value()?,
                "lease" => self.has_lease = !is_zero(&map.next_value()?),
                "session" | "Session" => {
                    let session: Option<String> = map.next_value()?;
                    self.has_lease = session.is_some_and(|id| !id.is_empty());
                }
                _ => {
                    self.has_revision |= name == "mod_revision";
                    self.has_flags |= name.eq_ignore_ascii_case("flags");
                    map.next_value::<IgnoredAny>()?;
                }
            }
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

    fn refusal(text: &str) -> String {
        format!("{:#}", converted(text, Rules::default()).expect_err(text))
    }

    #[test]
    fn an_export_without_values_needs_a_flag() {
        let keys_only = r#"{"header":{},"kvs":[{"key":"YQ=="},{"key":"Yg=="}],"count":2}"#;
        assert!(refusal(keys_only).contains("--keys-only"));
        let rules = Rules {
            empty_values: true,
            ..Rules::default()
        };
        assert_eq!(converted(keys_only, rules).expect("valid").0.len(), 2);
        assert!(refusal(r#"{"header":{},"count":"4"}"#).contains("--count-only"));
    }

    #[test]
    fn a_list_is_decoded_only_if_some_entry_shows_its_source() {
        for list in [
            r#"[{"key":"a","value":"MQ=="},{"key":"b","flags":0,"value":"Mg=="}]"#,
            r#"[{"key":"YQ==","mod_revision":4,"value":"MQ=="},{"key":"Yg==","mod_revision":5,"value":"Mg=="}]"#,
        ] {
            let (lines, _) = converted(list, Rules::default()).expect(list);
            assert_eq!(
                lines,
                [r#"{"key":"a","value":1}"#, r#"{"key":"b","value":2}"#]
            );
        }
        assert!(refusal(r#"[{"key":"a","value":"MQ=="}]"#).contains("map(.flags = 0)"));
    }

    #[test]
    fn an_endless_value_is_refused_by_the_name_of_its_key() {
        for (source, head) in [
            (Source::Etcd, r#"{"kvs":[{"key":"aHVnZQ==","value":""#),
            (Source::Consul, r#"[{"key":"huge","flags":0,"value":""#),
        ] {
            let text = head.as_bytes().chain(io::repeat(b'A'));
            let error = convert(source, text, Rules::default(), &mut |_| Ok(()));
            let why = format!("{:#}", error.expect_err("too large"));
            assert!(
                why.starts_with("key \"huge\": it takes more than 16 MiB"),
                "{why}"
            );
        }
    }

    #[test]
    fn values_that_are_no_text_or_would_outgrow_the_limit_stay_bytes() {
        let lines = "a\n".repeat(VALUE_BYTES_DEFAULT / 2);
        for bytes in ["\0\0\0\x01", "\x0c1", &lines] {
            assert!(content(bytes.into()) == Content::Raw(bytes.into()));
        }
        for text in ["a\tb\r\n", "\u{a0}1"] {
            assert_eq!(content(text.into()), Content::Json(JsonText::string(text)));
        }
    }

    #[test]
    fn every_text_reads_back_as_it_was() {
        for (text, stored) in [
            ("{\"a\":1.10}", "{\"a\":1.10}"),
            ("{\"a\": 1}", r#""{\"a\": 1}""#),
            ("1\n", r#""1\n""#),
            ("\"a\"", r#""\"a\"""#),
            (" text\n", r#"" text\n""#),
        ] {
            let Content::Json(json) = exact_content(text.into()) else {
                panic!("{text:?} is text");
            };
            assert_eq!((json.as_str(), &*json.plain()), (stored, text));
        }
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
                r#"{"key":"app/conf","value":"{\"a\": 1}"}"#,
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
            ..Rules::default()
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
    fn a_session_of_consul_counts_as_a_lease() {
        let text = r#"[{"Key":"leader","Flags":0,"Value":"MQ==","Session":"adf4238a-882b"},
            {"Key":"released","Flags":0,"Value":"MQ==","LockIndex":1,"Session":""},
            {"Key":"plain","Flags":0,"Value":"MQ==","Session":null}]"#;
        for (with_leases, want) in [(false, (2, 1)), (true, (3, 0))] {
            let rules = Rules {
                with_leases,
                ..Rules::default()
            };
            let (lines, skipped) = converted(text, rules).expect("valid");
            assert_eq!((lines.len(), skipped.leases), want);
        }
    }

    #[test]
    fn other_files_are_refused_or_not_recognized() {
        assert_eq!(Source::of(br#"{"key": "a", "value": 1}"#), None);
        assert_eq!(Source::of(b""), None);
        for value in [r#""MQ==""#, r#"{"a": 1}"#] {
            let batch = format!(r#"[{{"key": "a", "value": {value}}}]"#);
            let why = refusal(&batch);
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
