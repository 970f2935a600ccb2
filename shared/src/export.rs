//! The line that holds one key in an export, a backup or a salvage.
//!
//! ```json
//! {"key": "greeting", "value": "hello"}
//! {"key": "photo", "base64": "AP8="}
//! {"key": "user", "value": {"name": "Ada"}, "type": "hash"}
//! {"key": "cart", "siblings": [{"value": ["tea"]}, {"value": ["milk"]}]}
//! {"key": "session", "value": 7, "expires_at": "2027-01-05T10:30:00Z"}
//! ```
//!
//! Every release refuses a line with an unknown field, so none restores a value without its deadline or type.

use serde::{Deserialize, Serialize};

use crate::{
    collection::CollectionKind,
    json_text::{JsonText, present},
};

/// Where the advice of nodes and consoles puts the output of `ringd --salvage`.
pub const SALVAGE_FILE: &str = "salvaged.jsonl";
/// Part of every advice to use `ringd --salvage`.
pub const SALVAGE_WARNING: &str = "The files of one replica may be outdated or incomplete, so deleted keys and older values can return.";

/// With the fields of [`Sibling`], because flattening them would round numbers.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Line {
    pub key: String,
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    pub value: Option<JsonText>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
    #[serde(default, rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<CollectionKind>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub siblings: Option<Vec<Sibling>>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sibling {
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    pub value: Option<JsonText>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
    #[serde(default, rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<CollectionKind>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
}

impl Line {
    /// `siblings` has the winner first.
    pub fn new(key: String, siblings: Vec<Sibling>) -> Self {
        let (only, siblings) = match <[Sibling; 1]>::try_from(siblings) {
            Ok([only]) => (only, None),
            Err(all) => (Sibling::default(), Some(all)),
        };
        Self {
            key,
            value: only.value,
            base64: only.base64,
            kind: only.kind,
            expires_at: only.expires_at,
            siblings,
        }
    }
}
