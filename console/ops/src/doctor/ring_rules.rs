//! The ring: stalled changes, lost acceptor state, forks, waiting candidates.

use std::collections::BTreeSet;

use ringmaster_shared::{
    api::health::Problem,
    event::{EventCode, Severity},
    id::NodeId,
    member::{Lifecycle, MemberStatus},
    quorum::quorum_size,
    zones::{partitions_lost_with_zone, zones_needed},
};

use super::{Case, Finding, code::Code, node_rules::recent, storage_rules::blocked_recoveries};
use crate::{
    change::{self, candidates, seen, words},
    format,
};

pub(super) fn check(case: &Case, found: &mut Vec<Finding>) {
    votes(case, found);
    stalled(case, found);
    under_way(case, found);
    fork(case, found);
    candidates_wait(case, found);
    few_copies(case, found);
    loss_of_a_zone(case, found);
}

/// A change in progress that waits for members, or one that cannot begin.
fn stalled(case: &Case, found: &mut Vec<Finding>) {
    let events = recent(case, EventCode::RingChangeStalled);
    let under_way = change::transition(case.cluster);
    let joining = case.cluster.members.as_ref().is_some_and(|m| {
        let all = m.value.cluster_members.values();
        all.into_iter()
            .any(|m| m.status == MemberStatus::Alive && m.lifecycle == Lifecycle::Joining)
    });
    if events.is_empty() || !(under_way.is_some() || joining) {
        return;
    }
    let unavailable = unavailable(case);
    let title = match under_way {
        Some(t) => format!("A ring change is stalled: {}", words(&seen(t))),
        None => "A ring change cannot begin".to_owned(),
    };
    let how = "Start the unreachable nodes; the ring change resumes automatically:";
    let mut fix = case.start_advice(how, unavailable.iter().take(3));
    if under_way.is_some() {
        fix.push("Or cancel it; the ring stays as it was (shows the plan first):".to_owned());
        fix.push("$ ringmaster ring plan cancel".to_owned());
    }
    if fix.is_empty() {
        fix.push("Members (2) shows which nodes are not ready.".to_owned());
    }
    found.push(Finding {
        code: Code::RingChangeStalled,
        severity: Severity::Warning,
        title,
        explanation:
            "Each step waits until a quorum of every partition's replicas has confirmed it, \
                      so that no write is lost between two epochs. Reads and writes continue as \
                      before."
                .to_owned(),
        evidence: events.iter().map(|e| e.message.clone()).collect(),
        fix,
        since: events.last().map(|e| e.time),
    });
}

/// A change that makes progress.
fn under_way(case: &Case, found: &mut Vec<Finding>) {
    let Some(change) = change::transition(case.cluster) else {
        return;
    };
    if found.iter().any(|f| f.code == Code::RingChangeStalled) {
        return;
    }
    found.push(Finding {
        code: Code::RingChange,
        severity: Severity::Info,
        title: format!("A ring change is under way: {}", words(&seen(change))),
        explanation:
            "Partitions are copied to their new replicas. Reads and writes continue as before."
                .to_owned(),
        evidence: vec![],
        fix: vec!["Wait; Overview (1) shows the progress.".to_owned()],
        since: None,
    });
}

