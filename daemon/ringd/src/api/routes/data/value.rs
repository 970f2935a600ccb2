//! Converts values between JSON and their stored form.
//!
//! A JSON value is stored as the text that the client sent, without white space, and returned as that
//! text: numbers that are too long for a float keep all their digits.

mod parsable;

use std::borrow::Cow;

use axum::{
    body::Body,
    http::{HeaderValue, header},
    response::Response,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use jiff::Timestamp;
use ringd_base::time::timestamp_of_ms;
use ringd_replication::coordinator::{ReadOutcome, WriteOutcome};
use ringmaster_shared::{
    api::data::{ReadResult, ReplicationResult},
    collection,
    error::ErrorCode,
    id::NodeId,
    json_text::compact,
    key::Key,
    text::strip_bom,
    time,
    version::{Record, Value, ValueType},
};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use self::parsable::Parsable;
use super::lifetime::{Lifetime, TimeLeft};
use crate::api::{
    body::{bad_json, invalid, object},
    error::{ApiError, ApiResult, unwritable},
};

/// Enough for a usual response without its key, value and context.
const OTHER_FIELDS_BYTES: usize = 320;

/// A parsed `PUT`.
#[derive(Debug)]
pub struct Put {
    pub value: Value,
    pub context: Option<String>,
    pub lifetime: Option<Lifetime>,
    pub keep_ttl: bool,
}

/// `PutRequest` with the value as text.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PutBody<'a> {
    #[serde(borrow)]
    value: &'a RawValue,
    raw: Option<ValueType>,
    context: Option<String>,
    #[serde(default, deserialize_with = "time::optional_seconds_field")]
    ttl: Option<f64>,
    #[serde(default, deserialize_with = "time::optional_timestamp_field")]
    expires_at: Option<Timestamp>,
    #[serde(default)]
    keep_ttl: bool,
}

/// `max_bytes`: bytes a value may have.
pub fn parse_put(body: &[u8], max_bytes: usize) -> ApiResult<Put> {
    if strip_bom(body).trim_ascii().is_empty() {
        let why = "the body is empty; send {\"value\": ...}";
        return Err(ApiError::new(ErrorCode::BadBody, why));
    }
    let put: PutBody = object(body)?;
    Ok(Put {
        value: kept(put.value, put.raw.unwrap_or_default(), max_bytes)?,
        context: put.context,
        lifetime: Lifetime::parse(put.ttl, put.expires_at)?,
        keep_ttl: put.keep_ttl,
    })
}

/// The value of a JSON body as it is stored; the inverse of [`shown`].
pub fn kept(value: &RawValue, value_type: ValueType, max_bytes: usize) -> ApiResult<Value> {
    let stored = match value_type {
        ValueType::Json => {
            // refuses what no client could parse again (nesting, lone surrogates, overflow)
            serde_json::from_str::<Parsable>(value.get()).map_err(|e| bad_json(&e))?;
            Bytes::from(compact(value.get()))
        }
        ValueType::Bytes => {
            let why = r#"with "raw": true, the value is {"base64": "…"}, in standard base64 with padding"#;
            decoded(value).ok_or_else(|| invalid(why))?.into()
        }
        ValueType::Collection(kind) => collection::from_json(kind, value.get())
            .map_err(|why| invalid(&format!("the value is no {kind}: {why}")))?,
    };
    let value = Value::new(value_type, stored, None);
    let bytes = value.bytes().len();
    if bytes > max_bytes {
        let why = format!("the value has {bytes} bytes, {max_bytes} are allowed");
        let error = ApiError::new(ErrorCode::TooLarge, why);
        return Err(error.details(serde_json::json!({"limit_bytes": max_bytes})));
    }
    Ok(value)
}

