//! The response with which a replica refuses a request, for each kind of error.

use ringd_rpc::frames::{RefusalCode, Response};
use ringd_storage::StorageError;
use ringd_topology::EpochMismatch;
use ringmaster_shared::id::PartitionId;

use crate::key_locks::TooManyWaiters;

/// A refusal as an error type, for use with `?`.
pub(super) struct ReplicaRefusal(pub(super) Box<Response>);

impl ReplicaRefusal {
    pub(super) fn with(response: Response) -> Self {
        Self(Box::new(response))
    }
}

impl From<StorageError> for ReplicaRefusal {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::Stale { watermark } => Self::with(Response::Stale {
                gc_watermark: watermark,
            }),
            StorageError::ReadOnly(_) => refusal(RefusalCode::ReadOnly, error.to_string()),
            other => refusal(RefusalCode::Storage, other.to_string()),
        }
    }
}

impl From<TooManyWaiters> for ReplicaRefusal {
    fn from(_: TooManyWaiters) -> Self {
        refusal(
            RefusalCode::TooBusy,
            "too many concurrent requests for this key",
        )
    }
}

impl From<EpochMismatch> for ReplicaRefusal {
    fn from(mismatch: EpochMismatch) -> Self {
        match mismatch {
            EpochMismatch::CallerBehind(topology) => Self::with(Response::EpochBehind {
                topology: (*topology).clone(),
            }),
            EpochMismatch::CallerAhead { mine, .. } => {
                Self::with(Response::EpochAhead { epoch: mine })
            }
            EpochMismatch::NoTopology => Self::with(Response::EpochAhead { epoch: 0 }),
        }
    }
}

pub(super) fn refusal(code: RefusalCode, reason: impl Into<String>) -> ReplicaRefusal {
    ReplicaRefusal::with(Response::Refused {
        code,
        reason: reason.into(),
    })
}

pub(super) fn not_replica(partition: PartitionId) -> ReplicaRefusal {
    refusal(
        RefusalCode::NotReplica,
        format!("not a replica of partition {partition}"),
    )
}
