//! `GET /api/v1/figures`: the figures of all members, from one node.
//!
//! They do not travel with gossip: nodes reject a packet with further fields.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    health::{CopyProgress, StatusResponse, Usage},
    history::Seconds,
};
use crate::{id::NodeId, member::Load};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FiguresResponse {
    #[schema(value_type = String)]
    pub current_node: NodeId,
    /// Distinct keys with a value in the cluster; exact while the replicas agree. Absent if no replica of some
    /// partition has ever reported to this process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<u64>,
    /// The members that have reported to this process.
    #[schema(value_type = BTreeMap<String, NodeFigures>)]
    pub members: BTreeMap<NodeId, NodeFigures>,
}

/// An extract of the status of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeFigures {
    /// Whether the node answered for this response. If not, these are its last known figures.
    pub answered: bool,
    /// When the node reported them, Unix seconds on its clock.
    pub timestamp: i64,
    #[schema(value_type = String, format = DateTime)]
    pub start_time: Timestamp,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_free_bytes: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transfer_room_bytes: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_only: Option<bool>,
    /// Why the node lacks data that no replica could supply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss: Option<String>,
    /// As in the status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub lost_at: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync_us: Option<u32>,
    pub refused_per_s: u32,
    /// Pending hints on the node, by target node.
    #[schema(value_type = BTreeMap<String, u64>)]
    pub hints_owed: BTreeMap<NodeId, u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copying: Option<CopyProgress>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<Usage>,
    /// As in the member list, which takes longer to follow the larger the cluster is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<Load>,
    /// Its load in the last ten seconds. Absent if it did not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seconds: Option<Seconds>,
}

impl NodeFigures {
    pub fn of(status: &StatusResponse) -> Self {
        let set_aside = status.storage.set_aside.as_ref();
        let set_aside = set_aside.map(|_| "it has set its damaged store aside".to_owned());
        Self {
            answered: true,
            timestamp: status.timestamp,
            start_time: status.node.start_time,
            disk_free_bytes: status.storage.disk_free_bytes,
            transfer_room_bytes: status.storage.transfer_room_bytes,
            read_only: Some(status.storage.read_only),
            loss: status.storage.loss.clone().or(set_aside),
            lost_at: status.storage.lost_at,
            sync_us: status.storage.sync_us,
            refused_per_s: status.replication.refused_per_s,
            hints_owed: status.storage.hints_owed.clone(),
            copying: status.replication.copying,
            usage: status.node.usage,
            load: None,
            seconds: None,
        }
    }
}
