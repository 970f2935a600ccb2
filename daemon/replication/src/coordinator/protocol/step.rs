//! What a state machine returns after each input: its next requests, its result or its failure.

use std::collections::BTreeMap;

use ringmaster_shared::{clock::Hlc, id::NodeId, version::VersionVector};

use super::messages::ReplicaRequest;

/// Why the replicas are missing for a write whose deadline passed between two attempts.
pub const CONTENDED: &str = "busy with other writes of the key";

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OperationFailure {
    /// Too few replicas are available; nothing was stored.
    Quorum {
        needed: usize,
        available: usize,
        missing: BTreeMap<NodeId, String>,
    },
    /// Too few replicas answered; `may_have_written` says whether anything may have been stored.
    Unanswered {
        needed: usize,
        answered: usize,
        missing: BTreeMap<NodeId, String>,
        may_have_written: bool,
    },
    /// The condition of the write does not hold; nothing was stored.
    Precondition {
        /// The version of the key on a read quorum.
        clock: VersionVector,
        /// Whether there is a value.
        present: bool,
    },
    /// The write would leave too many siblings; nothing was stored.
    Siblings { clock: VersionVector, count: usize },
    /// Other writes changed the key during each attempt; nothing was stored.
    Contended,
    /// The condition meets a value whose deadline may have passed; nothing was stored.
    MayBeDue { deadline: u64 },
    /// The value to renew never expires.
    NoDeadline,
}

impl OperationFailure {
    /// Whether the write is refused for what the key holds.
    pub fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::Precondition { .. } | Self::Siblings { .. } | Self::NoDeadline
        )
    }

    /// The same failure, of an operation that may or may not have written.
    #[must_use]
    pub fn with_outcome(self, may_have_written: bool) -> Self {
        let (needed, answered, missing) = match self {
            Self::Unanswered {
                needed,
                answered,
                missing,
                ..
            } => (needed, answered, missing),
            Self::Quorum {
                needed,
                available,
                missing,
            } if may_have_written => (needed, available, missing),
            other => return other,
        };
        Self::Unanswered {
            needed,
            answered,
            missing,
            may_have_written,
        }
    }
}

/// What the state machine needs next.
#[derive(Debug, Clone, PartialEq)]
pub enum MachineStep<D> {
    /// Wait for responses, or for the hedge timer.
    Wait,
    Ask(Vec<(NodeId, ReplicaRequest)>),
    /// Supply a dot and a timestamp above `seen` for the record to be written.
    Stamp {
        seen: Hlc,
    },
    /// Start over with a new `issued` timestamp: the write was refused as stale, and no replica has
    /// it.
    Again,
    Done(D),
    Failed(OperationFailure),
}
