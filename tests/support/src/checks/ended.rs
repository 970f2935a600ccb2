//! State of the cluster after a run, with all nodes up and no clients.

use std::collections::BTreeMap;

use super::record::Seen;

#[derive(Debug, Clone, Default)]
pub struct FinalState {
    pub keys: BTreeMap<String, KeyState>,
    pub nodes: Vec<NodeState>,
}

/// The state of a key, as returned by each node.
#[derive(Debug, Clone, Default)]
pub struct KeyState {
    /// `consistency=all` reads, by queried node.
    pub reads: Vec<(String, Seen)>,
    /// The records of the replicas, by queried node.
    pub replicas: Vec<(String, Vec<ReplicaState>)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaState {
    pub node: String,
    /// `None`: no record.
    pub fingerprint: Option<String>,
    /// Why it did not respond.
    pub error: Option<String>,
}

/// Cluster, ring and membership in the view of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeState {
    pub node: String,
    pub cluster: String,
    pub ring_epoch: u64,
    pub ring_digest: String,
    pub membership_digest: String,
    /// A ring change is running.
    pub changing: bool,
    /// A conditional write may still take effect.
    pub has_open_proposals: bool,
}

impl FinalState {
    /// The first read of the key. K5 checks that all are equal.
    pub fn seen(&self, key: &str) -> Option<&Seen> {
        let (_, seen) = self.keys.get(key)?.reads.first()?;
        Some(seen)
    }
}
