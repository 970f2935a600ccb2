//! IDs, dots and records for tests.

pub mod lab;

use bytes::Bytes;
use ringmaster_shared::{
    clock::Hlc,
    key::Key,
    quorum::{QuorumRequirement, ReplicaGroup},
    version::{Actor, Dot, Record, Sibling, Value, VersionVector},
};

use crate::coordinator::{
    ListRequest,
    protocol::{
        messages::{FailureKind, ReplicaFailure},
        quorum::Reach,
    },
};

pub use ringd_base::testing::id;

pub fn key(text: &str) -> Key {
    Key::new(text).expect("valid")
}

pub fn page_of(prefix: &str, after: Option<&str>, limit: usize) -> ListRequest {
    ListRequest {
        prefix: prefix.to_owned(),
        after: after.map(str::to_owned),
        limit,
        ..ListRequest::default()
    }
}

pub fn number(n: u64) -> Value {
    Value::Json(Bytes::from(n.to_string()))
}

/// The number in a record's winning sibling, or 0.
pub fn head(record: &Record) -> u64 {
    found(record).unwrap_or(0)
}

/// The number in a record's winning sibling.
pub fn found(record: &Record) -> Option<u64> {
    match record.winner().and_then(|s| s.value.as_ref()) {
        Some(value) => {
            let text = std::str::from_utf8(value.bytes()).expect("digits");
            Some(text.parse().expect("digits"))
        }
        None => None,
    }
}

/// A dot of this node's first actor.
pub fn dot(node: &str, counter: u64) -> Dot {
    dot_of(node, 1, counter)
}

pub fn dot_of(node: &str, epoch: u64, counter: u64) -> Dot {
    Dot {
        actor: Actor {
            node: id(node),
            epoch,
        },
        counter,
    }
}

pub fn sibling(dot: Dot, hlc: u64, n: u64) -> Sibling {
    Sibling::new(dot, Hlc(hlc), Some(number(n)))
}

/// A record with only this sibling, written without a context.
pub fn alone(sibling: Sibling) -> Record {
    Record::after_write(&Record::default(), &VersionVector::default(), sibling)
}

/// The record of a node's write `counter`, with that number as its value and without a context.
pub fn record(node: &str, counter: u64, hlc: u64) -> Record {
    alone(sibling(dot(node, counter), hlc, counter))
}

pub fn majority(names: &[&str]) -> ReplicaGroup {
    ReplicaGroup::majority_of(names.iter().map(|n| id(n)).collect())
}

pub fn majorities(groups: &[&[&str]]) -> QuorumRequirement {
    QuorumRequirement {
        groups: groups.iter().map(|names| majority(names)).collect(),
    }
}

/// All nodes are reachable except these.
pub fn off(names: &[&str]) -> Reach {
    names.iter().map(|n| (id(n), "dead".to_owned())).collect()
}

pub fn fails(kind: FailureKind) -> ReplicaFailure {
    ReplicaFailure {
        kind,
        why: "refused".into(),
    }
}
