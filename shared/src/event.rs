//! Cluster events with stable codes.

mod details;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use crate::id::NodeId;

pub use details::{
    AdminCommand, Details, ForeignSender, LastStep, LostQuorum, ReceivedOrder, RingUpdate,
};

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    Info,
    Warning,
    Error,
}

/// Stable code of an event, see `docs/reference/events.md`. Clients parse unknown codes of newer nodes
/// as `Other`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum EventCode {
    NodeStarted,
    NodeStopping,
    ClusterFounded,
    WaitingForSeed,
    SeedRefused,
    ClusterJoined,
    SecondCluster,
    MemberJoined,
    MemberSuspected,
    MemberDead,
    MemberReturned,
    MemberRestarted,
    MemberStopped,
    MemberLeft,
    MemberAddressChanged,
    SelfRefuted,
    UdpBlocked,
    UdpOpen,
    LocalHealth,
    SeedUnreachable,
    SeedAnswers,
    ForeignMessages,
    DuplicateNodeId,
    RingChangeStarted,
    RingChanged,
    RingChangeStalled,
    RingChangeAborted,
    PartitionsFilled,
    QuorumLost,
    QuorumRegained,
    HintsStored,
    HintsReplayed,
    HintsDropped,
    RepairFinished,
    StorageRecovered,
    StoragePoisoned,
    SiblingsMany,
    LifecycleChanged,
    OrderReceived,
    ClockSkew,
    Overloaded,
    LoadBurst,
    RecordTooLarge,
    TableDamaged,
    DiskNearlyFull,
    DiskWritable,
    DiskStuck,
    DiskUnstuck,
    PartitionsDirty,
    TombstonesBlocked,
    RefillBlocked,
    SettingsDiffer,
    RingFork,
    KeyMismatch,
    KeyringChanged,
    ProtocolMismatch,
    ClusterAdopted,
    RestartAbandoned,
    CertificateLoaded,
    ChangeSetEnded,
    #[serde(other)]
    Other,
}

/// An event reported by a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Event {
    /// Sequence number on the reporting node; the value for `since=`.
    pub seq: u64,
    #[schema(value_type = String, format = DateTime)]
    pub time: Timestamp,
    pub code: EventCode,
    pub severity: Severity,
    /// The node that reports it.
    #[schema(value_type = String)]
    pub reporter: NodeId,
    /// The node that the event is about, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub subject: Option<NodeId>,
    /// For people. Programs read `details`.
    pub message: String,
    /// The facts of the message as fields, which depend on the code.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub details: Value,
    /// The ID of the restart or ring change that caused it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub procedure: Option<String>,
    /// The name of the token that gave the order, or began the procedure, if the reporter knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}
