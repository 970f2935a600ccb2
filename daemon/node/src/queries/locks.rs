//! Finds the keys that may be locks, from the index of each member's store.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    time::Duration,
};

use ringd_storage::{StorageError, Store};
use ringmaster_shared::{
    api::top::Absence,
    id::{NodeId, PartitionId},
    key::Key,
    lock::is_claim,
    topology::{Access, Topology},
    version::Record,
};

use super::members::{self, Question};
use crate::{
    SharedNode,
    stage::Running,
    usage::{Disclosure, Scope},
};

const ANSWER_TIME: Duration = Duration::from_secs(1);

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
    let mut values = record.siblings.iter().filter_map(|s| s.value.as_ref());
    values.any(|value| is_claim(value.bytes()))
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
    // once for a whole listing
    if after.is_none() {
        store.rebuild_lock_indexes()?;
    }
    let prefix = scope.prefix.as_str();
    let first = Key::new(after.unwrap_or_default().max(prefix)).ok();
    let mut found = BTreeSet::new();
    for partition in 0..store.keys_by_partition().len() as PartitionId {
        store.visit_locks(partition, first.as_ref(), |key, is_lock| {
            let is_past_prefix = key.as_str() > prefix && !key.as_str().starts_with(prefix);
            if is_past_prefix || (found.len() >= rows && found.last() < Some(key)) {
                return ControlFlow::Break(());
            }
            if is_lock && is_wanted(key) && found.insert(key.clone()) && found.len() > rows {
                found.pop_last();
            }
            ControlFlow::Continue(())
        })?;
    }
    Ok(found)
}
