//! Tracks the responses that one phase of an operation needs: which replicas to ask first, which as a hedge, which answered, and
//! whether the requirement is met or can still be met. Pure; the counting is `QuorumRequirement::is_met`
//! in `shared`.

use std::collections::BTreeMap;

use ringmaster_shared::{
    id::NodeId,
    quorum::{QuorumRequirement, ReplicaGroup},
};
use smallvec::SmallVec;

use super::step::OperationFailure;

/// Some replicas of a key. With the usual replication factor they need no allocation.
pub type Nodes = SmallVec<[NodeId; 3]>;

/// Which replicas can be asked, and in which order.
#[derive(Debug, Clone, Default)]
pub struct Reach {
    /// Unreachable replicas, with the reason; all others can be asked.
    pub unreachable: BTreeMap<NodeId, String>,
    /// Preferred replicas, fastest expected response first; others follow.
    pub order: Nodes,
}

impl FromIterator<(NodeId, String)> for Reach {
    fn from_iter<I: IntoIterator<Item = (NodeId, String)>>(off: I) -> Self {
        Self {
            unreachable: off.into_iter().collect(),
            order: Nodes::new(),
        }
    }
}

impl Reach {
    /// Sorts replicas by [`Self::order`].
    fn ranked(&self, mut replicas: Nodes) -> Nodes {
        if !self.order.is_empty() {
            let place = |id: &NodeId| self.order.iter().position(|o| o == id);
            replicas.sort_by_key(|id| place(id).unwrap_or(usize::MAX));
        }
        replicas
    }
}

/// The responses of one phase. Each replica is in exactly one list: `reserve` (not asked yet),
/// `waiting`, `answered` or `missing`.
#[derive(Debug, Clone)]
pub struct QuorumTracker {
    need: QuorumRequirement,
    reserve: Nodes,
    waiting: Nodes,
    answered: Nodes,
    missing: BTreeMap<NodeId, String>,
}

impl QuorumTracker {
    /// Asks all of `asked` (a superset of the replicas that count) that are reachable.
    pub fn open(need: QuorumRequirement, asked: &[NodeId], reach: &Reach) -> Self {
        Self::among(need, asked.into(), reach).ask_all()
    }

    /// Asks all replicas of the requirement that are reachable.
    pub fn open_all(need: QuorumRequirement, reach: &Reach) -> Self {
        Self::reserved(need, reach).ask_all()
    }

    fn ask_all(mut self) -> Self {
        self.waiting = std::mem::take(&mut self.reserve);
        self
    }

    /// Asks only as many replicas as the requirement needs, fastest expected response first.
    pub fn choose(need: QuorumRequirement, reach: &Reach) -> Self {
        let mut tracker = Self::reserved(need, reach);
        tracker.take(true);
        tracker
    }

    /// Asks no replica yet.
    pub fn reserved(need: QuorumRequirement, reach: &Reach) -> Self {
        let all = match &*need.groups {
            [only] => only.members.as_slice().into(),
            _ => need.replicas().into(),
        };
        Self::among(need, all, reach)
    }

    fn among(need: QuorumRequirement, replicas: Nodes, reach: &Reach) -> Self {
        let mut reserve = reach.ranked(replicas);
        let mut missing = BTreeMap::new();
        if !reach.unreachable.is_empty() {
            reserve.retain(|id| match reach.unreachable.get(id) {
                Some(why) => {
                    missing.insert(id.clone(), why.clone());
                    false
                }
                None => true,
            });
        }
        Self {
            need,
            waiting: Nodes::new(),
            answered: Nodes::new(),
            reserve,
            missing,
        }
    }

    /// Further replicas to ask, so that the pending responses can meet the requirement.
    pub fn ask_for_failed(&mut self) -> Vec<NodeId> {
        self.take(true).into_vec()
    }

    /// Further replicas to ask when responses are late, as if none of those would arrive.
    pub fn ask_for_late(&mut self) -> Vec<NodeId> {
        self.take(false).into_vec()
    }

