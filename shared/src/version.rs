//! Versions of a key: dots, version vectors, siblings, and merging of records.
//!
//! A [`Record`] is a dotted version vector set (Preguiça, Almeida et al.): the siblings, plus a
//! version vector that covers every known write of the key, superseded or not. Merging is a join:
//! associative, commutative, idempotent. A sibling survives a merge if both records contain it, or
//! if the vector of the other record does not cover its dot.
//!
//! **Invariant.** A vector entry `actor -> n` covers all dots `1..=n` of that actor. So an actor must
//! not issue dot `n + 1` of a key before its write with dot `n` is acknowledged by a write quorum
//! or has been abandoned. Coordinators therefore process one write per key at a time. An abandoned
//! write may still become visible: a write that must not supersede it unseen needs a dot of another
//! actor. A node that lost or restored its data must return as another actor, so actors have an
//! epoch (`basho/riak_kv#679`).

mod counters;
mod deadlines;
mod encoding;
mod rank;
mod tags;
#[cfg(test)]
mod testing;
mod value;

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{clock::Hlc, id::NodeId, key::Key};

pub use counters::Counters;
pub use deadlines::Presence;
pub use rank::{Anchor, Revision};
pub use value::{RawField, Value, ValueType};

/// Issuer of dots: a node and an epoch. The epoch changes when the node may have lost data (first
/// start, quarantine), and when a new dot must not cover the previous ones.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Actor {
    pub node: NodeId,
    pub epoch: u64,
}

/// Identifies a write: the `counter`-th of `actor`. Never reused.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Dot {
    pub actor: Actor,
    pub counter: u64,
}

/// Highest known counter of each actor. Covers all lower counters too.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionVector(pub Counters);

impl VersionVector {
    pub fn covers(&self, dot: &Dot) -> bool {
        self.0.get(&dot.actor).is_some_and(|n| *n >= dot.counter)
    }

    pub fn add(&mut self, dot: &Dot) {
        self.0.raise(&dot.actor, dot.counter);
    }

    pub fn join(&mut self, other: &VersionVector) {
        for (actor, n) in &other.0 {
            self.0.raise(actor, *n);
        }
    }

    /// Whether `self` covers everything `other` covers.
    pub fn dominates(&self, other: &VersionVector) -> bool {
        other
            .0
            .iter()
            .all(|(actor, n)| self.0.get(actor).is_some_and(|mine| mine >= n))
    }

    /// The part of `self` that `known` covers too.
    ///
    /// Coordinators limit a client's context to what a read quorum knows. Otherwise a forged
    /// context would enter the record's clock and silently supersede future writes: an entry
    /// `actor -> n` covers all dots up to `n`, including those not issued yet.
    ///
    /// Valid contexts lose nothing:
    /// - A write quorum has what a quorum read returned, so later read quorums know it.
    /// - A read with `consistency=one` may return a version that only one replica outside the quorum
    ///   has. The write does not supersede it; it stays as a visible sibling.
    /// - After the garbage collection of a tombstone, a context that covers it has nothing left to
    ///   supersede. Dots are never reused, so it does not cover later writes.
    #[must_use]
    pub fn limited_to(&self, known: &VersionVector) -> VersionVector {
        let shared = self.0.iter().filter_map(|(actor, n)| {
            let theirs = known.0.get(actor)?;
            Some((actor.clone(), *n.min(theirs)))
        });
        VersionVector(shared.collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// A version of a key that is not superseded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sibling {
    pub dot: Dot,
    pub hlc: Hlc,
    /// `None` is a tombstone.
    pub value: Option<Value>,
    /// Of an elected write, or a delete with a context: it ranks by this before its timestamp.
    pub anchor: Option<Anchor>,
    /// Of a tombstone that an expiry left: the deadline that had passed.
    pub expired_at: Option<u64>,
}

impl Sibling {
    /// A plain write.
    pub fn new(dot: Dot, hlc: Hlc, value: Option<Value>) -> Self {
        Self {
            dot,
            hlc,
            value,
            anchor: None,
            expired_at: None,
        }
    }

    /// Whether a merge takes this copy of a write in place of `other`. Ranks differ only after a cluster merge.
    fn replaces(&self, other: &Self) -> bool {
        (self.copy_order(), self.rank(), &self.anchor)
            > (other.copy_order(), other.rank(), &other.anchor)
    }
}

/// The state of a key on a replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Covers every dot seen for the key, including those of `siblings`.
    pub clock: VersionVector,
    /// Sorted by dot.
    pub siblings: Vec<Sibling>,
}

/// A key that has a value, as a replica lists it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedKey {
    pub key: Key,
    /// Of the winning value.
    pub deadline: Option<u64>,
    /// [`Record::fingerprint`]; 0 if it was not asked for.
    pub fingerprint: u64,
    /// If it was asked for, and is not damaged.
    pub record: Option<Arc<Record>>,
}

