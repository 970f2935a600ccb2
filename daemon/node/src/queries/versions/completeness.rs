//! Since when a history lacks no acknowledged write. Pure.
//!
//! Each such write is in the journals of a write quorum of its ring. So the history has it while fewer members of that
//! ring than a write quorum are missing, whichever of them replicate the key.

use std::{cmp::Reverse, collections::BTreeMap};

use ringd_base::{failpoints::broken, time::timestamp_of_ms};
use ringd_storage::journal::Ring;
use ringmaster_shared::{
    api::versions::{Coverage, Gap},
    id::NodeId,
};

const NEVER: u64 = u64::MAX;

/// `journals` has, for each member that was asked, since when its journal is complete. `rings` are all that they know.
pub fn of<'a>(
    rings: impl Iterator<Item = &'a Ring>,
    journals: &BTreeMap<NodeId, Result<u64, Gap>>,
    read_ms: u64,
) -> Coverage {
    let mut rings: Vec<&Ring> = rings.collect();
    rings.sort_by_key(|ring| (ring.epoch, ring.seen_ms));
    rings.dedup_by_key(|ring| ring.epoch);
    if broken("history-rings") {
        rings.drain(..rings.len().saturating_sub(1));
    }
    let journal = |id: &NodeId| journals.get(id).copied().unwrap_or(Err(Gap::Gone));
    let (mut since, mut missing) = (if rings.is_empty() { NEVER } else { 0 }, BTreeMap::new());
    for (at, ring) in rings.iter().enumerate() {
        // members keep their partitions for three epochs at least, so one unknown epoch hides no ring
        let before = at.checked_sub(1).map(|at| rings[at]);
        let before = before.filter(|before| before.epoch + 2 >= ring.epoch);
        if before.is_none() && !broken("history-rings") {
            since = since.max(ring.seen_ms);
        }
        let begins = |id| journal(id).unwrap_or(NEVER);
        let mut all: Vec<u64> = ring.members.iter().map(begins).collect();
        all.sort_unstable_by_key(|begin| Reverse(*begin));
        let quorum = ring.quorum + usize::from(broken("history-quorum"));
        let from = all.get(quorum.saturating_sub(1)).copied().unwrap_or(0);
        // the ring may have begun before any node that reports had it, but not before the one before it
        if from > before.map_or(0, |before| before.seen_ms) {
            let limit = rings
                .get(at + 1)
                .map_or(from, |next| from.min(next.seen_ms));
            if limit >= since {
                let late = ring.members.iter().filter(|id| begins(id) >= from);
                let gap = |id: &NodeId| (id.clone(), journal(id).err().unwrap_or(Gap::BeginsLater));
                (since, missing) = (limit, late.map(gap).collect());
            }
        }
    }
    Coverage {
        complete_since: (since < NEVER).then(|| timestamp_of_ms(since)),
        read_at: timestamp_of_ms(read_ms),
        missing,
    }
}