    fn take(&mut self, count_waiting: bool) -> Nodes {
        let mut taken = Nodes::new();
        for id in &self.reserve {
            let has = |m: &NodeId| {
                self.answered.contains(m)
                    || taken.contains(m)
                    || (count_waiting && self.waiting.contains(m))
            };
            let helps = |group: &ReplicaGroup| {
                let have = group.members.iter().filter(|m| has(m)).count();
                have < group.need && group.members.contains(id)
            };
            if self.need.groups.iter().any(helps) {
                taken.push(id.clone());
            }
        }
        for id in &taken {
            self.asked(id);
        }
        taken
    }

    /// Records that another phase asked `replica`; the response counts here as well.
    pub fn asked(&mut self, replica: &NodeId) {
        if let Some(at) = self.reserve.iter().position(|id| id == replica) {
            self.waiting.push(self.reserve.remove(at));
        }
    }

    pub fn answered(&mut self, replica: &NodeId) {
        self.forget(replica);
        self.missing.remove(replica);
        if !self.answered.contains(replica) {
            self.answered.push(replica.clone());
        }
    }

    pub fn failed(&mut self, replica: &NodeId, why: String) {
        self.forget(replica);
        self.missing.insert(replica.clone(), why);
    }

    fn forget(&mut self, replica: &NodeId) {
        self.waiting.retain(|id| id != replica);
        self.reserve.retain(|id| id != replica);
    }

    /// The same responses for another requirement, as if these replicas had failed.
    #[must_use]
    pub fn without(&self, replicas: &[NodeId], why: &str, need: QuorumRequirement) -> Self {
        let mut others = Self {
            need,
            ..self.clone()
        };
        others.answered.retain(|id| !replicas.contains(id));
        for replica in replicas {
            others.failed(replica, why.to_owned());
        }
        others
    }

    pub fn is_met(&self) -> bool {
        self.need.is_met_by(&self.answered)
    }

    /// Whether the pending and the reserve replicas can still meet the requirement.
    pub fn can_be_met(&self) -> bool {
        let lists = [&self.answered, &self.waiting, &self.reserve];
        self.need.groups.iter().all(|group| {
            let is_candidate = |m: &&NodeId| lists.iter().any(|list| list.contains(m));
            group.members.iter().filter(is_candidate).count() >= group.need
        })
    }

    fn candidates(&self) -> Vec<NodeId> {
        let all = [&self.answered, &self.waiting, &self.reserve];
        all.into_iter().flatten().cloned().collect()
    }

    pub fn has_reserve(&self) -> bool {
        !self.reserve.is_empty()
    }

    pub fn waiting(&self) -> &[NodeId] {
        &self.waiting
    }

    pub fn responders(&self) -> &[NodeId] {
        &self.answered
    }

    pub fn missing(&self) -> &BTreeMap<NodeId, String> {
        &self.missing
    }

    /// The error when the requirement cannot be met and nothing was stored.
    pub fn quorum_unmet(&self) -> OperationFailure {
        let (needed, available) = shortfall(&self.need, &self.candidates());
        OperationFailure::Quorum {
            needed,
            available,
            missing: self.missing.clone(),
        }
    }

    /// The error when responses are missing; lists the pending replicas as well.
    pub fn unanswered(&self, may_have_written: bool) -> OperationFailure {
        let (needed, answered) = shortfall(&self.need, &self.answered);
        let mut missing = self.missing.clone();
        for id in &self.waiting {
            missing.insert(id.clone(), "no answer in time".into());
        }
        OperationFailure::Unanswered {
            needed,
            answered,
            missing,
            may_have_written,
        }
    }
}

