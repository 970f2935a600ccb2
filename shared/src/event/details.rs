//! The facts of an event as fields, so that no program has to read its message.

use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Event, EventCode};
use crate::{
    api::{keys::KeyOperation, procedure::ProcedureKind},
    id::{Epoch, NodeId},
    member::Lifecycle,
    topology::ChangeKind,
};

/// The typed part of [`Event::details`]. Each variant has the name of its [`EventCode`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "code", content = "details", rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Details {
    NodeStarted {
        version: String,
    },
    LifecycleChanged {
        lifecycle: Lifecycle,
    },
    OrderReceived(ReceivedOrder),
    RingChangeStarted(RingUpdate),
    RingChanged(RingUpdate),
    RingChangeAborted(RingUpdate),
    QuorumLost(LostQuorum),
    HintsReplayed {
        hints: u64,
    },
    TombstonesBlocked {
        tombstones: u64,
    },
    KeyringChanged {
        operation: KeyOperation,
        /// The fingerprint.
        key: String,
    },
    CertificateLoaded {
        expires: Timestamp,
    },
    ForeignMessages {
        sender: ForeignSender,
    },
}

impl Details {
    /// `None` for other codes, and for a stored event that lacks these fields.
    pub fn of(event: &Event) -> Option<Self> {
        let details = event.details.as_object()?;
        Self::deserialize(json!({"code": event.code, "details": details})).ok()
    }

    /// The values of [`Event::code`] and [`Event::details`].
    pub fn to_fields(&self) -> (EventCode, Value) {
        let mut tagged = json!(self);
        let code = EventCode::deserialize(&tagged["code"]).unwrap_or(EventCode::Other);
        (code, tagged["details"].take())
    }

    pub fn ring_update(&self) -> Option<&RingUpdate> {
        match self {
            Self::RingChangeStarted(update)
            | Self::RingChanged(update)
            | Self::RingChangeAborted(update) => Some(update),
            _ => None,
        }
    }
}

/// An admin command that a node has accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceivedOrder {
    #[serde(flatten)]
    pub command: AdminCommand,
    /// For display: `drain (new disk)`.
    pub summary: String,
    /// The name of the token, or else `user@host` of the console that runs a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operator: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "command", rename_all = "snake_case")]
pub enum AdminCommand {
    Drain,
    Resume,
    Restart,
    Quiesce,
    Standby,
    Start,
    ClearGossip,
    Merge,
    Refill,
    Repair,
    SetBackgroundShare,
    ChangeLimit,
    ExchangeMembers,
    ChangeRing,
    ChangeKeys,
    PurgeHistory,
    BeginRestart {
        kind: ProcedureKind,
    },
    EndRestart {
        kind: ProcedureKind,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        last_step: Option<LastStep>,
    },
    /// A command that only a later release knows.
    #[serde(other)]
    Unknown,
}

/// The step at which a restart ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastStep {
    /// For display.
    pub title: String,
    /// Whether it completed a clean restart.
    pub verified: bool,
}

/// What an epoch began, completed or aborted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RingUpdate {
    pub epoch: Epoch,
    /// Absent if no member and no replica changes. `Join` also if a node that missed epochs finds that some
    /// members have joined and others have left.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<ChangeKind>,
    /// For display: `node-4 joined`.
    pub summary: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub joining: Vec<NodeId>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leaving: Vec<NodeId>,
    /// Members with a new address or zone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub updated: Vec<NodeId>,
    /// Partitions whose replicas change. Absent without a `kind`, and after an abort.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitions: Option<usize>,
    /// The replication factor that the change sets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u8>,
}

impl RingUpdate {
    /// The members that it is about.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeId> {
        self.joining
            .iter()
            .chain(&self.leaving)
            .chain(&self.updated)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostQuorum {
    /// Partitions without a quorum.
    pub unavailable: u16,
    pub partitions: u16,
    /// The first few of their missing replicas.
    pub waiting_for: Vec<NodeId>,
    /// How many more are missing.
    pub others: usize,
}

/// A node of another cluster. At least one field is set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignSender {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<NodeId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
}

/// `node-9 at 10.0.0.9:8081`, or one of the two.
impl fmt::Display for ForeignSender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.node_id, &self.address) {
            (Some(id), Some(address)) => write!(f, "{id} at {address}"),
            (Some(id), None) => write!(f, "{id}"),
            (None, address) => f.write_str(address.as_deref().unwrap_or_default()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_of_a_later_release_keeps_its_summary() {
        let later = json!({"command": "fly", "summary": "fly away", "height": 3});
        let order = ReceivedOrder::deserialize(later).expect("an order");
        assert_eq!(order.command, AdminCommand::Unknown);
        assert_eq!(order.summary, "fly away");
    }
}
