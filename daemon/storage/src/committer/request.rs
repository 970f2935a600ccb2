//! Requests to the committer, with the channels for their answers.

use std::collections::BTreeMap;

use ringmaster_shared::{
    clock::Hlc,
    id::{NodeId, PartitionId},
    key::Key,
    proposal::Proposal,
    version::Record,
};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

#[cfg(doc)]
use crate::Store;
use crate::{MergeResult, StorageError, read_only::Origin};

pub(crate) type Reply<T> = oneshot::Sender<Result<T, StorageError>>;

pub(crate) enum Request {
    /// `issued` as in [`Store::merge_many_issued`].
    Merge {
        origin: Origin,
        entries: Vec<(Key, Record)>,
        issued: Hlc,
        reply: Reply<Vec<MergeResult>>,
    },
    /// `issued` as in [`Store::merge_issued`].
    Propose {
        entries: Vec<(Key, Proposal)>,
        issued: Hlc,
        reply: Reply<Vec<MergeResult>>,
    },
    HintAdd {
        target: NodeId,
        key: Key,
        /// `None`: the hint was dropped, only mark the partition dirty.
        record: Option<Record>,
        reply: Reply<bool>,
    },
    HintsDone {
        target: NodeId,
        delivered: Vec<(Key, u64)>,
        /// Dropped instead of delivered: their partitions become dirty.
        dropped: bool,
        reply: Reply<()>,
    },
    /// Removes those of these records that are unchanged, and raises the tombstone GC watermark.
    Forget {
        partition: PartitionId,
        keys: Vec<(Key, u64)>,
        watermark: Hlc,
        reply: Reply<()>,
    },
    RaiseGcWatermarks {
        watermarks: Vec<(PartitionId, Hlc)>,
        reply: Reply<()>,
    },
    /// Clears the mark of each partition if it still has this number.
    ClearDirty {
        target: NodeId,
        partitions: BTreeMap<PartitionId, u64>,
        reply: Reply<()>,
    },
    DropPartition {
        partition: PartitionId,
        reply: Reply<()>,
    },
    Close {
        reply: Reply<()>,
    },
}

impl Request {
    pub fn refuse(self, error: StorageError) {
        // sending fails only if the caller is gone, here and below
        match self {
            Self::Merge { reply, .. } | Self::Propose { reply, .. } => drop(reply.send(Err(error))),
            Self::HintAdd { reply, .. } => drop(reply.send(Err(error))),
            Self::HintsDone { reply, .. }
            | Self::Forget { reply, .. }
            | Self::RaiseGcWatermarks { reply, .. }
            | Self::ClearDirty { reply, .. }
            | Self::DropPartition { reply, .. }
            | Self::Close { reply } => drop(reply.send(Err(error))),
        }
    }
}

/// A queued request and its share of the queue's bytes.
pub(crate) struct Ticket {
    pub request: Request,
    pub bytes: usize,
    pub permit: OwnedSemaphorePermit,
}
