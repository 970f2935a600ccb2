//! Parses the file of `put --batch`: an object of keys and values, a list of objects with `key`, `value`
//! and optional `context` and `ttl`, or the body of the REST request.

use std::fmt;

use anyhow::{Context, ensure};
use ringmaster_data::archive::Entry;
use ringmaster_shared::{
    api::data::{BatchPut, BatchPutRequest},
    json_text::JsonText,
    version::ValueType,
};
use serde::{
    Deserialize, Deserializer,
    de::{IgnoredAny, MapAccess, SeqAccess, Visitor, value::SeqAccessDeserializer},
};

use crate::source::{self, INPUT_BYTES_MAX};

/// `-` is standard input.
pub fn from_file(file: &str) -> anyhow::Result<Vec<BatchPut>> {
    let text = source::text(file, INPUT_BYTES_MAX)?;
    parse(&text).with_context(|| format!("{} is not a batch of writes", source::name(file)))
}

/// The names in the JSON output of other commands, which would be written as keys, and how the value of the first begins.
const OTHER_OUTPUT: [(&[&str], char, &str); 6] = [
    (&["base64", "key"], '"', "ringmaster export"),
    (&["siblings", "key"], '[', "ringmaster export"),
    (
        &["read_result", "key", "value", "context"],
        '{',
        "ringmaster get",
    ),
    (&["results", "succeeded", "failed"], '[', "ringmaster get"),
    (&["keys", "cursor"], '[', "ringmaster list"),
    (&["kvs", "header"], '[', "etcdctl get"),
];
const ENTRY_FIELDS: [&str; 6] = ["key", "value", "raw", "context", "ttl", "expires_at"];
const USE_IMPORT: &str =
    "`ringmaster import` reads the output of `ringmaster export`, etcd and Consul";

fn parse(text: &str) -> anyhow::Result<Vec<BatchPut>> {
    let mut documents = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    ensure!(
        !matches!(
            (documents.next(), documents.next()),
            (Some(Ok(_)), Some(Ok(_)))
        ),
        "it has several JSON documents; {USE_IMPORT}"
    );
    let entries = match serde_json::from_str(text)? {
        Batch::List(entries) => return Ok(entries),
        Batch::Object(entries) => entries,
    };
    let has = |name: &str| entries.iter().any(|entry| entry.key == name);
    let is_list = |e: &BatchPut| e.key == "entries" && e.value.as_str().starts_with('[');
    let is_body = |e: &BatchPut| {
        let list = serde_json::from_str::<Vec<BatchPut>>(e.value.as_str());
        is_list(e) && list.is_ok_and(|list| !list.is_empty())
    };
    let is_option = |e: &BatchPut| ["ttl", "expires_at"].contains(&e.key.as_str());
    ensure!(
        !(entries.iter().any(is_body)
            && entries.iter().any(is_option)
            && entries.iter().all(|e| is_list(e) || is_option(e))),
        "it has a list of entries with a deadline beside it; put \"ttl\" or \"expires_at\" into each entry, or use --ttl"
    );
    if let [only] = entries.as_slice()
        && is_list(only)
    {
        let body: BatchPutRequest = serde_json::from_str(text).context(
            "an object with the single name \"entries\" is read as the body of a REST request; \
             write a key of that name as [{\"key\": \"entries\", \"value\": ...}]",
        )?;
        return Ok(body.entries);
    }
    for (names, start, command) in OTHER_OUTPUT {
        let is_first = |e: &BatchPut| e.key == names[0] && e.value.as_str().starts_with(start);
        ensure!(
            !(names.iter().all(|name| has(name)) && entries.iter().any(is_first)),
            "it looks like the output of `{command}`; {USE_IMPORT}. \
             Write keys of these names as [{{\"key\": ..., \"value\": ...}}]"
        );
    }
    let is_field = |entry: &BatchPut| ENTRY_FIELDS.contains(&entry.key.as_str());
    let is_one_entry = has("key") && has("value") && entries.iter().all(is_field);
    ensure!(
        is_one_entry || Entry::parse(text).is_err(),
        "it looks like the output of `ringmaster export`; {USE_IMPORT}"
    );
    ensure!(
        !is_one_entry,
        "it looks like one entry with \"key\" and \"value\"; write [{{\"key\": ..., \"value\": ...}}]"
    );
    Ok(entries)
}

/// Entries in file order. A repeated key is written repeatedly, so that its last value remains.
enum Batch {
    /// Each name is a key.
    Object(Vec<BatchPut>),
    List(Vec<BatchPut>),
}

impl<'de> Deserialize<'de> for Batch {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Forms)
    }
}

