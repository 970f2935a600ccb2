//! The problems of the cluster as this node sees them. Pure.
//!
//! This module decides which nodes count as available, and turns the state into findings with stable codes.
//! `shared::quorum` counts replicas. [`history`] tracks how long each problem lasts.

mod certificates;
pub mod history;
mod quorum_summary;
mod quorum_watch;

use std::collections::BTreeSet;

use jiff::Timestamp;
use ringd_base::{list, plural::plural};
use ringd_gossip::MemberView;
use ringmaster_shared::{
    api::{background::JobState, health::ProblemCode},
    event::Severity,
    id::NodeId,
    member::{Lifecycle, MemberStatus},
    topology::Step,
};

use super::view::{NodeSnapshot, StoreSnapshot};

pub use quorum_summary::QuorumSummary;
pub use quorum_watch::{QuorumChange, QuorumWatch};

pub struct HealthInput<'a> {
    pub node_id: &'a NodeId,
    pub look: &'a NodeSnapshot,
    /// Empty before the store is open.
    pub store: &'a StoreSnapshot,
    /// Passed in to be computed once per topology.
    pub topology_digest: u64,
    /// This node included.
    pub members: &'a [MemberView],
    pub quorum: &'a QuorumSummary,
}

/// A problem without its duration, which [`history`] adds.
#[derive(Debug, Clone, PartialEq)]
pub struct Finding {
    pub code: ProblemCode,
    pub subject: Option<NodeId>,
    pub severity: Severity,
    pub message: String,
    /// `None`: since it was first found.
    pub since: Option<Timestamp>,
    /// Reported only after it has lasted this long, because gossip needs time to converge.
    pub after_ms: u64,
}

/// Nodes that contribute to a quorum if requests reach them: alive, serving replica requests, with all their data. Suspected
/// nodes are still sent requests, but do not count.
pub fn available(members: &[MemberView]) -> BTreeSet<NodeId> {
    members
        .iter()
        .filter(|m| m.state.status == MemberStatus::Alive && m.state.lifecycle.counts_for_quorum())
        .map(|m| m.state.id.clone())
        .collect()
}

pub fn findings(input: &HealthInput) -> Vec<Finding> {
    let mut found = Vec::new();
    found.extend(of_this_node(input));
    found.extend(of_jobs(input));
    found.extend(of_quorum(input));
    for member in input.members {
        found.extend(of_member(input, member));
        found.extend(of_path(input, member));
        found.extend(of_epoch(input, member));
    }
    found.extend(of_ring(input));
    found.extend(of_hints(input));
    found.extend(certificates::findings(input));
    found
}

fn finding(code: ProblemCode, severity: Severity, message: String) -> Finding {
    Finding {
        code,
        subject: None,
        severity,
        message,
        since: None,
        after_ms: 0,
    }
}

impl Finding {
    fn about(self, node: &NodeId) -> Self {
        let subject = Some(node.clone());
        Self { subject, ..self }
    }
}

fn of_this_node(input: &HealthInput) -> Vec<Finding> {
    let (id, look, store) = (input.node_id, input.look, input.store);
    let mut found = Vec::new();
    if let Some(why) = &store.poisoned {
        let message = format!("storage of {id} stopped: {why}");
        found.push(finding(
            ProblemCode::StorageStopped,
            Severity::Error,
            message,
        ));
    }
    if let Some(why) = (store.stats.stuck.as_ref()).or(store.stats.read_only.as_ref()) {
        let message = format!("{id} takes no writes: {why}");
        found.push(finding(ProblemCode::StorageReadOnly, Severity::Error, message).about(id));
    }
    if let Some(why) = &look.refill_blocked {
        found.push(finding(ProblemCode::RefillBlocked, Severity::Error, why.clone()).about(id));
    }
    if let Some(why) = &look.votes_forgotten {
        found.push(finding(ProblemCode::VotesForgotten, Severity::Warning, why.clone()).about(id));
    }
    if look.overloaded {
        let message = format!("{id} is overloaded; some client requests are refused with 429");
        found.push(finding(ProblemCode::Overloaded, Severity::Warning, message));
    }
    if let Some(held) = &look.connections_full {
        let message = format!("{id} has reached its limit; {held}");
        found.push(finding(
            ProblemCode::ConnectionsFull,
            Severity::Warning,
            message,
        ));
    }
    let (code, severity) = match look.lifecycle.lifecycle {
        Lifecycle::Serving => return found,
        Lifecycle::Candidate => (ProblemCode::NodeCandidate, Severity::Info),
        Lifecycle::Joining => (ProblemCode::NodeJoining, Severity::Warning),
        Lifecycle::Recovering => (ProblemCode::NodeRecovering, Severity::Warning),
        Lifecycle::Draining => (ProblemCode::NodeDraining, Severity::Warning),
        Lifecycle::Standby => (ProblemCode::NodeStandby, Severity::Warning),
        Lifecycle::Stopped => (ProblemCode::NodeStopped, Severity::Warning),
    };
    found.push(finding(code, severity, look.lifecycle.sentence(id)).about(id));
    found
}

