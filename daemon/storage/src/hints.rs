//! Keys of hints in the table, and the number and size of pending hints by node.
//!
//! The hints themselves are in the table; the totals are in memory, counted at startup.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use ringmaster_shared::{id::NodeId, key::Key};
use serde::{Deserialize, Serialize};

use crate::table::TableError;

/// `target 0x00 key`; a node id holds no zero byte.
pub(super) fn item_key(target: &NodeId, key: &Key) -> Vec<u8> {
    let mut bytes = item_prefix(target);
    bytes.extend_from_slice(key.as_str().as_bytes());
    bytes
}

/// The key prefix of all hints for `target`.
pub(super) fn item_prefix(target: &NodeId) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(target.as_str().len() + 64);
    bytes.extend_from_slice(target.as_str().as_bytes());
    bytes.push(0);
    bytes
}

pub(super) fn split_item_key(bytes: &[u8]) -> Result<(NodeId, Key), TableError> {
    let parts = str::from_utf8(bytes).ok().and_then(|s| s.split_once('\0'));
    parts
        .and_then(|(target, key)| NodeId::new(target).ok().zip(Key::new(key).ok()))
        .ok_or_else(|| TableError::Damaged("the key of a stored hint is invalid".to_owned()))
}

/// Part of the store summary: a change of it needs a new summary format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PendingHints {
    count: u64,
    bytes: u64,
}

/// Number and bytes of pending hints by node.
#[derive(Default)]
pub(super) struct HintTotals {
    hints: Mutex<BTreeMap<NodeId, PendingHints>>,
}

impl HintTotals {
    pub fn clear(&self) {
        self.hints.lock().clear();
    }

    pub fn all(&self) -> BTreeMap<NodeId, PendingHints> {
        self.hints.lock().clone()
    }

    /// Restores the result of [`Self::all`].
    pub fn restore(&self, hints: BTreeMap<NodeId, PendingHints>) {
        *self.hints.lock() = hints;
    }

    /// A hint changed: sizes in bytes before and after, `None` for "no hint".
    pub fn change(&self, target: &NodeId, old: Option<u64>, new: Option<u64>) {
        let mut hints = self.hints.lock();
        let entry = hints.entry(target.clone()).or_default();
        entry.count =
            (entry.count + u64::from(new.is_some())).saturating_sub(u64::from(old.is_some()));
        entry.bytes = (entry.bytes + new.unwrap_or(0)).saturating_sub(old.unwrap_or(0));
        if entry.count == 0 {
            hints.remove(target);
        }
    }

    pub fn bytes(&self, target: &NodeId) -> u64 {
        self.hints.lock().get(target).map_or(0, |o| o.bytes)
    }

    pub fn counts(&self) -> BTreeMap<NodeId, u64> {
        let hints = self.hints.lock();
        hints.iter().map(|(n, o)| (n.clone(), o.count)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_follow_changes_and_omit_nodes_without_hints() {
        let (a, b) = (
            NodeId::new("a").expect("valid"),
            NodeId::new("b").expect("valid"),
        );
        let hint_totals = HintTotals::default();
        hint_totals.change(&a, None, Some(10));
        hint_totals.change(&a, None, Some(5));
        hint_totals.change(&b, None, Some(1));
        hint_totals.change(&a, Some(10), Some(30));
        assert_eq!((hint_totals.bytes(&a), hint_totals.bytes(&b)), (35, 1));
        assert_eq!(
            hint_totals.counts(),
            BTreeMap::from([(a.clone(), 2), (b.clone(), 1)])
        );
        hint_totals.change(&a, Some(30), None);
        hint_totals.change(&a, Some(5), None);
        assert_eq!(hint_totals.counts(), BTreeMap::from([(b, 1)]));
    }

    #[test]
    fn item_keys_separate_target_and_key() {
        let target = NodeId::new("node-1").expect("valid");
        let key = Key::new("a\0b/ü").expect("valid");
        let name = item_key(&target, &key);
        assert_eq!(split_item_key(&name), Ok((target.clone(), key)));
        assert!(split_item_key(b"no zero").is_err());
        let longer = NodeId::new("node-10").expect("valid");
        assert!(!item_prefix(&longer).starts_with(&item_prefix(&target)));
    }
}
