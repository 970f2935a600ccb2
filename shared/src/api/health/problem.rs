//! The problems that a node reports in its status, and their codes.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr};
use utoipa::ToSchema;

use crate::{event::Severity, id::NodeId};

/// A problem that an operator should look at.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    /// Stable, e.g. `MEMBER_DEAD`.
    pub code: String,
    pub severity: Severity,
    /// The node that the problem is about, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub subject: Option<NodeId>,
    pub message: String,
    #[schema(value_type = String, format = DateTime)]
    pub since: Timestamp,
}

impl Problem {
    /// `None` for a code of a later release; `code` keeps its text.
    pub fn known_code(&self) -> Option<ProblemCode> {
        self.code.parse().ok()
    }
}

/// The codes of [`Problem`] that this release knows. `Node…` is about the reporting node, `Member…` about another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, EnumString, IntoStaticStr)]
#[strum(serialize_all = "SCREAMING_SNAKE_CASE")]
pub enum ProblemCode {
    /// Some partitions have no quorum.
    QuorumLost,
    MemberDead,
    MemberSuspected,
    /// A ring member announced its shutdown.
    MemberStopped,
    MemberRecovering,
    MemberDraining,
    /// The node has not heard of a ring member since it started.
    MemberUnseen,
    /// Gossip considers a member alive, but the requests of this node do not reach it.
    PathCut,
    /// A member is at another epoch, or has another topology for the same epoch.
    EpochDisagrees,
    RingChange,
    /// Hints are pending for a member.
    HintsOwed,
    NodeCandidate,
    NodeJoining,
    NodeRecovering,
    NodeDraining,
    NodeStandby,
    NodeStopped,
    StorageStopped,
    StorageReadOnly,
    /// Re-replication of lost data needs a decision of the operator.
    RefillBlocked,
    /// The node lost its acceptor state, and abstains from ring changes.
    VotesForgotten,
    Overloaded,
    /// Clients hold all connections.
    ConnectionsFull,
    /// A background job has panicked.
    JobFailed,
    /// The node listens to the network, and does not enforce TLS.
    OpenToNetwork,
    /// The node does not use a new certificate or token file.
    FileNotLoaded,
    CertificateExpires,
    TokenExpires,
}

impl ProblemCode {
    /// The code on the wire, e.g. `MEMBER_DEAD`.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_of_a_later_release_keeps_its_text() {
        let problem = |code: &str| -> Problem {
            let json = serde_json::json!({
                "code": code, "severity": "error", "message": "", "since": "2026-01-01T00:00:00Z",
            });
            serde_json::from_value(json).expect("a problem")
        };
        let known = problem("STORAGE_READ_ONLY").known_code();
        assert_eq!(known, Some(ProblemCode::StorageReadOnly));
        let later = problem("DISK_ON_FIRE");
        assert_eq!((later.known_code(), &*later.code), (None, "DISK_ON_FIRE"));
    }
}
