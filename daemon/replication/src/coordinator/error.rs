//! Why a read or write failed. Each error says whether anything may have been stored.

use std::collections::BTreeMap;

use ringd_base::list;
use ringmaster_shared::{
    id::{NodeId, PartitionId},
    version::VersionVector,
};
use thiserror::Error;

use super::protocol::{
    request::{SIBLING_BYTES_MAX, SIBLINGS_MAX},
    step::CONTENDED,
};

#[derive(Debug, Clone, Error)]
pub enum ReplicationError {
    /// Too few replicas are available; nothing was stored.
    #[error("{}", quorum_message(.missing, *.needed, *.available))]
    QuorumNotMet {
        partition: PartitionId,
        needed: usize,
        available: usize,
        /// Unavailable replicas, with the reason.
        missing: BTreeMap<NodeId, String>,
    },
    /// Too few replicas take writes, because disks are nearly full; nothing was stored.
    #[error("{}", read_only_message(.missing, *.needed, *.available, *.is_read))]
    ReadOnly {
        partition: PartitionId,
        needed: usize,
        available: usize,
        missing: BTreeMap<NodeId, String>,
        /// A read fails if it has to copy the latest write to a replica that missed it.
        is_read: bool,
    },
    #[error("{}", deadline_message(.missing, *.needed, *.answered, *.may_have_written))]
    Deadline {
        needed: usize,
        answered: usize,
        missing: BTreeMap<NodeId, String>,
        /// False when nothing can have changed (a read, or a write that was still reading).
        may_have_written: bool,
    },
    #[error("{}", if *.present { "the condition does not hold for the key" } else { "the key has no value" })]
    Precondition { clock: VersionVector, present: bool },
    #[error(
        "the key has {count} siblings that the context does not cover; at most {SIBLINGS_MAX} are stored, and {} MiB: read it, resolve the siblings, and write with the context of that read (or without one)",
        SIBLING_BYTES_MAX >> 20
    )]
    Siblings { clock: VersionVector, count: usize },
    #[error("this node is not serving: {0}")]
    NotServing(String),
    #[error("too many concurrent requests for this key or node")]
    TooBusy,
    /// See [`unresolved`](super::protocol::unresolved).
    #[error(
        "too many recent writes of this key through this node had an unknown outcome; nothing was stored: write through another node, or retry in a few minutes"
    )]
    TooManyUnknownOutcomes,
    /// The coordinator expires the value and begins again. A client gets this only if that lasts until its deadline.
    #[error("values of the key expired during each attempt; nothing was stored: retry")]
    MayBeDue { deadline: u64 },
    #[error("the value has no deadline; to give it one, write it again with a ttl")]
    NoDeadline,
    /// See `cluster_time`.
    #[error("the time is not known, so nothing was changed: {0}")]
    NoTime(String),
    #[error("{0}")]
    Storage(String),
}

impl ReplicationError {
    /// Whether the time ran out while other writes of the key were winning.
    pub fn is_contention(&self) -> bool {
        matches!(self, Self::Deadline { missing, .. } if missing.values().any(|why| why == CONTENDED))
    }
}

pub fn names_with_reasons(missing: &BTreeMap<NodeId, String>) -> String {
    list::with_commas(missing.iter().map(|(id, why)| format!("{id} ({why})")))
}

fn quorum_message(missing: &BTreeMap<NodeId, String>, needed: usize, available: usize) -> String {
    format!(
        "quorum not met: {available} of {needed} required replicas available; missing: {}",
        names_with_reasons(missing)
    )
}

fn read_only_message(
    missing: &BTreeMap<NodeId, String>,
    needed: usize,
    available: usize,
    is_read: bool,
) -> String {
    let refused = if is_read {
        "a replica missed the latest write and cannot store it (consistency=one reads without a quorum)"
    } else {
        "not written"
    };
    format!(
        "{refused}, disks are nearly full: {available} of {needed} required replicas accept writes; missing: {}",
        names_with_reasons(missing)
    )
}

fn deadline_message(
    missing: &BTreeMap<NodeId, String>,
    needed: usize,
    answered: usize,
    may_have_written: bool,
) -> String {
    let outcome = if may_have_written {
        "the outcome of the write is unknown"
    } else {
        "nothing was changed; retry"
    };
    if needed > 0 && answered >= needed {
        return format!("the request timed out on this node; {outcome}");
    }
    let missing = if missing.is_empty() {
        String::new()
    } else {
        format!("; missing: {}", names_with_reasons(missing))
    };
    format!("{answered} of {needed} required replicas answered in time{missing}; {outcome}")
}

/// The task of a write panicked.
pub fn interrupted() -> ReplicationError {
    ReplicationError::Deadline {
        needed: 0,
        answered: 0,
        missing: BTreeMap::new(),
        may_have_written: true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missed_deadline_names_replicas_and_outcome() {
        let text = |may_have_written, missing: &[(&str, &str)]| {
            let missing = missing.iter().map(|(id, why)| {
                let id = NodeId::new(id).expect("valid");
                (id, (*why).to_owned())
            });
            ReplicationError::Deadline {
                needed: 2,
                answered: 1,
                missing: missing.collect(),
                may_have_written,
            }
            .to_string()
        };
        assert_eq!(
            text(false, &[("node-2", "no answer in time")]),
            "1 of 2 required replicas answered in time; missing: node-2 (no answer in time); \
             nothing was changed; retry"
        );
        assert_eq!(
            text(true, &[]),
            "1 of 2 required replicas answered in time; the outcome of the write is unknown"
        );
    }
}
