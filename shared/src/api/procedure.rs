//! `POST /api/v1/admin/procedure`: the lease that a console holds on each node during a restart
//! procedure.
//!
//! The console acquires the lease on every node before its first request, renews it while it works,
//! and ends it after the last. If the console disappears, the lease expires and the procedure ends.

use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{id::NodeId, time::TimeFormat};

/// Request header with the ID of the procedure that a request belongs to.
pub const HEADER_PROCEDURE: &str = "x-procedure-id";
/// The step's title with which a console ends the lease after its operator has cancelled the procedure.
pub const CANCELLED: &str = "cancelled by the operator";
/// Longest lease a node grants, seconds.
pub const LEASE_SECONDS_MAX: u64 = 60;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProcedureKind {
    /// All nodes to standby, gossip state cleared, started again from one bootstrap node.
    CleanRestart,
    /// One node at a time, only while every partition keeps its quorum.
    RollingRestart,
}

impl ProcedureKind {
    /// The harmless one first.
    pub const ALL: [Self; 2] = [Self::RollingRestart, Self::CleanRestart];

    /// As a heading.
    pub fn title(self) -> &'static str {
        match self {
            Self::CleanRestart => "Clean restart",
            Self::RollingRestart => "Rolling restart",
        }
    }
}

/// Within a sentence.
impl fmt::Display for ProcedureKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::CleanRestart => "clean restart",
            Self::RollingRestart => "rolling restart",
        })
    }
}

/// A restart procedure, as described by its console.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
pub struct Procedure {
    /// Unique to this run.
    pub id: String,
    pub kind: ProcedureKind,
    /// `user@host` of the console.
    pub operator: String,
    /// Index of the current step, from 0.
    pub step: usize,
    /// Title of the current step.
    pub title: String,
    /// The participating nodes, in start order.
    #[schema(value_type = Vec<String>)]
    pub nodes: Vec<NodeId>,
}

impl Procedure {
    /// Whether a clean restart is at its last step, after preflight, stop, clearing gossip and each node's start.
    /// A console that fails there ends its lease with an earlier step.
    pub fn is_verifying(&self) -> bool {
        self.kind == ProcedureKind::CleanRestart && self.step == self.nodes.len() + 3
    }
}

/// What to do with the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LeaseAction {
    /// Granted if no other procedure has a lease, except the one named in `replaces`.
    Begin,
    /// Granted only while the procedure still has the lease.
    Renew,
    End,
}

/// `POST /api/v1/admin/procedure`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LeaseOrder {
    pub action: LeaseAction,
    pub procedure: Procedure,
    /// Seconds until the lease expires unless renewed, at most 60.
    #[serde(deserialize_with = "crate::time::whole_seconds_field")]
    pub lease_seconds: u64,
    /// ID of the procedure that this one replaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<String>,
}

/// The procedure that includes this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProcedureStatus {
    #[serde(flatten)]
    pub procedure: Procedure,
    /// When the node granted the lease, according to its own clock.
    #[schema(value_type = String, format = DateTime)]
    pub since: Timestamp,
    /// Remaining time of the lease, milliseconds.
    pub lease_ms: u64,
}

impl ProcedureStatus {
    /// `clean restart by alice@laptop since 12:04:29 UTC (step: start node-2)`
    pub fn sentence(&self, times: &TimeFormat) -> String {
        let Procedure {
            kind,
            operator,
            title,
            ..
        } = &self.procedure;
        let since = times.clock(self.since);
        let zone = if *times == TimeFormat::Script {
            " UTC"
        } else {
            ""
        };
        format!("{kind} by {operator} since {since}{zone} (step: {title})")
    }
}

/// What a clean restart means for the clients of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct CleanRestartStatus {
    /// Why the next one would replace the process, and so refuse requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces_process: Option<String>,
    /// Whether new requests for keys wait for the end of a restart.
    pub holds_requests: bool,
    /// The longest that a request could wait in the current or latest hold of this process.
    pub waited_ms: u64,
    /// For how long that hold outlasted the time that a request may wait.
    pub overdue_ms: u64,
    /// Requests that were in flight when it began, and did not end in time.
    pub unfinished_requests: usize,
}

/// Response to a lease request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LeaseResponse {
    #[schema(value_type = String)]
    pub node_id: NodeId,
    /// Absent after the lease ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub procedure: Option<ProcedureStatus>,
}
