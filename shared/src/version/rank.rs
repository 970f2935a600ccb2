//! The order of a key's siblings, which is the order in which its writes take effect.
//!
//! A plain write ranks by its timestamp. An elected write inherits the *anchor* of the version that it checked, and so
//! ranks directly after that version: no concurrent plain write comes between them (the carstamps of Burke, Cheng and
//! Lloyd, "Gryff"). An old anchor is raised to the cutoff of the election, which only failed writes are below.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use super::{Dot, Presence, Record, Sibling};
use crate::clock::Hlc;

/// The plain write from which a chain of elected writes starts. A chain that starts from no record has a tombstone
/// GC watermark and no dot, and one that has raised its anchor has a cutoff and no dot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Anchor {
    pub hlc: Hlc,
    pub dot: Option<Dot>,
}

impl Sibling {
    /// The anchor of a write that is ordered directly after this one.
    pub fn anchor_for_next(&self) -> Anchor {
        self.anchor.clone().unwrap_or_else(|| Anchor {
            hlc: self.hlc,
            dot: Some(self.dot.clone()),
        })
    }

    /// A delete with an anchor keeps its rank, and [deletes](Record::merge) no write that it has not seen.
    #[must_use]
    pub fn sparing_unseen(mut self) -> Self {
        if self.value.is_none() {
            self.anchor = Some(self.anchor_for_next());
        }
        self
    }

    /// Of two versions of a key, the one with the higher rank took effect later.
    pub fn rank(&self) -> (Hlc, Option<&Dot>, Hlc, &Dot) {
        match &self.anchor {
            Some(anchor) => (anchor.hlc, anchor.dot.as_ref(), self.hlc, &self.dot),
            None => (self.hlc, Some(&self.dot), self.hlc, &self.dot),
        }
    }

    fn is_plain_delete(&self) -> bool {
        self.value.is_none() && self.anchor.is_none() && self.expired_at.is_none()
    }
}

/// Changes with each write, renewal and expiry that a read can see, also with one that restores an earlier value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Revision(Option<(Dot, Presence)>);

impl Record {
    /// The sibling with the highest rank, which clients get as `value`.
    pub fn winner(&self) -> Option<&Sibling> {
        self.siblings.iter().max_by_key(|sibling| sibling.rank())
    }

    pub fn revision(&self) -> Revision {
        Revision(self.winner().map(|s| (s.dot.clone(), s.presence())))
    }

    /// All siblings, the winner first.
    pub fn by_rank(&self) -> Vec<&Sibling> {
        let mut all: Vec<_> = self.siblings.iter().collect();
        all.sort_by_key(|sibling| Reverse(sibling.rank()));
        all
    }

    /// Turns the elected writes that rank below a plain delete into tombstones, as if the delete had seen them.
    pub(super) fn apply_deletes(&mut self) {
        let deletes = self.siblings.iter().filter(|s| s.is_plain_delete());
        let Some(last) = deletes.max_by_key(|s| s.rank()).cloned() else {
            return;
        };
        for sibling in &mut self.siblings {
            if sibling.anchor.is_some() && sibling.rank() < last.rank() {
                (sibling.value, sibling.expired_at) = (None, None);
            }
        }
    }

    /// This record for a merge into another cluster, which holds `theirs` for the key.
    ///
    /// The anchors of two clusters say nothing about each other. So the winner with the later timestamp wins, and a
    /// delete of this cluster deletes no value of the other one.
    #[must_use]
    pub fn ranked_against(&self, theirs: &Record) -> Record {
        let (Some(own), Some(other)) = (self.winner(), theirs.winner()) else {
            return self.clone();
        };
        // with their anchor, ours also rank below the elected writes that follow there
        let below = other.anchor.as_ref().filter(|_| other.hlc > own.hlc);
        let mut ours = below.map_or_else(|| self.clone(), |_| self.without_later_losers());
        for sibling in &mut ours.siblings {
            if let Some(copy) = theirs.siblings.iter().find(|s| s.dot == sibling.dot) {
                sibling.anchor.clone_from(&copy.anchor);
            } else if below.is_some() {
                sibling.anchor = below.cloned();
            } else {
                sibling.anchor.take_if(|_| sibling.dot == own.dot);
                *sibling = sibling.clone().sparing_unseen();
            }
        }
        ours
    }

    /// Supersedes the elected writes that were overwritten, and would win by their timestamps.
    fn without_later_losers(&self) -> Record {
        let last = self.winner().map(|winner| (winner.hlc, &winner.dot));
        let mut record = self.clone();
        record.siblings.retain(|s| Some((s.hlc, &s.dot)) <= last);
        record
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::testing::{alone, delete, elected, put, winner};

    #[test]
    fn an_elected_write_ranks_between_its_base_and_a_concurrent_plain_write() {
        let base = alone(put("a", 10));
        let (next, plain) = (elected(&base, put("b", 30)), alone(put("c", 20)));
        assert_eq!(winner(&next.merge(&alone(put("d", 9)))), "b");
        let both = next.merge(&plain);
        assert_eq!((winner(&both), both.siblings.len()), ("c", 2));
    }

    #[test]
    fn a_plain_delete_deletes_the_elected_writes_below_it_and_no_plain_one() {
        let update = elected(&alone(put("a", 10)), put("b", 30));
        let logout = alone(delete("c", 20));
        let deleted = update.merge(&logout);
        assert!(deleted.is_deleted() && deleted == logout.merge(&update));
        let next = Record::after_write(&logout, &logout.clock, put("d", 40));
        let all = next.merge(&deleted).merge(&update);
        assert!(all.by_rank()[1].value.is_none(), "it outlasts the delete");
        let with_context = alone(delete("c", 20).sparing_unseen());
        let both = update.merge(&with_context);
        assert!(winner(&both) == "c" && !both.is_deleted());
        assert!(!update.merge(&alone(delete("c", 5))).is_deleted());
        assert!(!logout.merge(&alone(put("d", 15))).is_deleted());
    }

    #[test]
    fn after_a_cluster_merge_the_later_write_wins_and_all_values_stay() {
        let kinds = |name: &str, hlc| {
            let chain = |last| elected(&alone(put(&format!("{name}0"), hlc / 10)), last);
            let (value, gone) = (put(name, hlc), delete(name, hlc));
            [value, gone].map(|last| [alone(last.clone()), chain(last)])
        };
        for (own_hlc, expected) in [(100, "theirs"), (300, "ours")] {
            for ours in kinds("ours", own_hlc).concat() {
                for theirs in kinds("theirs", 200).concat() {
                    let merged = theirs.merge(&ours.ranked_against(&theirs));
                    assert_eq!(winner(&merged), expected, "{merged:?}");
                    let values =
                        |r: &Record| r.siblings.iter().filter(|s| s.value.is_some()).count();
                    assert_eq!(values(&merged), values(&ours) + values(&theirs));
                    let again = merged.merge(&ours.ranked_against(&merged));
                    assert_eq!(again, merged, "the next replica pushes the same record");
                }
            }
        }
    }

    #[test]
    fn an_overwritten_write_does_not_win_a_cluster_merge() {
        let overwritten = elected(&alone(put("a", 10)), put("b", 30));
        let ours = overwritten.merge(&alone(put("ours", 20)));
        for (hlc, expected) in [(15, "ours"), (25, "theirs")] {
            let theirs = elected(&alone(put("c", 5)), put("theirs", hlc));
            assert_eq!(
                winner(&theirs.merge(&ours.ranked_against(&theirs))),
                expected
            );
        }
    }
}