fn decoded(value: &RawValue) -> Option<Vec<u8>> {
    let text = compact(value.get());
    let string = text.strip_prefix(r#"{"base64":"#)?.strip_suffix('}')?;
    let encoded: String = serde_json::from_str(string).ok()?;
    STANDARD.decode(encoded).ok()
}

/// The JSON form of a stored value.
pub fn shown(value: &Value) -> ApiResult<Cow<'_, RawValue>> {
    let broken =
        |e: serde_json::Error| ApiError::internal(format!("a stored value is not JSON: {e}"));
    let text = match value.value_type() {
        ValueType::Json => {
            let text = serde_json::from_slice(value.bytes());
            return text.map(Cow::Borrowed).map_err(broken);
        }
        ValueType::Bytes => {
            let mut text = String::from(r#"{"base64":""#);
            STANDARD.encode_string(value.bytes(), &mut text); // nothing in it needs an escape
            text + "\"}"
        }
        ValueType::Collection(kind) => {
            collection::to_json(kind, &collection::decode(value.bytes()))
        }
    };
    RawValue::from_string(text).map(Cow::Owned).map_err(broken)
}

/// The field `raw` of a response. JSON has it only if it looks like `{"base64": …}`.
pub fn raw_field(value: &Value) -> Option<ValueType> {
    let looks_raw = || value.bytes().starts_with(br#"{"base64":"#);
    Some(value.value_type()).filter(|value_type| !value_type.is_json() || looks_raw())
}

/// `WriteResponse`, with the value as text.
#[derive(Serialize)]
pub struct WriteAnswer<'a> {
    key: &'a Key,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Cow<'a, RawValue>>,
    #[serde(flatten)]
    left: Option<TimeLeft>,
    context: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    fence: Option<u64>,
    responsible_node: Option<&'a NodeId>,
    replication_nodes: &'a [NodeId],
    replication_result: ReplicationResult,
    timestamp: i64,
}

impl WriteAnswer<'_> {
    pub fn response(&self) -> ApiResult<Response> {
        let value = self.value.as_ref().map_or("", |value| value.get());
        json_response(self, [self.key.as_str(), value, &self.context])
    }
}

pub fn write_answer<'a>(
    key: &'a Key,
    context: String,
    outcome: &'a WriteOutcome,
    value: Option<&'a Value>,
    left: Option<TimeLeft>,
) -> ApiResult<WriteAnswer<'a>> {
    Ok(WriteAnswer {
        key,
        value: value.map(shown).transpose()?,
        left,
        fence: outcome.fence,
        context,
        responsible_node: outcome.replicas.first(),
        replication_nodes: &outcome.replicas,
        replication_result: ReplicationResult {
            successful_nodes: outcome.successful.clone(),
            failed_nodes: outcome.failed.clone(),
            quorum_achieved: outcome.quorum_achieved,
        },
        timestamp: Timestamp::now().as_second(),
    })
}

/// `ListedValue`, with the values as text.
#[derive(Serialize)]
pub struct KeyAnswer<'a> {
    key: &'a Key,
    value: Cow<'a, RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    raw: Option<ValueType>,
    #[serde(flatten)]
    left: Option<TimeLeft>,
    #[serde(skip_serializing_if = "Option::is_none")]
    siblings: Option<Vec<SiblingAnswer<'a>>>,
    context: String,
}

/// `ReadResponse`, with the values as text.
#[derive(Serialize)]
pub struct ReadAnswer<'a> {
    #[serde(flatten)]
    found: KeyAnswer<'a>,
    responsible_node: Option<&'a NodeId>,
    replication_nodes: &'a [NodeId],
    read_result: ReadResult,
    timestamp: i64,
}

/// `SiblingInfo`, with the value as text.
#[derive(Serialize)]
pub struct SiblingAnswer<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Cow<'a, RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    raw: Option<ValueType>,
    #[serde(flatten)]
    left: Option<TimeLeft>,
    written_at: Timestamp,
    node_id: NodeId,
}

