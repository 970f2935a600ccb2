//! `/api/v1/data`.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    id::{NodeId, PartitionId},
    json_text::{JsonText, present},
    time,
    version::{RawField, ValueType},
};

/// `?consistency=`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// One replica is enough. Not linearizable: `quorum_achieved` is false.
    One,
    #[default]
    Quorum,
    All,
}

/// Body of `PUT` with `application/json`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PutRequest {
    #[schema(value_type = Value)]
    pub value: JsonText,
    /// As in a read.
    #[serde(default, skip_serializing_if = "ValueType::is_json")]
    #[schema(value_type = Option<RawField>)]
    pub raw: ValueType,
    /// Token from a read of this key. Without it, the write supersedes all current versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context: Option<String>,
    /// Seconds after which the value expires, or a string such as "30m". Without it and `expires_at`, it never does.
    #[serde(
        default,
        deserialize_with = "time::optional_seconds_field",
        skip_serializing_if = "Option::is_none"
    )]
    pub ttl: Option<f64>,
    /// Instead of `ttl`: the deadline that a read returned.
    #[serde(
        default,
        deserialize_with = "time::optional_timestamp_field",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub expires_at: Option<Timestamp>,
    /// Instead of both: the new value keeps the deadline of the value that it replaces, if that has one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_ttl: bool,
}

/// Optional body of `DELETE`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteRequest {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context: Option<String>,
}

/// Response to `PUT` and `DELETE`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct WriteResponse {
    pub key: String,
    /// The stored value: JSON, `{"base64": ...}` for raw bytes, absent for a delete.
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Option<Value>)]
    pub value: Option<JsonText>,
    pub context: String,
    /// First replica of the key's partition.
    #[schema(value_type = String)]
    pub responsible_node: NodeId,
    #[schema(value_type = Vec<String>)]
    pub replication_nodes: Vec<NodeId>,
    pub replication_result: ReplicationResult,
    /// Unix seconds.
    pub timestamp: i64,
    /// Seconds until the value expires; absent if it never does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub expires_at: Option<Timestamp>,
    /// Only for a conditional write: a number that grows from each winner of the key to the next.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ReplicationResult {
    /// Replicas that have synced the write to disk.
    #[schema(value_type = Vec<String>)]
    pub successful_nodes: Vec<NodeId>,
    /// Replicas known not to have the write; hints are stored for them.
    #[schema(value_type = Vec<String>)]
    pub failed_nodes: Vec<NodeId>,
    /// False only for `consistency=one`.
    pub quorum_achieved: bool,
}

/// Response to `GET`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ReadResponse {
    pub key: String,
    #[schema(value_type = Value)]
    pub value: JsonText,
    /// The type of a hash or sorted set, or whether `{"base64": ...}` stands for raw bytes; absent for other values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<RawField>)]
    pub raw: Option<ValueType>,
    /// All concurrent versions, the one in `value` first; absent when there is only one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub siblings: Option<Vec<SiblingInfo>>,
    pub context: String,
    #[schema(value_type = String)]
    pub responsible_node: NodeId,
    #[schema(value_type = Vec<String>)]
    pub replication_nodes: Vec<NodeId>,
    pub read_result: ReadResult,
    /// Unix seconds.
    pub timestamp: i64,
    /// Seconds until the value expires; absent if it never does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub expires_at: Option<Timestamp>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SiblingInfo {
    /// Absent for a tombstone.
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Option<Value>)]
    pub value: Option<JsonText>,
    /// As in [`ReadResponse`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<RawField>)]
    pub raw: Option<ValueType>,
    #[schema(value_type = String, format = DateTime)]
    pub written_at: Timestamp,
    /// The coordinator of the write.
    #[schema(value_type = String)]
    pub node_id: NodeId,
    /// Seconds until the value expires; absent if it never does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub expires_at: Option<Timestamp>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ReadResult {
    #[schema(value_type = Vec<String>)]
    pub nodes_responded: Vec<NodeId>,
    /// False only for `consistency=one`.
    pub quorum_achieved: bool,
    /// Stale replicas that were repaired before this response.
    #[schema(value_type = Vec<String>)]
    pub repaired: Vec<NodeId>,
}

/// Maximum number of keys in a batch.
pub const BATCH_MAX: usize = 256;

/// `POST /api/v1/batch/get`: several keys in one request. Not a snapshot: each key is read
/// separately.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BatchGetRequest {
    pub keys: Vec<String>,
}

/// `POST /api/v1/batch/put`: several writes in one request. Not a transaction: each succeeds or
/// fails separately.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BatchPutRequest {
    pub entries: Vec<BatchPut>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BatchPut {
    pub key: String,
    #[schema(value_type = Value)]
    pub value: JsonText,
    /// As in a read.
    #[serde(default, skip_serializing_if = "ValueType::is_json")]
    #[schema(value_type = Option<RawField>)]
    pub raw: ValueType,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context: Option<String>,
    /// Seconds after which the value expires, or a string such as "30m". Without it and `expires_at`, it never does.
    #[serde(
        default,
        deserialize_with = "time::optional_seconds_field",
        skip_serializing_if = "Option::is_none"
    )]
    pub ttl: Option<f64>,
    /// Instead of `ttl`: the deadline that a read returned.
    #[serde(
        default,
        deserialize_with = "time::optional_timestamp_field",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub expires_at: Option<Timestamp>,
}

