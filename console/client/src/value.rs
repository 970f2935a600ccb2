//! Values, their siblings and their contexts.

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use jiff::Timestamp;
use ringmaster_shared::{
    collection::{self, CollectionKind},
    context,
    id::ClusterId,
    json_text::{JsonText, present},
    key::Key,
    version::{ValueType, VersionVector},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{Error, ErrorKind, Result, expiry::time_left, finite};

/// What a read found.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry<T> {
    /// The value of the winning sibling, which need not be the newest.
    pub value: T,
    /// The other values that were written concurrently; usually none.
    pub siblings: Vec<T>,
    /// Names these versions for a later write.
    pub context: Context,
    /// The time that the winning value has left. `None` if it never expires, and always in the entries of a watch.
    pub ttl: Option<Duration>,
    /// Its deadline, by the clocks of the cluster. `None` whenever `ttl` is.
    pub expires_at: Option<SystemTime>,
}

/// All values of a key; see [`Client::get_siblings`](crate::Client::get_siblings).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Siblings<T> {
    /// The winner first. Several were written concurrently.
    pub values: Vec<T>,
    /// Names these versions for a later write, also if there are none.
    pub context: Context,
    /// The deadline [for the merged value](crate::Write::expires_at): the latest one of the values.
    ///
    /// `None` if one of them never expires, or if there are none.
    pub expires_at: Option<SystemTime>,
}

/// The result of a write; see [`Write::send`](crate::Write::send).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Receipt {
    /// Names the new version.
    pub context: Context,
    /// The time that the value has left; `None` if it never expires.
    pub ttl: Option<Duration>,
    /// Its deadline, by the clocks of the cluster.
    pub expires_at: Option<SystemTime>,
    /// The fencing token of a conditional write: it grows from each winner of the key to the next.
    pub fence: Option<u64>,
}

/// The versions of one key that a read or a write has seen. It is valid at every node, and for that key only.
///
/// Its text can be stored or passed to another program, and is the key's `ETag` without the quotes.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Context(String);

impl Context {
    /// The text, as the REST API has it.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<String> for Context {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Display for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The context of a read that found nothing: a write with it supersedes no version.
pub fn blank_context(cluster: &ClusterId, key: &str) -> String {
    let encode = |key| context::encode(cluster, &key, &VersionVector::default());
    Key::new(key).map(encode).unwrap_or_default()
}

/// A value as it is stored.
#[derive(Debug, Clone, PartialEq)]
pub enum Content {
    Json(JsonText),
    Raw(Vec<u8>),
    /// A hash or sorted set in its JSON form.
    Collection(CollectionKind, JsonText),
}

impl From<JsonText> for Content {
    fn from(text: JsonText) -> Self {
        Self::Json(text)
    }
}

impl Content {
    /// Of a value in a response. There, `{"base64": …}` stands for bytes if `raw` says so.
    pub fn of(value: JsonText, raw: ValueType) -> Self {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Base64 {
            base64: String,
        }
        if let ValueType::Collection(kind) = raw {
            return Self::Collection(kind, value);
        }
        let may_be_bytes = raw == ValueType::Bytes && value.as_str().starts_with(r#"{"base64":"#);
        let encoded = may_be_bytes.then(|| serde_json::from_str::<Base64>(value.as_str()).ok());
        let bytes = encoded
            .flatten()
            .and_then(|encoded| STANDARD.decode(encoded.base64).ok());
        bytes.map_or(Self::Json(value), Self::Raw)
    }

    /// The fields `value` and `raw` of a request; the inverse of [`Self::of`].
    pub fn to_fields(&self) -> (JsonText, ValueType) {
        match self {
            Self::Json(text) => (text.clone(), ValueType::Json),
            Self::Raw(bytes) => (
                serde_json::json!({"base64": STANDARD.encode(bytes)}).into(),
                ValueType::Bytes,
            ),
            Self::Collection(kind, text) => (text.clone(), ValueType::Collection(*kind)),
        }
    }

    /// Its size.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Json(text) | Self::Collection(_, text) => text.as_str().len(),
            Self::Raw(bytes) => bytes.len(),
        }
    }

    /// What the limit on values counts.
    pub fn stored_bytes(&self) -> usize {
        match self {
            Self::Collection(kind, text) => {
                collection::from_json(*kind, text.as_str()).map_or(0, |stored| stored.len())
            }
            other => other.bytes(),
        }
    }

