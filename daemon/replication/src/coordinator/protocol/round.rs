//! Tracks one quorum round: which replicas to ask first, which as a hedge, which answered, and
//! whether the requirement is met or can still be met. Pure; the counting is `QuorumRequirement::is_met`
//! in `shared`.

use std::{collections::BTreeMap, sync::Arc};

use ringd_base::large::LARGE_BYTES;
use ringmaster_shared::{
    clock::Hlc,
    id::NodeId,
    proposal::{Proposal, WriteBallot},
    quorum::{QuorumRequirement, ReplicaGroup},
    version::{Record, RecordVersion, VersionVector},
};
use smallvec::SmallVec;

use crate::replica::weight;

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

/// A request to one replica about the key of the operation.
#[derive(Debug, Clone, PartialEq)]
pub enum ReplicaRequest {
    /// Read the version without the values.
    Version,
    Record,
    /// Merge this record and sync it.
    Store(Arc<Record>),
    /// Promise this ballot.
    Prepare {
        ballot: WriteBallot,
    },
    /// Accept this conditional write and sync it.
    Propose {
        ballot: WriteBallot,
        record: Arc<Record>,
    },
}

impl ReplicaRequest {
    pub fn is_read(&self) -> bool {
        matches!(self, Self::Version | Self::Record)
    }