fn of_jobs(input: &HealthInput) -> Option<Finding> {
    let jobs = input.look.background.jobs.iter();
    let failed = jobs.filter(|(_, job)| job.state == JobState::Failed);
    let failed: Vec<&String> = failed.map(|(name, _)| name).collect();
    (!failed.is_empty()).then(|| {
        let (id, names) = (input.node_id, list::with_commas(failed));
        let message = format!(
            "{id} runs without {names} after a panic; restart the node, and report the bug with its log"
        );
        finding(ProblemCode::JobFailed, Severity::Error, message).about(id)
    })
}

fn of_quorum(input: &HealthInput) -> Option<Finding> {
    (input.quorum.counts.unavailable > 0).then(|| {
        let message = format!(
            "{}; their keys can be neither read nor written",
            input.quorum.sentence()
        );
        finding(ProblemCode::QuorumLost, Severity::Error, message)
    })
}

fn of_member(input: &HealthInput, member: &MemberView) -> Option<Finding> {
    let id = &member.state.id;
    if id == input.node_id {
        return None;
    }
    let in_ring = input.look.topology.as_ref().is_some_and(|t| t.contains(id));
    let (code, severity, message) = match member.state.status {
        MemberStatus::Dead => (
            ProblemCode::MemberDead,
            Severity::Error,
            format!("{id} at {} does not answer", member.state.address),
        ),
        MemberStatus::Suspected => (
            ProblemCode::MemberSuspected,
            Severity::Warning,
            format!("{id} did not answer a probe and is suspected"),
        ),
        MemberStatus::Stopped if in_ring => (
            ProblemCode::MemberStopped,
            Severity::Warning,
            format!("{id} is stopped and holds partitions of the ring"),
        ),
        MemberStatus::Alive if member.state.lifecycle == Lifecycle::Recovering => (
            ProblemCode::MemberRecovering,
            Severity::Warning,
            format!(
                "{id} is recovering: it does not count for reads until it has its data and the right time"
            ),
        ),
        MemberStatus::Alive if member.state.lifecycle == Lifecycle::Draining => (
            ProblemCode::MemberDraining,
            Severity::Info,
            format!("{id} takes no new client requests"),
        ),
        _ => return None,
    };
    Some(Finding {
        since: Some(member.status_since),
        ..finding(code, severity, message).about(id)
    })
}

/// Gossip needs a moment to notice that a process has ended.
fn of_path(input: &HealthInput, member: &MemberView) -> Option<Finding> {
    let id = &member.state.id;
    let failed = input.look.failed_paths.get(id)?;
    let what = if failed.stops_requests() {
        "requests"
    } else {
        "new connections"
    };
    let message = format!("{what} do not reach {id}: {}", failed.failure.why);
    (member.state.status == MemberStatus::Alive).then(|| Finding {
        since: Some(failed.since),
        after_ms: 3_000,
        ..finding(ProblemCode::PathCut, Severity::Warning, message).about(id)
    })
}

/// Different epochs are normal for a moment; two topologies of one epoch are always an error.
fn of_epoch(input: &HealthInput, member: &MemberView) -> Option<Finding> {
    let mine = input.look.topology.as_ref()?;
    let (id, theirs) = (&member.state.id, member.state.ring);
    if id == input.node_id || theirs.epoch == 0 || !member.state.status.is_reachable() {
        return None;
    }
    let (own, other) = (mine.epoch, theirs.epoch);
    let (severity, message) = if other != own {
        let message = format!("{id} is at ring epoch {other}, this node at {own}");
        (Severity::Warning, message)
    } else if theirs.digest != input.topology_digest {
        let message =
            format!("{id} has a different topology than this node for the same epoch {own}");
        (Severity::Error, message)
    } else {
        return None;
    };
    Some(Finding {
        after_ms: 5_000,
        ..finding(ProblemCode::EpochDisagrees, severity, message).about(id)
    })
}

