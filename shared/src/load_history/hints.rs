//! The hints that a node held for each target in the last hour. Only changes are kept, so a target without hints costs
//! nothing.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{BACK_MAX_S, SAMPLES_MAX, SECONDS_MAX, STEP_S};
use crate::id::NodeId;

/// Further targets are left out.
const TARGETS_MAX: usize = 64;
/// Of the changes before the last minutes, one is kept for so many seconds.
const THINNED_S: u64 = 2 * STEP_S;

/// By target: Unix seconds and the count from then on, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct HintHistory(BTreeMap<NodeId, Vec<(u64, u64)>>);

impl HintHistory {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn at(&self, target: &NodeId, time_s: u64) -> u64 {
        let changes = self.0.get(target).map_or(&[][..], Vec::as_slice);
        let before = &changes[..changes.partition_point(|(at, _)| *at <= time_s)];
        before.last().map_or(0, |(_, count)| *count)
    }

    /// Notes the pending hints of this moment. Returns whether they have changed.
    pub fn record(&mut self, now_s: u64, pending: &BTreeMap<NodeId, u64>) -> bool {
        for (target, _) in pending.iter().filter(|(_, count)| **count > 0) {
            self.admit(target);
        }
        let mut has_changed = false;
        self.0.retain(|target, changes| {
            changes.retain(|(at, _)| *at <= now_s.saturating_add(BACK_MAX_S));
            let count = pending.get(target).copied().unwrap_or(0);
            if changes.last().map_or(0, |(_, last)| *last) != count {
                changes.retain(|(at, _)| *at < now_s);
                changes.push((now_s, count));
                has_changed = true;
            }
            thin(changes, now_s);
            changes.iter().any(|(_, count)| *count > 0)
        });
        has_changed
    }

    /// Takes the changes of `other`, whose clock is `ahead_s` ahead. Keeps its own before and after them.
    pub fn fill(&mut self, other: &Self, ahead_s: i64) {
        let shifted = |&(at, count): &(u64, u64)| {
            Some((at.checked_add_signed(ahead_s.checked_neg()?)?, count))
        };
        for (target, theirs) in &other.0 {
            let theirs: Vec<(u64, u64)> = theirs.iter().filter_map(shifted).collect();
            if let (Some(first), Some(last)) = (theirs.first(), theirs.last())
                && let Some(own) = self.admit(target)
            {
                own.retain(|(at, _)| !(first.0..=last.0).contains(at));
                own.extend(&theirs);
                own.sort_unstable();
            }
        }
    }

    fn admit(&mut self, target: &NodeId) -> Option<&mut Vec<(u64, u64)>> {
        let has_room = self.0.len() < TARGETS_MAX || self.0.contains_key(target);
        has_room.then(|| self.0.entry(target.clone()).or_default())
    }
}

/// Keeps the last change of each stretch of time. All before the last hour is one stretch.
fn thin(changes: &mut Vec<(u64, u64)>, now_s: u64) {
    let hour = now_s.saturating_sub(SAMPLES_MAX as u64 * STEP_S);
    let recent = now_s.saturating_sub(SECONDS_MAX as u64);
    changes.dedup_by(|later, earlier| {
        let is_close = later.0 < recent && later.0 / THINNED_S == earlier.0 / THINNED_S;
        let is_same_stretch = later.0 < hour || is_close;
        if is_same_stretch {
            *earlier = *later;
        }
        is_same_stretch
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target() -> NodeId {
        NodeId::new("b").expect("valid")
    }

    fn pending(count: u64) -> BTreeMap<NodeId, u64> {
        [(target(), count)].into()
    }

    #[test]
    fn a_count_holds_until_the_next_change_and_ends_an_hour_after_the_last_hint() {
        let mut history = HintHistory::default();
        assert!(!history.record(100, &pending(0)) && history.is_empty());
        assert!(history.record(101, &pending(7)));
        assert!(!history.record(102, &pending(7)));
        assert!(history.record(110, &BTreeMap::new()));
        let counts = [100, 101, 109, 110].map(|at| history.at(&target(), at));
        assert_eq!(counts, [0, 7, 7, 0]);
        history.record(3_700, &BTreeMap::new());
        assert!(!history.is_empty());
        history.record(3_711, &BTreeMap::new());
        assert!(history.is_empty());
    }

    #[test]
    fn a_backlog_that_grows_for_hours_takes_bounded_space() {
        let mut history = HintHistory::default();
        for now_s in 1..=8_000 {
            history.record(now_s, &pending(now_s));
        }
        assert!(history.0[&target()].len() <= 910);
        let counts = [5_005, 7_505].map(|at| history.at(&target(), at));
        assert_eq!(counts, [4_999, 7_505]);
        history.record(50, &pending(3));
        assert_eq!(history.0[&target()], [(50, 3)], "the clock went back");
    }

    #[test]
    fn the_changes_of_another_clock_replace_those_of_the_same_time() {
        let of = |changes: &[(u64, u64)]| HintHistory([(target(), changes.to_vec())].into());
        let mut own = of(&[(10, 1), (21, 2), (40, 0)]);
        own.fill(&of(&[(80, 5), (90, 6)]), 60);
        assert_eq!(own, of(&[(10, 1), (20, 5), (30, 6), (40, 0)]));
    }
}
