//! Why a call to another node failed.

use ringmaster_shared::{api::health::PathFault, id::NodeId};
use thiserror::Error;

#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum PeerError {
    #[error("{node}: unknown address")]
    UnknownAddress { node: NodeId },
    #[error("{address}: {why}")]
    Unreachable {
        address: String,
        cause: PathFault,
        why: String,
    },
    /// The host responds, but no process listens on the port.
    #[error("{address}: connection refused")]
    Refused { address: String },
    #[error("{address}: no TLS: {why}")]
    Tls { address: String, why: String },
    #[error("{address} belongs to cluster {theirs}, this node to cluster {ours}")]
    WrongCluster {
        address: String,
        theirs: String,
        ours: String,
    },
    #[error("{address} is {found}, not {wanted}")]
    WrongNode {
        address: String,
        found: NodeId,
        wanted: NodeId,
    },
    #[error("{address}: no answer within {waited_ms} ms")]
    Timeout { address: String, waited_ms: u64 },
    #[error("{address}: connection lost before the response")]
    Lost { address: String },
    #[error("{address}: protocol error: {why}")]
    Protocol { address: String, why: String },
    #[error("{address}: too many pending requests")]
    Full { address: String },
    /// The node or its cluster does not work with this release. `why` ends with the ways to upgrade.
    #[error("{address}: {why}")]
    TooOld { address: String, why: String },
    /// The other node knows a later state of this node's store.
    #[error("{address}: this node's data was set back to an earlier state")]
    SetBack {
        address: String,
        /// Where the ring of the other node lists this one.
        listed_at: Option<String>,
    },
}

/// Another node knows a later state of this node's store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetBack {
    /// Where the ring of that node lists this one.
    pub listed_at: Option<String>,
}

impl PeerError {
    pub fn unreachable(address: &str, cause: PathFault, why: impl Into<String>) -> Self {
        Self::Unreachable {
            address: address.to_owned(),
            cause,
            why: why.into(),
        }
    }

    /// What this error says about the path to the node.
    pub fn cause(&self) -> PathFault {
        match self {
            Self::Unreachable { cause, .. } => *cause,
            Self::UnknownAddress { .. } => PathFault::Name,
            Self::Refused { .. } | Self::Lost { .. } => PathFault::Refused,
            Self::Tls { .. } => PathFault::Tls,
            Self::Timeout { .. } | Self::Full { .. } => PathFault::Silent,
            Self::WrongCluster { .. }
            | Self::WrongNode { .. }
            | Self::Protocol { .. }
            | Self::TooOld { .. }
            | Self::SetBack { .. } => PathFault::Rejected,
        }
    }

    /// Whether no connection could be opened, so that nothing was sent.
    pub fn is_unreachable(&self) -> bool {
        matches!(
            self,
            Self::Unreachable { .. } | Self::Refused { .. } | Self::Tls { .. }
        )
    }
}