/// Voters that lost their data directory, and with it their acceptor state. They recover it from
/// the other voters, unless too few are left.
fn votes(case: &Case, found: &mut Vec<Finding>) {
    let Some(ring) = case.cluster.topology.as_ref() else {
        return;
    };
    let without_state: Vec<(&NodeId, &Problem)> = case
        .answering()
        .filter_map(|(id, node)| {
            let problems = &node.status.as_ref()?.value.cluster.problems;
            let problem = problems.iter().find(|p| p.code == "VOTES_FORGOTTEN")?;
            Some((id, problem))
        })
        .collect();
    // the same command helps both
    let blocked = blocked_recoveries(case);
    if without_state.iter().all(|(id, _)| blocked.contains_key(id)) {
        return;
    }
    let voters = ring.voters();
    let lost = |id: &NodeId| without_state.iter().any(|(other, _)| *other == id);
    let vote_again = voters.iter().find(|id| lost(id));
    let up = able_to_vote(case);
    let able = voters.iter().filter(|id| up.contains(*id) && !lost(id));
    let too_few = able.count() < ring.voter_majority();
    // a member that is not a voter cannot be made to vote again
    let stuck = vote_again.filter(|_| too_few);
    let who: Vec<&NodeId> = without_state.iter().map(|(id, _)| *id).collect();
    let lost_what = match who.len() {
        1 => "lost its data directory",
        _ => "lost their data directories",
    };
    let who = format::names(&who);
    let since = without_state.iter().map(|(_, p)| p.since).min();
    let evidence = without_state
        .iter()
        .map(|(id, problem)| format!("{id}: {}", problem.message));
    let (severity, title, explanation, fix) = if let Some(first) = stuck {
        (
            Severity::Error,
            format!("The ring cannot change: {who} {lost_what}"),
            "Without its acceptor state a node does not vote, and the other voters are too few to \
             commit an epoch. No node can join, leave or be replaced, and a node that does not know \
             its earlier rings takes no writes. You can let one vote as if it had never voted. The \
             risk: an epoch that only the lost voters knew to be committed may be committed again, \
             with different content."
                .to_owned(),
            let_vote(case, first, voters.iter().filter(|id| !up.contains(*id))),
        )
    } else {
        (
            Severity::Warning,
            format!("Acceptor state lost, no vote on ring changes: {who}"),
            "It lost its data directory. It votes again once the other voters have committed a new \
             epoch, which takes seconds while a majority of them responds. If another voter loses \
             its data directory before that, the ring may be unable to change."
                .to_owned(),
            vec!["Wait until this finding is gone before you wipe or replace another node.".to_owned()],
        )
    };
    found.push(Finding {
        code: Code::VotesForgotten,
        severity,
        title,
        explanation,
        evidence: evidence.collect(),
        fix,
        since,
    });
}

/// Starting the members that are `down` comes first, because one of them may complete the majority.
fn let_vote<'a>(
    case: &Case,
    first: &NodeId,
    down: impl Iterator<Item = &'a NodeId>,
) -> Vec<String> {
    let how = "Start all members that are down first:";
    let mut fix = case.start_advice(how, down.take(3));
    if fix.is_empty() {
        fix.push("Let one vote again, then check for RING_FORK:".to_owned());
    } else {
        fix.push(
            "If that is impossible or not enough, let one vote again, then check for RING_FORK:"
                .to_owned(),
        );
    }
    fix.push(format!("$ ringmaster refill {first} --accept-loss"));
    fix
}

/// Members that can vote. A member that is recovering its data votes too, but does not count for the
/// quorum of a key.
fn able_to_vote(case: &Case) -> BTreeSet<NodeId> {
    let members = case.cluster.members.iter();
    let all = members.flat_map(|m| m.value.cluster_members.values());
    let up = all.filter(|m| m.status == MemberStatus::Alive && m.lifecycle.replicates());
    up.map(|m| m.node_id.clone()).collect()
}

fn unavailable(case: &Case) -> BTreeSet<NodeId> {
    let up = case.cluster.available();
    let members = case.cluster.topology.iter().flat_map(|t| &t.members);
    let unavailable = members.filter(|m| !up.contains(&m.id));
    unavailable.map(|m| m.id.clone()).collect()
}

/// Reported by a node, even if the members agree again.
fn fork(case: &Case, found: &mut Vec<Finding>) {
    let events = recent(case, EventCode::RingFork);
    let Some(newest) = events.first() else {
        return;
    };
    let seen = events
        .iter()
        .map(|e| format!("{}: {}", e.reporter, e.message));
    // the digests in gossip may have shown it already
    if let Some(finding) = found.iter_mut().find(|f| f.code == Code::RingFork) {
        finding.evidence.extend(seen);
        return;
    }
    found.push(Finding {
        code: Code::RingFork,
        severity: Severity::Error,
        title: "Two different rings had the same epoch".to_owned(),
        explanation: FORK.to_owned(),
        evidence: seen.collect(),
        fix: fork_fix(),
        since: Some(newest.time),
    });
}

pub(super) const FORK: &str = "A majority commits each epoch once, so this must not happen. \
    Usually a data directory was copied, or restored from an older state. Stop the node that uses it, \
    keep all data directories as they are, and compare them.";

pub(super) fn fork_fix() -> Vec<String> {
    vec![
        "Save the ring as the nodes see it, then look for a copied data directory:".to_owned(),
        "$ ringmaster ring --output json > ring.json".to_owned(),
    ]
}