/// The required and the available count of the first unmet group, for messages only.
fn shortfall(need: &QuorumRequirement, have: &[NodeId]) -> (usize, usize) {
    let unmet = need.groups.iter().find(|group| !group.is_met_by(have));
    let group = unmet.or(need.groups.first());
    group.map_or((0, 0), |g| {
        let present = g.members.iter().filter(|m| have.contains(*m)).count();
        (g.need, present)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::id;

    fn ids(names: &[&str]) -> Vec<NodeId> {
        names.iter().map(|n| id(n)).collect()
    }

    #[test]
    fn a_tracker_knows_whether_it_is_or_can_be_met() {
        // (unreachable, answered, failed, met, can be met)
        type Case = (
            &'static [&'static str],
            &'static [&'static str],
            &'static [&'static str],
            bool,
            bool,
        );
        let cases: [Case; 6] = [
            (&[], &[], &[], false, true),
            (&["c"], &["a"], &[], false, true),
            (&["c"], &["a", "b"], &[], true, true),
            (&["c"], &["a"], &["b"], false, false),
            (&["b", "c"], &[], &[], false, false),
            (&[], &["b", "c"], &["a"], true, true),
        ];
        for (n, (unreachable, answered, failed, met, possible)) in cases.into_iter().enumerate() {
            let all = ids(&["a", "b", "c"]);
            let need = QuorumRequirement::from_iter([ReplicaGroup::majority_of(all.clone())]);
            let off: Reach = unreachable
                .iter()
                .map(|n| (id(n), "dead".to_owned()))
                .collect();
            let trackers = [
                QuorumTracker::open(need.clone(), &all, &off),
                QuorumTracker::choose(need, &off),
            ];
            for mut tracker in trackers {
                for name in answered {
                    tracker.answered(&id(name));
                }
                for name in failed {
                    tracker.failed(&id(name), "refused".into());
                }
                assert_eq!(
                    (tracker.is_met(), tracker.can_be_met()),
                    (met, possible),
                    "case {n}"
                );
            }
        }
    }

    #[test]
    fn a_tracker_asks_as_few_replicas_as_needed_and_replaces_failed_ones() {
        let need = QuorumRequirement::from_iter([ReplicaGroup::majority_of(ids(&[
            "a", "b", "c", "d", "e",
        ]))]);
        let reach = Reach {
            unreachable: [(id("b"), "dead".to_owned())].into(),
            order: ids(&["d", "e", "c"]).into(),
        };
        let mut tracker = QuorumTracker::choose(need, &reach);
        assert_eq!(tracker.waiting(), ids(&["d", "e", "c"]));
        assert_eq!(tracker.ask_for_failed(), [], "enough requests are pending");
        tracker.failed(&id("e"), "refused".into());
        assert_eq!(tracker.ask_for_failed(), ids(&["a"]));
        assert!(!tracker.has_reserve());
        assert_eq!(tracker.ask_for_late(), []);
    }

    #[test]
    fn late_responses_are_hedged_in_each_unmet_group() {
        let need = QuorumRequirement::from_iter([
            ReplicaGroup::majority_of(ids(&["a", "b", "c"])),
            ReplicaGroup::majority_of(ids(&["b", "c", "d"])),
        ]);
        let mut tracker = QuorumTracker::choose(need, &Reach::default());
        assert_eq!(tracker.waiting(), ids(&["a", "b", "c"]));
        tracker.answered(&id("a"));
        tracker.answered(&id("b"));
        // the first group is met; the second waits for c and can use d
        assert!(!tracker.is_met());
        assert_eq!(tracker.ask_for_late(), ids(&["d"]));
        assert_eq!(tracker.waiting(), ids(&["c", "d"]));
        tracker.answered(&id("d"));
        assert!(tracker.is_met());
    }

    #[test]
    fn the_error_describes_the_unmet_group() {
        let need = QuorumRequirement::from_iter([
            ReplicaGroup::majority_of(ids(&["a", "b", "c"])),
            ReplicaGroup::majority_of(ids(&["d", "e", "f"])),
        ]);
        let off = ids(&["e", "f"])
            .into_iter()
            .map(|n| (n, "dead for 3 s".to_owned()))
            .collect();
        let tracker = QuorumTracker::open(need.clone(), &need.replicas(), &off);
        let OperationFailure::Quorum {
            needed,
            available,
            missing,
        } = tracker.quorum_unmet()
        else {
            panic!("a quorum is missing");
        };
        assert_eq!((needed, available, missing.len()), (2, 1, 2));
    }
}
