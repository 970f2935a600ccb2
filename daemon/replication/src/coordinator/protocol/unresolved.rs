//! Tracks writes of this coordinator with an unknown outcome: a replica may hold their dots, or
//! still receive them, and clients may read them. Pure.
//!
//! A version vector entry `actor -> n` covers all dots up to n. A later write of the same key may
//! cover an unresolved dot only if it supersedes all versions, or has seen that one. A write with a
//! context or a condition would otherwise drop, unseen, what a client may have read. So it takes
//! its dot from a new actor.
//!
//! An elected write may cover an unresolved proposal: its ballot would have found one that can win, and defeats any other.
//!
//! A query that reaches no quorum may miss acknowledged dots too. So such a write takes a new actor unless
//! no write of its partition has reached a quorum under the current one.
//!
//! The list is in memory, and bounded. With too many unresolved writes, or after a process that did not
//! stop with an empty list, every key counts as unresolved until the actor changes.

use std::collections::{BTreeSet, HashMap};

use ringd_base::failpoints::broken;
use ringmaster_shared::{
    id::PartitionId,
    key::{Key, partition_of_hash},
    version::{Actor, Dot},
};

/// Maximum number of tracked keys.
const KEYS_MAX: usize = 64 * 1024;
/// Ranges of keys for which [`QuorumKeys`] is kept. With no more partitions than this, each is within one partition.
const RANGES: u16 = 256;

/// Whether the dot of a write can be found by later queries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DotState {
    OnQuorum(Dot),
    Unresolved(Dot),
    /// Unresolved, and stored only if it has won an election.
    Proposed(Dot),
}

/// The highest unresolved counters of a key. A write that has seen or superseded one has dealt with the lower ones.
#[derive(Debug, Clone, Copy, Default)]
struct Highest {
    of_all: u64,
    without_election: Option<u64>,
}

#[derive(Debug, Clone, Default)]
pub struct UnresolvedDots {
    /// The actor of the tracked dots. Dots of earlier actors are safe: no new dot can cover them.
    actor: Option<Actor>,
    /// By key hash.
    counters: HashMap<u64, Highest>,
    /// Every key counts as unresolved.
    every_key: bool,
    on_quorum: QuorumKeys,
}

/// The keys that may have a dot on a write quorum, of the actor with this epoch.
#[derive(Debug, Clone, Default)]
struct QuorumKeys {
    epoch: u64,
    /// An earlier process may have used the actor.
    every_key: bool,
    ranges: BTreeSet<PartitionId>,
}

impl UnresolvedDots {
    /// For a new process that continues with `actor`. `is_unresolved`: an earlier process may have left such writes
    /// of that actor, of any key.
    pub fn after_start(actor: Actor, is_unresolved: bool) -> Self {
        Self {
            every_key: is_unresolved && !broken("actor-after-crash"),
            on_quorum: QuorumKeys {
                epoch: actor.epoch,
                every_key: true,
                ranges: BTreeSet::new(),
            },
            actor: Some(actor),
            counters: HashMap::new(),
        }
    }

    /// Whether no write of this actor is unresolved.
    pub fn is_resolved(&self, actor: &Actor) -> bool {
        self.actor.as_ref() != Some(actor) || (!self.every_key && self.counters.is_empty())
    }

    /// Records how a write of `key` has ended.
    pub fn record(&mut self, key: &Key, state: &DotState) {
        match state {
            DotState::OnQuorum(dot) => self.settle(key, dot),
            DotState::Unresolved(dot) => self.note(key, dot, false),
            DotState::Proposed(dot) => self.note(key, dot, true),
        }
    }

    /// Records that the write of `key` with `dot` ended without being confirmed by a write quorum.
    fn note(&mut self, key: &Key, dot: &Dot, is_proposal: bool) {
        let known = self.actor.as_ref().map(|a| a.epoch);
        if known.is_some_and(|epoch| epoch > dot.actor.epoch) {
            return;
        }
        if self.actor.as_ref() != Some(&dot.actor) {
            *self = Self {
                actor: Some(dot.actor.clone()),
                on_quorum: std::mem::take(&mut self.on_quorum),
                ..Self::default()
            };
        }
        let hash = key.hash();
        if self.counters.len() >= KEYS_MAX && !self.counters.contains_key(&hash) {
            self.every_key = true;
            return;
        }
        let highest = self.counters.entry(hash).or_default();
        highest.of_all = highest.of_all.max(dot.counter);
        if !is_proposal {
            highest.without_election = highest.without_election.max(Some(dot.counter));
        }
    }

    /// Records that `dot` is on a write quorum after all, where every later query sees it.
    fn settle(&mut self, key: &Key, dot: &Dot) {
        let (hash, epoch) = (key.hash(), dot.actor.epoch);
        if epoch > self.on_quorum.epoch {
            self.on_quorum = QuorumKeys {
                epoch,
                ..QuorumKeys::default()
            };
        }
        if epoch == self.on_quorum.epoch && !self.on_quorum.every_key {
            self.on_quorum
                .ranges
                .insert(partition_of_hash(hash, RANGES));
        }
        let same = self.actor.as_ref() == Some(&dot.actor);
        // a higher counter belongs to a later write, which has seen or superseded this one
        if same
            && self
                .counters
                .get(&hash)
                .is_some_and(|n| n.of_all <= dot.counter)
        {
            self.counters.remove(&hash);
        }
    }

    /// Whether a write quorum may have a dot of `actor` for `key`.
    pub fn may_be_on_quorum(&self, actor: &Actor, key: &Key) -> bool {
        let QuorumKeys {
            epoch,
            every_key,
            ranges,
        } = &self.on_quorum;
        let has_key = *every_key || ranges.contains(&key.partition(RANGES));
        actor.epoch == *epoch && has_key && !broken("actor-without-quorum")
    }

    /// Whether the next dot of `actor` for `key` would cover an unresolved one that is `unseen`.
    pub fn is_at_risk(&self, actor: &Actor, key: &Key, unseen: impl Fn(&Dot) -> bool) -> bool {
        self.covers_unseen(actor, key, |highest| Some(highest.of_all), unseen)
    }

    /// The same for a write that has the promises of a ballot.
    pub fn is_at_risk_in_election(
        &self,
        actor: &Actor,
        key: &Key,
        unseen: impl Fn(&Dot) -> bool,
    ) -> bool {
        self.covers_unseen(actor, key, |highest| highest.without_election, unseen)
    }

    fn covers_unseen(
        &self,
        actor: &Actor,
        key: &Key,
        which: fn(&Highest) -> Option<u64>,
        unseen: impl Fn(&Dot) -> bool,
    ) -> bool {
        if self.is_resolved(actor) || broken("new-actor") {
            return false;
        }
        let dot = |counter| Dot {
            actor: actor.clone(),
            counter,
        };
        let kept = self.counters.get(&key.hash()).and_then(which);
        self.every_key || kept.is_some_and(|counter| unseen(&dot(counter)))
    }
}

#[cfg(test)]
mod tests;