/// Nodes are in several zones, and some partitions would still not survive the loss of one.
fn loss_of_a_zone(case: &Case, found: &mut Vec<Finding>) {
    let ring = case.cluster.topology.as_ref();
    let Some(ring) = ring.filter(|ring| ring.transition.is_none()) else {
        return;
    };
    let lost = partitions_lost_with_zone(&ring.members, &ring.table);
    let replicas = ring.table.first().map_or(0, Vec::len);
    let Some(needed) = zones_needed(replicas).filter(|_| lost.len() > 1) else {
        return;
    };
    let costly: Vec<_> = lost.iter().filter(|(_, lost)| **lost > 0).collect();
    let Some((zone, most)) = costly.iter().max_by_key(|(_, lost)| **lost) else {
        return;
    };
    let partitions = |n: u16| format::plural(n.into(), "partition");
    let can_be_spread = lost.len() >= needed;
    let (severity, fix) = if can_be_spread {
        let how =
            "Spread the replicas over the zones, once all members serve (shows the plan first):";
        let plan = "$ ringmaster ring plan rebalance";
        (Severity::Warning, vec![how.to_owned(), plan.to_owned()])
    } else {
        let more = format::plural(needed - lost.len(), "more zone");
        let how = format!("Start nodes in {more}, with --zone; they join by themselves.");
        (Severity::Info, vec![how])
    };
    found.push(Finding {
        code: Code::ZoneLossStops,
        severity,
        title: format!("The loss of zone {zone} would stop {}", partitions(**most)),
        explanation: "They have most of their replicas in one zone. While all of its nodes are down, requests for \
                      their keys fail."
            .to_owned(),
        evidence: costly
            .iter()
            .map(|(zone, lost)| format!("zone {zone}: {} would lose their quorum", partitions(**lost)))
            .collect(),
        fix,
        since: None,
    });
}

/// The ring has fewer members than each key should have replicas. If there is another cluster, its nodes may be the
/// missing ones, and new nodes could join the wrong one.
fn few_copies(case: &Case, found: &mut Vec<Finding>) {
    let splits = [Code::OtherCluster, Code::SplitBrain];
    if found.iter().any(|f| splits.contains(&f.code)) {
        return;
    }
    let Some(copies) = case.cluster.few_copies() else {
        return;
    };
    let missing = format::plural(copies.wanted - copies.members, "more node");
    let at = case.cluster.status.as_ref();
    let seed = at.map_or(String::new(), |s| {
        format!(" --seed-node={}", s.value.node.address)
    });
    found.push(Finding {
        code: Code::FewCopies,
        severity: Severity::Info,
        title: format!("Each key has {copies}"),
        explanation: format!(
            "The ring has {}. {} may fail without an interruption.",
            format::plural(copies.members, "member"),
            match copies
                .members
                .saturating_sub(quorum_size(copies.wanted, copies.members))
            {
                0 => "None".to_owned(),
                n => format!("At most {n}"),
            }
        ),
        evidence: vec![],
        fix: vec![format!(
            "Start {missing} with{seed}; they join by themselves."
        )],
        since: None,
    });
}

fn candidates_wait(case: &Case, found: &mut Vec<Finding>) {
    let waiting = candidates(case.cluster);
    if waiting.is_empty() {
        return;
    }
    let members = case
        .cluster
        .members
        .as_ref()
        .map(|m| &m.value.cluster_members);
    let since = waiting
        .iter()
        .filter_map(|id| Some(members?.get(id)?.status_since))
        .min();
    let all: Vec<&NodeId> = waiting.iter().collect();
    let words: Vec<&str> = waiting.iter().map(NodeId::as_str).collect();
    let mut fix = vec![
        "Add it to the ring (shows the plan; --yes applies it):".to_owned(),
        format!("$ ringmaster join {}", words.join(" ")),
    ];
    let dead = members.into_iter().flat_map(|m| m.values());
    let in_ring = |id: &NodeId| {
        case.cluster
            .topology
            .as_ref()
            .is_some_and(|t| t.contains(id))
    };
    let mut dead = dead.filter(|m| m.status == MemberStatus::Dead && in_ring(&m.node_id));
    if let Some(dead) = dead.next() {
        fix.push("Or replace the dead node with it:".to_owned());
        fix.push(format!(
            "$ ringmaster replace {} {}",
            dead.node_id, words[0]
        ));
    }
    let verb = if all.len() == 1 { "waits" } else { "wait" };
    found.push(Finding {
        code: Code::CandidateWaiting,
        severity: Severity::Info,
        title: format!("{} {verb} to be added to the ring", format::names(&all)),
        explanation:
            "It was started with --join manual: the members know it, but it holds no data until \
                      an operator adds it to the ring."
                .to_owned(),
        evidence: vec![],
        fix,
        since,
    });
}