struct Forms;

impl<'de> Visitor<'de> for Forms {
    type Value = Batch;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("an object of keys and values, or a list of objects with key and value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Batch, A::Error> {
        let mut entries = Vec::new();
        while let Some((key, value)) = map.next_entry::<String, JsonText>()? {
            entries.push(BatchPut {
                key,
                value,
                raw: ValueType::Json,
                context: None,
                ttl: None,
                expires_at: None,
            });
        }
        Ok(Batch::Object(entries))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Batch, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(list)).map(Batch::List)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(text: &str) -> Vec<(String, String)> {
        let entries = parse(text).unwrap_or_else(|e| panic!("{text}: {e:#}"));
        let pair = |e: BatchPut| (e.key, e.value.as_str().to_owned());
        entries.into_iter().map(pair).collect()
    }

    #[test]
    fn batches_are_read_in_every_form() {
        let want = [("a", "1.10"), ("b", r#"{"c": [2]}"#)].map(|(k, v)| (k.into(), v.into()));
        for text in [
            r#"{"a": 1.10, "b": {"c": [2]}}"#,
            r#"[{"key": "a", "value": 1.10}, {"key": "b", "value": {"c": [2]}}]"#,
            r#"{"entries": [{"key": "a", "value": 1.10}, {"key": "b", "value": {"c": [2]}}]}"#,
        ] {
            assert_eq!(written(text), want, "{text}");
        }
        let context = parse(r#"[{"key": "a", "value": 1, "context": "x"}]"#).expect("valid");
        assert_eq!(context[0].context.as_deref(), Some("x"));
        let expiring = parse(r#"[{"key": "a", "value": 1, "ttl": 2}]"#).expect("valid");
        assert_eq!(expiring[0].ttl, Some(2.0));
    }

    #[test]
    fn field_names_can_be_keys_in_a_list() {
        let list = |key: &str| format!(r#"[{{"key": "{key}", "value": [1]}}]"#);
        for key in ["entries", "key", "value"] {
            assert_eq!(written(&list(key)), [(key.to_owned(), "[1]".to_owned())]);
        }
        for one in [
            r#"{"key": "a", "value": 7}"#,
            r#"{"key": "a", "value": 7, "context": "x"}"#,
            r#"{"key": "a", "value": 7, "ttl": 30}"#,
            r#"{"key": "a", "value": 7, "expires_at": "2027-01-05T10:30:00Z"}"#,
        ] {
            let why = parse(one).expect_err(one).to_string();
            assert!(why.contains("looks like one entry"), "{why}");
        }
        assert_eq!(written(r#"{"key": 1, "value": 2, "more": 3}"#).len(), 3);
    }

    #[test]
    fn every_digit_and_every_repeated_key_is_kept() {
        let long = "12345678901234567890123";
        assert_eq!(written(&format!(r#"{{"id": {long}}}"#))[0].1, long);
        let twice = written(r#"{"dup": 1, "dup": 2}"#);
        assert_eq!(
            twice,
            [("dup", "1"), ("dup", "2")].map(|(k, v)| (k.into(), v.into()))
        );
    }

    #[test]
    fn a_key_may_be_named_entries() {
        assert_eq!(written(r#"{"entries": 7}"#).len(), 1);
        assert_eq!(written(r#"{"entries": [7], "more": 1}"#).len(), 2);
        let list = parse(r#"{"entries": [7]}"#).expect_err("no REST body");
        assert!(
            format!("{list:#}").contains("the body of a REST request"),
            "{list:#}"
        );
    }

    #[test]
    fn the_output_of_other_commands_is_not_written_as_keys() {
        for text in [
            "{\"key\":\"a\",\"value\":1}\n{\"key\":\"b\",\"value\":2}\n",
            r#"{"key":"photo","base64":"AP8="}"#,
            r#"{"results": [], "succeeded": 0, "failed": 0}"#,
            r#"{"keys": ["a"], "cursor": null}"#,
            r#"{"header": {}, "kvs": [], "count": 0}"#,
        ] {
            let why = parse(text).expect_err(text).to_string();
            assert!(why.contains("ringmaster import"), "{why}");
        }
        let counters = r#"{"results": 5, "succeeded": 4, "failed": 1}"#;
        assert_eq!(written(counters).len(), 3);
    }

    #[test]
    fn anything_else_is_refused() {
        for bad in [
            "",
            "7",
            r#"[{"key": "a"}]"#,
            r#"[{"key": "a", "value": 1, "lease": 2}]"#,
            r#"{"a": 1} x"#,
        ] {
            assert!(parse(bad).is_err(), "{bad:?}");
        }
    }
}
