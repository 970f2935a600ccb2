//! The order of a key's siblings, which is the order in which its writes take effect.
//!
//! A plain write ranks by its timestamp. An elected write inherits the *anchor* of the version that it checked, and so
//! ranks directly after that version: no concurrent plain write comes between them (the carstamps of Burke, Cheng and
//! Lloyd, "Gryff"). Merging records ignores the rank.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use super::{Dot, Record, Sibling};
use crate::clock::Hlc;

/// The plain write from which a chain of elected writes starts. A chain that starts from no record has a tombstone
/// GC watermark and no dot.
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

    pub(super) fn rank(&self) -> (Hlc, Option<&Dot>, Hlc, &Dot) {
        match &self.anchor {
            Some(anchor) => (anchor.hlc, anchor.dot.as_ref(), self.hlc, &self.dot),
            None => (self.hlc, Some(&self.dot), self.hlc, &self.dot),
        }
    }

    fn is_plain_delete(&self) -> bool {
        self.value.is_none() && self.anchor.is_none() && self.expired_at.is_none()
    }
}

impl Record {
    /// The sibling with the highest rank, which clients get as `value`.
    pub fn winner(&self) -> Option<&Sibling> {
        self.siblings.iter().max_by_key(|sibling| sibling.rank())
    }

    /// The siblings that clients see. An elected write that ranks below a plain delete is deleted by it.
    pub fn visible(&self) -> impl Iterator<Item = &Sibling> {
        let deletes = self.siblings.iter().filter(|s| s.is_plain_delete());
        let last_delete = deletes.map(Sibling::rank).max();
        let is_visible = move |s: &&Sibling| s.anchor.is_none() || Some(s.rank()) > last_delete;
        self.siblings.iter().filter(is_visible)
    }

    /// The visible siblings, the winner first.
    pub fn newest_first(&self) -> Vec<&Sibling> {
        let mut all: Vec<_> = self.visible().collect();
        all.sort_by_key(|sibling| Reverse(sibling.rank()));
        all
    }

    /// Whether clients see no value, not even as a sibling.
    pub fn is_deleted(&self) -> bool {
        self.visible().all(|sibling| sibling.value.is_none())
    }

    /// This record for a merge into another cluster, which holds `theirs` for the key.
    ///
    /// The anchors of two clusters say nothing about each other. So the winner with the later timestamp wins, and a
    /// delete of this cluster deletes no value of the other one.
    #[must_use]
    pub fn ranked_against(&self, theirs: &Record) -> Record {
        let mut ours = self.only(|_| true);
        let (Some(own), Some(other)) = (self.winner(), theirs.winner()) else {
            return ours;
        };
        // with their anchor, ours also rank below the elected writes that follow there
        let below = other.anchor.as_ref().filter(|_| other.hlc > own.hlc);
        for sibling in &mut ours.siblings {
            if let Some(copy) = theirs.siblings.iter().find(|s| s.dot == sibling.dot) {
                sibling.anchor.clone_from(&copy.anchor);
            } else if below.is_some() {
                sibling.anchor = below.cloned();
            } else {
                sibling.anchor.take_if(|_| sibling.dot == own.dot);
                if sibling.value.is_none() {
                    sibling.anchor = Some(sibling.anchor_for_next());
                }
            }
        }
        ours
    }

    /// The same winner in data format 4, where timestamps alone decide. Overwritten siblings that would win there are
    /// left out.
    #[must_use]
    pub fn without_anchors(&self) -> Record {
        let last = self.winner().map(|winner| (winner.hlc, &winner.dot));
        let mut record = self.only(|s| Some((s.hlc, &s.dot)) <= last);
        for sibling in &mut record.siblings {
            (sibling.anchor, sibling.expired_at) = (None, None);
        }
        record
    }

    /// The record that supersedes all siblings but the visible ones that are `kept`.
    fn only(&self, kept: impl Fn(&Sibling) -> bool) -> Record {
        Record {
            clock: self.clock.clone(),
            siblings: self.visible().filter(|s| kept(s)).cloned().collect(),
        }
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
        assert_eq!((winner(&both), both.visible().count()), ("c", 2));
    }

    #[test]
    fn a_plain_delete_deletes_the_elected_writes_below_it_and_no_plain_one() {
        let update = elected(&alone(put("a", 10)), put("b", 30));
        let logout = alone(delete("c", 20));
        assert!(update.merge(&logout).is_deleted());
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
                    let values = |r: &Record| r.visible().filter(|s| s.value.is_some()).count();
                    assert_eq!(values(&merged), values(&ours) + values(&theirs));
                    let again = merged.merge(&ours.ranked_against(&merged));
                    assert_eq!(again, merged, "the next replica pushes the same record");
                }
            }
        }
    }

    #[test]
    fn a_record_without_anchors_has_the_same_winner() {
        let update = elected(&alone(put("a", 10)), put("b", 30));
        for other in [put("c", 5), put("c", 20), delete("c", 20), put("c", 40)] {
            let both = update.merge(&alone(other));
            let plain = both.without_anchors();
            assert_eq!(winner(&plain), winner(&both));
            assert!(plain.siblings.iter().all(|s| s.anchor.is_none()));
        }
    }
}