/// A record without its values: enough to supersede it and to compare it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordVersion {
    pub clock: VersionVector,
    /// Greatest timestamp of the siblings.
    pub hlc: Hlc,
    /// [`Record::fingerprint`]; 0 without a record.
    pub fingerprint: u64,
    pub presence: Presence,
}

impl Record {
    /// The record after a write: `write` supersedes the siblings of `base` that `covered` covers.
    /// For a write without context, pass all known dots as `covered`.
    #[must_use]
    pub fn after_write(base: &Record, covered: &VersionVector, write: Sibling) -> Record {
        let mut clock = base.clock.clone();
        clock.join(covered);
        clock.add(&write.dot);
        let kept = base.siblings.iter().filter(|s| !covered.covers(&s.dot));
        let mut siblings = Vec::with_capacity(base.siblings.len().max(1));
        siblings.extend(kept.cloned());
        siblings.push(write);
        siblings.sort_by(|a, b| a.dot.cmp(&b.dot));
        Record { clock, siblings }
    }

    /// Joins the records of two replicas. Of two copies of one write, the one with the later deadline wins, and
    /// then the expired one.
    ///
    /// A plain delete also turns the elected writes that rank below it into tombstones. That alone depends on the order
    /// of merges, because a later write may have superseded the delete. Replicas converge on the tombstone.
    #[must_use]
    pub fn merge(&self, other: &Record) -> Record {
        let keeps = |mine: &Sibling, theirs: &Record| {
            theirs.siblings.iter().any(|s| s.dot == mine.dot) || !theirs.clock.covers(&mine.dot)
        };
        let mut siblings: Vec<Sibling> = self
            .siblings
            .iter()
            .filter(|s| keeps(s, other))
            .cloned()
            .collect();
        for theirs in other.siblings.iter().filter(|s| keeps(s, self)) {
            match siblings.iter_mut().find(|s| s.dot == theirs.dot) {
                Some(mine) if theirs.replaces(mine) => mine.clone_from(theirs),
                Some(_) => {}
                None => siblings.push(theirs.clone()),
            }
        }
        siblings.sort_by(|a, b| a.dot.cmp(&b.dot));
        let mut clock = self.clock.clone();
        clock.join(&other.clock);
        let mut merged = Record { clock, siblings };
        merged.apply_deletes();
        merged
    }

    /// The context returned to the client whose write produced this record. `sent` is the context
    /// of that write.
    ///
    /// A write that left no sibling superseded everything. After a write with context there may be
    /// siblings that the client has not read, and the new context must not cover them: the next
    /// write would supersede them unseen. If the vector cannot cover the write without such a
    /// sibling of the same actor, the context stays as sent. Then the next write creates a sibling,
    /// which the client can resolve after a read.
    pub fn context_for_writer(&self, sent: Option<&VersionVector>) -> VersionVector {
        let (Some(sent), Some(own), 2..) = (sent, self.winner(), self.siblings.len()) else {
            return self.clock.clone();
        };
        // without what tombstone GC has removed, or `If-Match` would never accept it
        let mut known = sent.limited_to(&self.clock);
        known.add(&own.dot);
        let mut others = self.siblings.iter().filter(|s| s.dot != own.dot);
        if others.any(|s| known.covers(&s.dot)) {
            return sent.clone();
        }
        known
    }

    /// Whether all siblings are tombstones, or there are none.
    pub fn is_deleted(&self) -> bool {
        self.siblings.iter().all(|s| s.value.is_none())
    }

    pub fn max_hlc(&self) -> Hlc {
        self.siblings
            .iter()
            .map(|s| s.hlc)
            .max()
            .unwrap_or_default()
    }

    /// Timestamp of the oldest sibling.
    pub fn min_hlc(&self) -> Hlc {
        self.siblings
            .iter()
            .map(|s| s.hlc)
            .min()
            .unwrap_or_default()
    }

