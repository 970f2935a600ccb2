//! Finds the keys that may be locks, from the index of each member's store.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ringd_storage::{StorageError, Store};
use ringmaster_shared::{
    api::top::Absence,
    id::{NodeId, PartitionId},
    key::Key,
    topology::{Access, Topology},
    version::{Record, Value},
};
use serde_json::value::RawValue;

use super::{
    Disclosure, Scope,
    members::{self, Question},
};
use crate::{SharedNode, stage::Running};

const ANSWER_TIME: Duration = Duration::from_secs(1);
/// Of the value of a lock.
const CLAIM_FIELDS: [&str; 5] = ["holder", "pid", "command", "since", "id"];

pub struct Candidates {
    /// The first ones in byte order. Only a read tells whether a key is a lock.
    pub keys: Vec<Key>,
    pub has_more: bool,
    /// Some partition has no read quorum among the members that reported.
    pub is_partial: bool,
    pub missing: BTreeMap<NodeId, Absence>,
}

/// Whether the record of a candidate has a claim. The store's index only searches the text.
pub fn is_lock(record: &Record) -> bool {
    let is_claim = |value: &Value| {
        let object = serde_json::from_slice::<BTreeMap<String, &RawValue>>(value.bytes());
        object.is_ok_and(|object| CLAIM_FIELDS.iter().all(|field| object.contains_key(*field)))
    };
    let mut values = record.siblings.iter().filter_map(|s| s.value.as_ref());
    values.any(is_claim)
}

pub async fn of_cluster(
    node: &SharedNode,
    (running, ring): (&Running, &Topology),
    scope: Scope,
    after: Option<String>,
    rows: usize,
) -> Candidates {
    let question = Question::Locks {
        scope,
        after,
        rows: rows + 1,
    };
    let answers = members::ask_all::<Vec<Key>>(node, running, &question, ANSWER_TIME).await;
    let reporters: Vec<NodeId> = answers.reports.keys().cloned().collect();
    let has_quorum = |p| ring.requirement(p, Access::Read).is_met_by(&reporters);
    let keys: BTreeSet<Key> = answers.reports.into_values().flatten().collect();
    Candidates {
        has_more: keys.len() > rows,
        keys: keys.into_iter().take(rows).collect(),
        is_partial: !(0..ring.partition_count()).all(has_quorum),
        missing: answers.missing,
    }
}

pub(super) fn of_member(
    store: &Store,
    scope: &Scope,
    after: Option<&str>,
    rows: usize,
) -> Result<BTreeSet<Key>, StorageError> {
    let is_wanted = |key: &Key| {
        let is_named = matches!(scope.disclosure(Some(key.as_str())), Disclosure::Named(_));
        is_named && after.is_none_or(|after| key.as_str() > after)
    };
    let mut found = BTreeSet::new();
    for partition in 0..store.keys_by_partition().len() as PartitionId {
        found.extend(store.locks(partition)?.into_iter().filter(is_wanted));
        while found.len() > rows {
            found.pop_last();
        }
    }
    Ok(found)
}