fn of_ring(input: &HealthInput) -> Vec<Finding> {
    let Some(topology) = &input.look.topology else {
        return Vec::new();
    };
    let mut found = Vec::new();
    for member in &topology.members {
        if !input.members.iter().any(|m| m.state.id == member.id) {
            let message = format!(
                "{} at {} belongs to the ring, but nothing was heard of it since this node started",
                member.id, member.address
            );
            found.push(
                finding(ProblemCode::MemberUnseen, Severity::Error, message).about(&member.id),
            );
        }
    }
    if let Some(change) = &topology.transition {
        let step = match change.step {
            Step::Filling => "new replicas are copying their data",
            Step::Dual => "reads use old and new replicas",
        };
        let joining = if change.joining.is_empty() {
            String::new()
        } else {
            format!(" for {}", list::with_commas(&change.joining))
        };
        found.push(finding(
            ProblemCode::RingChange,
            Severity::Info,
            format!("a ring change is under way{joining}: {step}"),
        ));
    }
    found
}

fn of_hints(input: &HealthInput) -> Vec<Finding> {
    input
        .store
        .pending_hints
        .iter()
        .filter(|(_, n)| **n > 0)
        .map(|(id, n)| {
            let message = format!("{} pending for {id}", plural(n, "hint"));
            finding(ProblemCode::HintsOwed, Severity::Info, message).about(id)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, sync::Arc};

    use crate::fixtures::gossip::{member_view, topology};
    use ringmaster_shared::{
        member::RingStamp,
        quorum::{ClusterHealth, PartitionCounts, partition_counts},
        topology::Topology,
    };
    use test_base::ids::id;

    use super::*;

    fn codes(topology: Option<&Topology>, members: &[MemberView]) -> Vec<&'static str> {
        let available = available(members);
        let input = HealthInput {
            node_id: &id("a"),
            look: &crate::testing::look(topology.cloned(), None),
            store: &StoreSnapshot {
                pending_hints: BTreeMap::from([(id("b"), 0), (id("c"), 2)]),
                ..StoreSnapshot::default()
            },
            topology_digest: topology.map_or(0, Topology::digest),
            members,
            quorum: &topology
                .map(|t| QuorumSummary::new(t, &available, partition_counts(t, &available)))
                .unwrap_or_default(),
        };
        findings(&input).iter().map(|f| f.code.as_str()).collect()
    }

    #[test]
    fn only_alive_nodes_with_all_their_data_are_available() {
        use Lifecycle::{Draining, Recovering, Serving, Standby};
        use MemberStatus::{Alive, Dead, Stopped, Suspected};
        let cases = [
            (Alive, Serving, true),
            (Suspected, Serving, false),
            (Alive, Draining, true),
            (Alive, Recovering, false),
            (Alive, Standby, false),
            (Dead, Serving, false),
            (Stopped, Serving, false),
        ];
        for (status, lifecycle, counts) in cases {
            let set = available(&[member_view("x", status, lifecycle)]);
            assert_eq!(!set.is_empty(), counts, "{status:?} {lifecycle:?}");
        }
    }

    #[test]
    fn problems_have_stable_codes() {
        let t = topology(&["a", "b", "c"]);
        let alive = |n| member_view(n, MemberStatus::Alive, Lifecycle::Serving);
        let dead = |n| member_view(n, MemberStatus::Dead, Lifecycle::Serving);
        let all = [alive("a"), alive("b"), alive("c")];
        assert_eq!(codes(Some(&t), &all), ["HINTS_OWED"]);
        let one_gone = [alive("a"), alive("b"), dead("c")];
        assert_eq!(codes(Some(&t), &one_gone), ["MEMBER_DEAD", "HINTS_OWED"]);
        let alone = [alive("a"), dead("b")];
        assert_eq!(
            codes(Some(&t), &alone),
            ["QUORUM_LOST", "MEMBER_DEAD", "MEMBER_UNSEEN", "HINTS_OWED"]
        );
        assert_eq!(codes(None, &[alive("a")]), ["HINTS_OWED"]);
        assert_eq!(
            PartitionCounts::default().health(),
            ClusterHealth::Unavailable
        );
    }

    #[test]
    fn differing_topologies_are_reported() {
        let t = topology(&["a", "b"]);
        let mut b = member_view("b", MemberStatus::Alive, Lifecycle::Serving);
        let a = member_view("a", MemberStatus::Alive, Lifecycle::Serving);
        for (epoch, digest, wants) in [
            (3, t.digest(), false),
            (2, 1, true),
            (3, 1, true),
            (0, 0, false),
        ] {
            Arc::make_mut(&mut b.state).ring = RingStamp { epoch, digest };
            let found = codes(Some(&t), &[a.clone(), b.clone()]);
            assert_eq!(found.contains(&"EPOCH_DISAGREES"), wants, "epoch {epoch}");
        }
    }
}
