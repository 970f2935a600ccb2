//! Tells the copies of a data directory apart, so that two copies of a cluster never mix. Pure.
//!
//! A copy has the IDs of its original, and either may have the longer log or the higher epoch. What differs is the
//! processes that have run on it. A data directory begins a *timeline* when it starts at a new address, and its *history*
//! lists the generations on each timeline. The original continues on the timeline that the copy has left: a *fork*.
//!
//! A node's *lineage* is the latest history that it knows of each data directory: a version vector, which every handshake
//! exchanges. **Two nodes connect only if no history in their lineages has forked.** They then merge the lineages.
//!
//! **Why copies do not mix.** Two diverged copies each had a quorum, so some member took part in both, with two forked
//! histories. Records and topologies travel only over connections, so a node that has them from one copy has that copy's
//! history of the member too. It refuses every node that has the other history.

mod guard;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use ringd_base::failpoints::broken;
use ringmaster_shared::id::{DirectoryId, Generation};
use serde::{Deserialize, Serialize};

pub use self::guard::{ForkGuard, Forked, Standing};

/// A history forgets all but so many timelines before its current one.
const EARLIER_MAX: usize = 3;
/// A lineage keeps the data directories that started last. With both limits, it fits a header of 24 KiB.
const HISTORIES_MAX: usize = 64;

/// The processes that ran on a data directory at one address, one after the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Timeline {
    /// Random, because two copies may start with the same generation.
    id: u32,
    first: Generation,
    last: Generation,
    /// The last entry in the log when the timeline began.
    lsn: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct History {
    /// The oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    earlier: Vec<Timeline>,
    current: Timeline,
}

impl History {
    fn timelines(&self) -> impl Iterator<Item = &Timeline> {
        self.earlier.iter().chain([&self.current])
    }

    /// Nothing is known of earlier generations: they are forgotten, or ran a release without histories.
    fn known_since(&self) -> Generation {
        self.earlier.first().unwrap_or(&self.current).first
    }

    /// Whether `later` is this history, or continues it. Generations on the current timeline of both may differ either way.
    fn leads_to(&self, later: &Self) -> bool {
        let Timeline { id, last, .. } = self.current;
        id == later.current.id
            || later.earlier.iter().any(|t| t.id == id && last <= t.last)
            || last < later.known_since()
    }

    /// The first move that `other` has not made.
    fn first_move_without(&self, other: &Self) -> Option<&Timeline> {
        let is_shared = |own: &Timeline| other.timelines().any(|t| t.id == own.id);
        self.timelines()
            .find(|t| t.first > other.known_since() && !is_shared(t))
    }
}

/// The start of a process.
#[derive(Debug, Clone, Copy)]
pub struct Start<'a> {
    pub directory: DirectoryId,
    pub address: &'a str,
    pub generation: Generation,
    /// The last entry in the log.
    pub lsn: u64,
    pub random: u32,
}

/// What one node knows of the histories of all data directories. Its JSON is in handshakes and in `identity.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    directory: DirectoryId,
    address: String,
    own: History,
    others: BTreeMap<DirectoryId, History>,
}

impl Lineage {
    /// The lineage of a new process. `stored`: that of the previous one.
    pub fn at_start(stored: Option<Self>, start: Start<'_>) -> Self {
        let begun = Timeline {
            id: start.random,
            first: start.generation,
            last: start.generation,
            lsn: start.lsn,
        };
        let Some(mut lineage) = stored.filter(|stored| stored.directory == start.directory) else {
            return Self {
                directory: start.directory,
                address: start.address.to_owned(),
                own: History {
                    earlier: Vec::new(),
                    current: begun,
                },
                others: BTreeMap::new(),
            };
        };
        let History { earlier, current } = &mut lineage.own;
        if lineage.address == start.address {
            current.last = start.generation;
        } else {
            earlier.push(std::mem::replace(current, begun));
            earlier.drain(..earlier.len().saturating_sub(EARLIER_MAX));
            start.address.clone_into(&mut lineage.address);
        }
        lineage
    }

    /// Where the node's process runs.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// The generation of the node's process.
    fn generation(&self) -> Generation {
        self.own.current.last
    }

    fn history_of(&self, directory: DirectoryId) -> Option<&History> {
        let own = (directory == self.directory).then_some(&self.own);
        own.or_else(|| self.others.get(&directory))
    }

    fn histories(&self) -> impl Iterator<Item = (DirectoryId, &History)> {
        let others = self.others.iter().map(|(id, history)| (*id, history));
        others.chain([(self.directory, &self.own)])
    }

    /// The rule. A node that takes part in the handshake is running, so no history continues its own.
    fn has_forked_from(&self, other: &Self) -> bool {
        let agrees = |(directory, theirs): (DirectoryId, &History)| {
            let Some(ours) = self.history_of(directory) else {
                return true;
            };
            match (directory == self.directory, directory == other.directory) {
                (false, false) => ours.leads_to(theirs) || theirs.leads_to(ours),
                (true, false) => theirs.leads_to(ours),
                (false, true) => ours.leads_to(theirs),
                (true, true) => ours.current.id == theirs.current.id,
            }
        };
        !(other.histories().all(agrees) || broken("forks"))
    }

    /// Takes the later of each pair of histories.
    fn merge(&mut self, other: &Self) {
        for (directory, theirs) in other.histories().filter(|(id, _)| *id != self.directory) {
            let ours = self.others.entry(directory).or_insert(theirs.clone());
            if ours.current.last < theirs.current.last {
                ours.clone_from(theirs);
            }
        }
        while self.others.len() > HISTORIES_MAX
            && let Some((&oldest, _)) = self.others.iter().min_by_key(|(_, h)| h.current.last)
        {
            self.others.remove(&oldest);
        }
    }

    /// This lineage, had the data directory been copied after the last process that `other` knows at the previous address.
    /// `None` unless this process has just moved it.
    fn rebased_on(&self, other: &Self) -> Option<Self> {
        let known = other.others.get(&self.directory)?.current;
        let mut rebased = self.clone();
        let left = rebased.own.earlier.last_mut()?;
        let has_just_moved = self.own.current.first == self.generation();
        if !has_just_moved || known.id != left.id || known.last >= self.generation() {
            return None;
        }
        left.last = left.last.max(known.last);
        Some(rebased)
    }

    /// The move by which, as `other` knows, a copy has left this data directory behind. Of two moves the first counts.
    fn left_behind_by<'a>(&self, other: &'a Self) -> Option<&'a Timeline> {
        let theirs = other.history_of(self.directory)?;
        let own_move = self.own.first_move_without(theirs);
        let their_move = theirs.first_move_without(&self.own)?;
        own_move
            .is_none_or(|own| their_move.first < own.first)
            .then_some(their_move)
    }
}