/// `POST /api/v1/batch/delete`: several deletes in one request. Not a transaction: each succeeds or
/// fails separately.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BatchDeleteRequest {
    pub entries: Vec<BatchDelete>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BatchDelete {
    pub key: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context: Option<String>,
}

/// Response to a batch: one result per key, in the order of the request.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct BatchResponse {
    pub results: Vec<BatchResult>,
    pub succeeded: usize,
    pub failed: usize,
}

/// The response that a separate request for the key would have had.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct BatchResult {
    pub key: String,
    /// HTTP status.
    pub status: u16,
    /// Response body of the read or write, or an error body.
    #[schema(value_type = Value)]
    pub answer: JsonText,
}

/// The most keys in a page of a listing, and the default of one with values.
pub const LIST_PAGE_MAX: usize = 10_000;

/// `GET /api/v1/data?prefix=&delimiter=&values=&limit=&cursor=`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ListResponse {
    /// In byte order.
    pub keys: Vec<String>,
    /// With `values=true`, one for each key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub values: Option<Vec<ListedValue>>,
    /// With `sizes=true`, one for each key: the bytes of its winning value, or null if they are not known.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sizes: Vec<Option<u64>>,
    /// If a key of the page expires, one for each key: the seconds that its winning value has left, or null.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ttls: Vec<Option<f64>>,
    /// With a `delimiter`: the common prefixes of the keys that are not in `keys`, in byte order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub folders: Vec<Folder>,
    /// Pass it to get the next page. Only the last page has none; a page without keys may have
    /// successors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    /// With `partial=true`: the page lacks the keys of partitions that have no quorum.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
}

/// What a quorum read of a listed key has found. The fields are those of a `ReadResponse`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ListedValue {
    pub key: String,
    #[schema(value_type = Value)]
    pub value: JsonText,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<RawField>)]
    pub raw: Option<ValueType>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub siblings: Option<Vec<SiblingInfo>>,
    pub context: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub expires_at: Option<Timestamp>,
}

/// The keys that share a prefix up to a delimiter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Folder {
    /// From the start of the keys to the end of the delimiter.
    pub prefix: String,
    /// With `counts=true`: its keys, those of its subfolders included.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The node stopped counting, so `count` is a lower bound.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub at_least: bool,
}

/// `GET /api/v1/records?partition=&after=&expiring=`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RecordsResponse {
    /// In byte order of their keys.
    pub records: Vec<RecordView>,
    /// Keys that read as deleted but have a value as a sibling, as after a cluster merge.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hidden: Vec<String>,
    /// Pass it to get the next page. Only the last page has none; a page without records may have
    /// successors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

/// A key with its values.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RecordView {
    pub key: String,
    /// The winner first. Several are siblings.
    pub values: Vec<RecordValue>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RecordValue {
    #[schema(value_type = Value)]
    pub value: JsonText,
    /// As in a read.
    #[serde(default, skip_serializing_if = "ValueType::is_json")]
    #[schema(value_type = Option<RawField>)]
    pub raw: ValueType,
    /// Only with `expiring=true` are such values returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub expires_at: Option<Timestamp>,
}

/// `GET /api/v1/data/{key}/replicas`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ReplicasResponse {
    pub key: String,
    pub partition: PartitionId,
    pub replicas: Vec<ReplicaView>,
}

impl ReplicasResponse {
    /// Whether all replicas that responded have the same record.
    pub fn agree(&self) -> bool {
        let responded = self.replicas.iter().filter(|r| r.error.is_none());
        let mut prints = responded.map(|r| &r.fingerprint);
        prints.next().is_none_or(|first| prints.all(|p| p == first))
    }
}

/// The version of a key on one replica, without its value.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ReplicaView {
    #[schema(value_type = String)]
    pub node_id: NodeId,
    /// Why the replica did not respond; absent when it did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Equal on replicas with equal records; absent when the replica has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub written_at: Option<Timestamp>,
    pub present: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_is_a_value_and_a_missing_value_is_a_tombstone() {
        let sibling = |value: &str| {
            let text =
                format!(r#"{{{value}"written_at": "2026-01-01T00:00:00Z", "node_id": "a"}}"#);
            let sibling: SiblingInfo = serde_json::from_str(&text).expect("a sibling");
            sibling.value.map(|v| v.as_str().to_owned())
        };
        assert_eq!(sibling(r#""value": null, "#).as_deref(), Some("null"));
        assert_eq!(sibling(""), None);
    }
}
