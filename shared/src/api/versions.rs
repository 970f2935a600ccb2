//! `/api/v1/versions`: the history of keys.

use std::{collections::BTreeMap, time::Duration};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::top::ClientId;
use crate::{
    id::NodeId,
    json_text::{JsonText, present},
    time,
    version::{RawField, ValueType},
};

/// Of keys in a page, and of versions of each.
pub const ROWS_DEFAULT: usize = 50;
/// A node waits at most so long for the other members' journals, in a query and in a purge.
pub const WAIT_MAX: Duration = Duration::from_secs(50);
/// What the setting `history.prefixes` calls the empty prefix.
pub const ALL_KEYS: &str = "*";

/// The order of the variants is a format of the journals.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Keys {
    /// This key alone.
    Key(String),
    /// All keys that begin with this text.
    Prefix(String),
}

impl Keys {
    /// The text with which all of them begin.
    pub fn prefix(&self) -> &str {
        let (Self::Key(text) | Self::Prefix(text)) = self;
        text
    }

    pub fn contains(&self, key: &str) -> bool {
        match self {
            Self::Key(only) => key == only,
            Self::Prefix(prefix) => key.starts_with(prefix),
        }
    }
}

/// The parameters of `GET /api/v1/versions`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct VersionsQuery {
    pub key: Option<String>,
    pub prefix: Option<String>,
    /// Only changes after this time.
    #[serde(deserialize_with = "time::optional_timestamp_field")]
    pub since: Option<Timestamp>,
    /// Only versions up to this time.
    #[serde(deserialize_with = "time::optional_timestamp_field")]
    pub until: Option<Timestamp>,
    /// `next` of the previous page.
    pub after: Option<String>,
    /// The keys that changed last, in place of a page in byte order.
    pub latest: bool,
    /// Of a prefix: the keys that have a value, in place of those that the history has. So it needs no history.
    pub stored: bool,
    /// Keys in the page.
    pub limit: Option<usize>,
    /// Versions of each key.
    pub versions: Option<usize>,
    pub values: bool,
}

impl VersionsQuery {
    pub fn of(keys: Keys) -> Self {
        let (key, prefix) = match keys {
            Keys::Key(key) => (Some(key), None),
            Keys::Prefix(prefix) => (None, Some(prefix)),
        };
        Self {
            key,
            prefix,
            ..Self::default()
        }
    }
}

/// `GET /api/v1/versions`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct VersionsResponse {
    pub keys: Vec<KeyHistory>,
    /// Present if more keys have changed. Without `latest`, it is `after` of the next page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    #[serde(flatten)]
    pub coverage: Coverage,
}

/// How far a history can be trusted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Coverage {
    /// No acknowledged write after this time is missing. Absent if that holds for no time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub complete_since: Option<Timestamp>,
    /// The node's time when it began to read the history.
    #[schema(value_type = String, format = DateTime)]
    pub read_at: Timestamp,
    /// The members whose journals do not reach further back than that.
    #[schema(value_type = BTreeMap<String, Gap>)]
    pub missing: BTreeMap<NodeId, Gap>,
}

/// Why a member's journal lacks some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Gap {
    /// Its setting `history.prefixes` does not cover all of the keys.
    NotCovered,
    /// It began later, was trimmed, or has missed or lost writes.
    BeginsLater,
    /// Its release keeps no history.
    TooOld,
    /// It is no longer a member.
    Gone,
    #[serde(other)]
    Unreachable,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct KeyHistory {
    pub key: String,
    /// From a quorum read that came before the versions were collected; for `If-Match`. Absent if the read failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context: Option<String>,
    /// Whether that read found a value.
    pub exists: bool,
    /// In the order in which they took effect, the last one first.
    pub versions: Vec<KeyVersion>,
    /// There are earlier versions after `since`.
    pub more: bool,
    /// The version that the key had at `since`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<KeyVersion>,
    /// Only with `since`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_before: Option<PastState>,
}

/// What a key had at some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PastState {
    /// The value of `before`.
    Present,
    Absent,
    /// A value with a TTL, or none.
    Expiring,
    /// The history is not complete for that time, and has no version of it.
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ChangeKind {
    /// The key had no value before.
    Created,
    Changed,
    Deleted,
    /// It wrote a value with a TTL, which expired before a journal kept it.
    Expired,
    /// It wrote a value, and no earlier version is known.
    #[serde(other)]
    Written,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct KeyVersion {
    /// Digits below a millisecond only order the writes of that millisecond.
    #[schema(value_type = String, format = DateTime)]
    pub at: Timestamp,
    pub change: ChangeKind,
    /// It wrote the value that the key had, or deleted a key that had none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unchanged: bool,
    /// Its coordinator.
    #[schema(value_type = String)]
    pub node_id: NodeId,
    /// Several for writes that the coordinator combined; none if they are unknown.
    pub clients: Vec<ClientId>,
    /// Its clients got an error, so it may never have taken effect.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outcome_unknown: bool,
    /// The key still has it, as its value or as a sibling.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub current: bool,
    /// A purge has removed its value.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub purged: bool,
    /// Only with `values`.
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Option<Value>)]
    pub value: Option<JsonText>,
    /// As in a read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<RawField>)]
    pub raw: Option<ValueType>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub expires_at: Option<Timestamp>,
}

/// The parameters of `POST /api/v1/versions/purge`.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PurgeQuery {
    pub keep_current: bool,
}

/// Response to `POST /api/v1/versions/purge`, whose body is a [`Keys`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PurgeResponse {
    /// For each member that has none of the values any more: how many entries of its journals had one.
    #[schema(value_type = BTreeMap<String, u64>)]
    pub purged: BTreeMap<NodeId, u64>,
    /// The members that may still have them, with the reason.
    #[schema(value_type = BTreeMap<String, String>)]
    pub failed: BTreeMap<NodeId, String>,
    /// The number of change sets whose plans were deleted, so that they cannot be reverted.
    #[serde(default)]
    pub change_sets: u64,
}

/// The journal of one prefix on one node, in its status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JournalStatus {
    pub prefix: String,
    pub bytes: u64,
    /// `history.bytes`.
    pub limit_bytes: u64,
    #[schema(value_type = String, format = DateTime)]
    pub complete_since: Timestamp,
    /// The limit has set that time.
    pub full: bool,
    /// Why the node cannot append to its journals.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}