impl ReadAnswer<'_> {
    pub fn response(&self) -> ApiResult<Response> {
        let found = &self.found;
        json_response(
            self,
            [found.key.as_str(), found.value.get(), &found.context],
        )
    }
}

/// Like `axum::Json`, with a buffer that has room for the long fields from the start.
fn json_response(answer: &impl Serialize, long_fields: [&str; 3]) -> ApiResult<Response> {
    json_of_size(answer, long_fields.map(str::len).iter().sum())
}

pub fn json_of_size(answer: &impl Serialize, long_bytes: usize) -> ApiResult<Response> {
    let mut text = Vec::with_capacity(long_bytes + OTHER_FIELDS_BYTES);
    serde_json::to_writer(&mut text, answer).map_err(unwritable)?;
    let mut response = Response::new(Body::from(text));
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    Ok(response)
}

pub fn read_answer<'a>(
    key: &'a Key,
    context: String,
    outcome: &'a ReadOutcome,
    value: &'a Value,
    left: impl Fn(&Value) -> Option<TimeLeft>,
) -> ApiResult<ReadAnswer<'a>> {
    Ok(ReadAnswer {
        found: key_answer(key, context, &outcome.record, value, left)?,
        responsible_node: outcome.replicas.first(),
        replication_nodes: &outcome.replicas,
        read_result: read_result(outcome),
        timestamp: Timestamp::now().as_second(),
    })
}

/// `value` is the winner of `record`.
pub fn key_answer<'a>(
    key: &'a Key,
    context: String,
    record: &'a Record,
    value: &'a Value,
    left: impl Fn(&Value) -> Option<TimeLeft>,
) -> ApiResult<KeyAnswer<'a>> {
    Ok(KeyAnswer {
        key,
        value: shown(value)?,
        raw: raw_field(value),
        left: left(value),
        siblings: (record.siblings.len() > 1).then(|| siblings(record, left)),
        context,
    })
}

pub fn read_result(outcome: &ReadOutcome) -> ReadResult {
    ReadResult {
        nodes_responded: outcome.responded.clone(),
        quorum_achieved: outcome.quorum_achieved,
        repaired: outcome.repaired.clone(),
    }
}

