//! What a state machine asks a replica, and what it gets back.

use std::sync::Arc;

use ringd_base::large::LARGE_BYTES;
use ringmaster_shared::{
    clock::Hlc,
    proposal::{Proposal, WriteBallot},
    version::{Record, RecordVersion},
};

use crate::replica::weight;

/// A request to one replica about the key of the operation.
#[derive(Debug, Clone, PartialEq)]
pub enum ReplicaRequest {
    /// Read the version without the values.
    Version,
    Record,
    /// Merge this record and sync it.
    Store(Arc<Record>),
    /// Promise this ballot.
    Prepare {
        ballot: WriteBallot,
    },
    /// Accept this conditional write and sync it.
    Propose {
        ballot: WriteBallot,
        record: Arc<Record>,
    },
    /// Store the record of the open proposal, if that has this ballot.
    Commit {
        ballot: WriteBallot,
    },
}

impl ReplicaRequest {
    pub fn is_read(&self) -> bool {
        matches!(self, Self::Version | Self::Record)
    }

    pub fn is_large(&self) -> bool {
        match self {
            Self::Store(record) | Self::Propose { record, .. } => weight(record) > LARGE_BYTES,
            Self::Version | Self::Record | Self::Prepare { .. } | Self::Commit { .. } => false,
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub enum ReplicaResponse {
    Version(Option<RecordVersion>),
    Record(Option<Record>),
    /// The record is stored, or the proposal accepted.
    Stored,
    /// The record is stored, but its timestamp is before the cutoff of a promised round.
    Overtaken,
    /// The answers to a commit. Each failure of one is `NotCommitted`, so it is not taken for that of the vote.
    Committed,
    NotCommitted,
    Promised(Promise),
    /// The replica has promised this later ballot.
    Outbid(WriteBallot),
    /// A version, record or promise of a replica whose disk is nearly full.
    ReadOnly {
        takes_deletes: bool,
        answer: Box<Self>,
    },
    /// A version or record, and the round that the replica has promised for the key.
    WithRound {
        promised: u64,
        answer: Box<Self>,
    },
}

impl ReplicaResponse {
    /// The response without what only a new write needs to know: full disks and rounds.
    #[must_use]
    pub fn bare(self) -> Self {
        match self {
            Self::ReadOnly { answer, .. } | Self::WithRound { answer, .. } => answer.bare(),
            Self::Overtaken => Self::Stored,
            other => other,
        }
    }

    /// The round that a read reports; 0 without one.
    pub fn promised_round(&self) -> u64 {
        match self {
            Self::WithRound { promised, .. } => *promised,
            Self::ReadOnly { answer, .. } => answer.promised_round(),
            _ => 0,
        }
    }
}

/// Why a read-only replica is missing for a write.
pub const READ_ONLY: &str = "read-only: its disk is nearly full";

/// What a replica holds of the key, and the open proposal that it has accepted.
#[derive(Debug, Clone, PartialEq)]
pub struct Promise {
    pub record: Option<Record>,
    pub proposal: Option<Proposal>,
    /// Only without a record.
    pub gc_watermark: Hlc,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaFailure {
    pub kind: FailureKind,
    /// Shown to clients, as in "node-2 (…)".
    pub why: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// The replica certainly did nothing.
    NotDone,
    /// The replica may have carried out the request.
    Unknown,
    /// Like `Unknown`, but the replica answered: its store failed.
    Storage,
    /// The replica takes writes, but must not answer reads before re-replication completes.
    Recovering,
    /// The replica's disk is nearly full: it answers reads, and certainly stored nothing.
    ReadOnly,
    /// The operation was issued before the partition's GC watermark. The replica certainly did
    /// nothing; a new attempt can succeed.
    Stale,
}