    /// Of JSON, its text.
    pub fn into_bytes(self) -> Vec<u8> {
        match self {
            Self::Json(text) | Self::Collection(_, text) => text.as_str().into(),
            Self::Raw(bytes) => bytes,
        }
    }
}

/// The part of a `ReadResponse` that holds the values.
#[derive(Debug, Deserialize)]
pub struct Versions {
    pub value: JsonText,
    /// Absent for plain JSON.
    pub raw: Option<ValueType>,
    /// All versions, if there are several.
    pub siblings: Option<Vec<Version>>,
    pub context: String,
    pub ttl: Option<f64>,
    pub expires_at: Option<Timestamp>,
}

#[derive(Debug, Deserialize)]
pub struct Version {
    /// Absent for a delete.
    #[serde(default, deserialize_with = "present")]
    pub value: Option<JsonText>,
    pub raw: Option<ValueType>,
    pub expires_at: Option<Timestamp>,
}

impl Versions {
    /// All versions, the winning value first, and their context.
    pub fn into_parts(self) -> (Vec<Version>, String) {
        let only = || {
            vec![Version {
                value: Some(self.value),
                raw: self.raw,
                expires_at: self.expires_at,
            }]
        };
        (self.siblings.unwrap_or_else(only), self.context)
    }

    pub(crate) fn into_entry<T>(
        self,
        decode: impl Fn(JsonText, Option<ValueType>) -> Result<T>,
    ) -> Result<Entry<T>> {
        let others = self.siblings.into_iter().flatten().skip(1);
        let siblings = others.filter_map(|Version { value, raw, .. }| Some(decode(value?, raw)));
        Ok(Entry {
            value: decode(self.value, self.raw)?,
            siblings: siblings.collect::<Result<_>>()?,
            context: Context(self.context),
            ttl: self.ttl.map(time_left),
            expires_at: self.expires_at.map(Into::into),
        })
    }

    pub(crate) fn into_bytes(self) -> Result<Entry<Vec<u8>>> {
        self.into_entry(
            |value, raw| match Content::of(value, raw.unwrap_or_default()) {
                Content::Collection(kind, _) => {
                    let why = format!("the value is a {kind}, which has no bytes of its own");
                    Err(Error::new(ErrorKind::WrongType, "", why))
                }
                content => Ok(content.into_bytes()),
            },
        )
    }

    pub(crate) fn into_typed<T: DeserializeOwned>(self, key: &str) -> Result<Entry<T>> {
        self.into_entry(|value, raw| from_json(key, &value, raw))
    }
}

/// The `details` of the response for a key without a value.
#[derive(Deserialize)]
pub struct Absent {
    pub context: String,
    /// If a delete has won over concurrent writes.
    #[serde(default)]
    pub siblings: Vec<Version>,
}

pub fn from_json<T: DeserializeOwned>(
    key: &str,
    value: &JsonText,
    raw: Option<ValueType>,
) -> Result<T> {
    let parsed = match raw {
        Some(ValueType::Bytes) => Err("it is bytes".to_owned()),
        // a program that wrote it back would change its type
        Some(ValueType::Collection(kind)) => Err(format!("it is a {kind}")),
        _ => serde_json::from_str(value.as_str()).map_err(|why| why.to_string()),
    };
    parsed.map_err(|why| {
        let why = format!(
            "the value of {key:?} is no {}: {why}",
            std::any::type_name::<T>()
        );
        Error::new(ErrorKind::WrongType, "", why)
    })
}

/// The part of a `WriteResponse` that a program needs.
#[derive(Deserialize)]
pub struct Written {
    context: Context,
    ttl: Option<f64>,
    expires_at: Option<Timestamp>,
    fence: Option<u64>,
}

impl Written {
    pub fn into_receipt(self) -> Receipt {
        Receipt {
            context: self.context,
            ttl: self.ttl.map(time_left),
            expires_at: self.expires_at.map(Into::into),
            fence: self.fence,
        }
    }
}

pub fn to_json(key: &str, value: &(impl Serialize + ?Sized)) -> Result<JsonText> {
    let text = serde_json::to_string(value).and_then(|text| {
        if text.contains("null") {
            finite::check(value)?;
        }
        serde_json::from_str(&text)
    });
    text.map_err(|why| {
        Error::invalid(format!(
            "the value for {key:?} cannot be written as JSON: {why}"
        ))
    })
}