    /// Equal on all nodes for equal records. Covers clock, dots, timestamps, tombstone flags,
    /// deadlines and anchors, but not values, because a dot identifies exactly one value.
    pub fn fingerprint(&self) -> u64 {
        let entries = self.clock.0.len() + 2 * self.siblings.len();
        let mut bytes = Vec::with_capacity(entries * size_of::<Dot>());
        let mut text = |actor: &Actor, n: u64| {
            bytes.extend_from_slice(actor.node.as_str().as_bytes());
            bytes.push(0);
            bytes.extend_from_slice(&actor.epoch.to_le_bytes());
            bytes.extend_from_slice(&n.to_le_bytes());
        };
        for (actor, n) in &self.clock.0 {
            text(actor, *n);
        }
        for sibling in &self.siblings {
            text(&sibling.dot.actor, sibling.dot.counter);
            text(
                &sibling.dot.actor,
                sibling.hlc.0 ^ u64::from(sibling.value.is_some()),
            );
            if let Some(deadline) = sibling.deadline().or(sibling.expired_at) {
                text(&sibling.dot.actor, deadline);
            }
            if let Some(anchor) = &sibling.anchor {
                let dot = anchor.dot.as_ref().unwrap_or(&sibling.dot);
                text(&dot.actor, anchor.hlc.0);
            }
        }
        xxh3_64(&bytes).max(1)
    }

