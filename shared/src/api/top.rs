//! `GET /api/v1/top`: which prefixes, keys and clients cause the load of the cluster.

use std::{collections::BTreeMap, ops::AddAssign};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{error::ErrorCode, id::NodeId};

/// Rates cover this many whole seconds.
pub const WINDOW_SECONDS: usize = 10;
/// A report can be about so many seconds ago.
pub const PAST_SECONDS: u64 = 3600;
/// A request that takes longer is slow.
pub const SLOW_MS: u64 = 100;
/// The `User-Agent` of the dashboard. What it reads to draw its screens counts as no load.
pub const DASHBOARD_AGENT: &str = "ringmaster-dashboard";
/// The `User-Agent` of the console's subcommands.
pub const CONSOLE_AGENT: &str = "ringmaster";
/// Rows of each list, unless the request has a `limit`.
pub const ROWS_DEFAULT: usize = 50;
pub const ROWS_MAX: usize = 1000;

/// Narrows a report to the requests that match all given fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TopQuery {
    #[serde(default)]
    pub prefix: String,
    /// As in [`ClientId`]; an empty text matches the clients that have none.
    pub token: Option<String>,
    pub address: Option<String>,
    pub agent: Option<String>,
    pub limit: Option<usize>,
    /// The ten seconds around this time of the last hour, instead of the latest.
    #[serde(default, deserialize_with = "crate::time::optional_timestamp_field")]
    pub at: Option<Timestamp>,
}

impl TopQuery {
    #[must_use]
    pub fn of_client(self, client: &ClientId) -> Self {
        Self {
            token: Some(client.token.clone()),
            address: Some(client.address.clone()),
            agent: Some(client.agent.clone()),
            ..self
        }
    }
}

/// Each list is sorted by [`Load::weight`], the largest first, unless it says otherwise.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TopResponse {
    /// The members whose requests are not included.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, Absence>)]
    pub missing: BTreeMap<NodeId, Absence>,
    /// Some node had too many requests to keep all, so the rates come from a sample.
    pub estimated: bool,
    pub total: Load,
    /// The part of `total` whose keys the token may not read, or that has no known key.
    pub other: Load,
    /// The folders directly below the requested prefix. That prefix itself stands for the keys in no such folder.
    pub prefixes: Vec<PrefixLoad>,
    pub keys: Vec<KeyLoad>,
    pub clients: Vec<ClientLoad>,
    /// Open watches and blocking reads, the most frequent first.
    pub watches: Vec<Watchers>,
    /// Slow and refused requests, the newest first. They may be older than the rates.
    pub requests: Vec<LoggedRequest>,
    /// The limits in force, except those for prefixes that the token may not read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<super::limits::Limit>,
}

/// Why a member has not reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Absence {
    /// Its release lacks this report.
    TooOld,
    /// It has started since the requested time.
    Restarted,
    #[serde(other)]
    Unreachable,
}

/// Averages per second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Load {
    /// A batch is one request, which its keys share.
    pub requests: f64,
    /// Keys that were read, listed or requested in vain.
    pub reads: f64,
    /// Keys that were written, deleted or renewed, or for which that was tried.
    pub writes: f64,
    /// Requests that failed. A missing key or a failed condition is no failure.
    pub refused: f64,
    /// Of the bodies of requests and responses.
    pub bytes: f64,
}

impl Load {
    /// Moving this many bytes costs a node about as much as one small request.
    const BYTES_OF_A_REQUEST: f64 = 16_384.0;

    /// Keys that were read or written.
    pub fn keys(&self) -> f64 {
        self.reads + self.writes
    }

    /// Ranks loads: one for each key, and one more for each 16 KiB.
    pub fn weight(&self) -> f64 {
        self.keys() + self.bytes / Self::BYTES_OF_A_REQUEST
    }

    #[must_use]
    pub fn times(self, factor: f64) -> Self {
        Self {
            requests: self.requests * factor,
            reads: self.reads * factor,
            writes: self.writes * factor,
            refused: self.refused * factor,
            bytes: self.bytes * factor,
        }
    }
}

impl AddAssign for Load {
    fn add_assign(&mut self, other: Self) {
        self.requests += other.requests;
        self.reads += other.reads;
        self.writes += other.writes;
        self.refused += other.refused;
        self.bytes += other.bytes;
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PrefixLoad {
    pub prefix: String,
    #[serde(flatten)]
    pub load: Load,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct KeyLoad {
    pub key: String,
    /// The requests are listings, and `key` is their prefix.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub listing: bool,
    #[serde(flatten)]
    pub load: Load,
}

/// Tells clients apart. Only the token is verified; a client can choose the rest.
#[derive(
    Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema,
)]
pub struct ClientId {
    /// The name of its token; empty without a valid one.
    pub token: String,
    /// The last IP address in `X-Forwarded-For`, or that of the connection.
    pub address: String,
    /// The first product in `User-Agent`, without its version; empty without one.
    pub agent: String,
}

impl ClientId {
    /// Its token, or else its agent, or else its address.
    pub fn name(&self) -> &str {
        let names = [&self.token, &self.agent];
        let given = names.into_iter().find(|name| !name.is_empty());
        given.unwrap_or(&self.address)
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ClientLoad {
    #[serde(flatten)]
    pub client: ClientId,
    #[serde(flatten)]
    pub load: Load,
    /// Its open watches and blocking reads.
    pub watches: u64,
    /// Its requests in each of the ten seconds, the oldest first.
    pub history: Vec<f64>,
}

/// The watches or blocking reads of one client for one key or prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Watchers {
    /// Absent if the token may not read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    pub kind: WatchKind,
    pub client: ClientId,
    pub count: u64,
}

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum WatchKind {
    Key,
    Prefix,
    /// A blocking read, as from a process that waits for a lock.
    Wait,
}

/// A request that was slow or refused.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct LoggedRequest {
    #[schema(value_type = String, format = DateTime)]
    pub at: Timestamp,
    /// The node that handled it.
    #[schema(value_type = String)]
    pub node: NodeId,
    pub request_id: String,
    pub operation: Operation,
    /// The prefix of a listing, and the first key of a batch. Absent if it is unknown, or the token may not read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    pub client: ClientId,
    /// Without the time for which a blocking read asked to wait.
    pub took_ms: u64,
    pub status: u16,
    /// Only of a refused request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ErrorCode>,
    /// What a refused command needs, and the Redis port does not support.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lacks: Option<String>,
    /// An operator's limit has refused it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub limited: bool,
    /// The keys of a batch or a listing; otherwise 1.
    pub keys: u64,
    /// Of the bodies of request and response.
    pub bytes: u64,
    /// The replica whose late response completed the quorum, or the replicas that did not respond.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub waited_for: Vec<NodeId>,
    /// The part of `took_ms` in which it waited for other writes of its key.
    #[serde(default)]
    pub queued_ms: u64,
    /// Further requests of that second with the same client, operation and error. The entry is that of the slowest.
    #[serde(default)]
    pub repeats: u64,
}

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Operation {
    Get,
    Put,
    Delete,
    Renew,
    List,
    BatchGet,
    BatchPut,
    BatchDelete,
    BatchRenew,
    /// A page of a partition, as a backup reads it.
    Records,
    Watch,
    /// An operation that only a later release knows.
    #[serde(other)]
    Unknown,
}

impl Operation {
    pub fn is_write(self) -> bool {
        use Operation::{BatchDelete, BatchPut, BatchRenew, Delete, Put, Renew};
        matches!(
            self,
            Put | Delete | Renew | BatchPut | BatchDelete | BatchRenew
        )
    }
}
