//! Dirty partitions: those that anti-entropy must compare with a member, because a hint for it was
//! dropped. They are stored in the table, so that they survive a restart.
//!
//! Each mark has a number that increases whenever a hint is dropped there, because a comparison does
//! not cover hints dropped while it runs. The numbers are in memory only, and so are comparisons.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use ringmaster_shared::id::{NodeId, PartitionId};

const TAG: u8 = b'd';

/// The name of a mark in the table.
pub(super) fn note(target: &NodeId, partition: PartitionId) -> Vec<u8> {
    let mut name = vec![TAG];
    name.extend_from_slice(&partition.to_be_bytes());
    name.extend_from_slice(target.as_str().as_bytes());
    name
}

fn from_note(name: &[u8]) -> Option<(NodeId, PartitionId)> {
    let (tag, rest) = name.split_first()?;
    let (partition, target) = rest.split_first_chunk()?;
    let target = std::str::from_utf8(target).ok()?;
    let target = NodeId::new(target).ok()?;
    (*tag == TAG).then(|| (target, PartitionId::from_be_bytes(*partition)))
}

type Mark = (NodeId, PartitionId);

#[derive(Default)]
struct DirtyMarks {
    dirty: BTreeSet<Mark>,
    /// Includes cleared marks, so that no number is reused. At most one per member and partition.
    numbers: BTreeMap<Mark, u64>,
}

#[derive(Default)]
pub(super) struct Dirty {
    marks: Mutex<DirtyMarks>,
}

impl Dirty {
    pub fn contains(&self, target: &NodeId, partition: PartitionId) -> bool {
        self.marks
            .lock()
            .dirty
            .contains(&(target.clone(), partition))
    }

    pub fn set(&self, target: &NodeId, partition: PartitionId, dirty: bool) {
        let mark = (target.clone(), partition);
        if dirty {
            self.marks.lock().dirty.insert(mark);
        } else {
            self.marks.lock().dirty.remove(&mark);
        }
    }

    /// Records another dropped hint, whether the partition is marked already or not.
    pub fn raise(&self, target: &NodeId, partition: PartitionId) {
        let mark = (target.clone(), partition);
        *self.marks.lock().numbers.entry(mark).or_default() += 1;
    }

    /// 0: no hint was dropped since the start.
    pub fn number(&self, target: &NodeId, partition: PartitionId) -> u64 {
        let mark = (target.clone(), partition);
        self.marks
            .lock()
            .numbers
            .get(&mark)
            .copied()
            .unwrap_or_default()
    }

    /// Partitions by member, in order.
    pub fn all(&self) -> BTreeMap<NodeId, Vec<PartitionId>> {
        let mut all: BTreeMap<NodeId, Vec<PartitionId>> = BTreeMap::new();
        for (target, partition) in &self.marks.lock().dirty {
            all.entry(target.clone()).or_default().push(*partition);
        }
        all
    }

    /// [`Self::all`] with the number of each mark.
    pub fn numbered(&self) -> BTreeMap<NodeId, BTreeMap<PartitionId, u64>> {
        let mut all: BTreeMap<NodeId, BTreeMap<PartitionId, u64>> = BTreeMap::new();
        let marks = self.marks.lock();
        for mark in &marks.dirty {
            let number = marks.numbers.get(mark).copied().unwrap_or_default();
            let (target, partition) = mark.clone();
            all.entry(target).or_default().insert(partition, number);
        }
        all
    }

    pub fn clear(&self) {
        self.marks.lock().dirty.clear();
    }

    /// Loads a mark from the table; `false` if the note is something else.
    pub fn remember(&self, name: &[u8]) -> bool {
        from_note(name).is_some_and(|mark| {
            self.marks.lock().dirty.insert(mark);
            true
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_restored_from_their_names() {
        let node = |name: &str| NodeId::new(name).expect("valid");
        let dirty = Dirty::default();
        for (target, partition) in [(node("a"), 1), (node("a"), 300), (node("node-2"), 0)] {
            assert!(dirty.remember(&note(&target, partition)));
        }
        assert!(!dirty.remember(b"f\0\x01") && !dirty.remember(b""));
        let all = BTreeMap::from([(node("a"), vec![1, 300]), (node("node-2"), vec![0])]);
        assert_eq!(dirty.all(), all);
        dirty.set(&node("a"), 1, false);
        assert!(!dirty.contains(&node("a"), 1) && dirty.contains(&node("a"), 300));
    }
}