    pub fn is_large(&self) -> bool {
        match self {
            Self::Store(record) | Self::Propose { record, .. } => weight(record) > LARGE_BYTES,
            Self::Version | Self::Record | Self::Prepare { .. } => false,
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub enum ReplicaResponse {
    Version(Option<RecordVersion>),
    Record(Option<Record>),
    /// The record is stored, or the proposal accepted.
    Stored,
    Promised(Promise),
    /// The replica has promised this later ballot.
    Outbid(WriteBallot),
    /// A version, record or promise of a replica whose disk is nearly full.
    ReadOnly {
        takes_deletes: bool,
        answer: Box<Self>,
    },
}

impl ReplicaResponse {
    /// The response as a writable replica gives it.
    #[must_use]
    pub fn without_read_only(self) -> Self {
        match self {
            Self::ReadOnly { answer, .. } => *answer,
            other => other,
        }
    }
}

/// Why a read-only replica is missing for a write.
pub const READ_ONLY: &str = "read-only: its disk is nearly full";

/// What a replica holds of the key, and the open proposal that it has accepted.
#[derive(Debug, Clone, PartialEq)]
pub struct Promise {
    pub record: Option<Record>,
    pub proposal: Option<Proposal>,
    /// Only without a record, in a cluster that accepts anchors.
    pub gc_watermark: Hlc,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaFailure {
    pub kind: FailureKind,
    /// Shown to clients, as in "node-2 (…)".
    pub why: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// The replica certainly did nothing.
    NotDone,
    /// The replica may have carried out the request.
    Unknown,
    /// Like `Unknown`, but the replica answered: its store failed.
    Storage,
    /// The replica takes writes, but must not answer reads before re-replication completes.
    Recovering,
    /// The replica's disk is nearly full: it answers reads, and certainly stored nothing.
    ReadOnly,
    /// The operation was issued before the partition's GC watermark. The replica certainly did
    /// nothing; a new attempt can succeed.
    Stale,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OperationFailure {
    /// Too few replicas are available; nothing was stored.
    Quorum {
        needed: usize,
        available: usize,
        missing: BTreeMap<NodeId, String>,
    },
    /// Too few replicas answered; `may_have_written` says whether anything may have been stored.
    Unanswered {
        needed: usize,
        answered: usize,
        missing: BTreeMap<NodeId, String>,
        may_have_written: bool,
    },
    /// The condition of the write does not hold; nothing was stored.
    Precondition {
        /// The version of the key on a read quorum.
        clock: VersionVector,
        /// Whether there is a value.
        present: bool,
    },
    /// A conditional write was stored, but so was a concurrent write. Only without an election.
    NotAlone { clock: VersionVector },
    /// The write would leave too many siblings; nothing was stored.
    Siblings { clock: VersionVector, count: usize },
    /// Other writes changed the key during each attempt; nothing was stored.
    Contended,
    /// The condition meets a value whose deadline may have passed; nothing was stored.
    MayBeDue { deadline: u64 },
    /// The value to renew never expires.
    NoDeadline,
}

impl OperationFailure {
    /// Whether the write is refused for what the key holds.
    pub fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::Precondition { .. } | Self::Siblings { .. } | Self::NoDeadline
        )
    }

    /// The same failure, of an operation that may or may not have written.
    #[must_use]
    pub fn with_outcome(self, may_have_written: bool) -> Self {
        let (needed, answered, missing) = match self {
            Self::Unanswered {
                needed,
                answered,
                missing,
                ..
            } => (needed, answered, missing),
            Self::Quorum {
                needed,
                available,
                missing,
            } if may_have_written => (needed, available, missing),
            other => return other,
        };
        Self::Unanswered {
            needed,
            answered,
            missing,
            may_have_written,
        }
    }
}

/// What the state machine needs next.
#[derive(Debug, Clone, PartialEq)]
pub enum RoundStep<D> {
    /// Wait for responses, or for the hedge timer.
    Wait,
    Ask(Vec<(NodeId, ReplicaRequest)>),
    /// Supply a dot and a timestamp above `seen` for the record to be written.
    Stamp {
        seen: Hlc,
    },
    /// Start over with a new `issued` timestamp: the write was refused as stale, and no replica has
    /// it.
    Again,
    Done(D),
    Failed(OperationFailure),
}

/// The state of one round. Each replica is in exactly one list: `reserve` (not asked yet),
/// `waiting`, `answered` or `missing`.
#[derive(Debug, Clone)]
pub struct Round {
    need: QuorumRequirement,
    reserve: Nodes,
    waiting: Nodes,
    answered: Nodes,
    missing: BTreeMap<NodeId, String>,
}

impl Round {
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
        let mut round = Self::reserved(need, reach);
        round.take(true);
        round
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

    /// Records that another round asked `replica`; the response counts here as well.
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

    pub fn is_met(&self) -> bool {
        self.need.is_met_by(&self.answered)
    }

    /// Whether the pending and the reserve replicas can still complete the round.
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
    fn a_round_knows_whether_it_is_or_can_be_met() {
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
            let rounds = [
                Round::open(need.clone(), &all, &off),
                Round::choose(need, &off),
            ];
            for mut round in rounds {
                for name in answered {
                    round.answered(&id(name));
                }
                for name in failed {
                    round.failed(&id(name), "refused".into());
                }
                assert_eq!(
                    (round.is_met(), round.can_be_met()),
                    (met, possible),
                    "case {n}"
                );
            }
        }
    }

    #[test]
    fn a_round_asks_as_few_replicas_as_needed_and_replaces_failed_ones() {
        let need = QuorumRequirement::from_iter([ReplicaGroup::majority_of(ids(&[
            "a", "b", "c", "d", "e",
        ]))]);
        let reach = Reach {
            unreachable: [(id("b"), "dead".to_owned())].into(),
            order: ids(&["d", "e", "c"]).into(),
        };
        let mut round = Round::choose(need, &reach);
        assert_eq!(round.waiting(), ids(&["d", "e", "c"]));
        assert_eq!(round.ask_for_failed(), [], "enough requests are pending");
        round.failed(&id("e"), "refused".into());
        assert_eq!(round.ask_for_failed(), ids(&["a"]));
        assert!(!round.has_reserve());
        assert_eq!(round.ask_for_late(), []);
    }

    #[test]
    fn late_responses_are_hedged_in_each_unmet_group() {
        let need = QuorumRequirement::from_iter([
            ReplicaGroup::majority_of(ids(&["a", "b", "c"])),
            ReplicaGroup::majority_of(ids(&["b", "c", "d"])),
        ]);
        let mut round = Round::choose(need, &Reach::default());
        assert_eq!(round.waiting(), ids(&["a", "b", "c"]));
        round.answered(&id("a"));
        round.answered(&id("b"));
        // the first group is met; the second waits for c and can use d
        assert!(!round.is_met());
        assert_eq!(round.ask_for_late(), ids(&["d"]));
        assert_eq!(round.waiting(), ids(&["c", "d"]));
        round.answered(&id("d"));
        assert!(round.is_met());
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
        let round = Round::open(need.clone(), &need.replicas(), &off);
        let OperationFailure::Quorum {
            needed,
            available,
            missing,
        } = round.quorum_unmet()
        else {
            panic!("a quorum is missing");
        };
        assert_eq!((needed, available, missing.len()), (2, 1, 2));
    }
}
