//! `/api/v1/watch`, and the blocking read of `/api/v1/data/{key}`.

use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, de::Error};
use utoipa::ToSchema;

use super::data::SiblingInfo;
use crate::{
    error::ErrorCode,
    json_text::{JsonText, present},
    version::{RawField, ValueType},
};

pub const WATCH_PATH: &str = "/api/v1/watch";
/// Request header with the `id` of the last `synced` event.
pub const HEADER_LAST_EVENT_ID: &str = "last-event-id";
/// Largest `?wait=` of a blocking read, seconds.
pub const WAIT_MAX_SECONDS: u64 = 300;
/// A stream without changes has a `synced` or `stale` event this often.
pub const HEARTBEAT: Duration = Duration::from_secs(5);
/// After so long without an event, a client connects again.
pub const SILENCE_MAX: Duration = Duration::from_secs(15);

/// One line of a watch.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum WatchEvent {
    /// All keys follow, in any order. At the next `synced`, delete those that did not.
    /// With `initial=false` none follow: drop all copies.
    Reset,
    /// The current state of a key with a value.
    Put {
        key: String,
        /// Absent with `values=false`.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<Value>)]
        value: Option<JsonText>,
        /// As in a read.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<RawField>)]
        raw: Option<ValueType>,
        /// As in a read; absent with `values=false`.
        #[serde(skip_serializing_if = "Option::is_none")]
        siblings: Option<Vec<SiblingInfo>>,
        context: String,
    },
    /// A read of the key answers 404.
    Delete { key: String },
    /// The watcher has every write that was acknowledged before its request, or more than `age_ms` ago.
    Synced {
        /// For `Last-Event-ID`, at any node. Absent with `initial=false`, and while the watcher is behind.
        #[serde(skip_serializing_if = "Option::is_none")]
        id: Option<String>,
        age_ms: u64,
    },
    /// Instead of `synced`: the node is loading, or is behind. Changes still come.
    Stale { error: String },
    /// Before the first `synced`: a change set is being applied to the keys, and they follow when it has ended.
    Waiting,
    /// The last event of the stream.
    Error { code: ErrorCode, error: String },
    /// A type of a later version; clients skip it.
    #[serde(skip)]
    Unknown,
}

/// The fields of all events. A derived enum with a tag would parse values, and so change their text.
#[derive(Deserialize)]
struct Fields {
    r#type: String,
    key: Option<String>,
    #[serde(default, deserialize_with = "present")]
    value: Option<JsonText>,
    raw: Option<ValueType>,
    siblings: Option<Vec<SiblingInfo>>,
    context: Option<String>,
    id: Option<String>,
    age_ms: Option<u64>,
    code: Option<ErrorCode>,
    error: Option<String>,
}

impl<'de> Deserialize<'de> for WatchEvent {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = Fields::deserialize(deserializer)?;
        let missing = D::Error::missing_field;
        Ok(match fields.r#type.as_str() {
            "reset" => Self::Reset,
            "waiting" => Self::Waiting,
            "put" => Self::Put {
                key: fields.key.ok_or_else(|| missing("key"))?,
                value: fields.value,
                raw: fields.raw,
                siblings: fields.siblings,
                context: fields.context.ok_or_else(|| missing("context"))?,
            },
            "delete" => Self::Delete {
                key: fields.key.ok_or_else(|| missing("key"))?,
            },
            "synced" => Self::Synced {
                id: fields.id,
                age_ms: fields.age_ms.ok_or_else(|| missing("age_ms"))?,
            },
            "stale" => Self::Stale {
                error: fields.error.ok_or_else(|| missing("error"))?,
            },
            "error" => Self::Error {
                code: fields.code.ok_or_else(|| missing("code"))?,
                error: fields.error.ok_or_else(|| missing("error"))?,
            },
            _ => Self::Unknown,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_keep_their_text() {
        for line in [
            r#"{"type":"reset"}"#,
            r#"{"type":"waiting"}"#,
            r#"{"type":"put","key":"a","value":[1.10,123456789012345678901234567890],"context":"c"}"#,
            r#"{"type":"put","key":"a","value":null,"context":"c"}"#,
            r#"{"type":"put","key":"a","context":"c"}"#,
            r#"{"type":"delete","key":"a"}"#,
            r#"{"type":"synced","id":"x","age_ms":4}"#,
            r#"{"type":"synced","age_ms":4}"#,
            r#"{"type":"stale","error":"e"}"#,
            r#"{"type":"error","code":"NOT_SERVING","error":"e"}"#,
        ] {
            let event: WatchEvent = serde_json::from_str(line).expect(line);
            assert_eq!(serde_json::to_string(&event).expect(line), line);
        }
    }

    #[test]
    fn a_later_type_is_skipped_and_a_missing_field_is_an_error() {
        let parse = serde_json::from_str::<WatchEvent>;
        let later = parse(r#"{"type":"renewed","ttl":3}"#);
        assert_eq!(later.expect("an event"), WatchEvent::Unknown);
        assert!(parse(r#"{"type":"delete"}"#).is_err());
    }
}
