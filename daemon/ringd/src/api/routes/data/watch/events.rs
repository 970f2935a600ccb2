//! The text of events, as JSON lines and as Server-Sent Events.
//!
//! A JSON line is a part of the Server-Sent Event. So the event of a key is encoded once, for all watchers.

use std::{borrow::Cow, sync::Arc};

use axum::http::HeaderMap;
use bytes::Bytes;
use ringd_replication::watch::{Content, KeyState};
use ringmaster_shared::{
    api::watch::WatchEvent,
    error::ErrorCode,
    id::ClusterId,
    key::Key,
    version::{Record, ValueType},
};
use serde::Serialize;
use serde_json::value::RawValue;

use crate::api::{
    accept,
    routes::data::{
        service::token,
        value::{self, SiblingAnswer},
    },
};

/// Makes a browser forget its ID.
const WITHOUT_ID: &str = "id:\n";
const DATA: &str = "data: ";
/// JSON allows these in strings, but some clients, such as Python's, end a line at them.
const LINE_BREAKS: [(char, &str); 3] = [
    ('\u{85}', r"\u0085"),
    ('\u{2028}', r"\u2028"),
    ('\u{2029}', r"\u2029"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    JsonLines,
    ServerSentEvents,
}

impl Format {
    const JSON_LINES: &str = "application/x-ndjson";

    pub fn accepted(headers: &HeaderMap) -> Self {
        if accept::prefers(headers, "text/event-stream", Self::JSON_LINES) {
            Self::ServerSentEvents
        } else {
            Self::JsonLines
        }
    }

    pub fn content_type(self) -> &'static str {
        match self {
            Self::JsonLines => Self::JSON_LINES,
            // Python's `requests` reads `text/*` as Latin-1 by default
            Self::ServerSentEvents => "text/event-stream; charset=utf-8",
        }
    }

    pub fn event(self, event: &WatchEvent) -> Bytes {
        let fields = match event {
            WatchEvent::Reset => WITHOUT_ID.to_owned(),
            WatchEvent::Synced { id: Some(id), .. } => format!("id: {id}\n"),
            // each attempt of a browser would load the keys again
            WatchEvent::Error {
                code: ErrorCode::TooLarge,
                ..
            } => "retry: 60000\n".to_owned(),
            // it waits three seconds by default
            WatchEvent::Error { .. } => "retry: 1000\n".to_owned(),
            _ => String::new(),
        };
        self.cut(server_sent(&fields, event), &fields)
    }

    /// The state counts as memory of its cache until the event is sent.
    pub fn change(self, state: Arc<KeyState>) -> Bytes {
        self.cut(Bytes::from_owner(Encoded(state)), WITHOUT_ID)
    }

    fn cut(self, server_sent: Bytes, fields: &str) -> Bytes {
        match self {
            Self::JsonLines => server_sent.slice(fields.len() + DATA.len()..server_sent.len() - 1),
            Self::ServerSentEvents => server_sent,
        }
    }
}

struct Encoded(Arc<KeyState>);

impl AsRef<[u8]> for Encoded {
    fn as_ref(&self) -> &[u8] {
        match &self.0.content {
            Content::Encoded(event) => event,
            Content::Read(_) => unreachable!("the cache of a stream has events"),
        }
    }
}

fn server_sent(fields: &str, event: &impl Serialize) -> Bytes {
    // these types have no map with other keys than strings, so they always serialize
    let mut json = serde_json::to_string(event).unwrap_or_default();
    if !json.is_ascii() {
        for (line_break, escaped) in LINE_BREAKS {
            json = json.replace(line_break, escaped);
        }
    }
    Bytes::from([fields, DATA, &json, "\n\n"].concat())
}

/// `WatchEvent::Put` or `Delete`, with the values as text.
#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum KeyEvent<'a> {
    Put {
        key: &'a Key,
        #[serde(skip_serializing_if = "Option::is_none")]
        value: Option<Cow<'a, RawValue>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        raw: Option<ValueType>,
        #[serde(skip_serializing_if = "Option::is_none")]
        siblings: Option<Vec<SiblingAnswer<'a>>>,
        context: String,
    },
    Delete {
        key: &'a Key,
    },
}

/// Without deadlines, because a renewal causes no event.
pub fn of_key(cluster: &ClusterId, key: &Key, record: &Record, has_values: bool) -> Bytes {
    let event = match record.winner().and_then(|s| s.value.as_ref()) {
        Some(value) => {
            let value = Some(value).filter(|_| has_values);
            KeyEvent::Put {
                key,
                value: value.and_then(|value| value::shown(value).ok()),
                raw: value.and_then(value::raw_field),
                siblings: (has_values && record.siblings.len() > 1)
                    .then(|| value::siblings(record, |_| None)),
                context: token(cluster, key, &record.clock),
            }
        }
        None => KeyEvent::Delete { key },
    };
    server_sent(WITHOUT_ID, &event)
}
