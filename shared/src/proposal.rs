//! Conditional writes before they have won: ballots and proposals.
//!
//! The replicas of a key decide its conditional writes one after the other, by Paxos
//! (`docs/design/elections.md`). The version vector of a record has the round in which the latest one was
//! decided. It tells which proposals have won or lost.

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use crate::{
    id::NodeId,
    version::{Actor, Record, VersionVector},
};

/// Orders the attempts to decide a write of one key.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct WriteBallot {
    /// About the Unix time in milliseconds.
    pub round: u64,
    /// Random, so that no two attempts have the same ballot.
    pub tie: u64,
}

impl WriteBallot {
    /// Above all ballots of `round`. No coordinator bids it; a replica names it to refuse the whole round, for
    /// all keys.
    pub fn end_of(round: u64) -> Self {
        let tie = u64::MAX;
        Self { round, tie }
    }

    pub fn ends_round(self) -> bool {
        self.tie == u64::MAX
    }

    /// Whether a proposal with this ballot has won or lost, for a key with this version vector.
    ///
    /// The tie need not be compared: a round has at most one winner.
    pub fn is_decided_in(self, clock: &VersionVector) -> bool {
        self.round <= clock.decided()
    }
}

/// A conditional write that a replica has accepted, and that may or may not win.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    pub ballot: WriteBallot,
    /// Its version vector has the round of the ballot.
    pub record: Record,
}

/// The entry of a version vector with the round of the latest decision. No node issues dots as this actor,
/// because real ones have the time at which they began as their epoch.
static DECIDED: LazyLock<Option<Actor>> = LazyLock::new(|| {
    let node = NodeId::new(".").ok()?;
    Some(Actor { node, epoch: 0 })
});

impl VersionVector {
    /// The round in which the latest conditional write of the key was decided; 0 without one.
    pub fn decided(&self) -> u64 {
        let actor = DECIDED.as_ref();
        let round = actor.and_then(|actor| self.0.get(actor));
        round.copied().unwrap_or_default()
    }

    #[must_use]
    pub fn decided_in(mut self, round: u64) -> Self {
        if let Some(actor) = DECIDED.as_ref() {
            self.0.insert(actor.clone(), round);
        }
        self
    }

    /// What clients get: a version stays the same when it is decided again.
    #[must_use]
    pub fn without_decision(mut self) -> Self {
        if let Some(actor) = DECIDED.as_ref() {
            self.0.remove(actor);
        }
        self
    }

    /// Whether it covers all writes that `other` covers, in whatever rounds they were decided.
    pub fn covers_writes_of(&self, other: &Self) -> bool {
        other.0.iter().all(|(actor, n)| {
            Some(actor) == DECIDED.as_ref() || self.0.get(actor).is_some_and(|mine| mine >= n)
        })
    }

    /// Whether both cover the same writes.
    pub fn is_same_version(&self, other: &Self) -> bool {
        self.covers_writes_of(other) && other.covers_writes_of(self)
    }
}

impl Proposal {
    /// Whether the key has decided this write, or another one after it was proposed.
    pub fn is_decided_in(&self, clock: &VersionVector) -> bool {
        self.ballot.is_decided_in(clock)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::Dot;

    #[test]
    fn the_latest_decision_is_kept_and_makes_no_other_version() {
        let none = VersionVector::default();
        let (first, second) = (none.clone().decided_in(5), none.clone().decided_in(7));
        let mut both = second.clone();
        both.join(&first);
        assert_eq!((none.decided(), both.decided()), (0, 7));
        assert!(first.is_same_version(&second) && first.is_same_version(&none));
        assert_eq!(both.without_decision(), none);
        let actor = Actor {
            node: NodeId::new("a").expect("valid"),
            epoch: 1,
        };
        let mut written = first.clone();
        written.add(&Dot { actor, counter: 1 });
        assert!(!written.is_same_version(&first));
    }
}