    pub fn version(&self) -> RecordVersion {
        RecordVersion {
            clock: self.clock.clone(),
            hlc: self.max_hlc(),
            fingerprint: self.fingerprint(),
            presence: self.presence(),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;

    fn actor(name: &str) -> Actor {
        Actor {
            node: NodeId::new(name).expect("valid"),
            epoch: 1,
        }
    }

    fn sibling(name: &str, counter: u64, hlc: u64) -> Sibling {
        Sibling::new(
            Dot {
                actor: actor(name),
                counter,
            },
            Hlc(hlc),
            Some(Value::Json(Bytes::from(format!("\"{name}{counter}\"")))),
        )
    }

    #[test]
    fn the_context_of_a_write_names_nothing_that_was_collected() {
        let mut collected = VersionVector::default();
        collected.add(&sibling("a", 1, 1).dot);
        let nothing = (Record::default(), VersionVector::default());
        let written = Record::after_write(&nothing.0, &nothing.1, sibling("b", 1, 2));
        assert_eq!(written.context_for_writer(Some(&collected)), written.clock);
    }

    #[test]
    fn concurrent_writes_stay_siblings_until_superseded() {
        let empty = Record::default();
        let a = Record::after_write(&empty, &VersionVector::default(), sibling("a", 1, 10));
        let b = Record::after_write(&empty, &VersionVector::default(), sibling("b", 1, 11));
        let both = a.merge(&b);
        assert_eq!(both.siblings.len(), 2);
        assert_eq!(both.winner().map(|s| s.hlc), Some(Hlc(11)));

        let resolved = Record::after_write(&both, &both.clock, sibling("a", 2, 12));
        assert_eq!(resolved.siblings.len(), 1);
        assert_eq!(
            a.merge(&resolved),
            resolved,
            "a stale replica does not restore the old value"
        );
    }

    #[test]
    fn a_context_supersedes_exactly_what_it_covers() {
        let empty = Record::default();
        let a = Record::after_write(&empty, &VersionVector::default(), sibling("a", 1, 10));
        let both = a.merge(&Record::after_write(
            &empty,
            &VersionVector::default(),
            sibling("b", 1, 11),
        ));
        let after = Record::after_write(&both, &a.clock, sibling("c", 1, 12));
        let dots: Vec<_> = after
            .siblings
            .iter()
            .map(|s| s.dot.actor.node.to_string())
            .collect();
        assert_eq!(dots, ["b", "c"]);
    }

    #[test]
    fn a_context_is_limited_to_known_dots() {
        let vector = |entries: &[(&str, u64)]| {
            VersionVector(entries.iter().map(|(a, n)| (actor(a), *n)).collect())
        };
        let known = vector(&[("a", 5), ("b", 2)]);
        let cases = [
            (vector(&[]), vector(&[])),
            (known.clone(), known.clone()),
            (vector(&[("a", 3)]), vector(&[("a", 3)])),
            (
                vector(&[("a", u64::MAX), ("b", 1), ("forged", 9)]),
                vector(&[("a", 5), ("b", 1)]),
            ),
        ];
        for (claim, wants) in cases {
            assert_eq!(claim.limited_to(&known), wants, "{claim:?}");
        }
    }

    #[test]
    fn the_context_of_a_writer_covers_what_it_read_and_wrote() {
        let empty = Record::default();
        let a = Record::after_write(&empty, &VersionVector::default(), sibling("a", 1, 10));
        let b = Record::after_write(&empty, &VersionVector::default(), sibling("b", 1, 11));
        let both = a.merge(&b);
        let blind = Record::after_write(&both, &both.clock, sibling("c", 1, 12));
        assert_eq!(blind.context_for_writer(None), blind.clock);
        // the client has read a's write but not b's
        let after = Record::after_write(&both, &a.clock, sibling("c", 1, 12));
        let known = after.context_for_writer(Some(&a.clock));
        let next = Record::after_write(&after, &known, sibling("c", 2, 13));
        let left: Vec<_> = next.siblings.iter().map(|s| s.dot.counter).collect();
        assert_eq!(left, [1, 2], "b's write stays as a sibling");
        // a later dot of b would cover b's unread write too
        let after = Record::after_write(&both, &a.clock, sibling("b", 2, 12));
        assert_eq!(after.context_for_writer(Some(&a.clock)), a.clock);
    }

    #[test]
    fn a_tombstone_merges_like_a_value() {
        let empty = Record::default();
        let a = Record::after_write(&empty, &VersionVector::default(), sibling("a", 1, 10));
        let gone = Record::after_write(
            &a,
            &a.clock,
            Sibling {
                value: None,
                ..sibling("b", 1, 11)
            },
        );
        assert!(gone.is_deleted());
        assert!(a.merge(&gone).is_deleted());
    }

    /// Executes random steps on three replicas. In each, one replica writes or merges another.
    fn replicas(steps: &[(u8, u8, bool)]) -> Vec<Record> {
        let mut replicas = vec![Record::default(); 3];
        let mut counters = [0_u64; 3];
        for (n, (who, how, write)) in steps.iter().enumerate() {
            let (who, how) = (usize::from(who % 3), usize::from(how % 3));
            if *write {
                counters[who] += 1;
                let name = ["a", "b", "c"][who];
                let mut seen = replicas[who].clone();
                if how == 0 {
                    seen = seen.merge(&replicas[(who + 1) % 3]);
                }
                let covered = seen.clock.clone();
                replicas[who] =
                    Record::after_write(&seen, &covered, sibling(name, counters[who], n as u64));
            } else {
                replicas[who] = replicas[who].merge(&replicas[how]);
            }
        }
        replicas
    }

    proptest! {
        #[test]
        fn merge_is_a_join(steps in prop::collection::vec((0_u8..3, 0_u8..3, any::<bool>()), 0..24)) {
            let r = replicas(&steps);
            prop_assert_eq!(r[0].merge(&r[0]), r[0].clone());
            prop_assert_eq!(r[0].merge(&r[1]), r[1].merge(&r[0]));
            prop_assert_eq!(r[0].merge(&r[1]).merge(&r[2]), r[0].merge(&r[1].merge(&r[2])));
        }

        #[test]
        fn a_limited_context_never_supersedes_unknown_or_future_writes(
            steps in prop::collection::vec((0_u8..3, 0_u8..3, any::<bool>()), 0..24),
            claim in prop::collection::btree_map(0_u8..4, any::<u64>(), 0..4),
        ) {
            let r = replicas(&steps);
            let names = ["a", "b", "c", "forged"];
            let claim = claim.into_iter().map(|(who, n)| (actor(names[usize::from(who)]), n));
            let claim = VersionVector(claim.collect());
            let seen = r[0].merge(&r[1]);
            let covered = claim.limited_to(&seen.clock);
            prop_assert!(seen.clock.dominates(&covered) && claim.dominates(&covered));

            let written = Record::after_write(&seen, &covered, sibling("w", 1, 1000));
            for later in ["a", "b", "c", "forged"] {
                let n = seen.clock.0.get(&actor(later)).copied().unwrap_or(0);
                let next = sibling(later, n + 1, 2000);
                prop_assert!(!written.clock.covers(&next.dot));
                let beside = Record::after_write(&seen, &seen.clock, next.clone());
                let merged = written.merge(&beside);
                prop_assert!(merged.siblings.contains(&next));
            }
            // unknown versions on another replica survive
            for theirs in r[2].siblings.iter().filter(|s| !seen.clock.covers(&s.dot)) {
                prop_assert!(written.merge(&r[2]).siblings.contains(theirs));
            }
        }

        #[test]
        fn equal_knowledge_has_equal_fingerprints(steps in prop::collection::vec((0_u8..3, 0_u8..3, any::<bool>()), 0..24)) {
            let r = replicas(&steps);
            for (x, y) in [(0, 1), (1, 2)] {
                prop_assert_eq!(r[x] == r[y], r[x].fingerprint() == r[y].fingerprint());
            }
            for record in &r {
                prop_assert!(record.siblings.iter().all(|s| record.clock.covers(&s.dot)));
            }
        }
    }
}
