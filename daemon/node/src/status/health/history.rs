//! State between health evaluations: when each problem began, and cached results.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ringd_base::time::timestamp_of_ms;
use ringd_gossip::{MemberView, recovering::RecoveringMembers};
use ringmaster_shared::{
    api::{
        health::{Problem, ProblemCode},
        ring::{RingResponse, ring_response},
    },
    id::NodeId,
    quorum::{PartitionCounts, partition_counts},
    topology::Topology,
};

use super::{Finding, available};

#[derive(Default)]
pub struct HealthHistory {
    first_seen_ms: BTreeMap<(ProblemCode, Option<NodeId>), u64>,
    ring: Option<KnownRing>,
    counts: Option<(Arc<Topology>, BTreeSet<NodeId>, PartitionCounts)>,
    unfilled: RecoveringMembers,
}

/// A topology and values derived from it.
#[derive(Clone)]
pub struct KnownRing {
    pub topology: Arc<Topology>,
    pub digest: u64,
    pub response: Arc<RingResponse>,
}

impl HealthHistory {
    pub fn ring(&mut self, topology: &Arc<Topology>) -> KnownRing {
        let known = self.ring.take();
        let known = known.filter(|known| Arc::ptr_eq(&known.topology, topology));
        let known = known.unwrap_or_else(|| KnownRing {
            topology: topology.clone(),
            digest: topology.digest(),
            response: Arc::new(ring_response(topology)),
        });
        self.ring.insert(known).clone()
    }

    /// Like [`available`], without nodes that went into draining before they recovered their data.
    pub fn available(&mut self, members: &[MemberView]) -> BTreeSet<NodeId> {
        let unfilled = self.unfilled.look(members);
        let mut available = available(members);
        available.retain(|id| !unfilled.contains(id));
        available
    }

    pub fn counts(
        &mut self,
        topology: &Arc<Topology>,
        available: &BTreeSet<NodeId>,
    ) -> PartitionCounts {
        if let Some((known, nodes, counts)) = &self.counts
            && Arc::ptr_eq(known, topology)
            && nodes == available
        {
            return *counts;
        }
        let counts = partition_counts(topology, available);
        self.counts = Some((topology.clone(), available.clone(), counts));
        counts
    }

    /// Adds to each finding when it began; drops those that have ended.
    pub fn problems(&mut self, findings: Vec<Finding>, now_ms: u64) -> Vec<Problem> {
        let mut seen = BTreeMap::new();
        let mut problems = Vec::new();
        for f in findings {
            let key = (f.code, f.subject.clone());
            let first = self.first_seen_ms.get(&key).copied().unwrap_or(now_ms);
            seen.insert(key, first);
            if now_ms.saturating_sub(first) >= f.after_ms {
                problems.push(Problem {
                    code: f.code.as_str().to_owned(),
                    severity: f.severity,
                    subject: f.subject,
                    message: f.message,
                    since: f.since.unwrap_or_else(|| timestamp_of_ms(first)),
                });
            }
        }
        self.first_seen_ms = seen;
        problems.sort_by_key(|p| (std::cmp::Reverse(p.severity), p.since));
        problems
    }
}

#[cfg(test)]
mod tests {
    use crate::fixtures::gossip::{member_view, topology};
    use ringmaster_shared::{
        event::Severity,
        member::{Lifecycle, MemberStatus},
    };
    use test_base::ids::id;

    use super::*;

    fn finding(code: ProblemCode, after_ms: u64) -> Finding {
        Finding {
            code,
            subject: None,
            severity: Severity::Warning,
            message: String::new(),
            since: None,
            after_ms,
        }
    }

    #[test]
    fn a_problem_keeps_its_start_time_until_it_ends() {
        use ProblemCode::{Overloaded, RingChange};
        let mut history = HealthHistory::default();
        let look = |k: &mut HealthHistory, now| {
            let problems = k.problems(vec![finding(Overloaded, 0), finding(RingChange, 500)], now);
            problems.into_iter().map(|p| p.code).collect::<Vec<_>>()
        };
        assert_eq!(look(&mut history, 1_000), ["OVERLOADED"]);
        assert_eq!(look(&mut history, 1_500), ["OVERLOADED", "RING_CHANGE"]);
        let since = |k: &HealthHistory| k.first_seen_ms.get(&(Overloaded, None)).copied();
        assert_eq!(since(&history), Some(1_000));
        history.problems(Vec::new(), 2_000);
        assert_eq!(look(&mut history, 3_000), ["OVERLOADED"]);
        assert_eq!(since(&history), Some(3_000));
    }

    #[test]
    fn a_node_that_drains_while_recovering_is_not_available() {
        use Lifecycle::{Draining, Joining, Recovering, Serving};
        let mut history = HealthHistory::default();
        let mut look = |lifecycle, generation| {
            let mut b = member_view("b", MemberStatus::Alive, lifecycle);
            Arc::make_mut(&mut b.state).generation = generation;
            let a = member_view("a", MemberStatus::Alive, Serving);
            history.available(&[a, b]).contains(&id("b"))
        };
        assert!(look(Serving, 1) && look(Draining, 1));
        assert!(!look(Recovering, 2) && !look(Draining, 2) && !look(Draining, 2));
        // a new generation reports its own state
        assert!(look(Draining, 3));
        assert!(!look(Recovering, 3) && look(Serving, 3) && look(Draining, 3));
        assert!(!look(Recovering, 4) && look(Joining, 5));
    }

    #[test]
    fn cached_counts_follow_the_available_nodes() {
        let mut history = HealthHistory::default();
        let t = Arc::new(topology(&["a", "b", "c"]));
        let two = [id("a"), id("b")].into();
        assert_eq!(history.counts(&t, &two).quorum, 4);
        assert_eq!(history.counts(&t, &[id("a")].into()).unavailable, 4);
        assert_eq!(history.ring(&t).digest, t.digest());
        let mut later = (*t).clone();
        later.epoch += 1;
        assert_eq!(history.ring(&Arc::new(later)).response.epoch, 4);
    }
}