/// All siblings, the winner first.
pub fn siblings(
    record: &Record,
    left: impl Fn(&Value) -> Option<TimeLeft>,
) -> Vec<SiblingAnswer<'_>> {
    record
        .by_rank()
        .into_iter()
        .map(|s| SiblingAnswer {
            value: s.value.as_ref().and_then(|v| shown(v).ok()),
            raw: s.value.as_ref().and_then(raw_field),
            left: s.value.as_ref().and_then(&left),
            written_at: timestamp_of_ms(s.hlc.unix_ms()),
            node_id: s.dot.actor.node.clone(),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::{
        api::data::{ReadResponse, WriteResponse},
        clock::Hlc,
        version::{Actor, Dot, Sibling},
    };
    use test_base::ids::id;

    use super::*;

    fn stored(body: &str) -> Result<String, ErrorCode> {
        match parse_put(body.as_bytes(), 100).map_err(|e| e.code())?.value {
            Value::Json(text) => Ok(String::from_utf8(text.to_vec()).expect("UTF-8")),
            other => panic!("{other:?} is not JSON"),
        }
    }

    #[test]
    fn json_values_are_kept_digit_for_digit() {
        let cases = [
            (
                r#"{"value":"cluster operational"}"#,
                r#""cluster operational""#,
            ),
            (r#"{"value": null}"#, "null"),
            (
                "{\"value\" : { \"a b\" : [ 1 , 2.50 ] }\n}",
                r#"{"a b":[1,2.50]}"#,
            ),
            (
                r#"{"value": 123456789012345678901234567890}"#,
                "123456789012345678901234567890",
            ),
            (
                r#"{"value": "a \" b \\", "context": null}"#,
                r#""a \" b \\""#,
            ),
            (r#"{"value": "\\\" x"}"#, r#""\\\" x""#),
        ];
        for (body, wants) in cases {
            assert_eq!(stored(body).as_deref(), Ok(wants), "{body}");
        }
    }

    #[test]
    fn bad_bodies_are_refused() {
        let deep = format!("{{\"value\": {}1{}}}", "[".repeat(200), "]".repeat(200));
        let surrogate = r#"{"value": "\ud800"}"#;
        for body in [
            "",
            "{}",
            "[]",
            "[1]",
            "5",
            "{\"value\"",
            "{\"value\": 1, \"valeu\": 2}",
            "{\"value\": 1, \"value\": 2}",
            "{\"value\": 1} x",
            "{\"value\": 1e999}",
            "{\"value\": 1, \"context\": 5}",
            surrogate,
            deep.as_str(),
        ] {
            assert_eq!(stored(body), Err(ErrorCode::BadBody), "{body}");
        }
        assert!(
            parse_put(b"{\"value\": \"\xff\"}", 100).is_err(),
            "not UTF-8"
        );
        let long = format!("{{\"value\": \"{}\"}}", "x".repeat(99));
        assert_eq!(stored(&long), Err(ErrorCode::TooLarge));
    }

    fn record(values: &[(&str, u64, Option<Value>)]) -> Record {
        let mut record = Record::default();
        for (name, hlc, value) in values {
            let dot = Dot {
                actor: Actor {
                    node: id(name),
                    epoch: 1,
                },
                counter: 1,
            };
            record.clock.add(&dot);
            record
                .siblings
                .push(Sibling::new(dot, Hlc(*hlc), value.clone()));
        }
        record
    }

    #[test]
    fn answers_have_the_published_shape() {
        let key = Key::new("k").expect("valid");
        let json = |t: &'static str| Some(Value::Json(Bytes::from(t)));
        let raw = Some(Value::Raw(Bytes::from_static(b"\x00\xff")));
        let record = record(&[("a", 1, json("1.50")), ("b", 2, raw.clone())]);
        let read = ReadOutcome {
            waited: std::time::Duration::ZERO,
            partition: 0,
            replicas: vec![id("a"), id("b")],
            responded: vec![id("a")],
            repaired: vec![],
            quorum_achieved: true,
            record: record.clone().into(),
        };
        let value = raw.clone().expect("set");
        let answer = read_answer(&key, "token".into(), &read, &value, |_| None).expect("shown");
        let text = serde_json::to_string(&answer).expect("JSON");
        assert!(text.contains("\"value\":1.50"), "{text}");
        let parsed: ReadResponse = serde_json::from_str(&text).expect("the shared type");
        assert_eq!(parsed.value, serde_json::json!({"base64": "AP8="}));
        assert_eq!(parsed.raw, Some(ValueType::Bytes));
        let siblings = parsed.siblings.expect("two");
        assert_eq!((siblings.len(), &siblings[0].node_id), (2, &id("b")));
        assert_eq!(
            [siblings[0].raw, siblings[1].raw],
            [Some(ValueType::Bytes), None]
        );
        assert_eq!(
            raw_field(&json(r#"{"base64":"AP8="}"#).expect("set")),
            Some(ValueType::Json)
        );

        let write = WriteOutcome {
            ttl_start: None,
            found: None,
            slowest: None,
            partition: 0,
            replicas: vec![id("a")],
            successful: vec![id("a")],
            failed: vec![],
            quorum_achieved: true,
            context: record.clock.clone(),
            record: record.into(),
            waited: std::time::Duration::ZERO,
            fence: None,
        };
        let answer = write_answer(&key, "token".into(), &write, None, None).expect("shown");
        let text = serde_json::to_string(&answer).expect("JSON");
        let parsed: WriteResponse = serde_json::from_str(&text).expect("the shared type");
        assert_eq!((parsed.value, parsed.responsible_node), (None, id("a")));
        assert_eq!(parsed.context, "token");
    }
}
