//! Operator requests to one node, and its events.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{api::health::UnreachedMember, event::Event, id::NodeId, member::Lifecycle};

/// Default duration of a standby, seconds.
pub const STANDBY_SECONDS_DEFAULT: u64 = 120;
/// Longest accepted standby, seconds.
pub const STANDBY_SECONDS_MAX: u64 = 3600;

/// `POST /api/v1/admin/drain` and `/resume`. The body is optional.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DrainOrder {
    /// Logged by the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// `POST /api/v1/admin/restart`: drain, flush, and replace the process with the binary on
/// disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RestartOrder {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Only test whether the node could start again with its program, settings and data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub check_only: bool,
}

/// `POST /api/v1/admin/standby`: like restart, but the new process waits before it joins:
/// its port answers, but it serves no data and sends no gossip.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StandbyOrder {
    /// Seconds after which the node starts automatically with the members it remembers; 120 by default.
    #[serde(
        default,
        deserialize_with = "crate::time::optional_whole_seconds_field",
        skip_serializing_if = "Option::is_none"
    )]
    pub hold_seconds: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// `POST /api/v1/admin/clear-gossip`: only in standby. Deletes the remembered members. Identity,
/// generation, ring, data and hints stay.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClearGossipResponse {
    #[schema(value_type = String)]
    pub node_id: NodeId,
    /// Number of deleted members.
    pub forgotten: usize,
}

/// `POST /api/v1/admin/start`: only in standby.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StartOrder {
    /// Replaces the configured seeds. An empty list starts the node with the members in its data
    /// directory only.
    #[serde(default)]
    pub seeds: Option<Vec<String>>,
    /// Only test whether the node would end its standby.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub check_only: bool,
}

/// `POST /api/v1/admin/adopt`: merge this node into another cluster. The node leaves its
/// cluster, pushes all its data to the cluster of the seeds, and joins it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AdoptOrder {
    /// Nodes of the cluster to join, `host:port`.
    pub seeds: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Only test whether the node and a quorum of that cluster reach each other.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub check_only: bool,
    /// Nodes of any cluster, `host:port`, to and from each of which the node must also have a path.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peers: Vec<String>,
}

pub const ADOPT_PEERS_MAX: usize = 256;

/// `POST /api/v1/admin/refill`: accept the loss of data or of acceptor state.
///
/// With `REFILL_BLOCKED`: the node re-replicates from the replicas that still have their data; what
/// they do not have is lost. With `VOTES_FORGOTTEN`, after its data is complete: the node votes on
/// ring changes again, with empty acceptor state. Refused otherwise.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RefillOrder {
    /// Must be true. Writes that only wiped replicas had acknowledged are lost. A ring change that
    /// only wiped voters had accepted may be decided again, differently.
    pub accept_loss: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Response to the requests above: what the node will do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OrderResponse {
    #[schema(value_type = String)]
    pub node_id: NodeId,
    pub accepted: bool,
    pub lifecycle: Lifecycle,
    /// One sentence.
    pub message: String,
    /// The address of the node after its restart, if it stops listening at this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moves_to: Option<String>,
}

/// `GET /api/v1/events?since=&limit=`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct EventsResponse {
    #[schema(value_type = String)]
    pub current_node: NodeId,
    pub events: Vec<Event>,
    /// Pass as `since` to get the events that follow.
    pub next: u64,
    /// Older events were dropped.
    pub truncated: bool,
}

/// `POST /api/v1/admin/paths`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PathsResponse {
    /// Members that should accept connections, and fail a probe of this node now.
    pub unreached: Vec<UnreachedMember>,
}

/// `POST /api/v1/repair`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RepairResponse {
    pub started: bool,
    pub message: String,
    /// The round has ended when `runs` of the job `anti_entropy` has reached this number. Absent if no round was
    /// started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<u64>,
}

/// Response to `POST /api/v1/admin/redis-databases`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DatabasesResponse {
    /// An epoch in which the Redis port keeps databases apart.
    pub epoch: u64,
    /// False if it did so before this request.
    pub changed: bool,
}
