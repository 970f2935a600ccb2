//! Positions in commit logs, by which members recognise an older copy of a store. `rpc/src/written.rs` compares them.

use ringmaster_shared::id::{DirectoryId, Generation, NodeId};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{IdentityError, IdentityStore, file::Persisted};

/// Forgetting an opening can only hide a gap, and never shows one that is not there.
const OPENINGS_MAX: usize = 8;

/// The last synced entry in the log of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    /// A new store has another ID.
    pub store: DirectoryId,
    pub lsn: u64,
    /// Of the process that has reported this position.
    pub generation: Generation,
}

/// Where the log ended when a process began to use the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opening {
    pub generation: Generation,
    pub lsn: u64,
}

impl Persisted {
    fn open_store(&mut self, opening: Opening) {
        // a store that is new, or an older copy itself, is no better than the others
        let own = self.stored_tombstones.get(&self.node_id);
        if own.is_none_or(|own| Some(own.store) != self.store || own.lsn > opening.lsn) {
            self.stored_tombstones.clear();
        }
        let openings = &mut self.openings;
        openings.retain(|earlier| earlier.lsn < opening.lsn);
        openings.push(opening);
        openings.drain(..openings.len().saturating_sub(OPENINGS_MAX));
    }
}

impl IdentityStore {
    /// Records the start of this process on a store whose log ends at `lsn`, and its lineage in the same write.
    pub fn save_start(&self, lsn: u64, lineage: Value) -> Result<(), IdentityError> {
        let generation = self.generation();
        self.update(|state| {
            state.open_store(Opening { generation, lsn });
            state.lineage = lineage;
        })
    }

    /// The latest ones, the oldest first.
    pub fn openings(&self) -> Vec<Opening> {
        self.state().openings.clone()
    }

    /// `None` until the store has an ID.
    pub fn log_position(&self, lsn: u64) -> Option<LogPosition> {
        Some(LogPosition {
            store: self.state().store?,
            lsn,
            generation: self.generation(),
        })
    }

    /// The position at which this member had stored all tombstones that the node has dropped.
    pub fn stored_tombstones_at(&self, member: &NodeId) -> Option<LogPosition> {
        self.state().stored_tombstones.get(member).copied()
    }

    /// Raises [`Self::stored_tombstones_at`]. `positions` must include that of this node.
    pub fn save_stored_tombstones(
        &self,
        positions: Vec<(NodeId, LogPosition)>,
    ) -> Result<(), IdentityError> {
        self.update(|state| {
            for (member, new) in positions {
                let saved = state.stored_tombstones.entry(member).or_insert(new);
                if saved.store != new.store || saved.lsn < new.lsn {
                    *saved = new;
                }
            }
            let ring = state.topology.as_ref();
            let is_member = |id: &NodeId| ring.is_some_and(|ring| ring.contains(id));
            state.stored_tombstones.retain(|id, _| is_member(id));
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(name: &str) -> NodeId {
        NodeId::new(name).expect("valid")
    }

    fn opening(generation: Generation, lsn: u64) -> Opening {
        Opening { generation, lsn }
    }

    #[test]
    fn openings_rise_and_are_bounded() {
        let mut state = Persisted::first(id("a"), 0);
        for (generation, lsn) in [(1, 0), (2, 50), (3, 50), (4, 90), (5, 70)] {
            state.open_store(opening(generation, lsn));
        }
        assert_eq!(
            state.openings,
            [opening(1, 0), opening(3, 50), opening(5, 70)]
        );
        (100..200).for_each(|n| state.open_store(opening(n, n)));
        assert_eq!(state.openings.len(), OPENINGS_MAX);
    }

    #[test]
    fn only_the_store_that_dropped_the_tombstones_keeps_their_positions() {
        let at = |lsn| LogPosition {
            store: DirectoryId::new(1),
            lsn,
            generation: 1,
        };
        for (store, lsn, keeps) in [(1, 10, true), (1, 9, false), (2, 99, false)] {
            let mut state = Persisted::first(id("a"), 0);
            state.stored_tombstones = [(id("a"), at(10)), (id("b"), at(20))].into();
            state.store = Some(DirectoryId::new(store));
            state.open_store(opening(2, lsn));
            assert_eq!(!state.stored_tombstones.is_empty(), keeps, "{store} {lsn}");
        }
    }
}
