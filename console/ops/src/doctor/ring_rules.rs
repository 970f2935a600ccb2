//! The ring: stalled changes, lost acceptor state, forks, waiting candidates.

use std::collections::BTreeSet;

use jiff::Timestamp;
use ringmaster_shared::{
    api::health::{CopyProgress, ProblemCode},
    event::EventCode,
    id::NodeId,
    member::{Lifecycle, MemberStatus},
    quorum::quorum_size,
    zones::{can_spread, partitions_lost_with_zone, zones_needed},
};

use super::{
    case::{Case, names_of},
    code::Code,
    commands::USE_THE_OLD_DIRECTORY,
    finding::Finding,
    fix::{Fix, Operation},
    loss_rules,
};
use crate::{
    cluster::{
        change::{self, candidates, seen, words},
        same_address,
    },
    format,
};

/// Nodes whose start commands one finding lists.
const STARTS_MAX: usize = 3;
/// A change may take this long, and as long again for each partition that a node has copied.
const STEP_MAX_MS: u64 = 300_000;

pub(super) fn check(case: &Case) -> Vec<Finding> {
    let mut found = Vec::new();
    found.extend(acceptor_state_lost(case));
    let change = waits_for_space(case).or_else(|| stalled(case));
    found.extend(change.or_else(|| under_way(case)));
    found.extend(candidates_wait(case));
    found.extend(few_copies(case));
    found.extend(loss_of_a_zone(case));
    found
}

/// A change whose receivers have paused their copies.
fn waits_for_space(case: &Case) -> Option<Finding> {
    let change = change::transition(case.cluster)?;
    let full = case.answering().filter_map(|(id, status)| {
        let copy = status
            .replication
            .copying
            .filter(|c| c.copied < c.partitions)?;
        (status.storage.transfer_room_bytes == Some(0)).then_some((id, copy))
    });
    let full: Vec<_> = full.collect();
    let (first, _) = full.first()?;
    let title = format!("A ring change waits for disk space on {}", names_of(&full));
    let finding = Finding::warning(Code::RingChangeStalled, title)
        .explain(
            "More data would make these nodes refuse writes, so they have paused their copies.",
        )
        .evidence([words(&seen(change))])
        .evidence(full.iter().map(|(id, copy)| copied_line(case, id, copy)))
        .step(case.on_machine(
            first,
            ", free some space; the ring change resumes automatically:",
        ))
        .step(case.disk_command(first))
        .advise("Or cancel it; the ring stays as it was (shows the plan first):");
    Some(finding.step(case.run(Operation::CancelChange)))
}

fn copied_line(case: &Case, id: &NodeId, copy: &CopyProgress) -> String {
    let (copied, all, took) = (copy.copied, copy.partitions, case.age_of(copy.since));
    format!("{id} has copied {copied} of {all} partitions in {took}")
}

/// A change in progress that waits for members, or one that cannot begin.
fn stalled(case: &Case) -> Option<Finding> {
    let events = case.recent_events(EventCode::RingChangeStalled);
    let since = events.last().map(|e| e.time).or_else(|| overdue(case))?;
    let under_way = change::transition(case.cluster);
    let mut alive = case.members().filter(|m| m.status == MemberStatus::Alive);
    let is_joining = alive.any(|m| m.lifecycle == Lifecycle::Joining);
    let title = match under_way {
        Some(t) => format!("A ring change is stalled: {}", words(&seen(t))),
        None if is_joining => "A ring change cannot begin".to_owned(),
        None => return None,
    };
    let down = BTreeSet::from_iter(case.unavailable(case.ring_members()));
    let how = "Start the unreachable nodes; the ring change resumes automatically:";
    let mut fix = case.start_advice(how, down.iter().copied().take(STARTS_MAX));
    if under_way.is_some() {
        let advice = "Or cancel it; the ring stays as it was (shows the plan first):";
        fix.extend([Fix::advice(advice), case.run(Operation::CancelChange)]);
    } else if fix.is_empty() {
        fix.push(Fix::advice("Members (2) shows which nodes are not ready."));
    }
    let finding = Finding::warning(Code::RingChangeStalled, title)
        .explain(
            "Each step waits until a quorum of every partition's replicas has confirmed it, so \
             that no write is lost between two epochs. Until then, writes need a quorum of the old and of the new replicas.",
        )
        .evidence(events.iter().map(|e| e.message.clone()))
        .evidence(case.answering().filter_map(|(id, status)| {
            Some(copied_line(case, id, &status.replication.copying?))
        }));
    fix.extend(case.way_out(down));
    Some(finding.steps(fix).since(since))
}

/// The beginning of a change that takes longer than its copies explain. The nodes log a stall only once.
fn overdue(case: &Case) -> Option<Timestamp> {
    change::transition(case.cluster)?;
    let reports = case.reporting(ProblemCode::RingChange);
    let began = reports.iter().map(|(_, problem)| problem.since).min()?;
    let mut copies = case.answering().filter_map(|(_, s)| s.replication.copying);
    let is_copying =
        copies.any(|copy| case.ms_since(copy.since) / STEP_MAX_MS <= copy.copied as u64);
    (!is_copying && case.ms_since(began) > STEP_MAX_MS).then_some(began)
}

/// A change that makes progress.
fn under_way(case: &Case) -> Option<Finding> {
    let change = change::transition(case.cluster)?;
    let title = format!("A ring change is under way: {}", words(&seen(change)));
    let finding = Finding::info(Code::RingChange, title)
        .explain("Partitions are copied to their new replicas. That interrupts no request.");
    Some(finding.advise("Wait; Overview (1) shows the progress."))
}

/// Voters that lost their data directory, and with it their acceptor state. They recover it from
/// the other voters, unless too few are left.
fn acceptor_state_lost(case: &Case) -> Option<Finding> {
    let ring = case.cluster.topology.as_ref()?;
    let lost = case.reporting(ProblemCode::VotesForgotten);
    if lost.is_empty() {
        return None;
    }
    let voters = ring.voters();
    let has_lost = |id: &&NodeId| lost.iter().any(|(other, _)| other == id);
    let (up, down): (Vec<&NodeId>, Vec<_>) = voters.iter().partition(|id| can_vote(case, id));
    let too_few = up.into_iter().filter(|id| !has_lost(id)).count() < ring.voter_majority();
    let nodes = names_of(&lost);
    // a member that is not a voter cannot be made to vote again
    let finding = if too_few && let Some(first) = voters.iter().find(has_lost) {
        let what = match lost.len() {
            1 => "lost its data directory",
            _ => "lost their data directories",
        };
        // one of them may complete the majority
        let how = "Start all members that are down first:";
        let mut cure = case.start_advice(how, down.iter().copied().take(STARTS_MAX));
        let condition = if cure.is_empty() {
            cure.push(Fix::advice(USE_THE_OLD_DIRECTORY));
            "no old data directory is left"
        } else {
            "the other members will not come back"
        };
        let is_for_all = lost.len() > 1 && loss_rules::can_accept_for_all(case);
        let (who, accept) = if is_for_all {
            ("them".to_owned(), Operation::AcceptClusterLoss)
        } else {
            (first.to_string(), Operation::AcceptLoss(first.clone()))
        };
        let last_resort =
            format!("If {condition}, let {who} vote again. That may undo the latest ring change:");
        let title = format!("The ring cannot change: {nodes} {what}");
        if is_for_all && case.cluster.has_fallback() {
            cure = vec![Fix::advice(loss_rules::USE_THE_FALLBACKS)];
        } else {
            cure.push(Fix::LastResort(last_resort));
        }
        cure.push(case.run(accept));
        Finding::error(Code::VotesForgotten, title)
            .explain(
                "Without its acceptor state a node does not vote, and the other voters are too few \
                 to commit an epoch. No node can join, leave or be replaced, and a node that does \
                 not know its earlier rings takes no writes. You can let one vote as if it had \
                 never voted. The risk: an epoch that only the lost voters knew to be committed \
                 may be committed again, with different content.",
            )
            .steps(cure)
            .waiting_for(down)
    } else {
        let title = format!("A lost data directory keeps {nodes} from voting on ring changes");
        Finding::warning(Code::VotesForgotten, title)
            .explain(
                "It lost its data directory. It votes again once the other voters have committed a \
                 new epoch, which takes seconds while a majority of them responds. If another \
                 voter loses its data directory before that, the ring may be unable to change.",
            )
            .advise("Wait until this finding is gone before you wipe or replace another node.")
    };
    let evidence = lost.iter().map(|(id, p)| format!("{id}: {}", p.message));
    let since = lost.iter().map(|(_, problem)| problem.since).min();
    let finding = finding.about(lost.iter().map(|(id, _)| *id));
    Some(finding.evidence(evidence).since(since))
}

/// A member that is recovering its data votes too, but does not count for the quorum of a key.
fn can_vote(case: &Case, id: &NodeId) -> bool {
    let member = case.cluster.member(id);
    member.is_some_and(|m| m.status == MemberStatus::Alive && m.lifecycle.replicates())
}

/// Nodes are in several zones, and some partitions would still not survive the loss of one.
fn loss_of_a_zone(case: &Case) -> Option<Finding> {
    let ring = case.cluster.topology.as_ref();
    let ring = ring.filter(|ring| ring.transition.is_none())?;
    let lost = partitions_lost_with_zone(&ring.members, &ring.table);
    let replicas = ring.table.first().map_or(0, Vec::len);
    let needed = zones_needed(replicas).filter(|_| lost.len() > 1)?;
    let costly = || lost.iter().filter(|(_, lost)| **lost > 0);
    let (zone, most) = costly().max_by_key(|(_, lost)| **lost)?;
    let partitions = |n: u16| format::plural(n.into(), "partition");
    let title = format!("The loss of zone {zone} would stop {}", partitions(*most));
    let finding = if can_spread(&ring.members, replicas) {
        let how =
            "Spread the replicas over the zones, once all members serve (shows the plan first):";
        Finding::warning(Code::ZoneLossStops, title)
            .advise(how)
            .step(case.run(Operation::Rebalance))
    } else {
        let more = match needed.saturating_sub(lost.len()) {
            0 => "the smaller zones".to_owned(),
            missing => format::plural(missing, "more zone"),
        };
        let how = format!("Start nodes in {more}, with --zone; they join automatically.");
        Finding::info(Code::ZoneLossStops, title).advise(how)
    };
    let evidence = costly()
        .map(|(zone, lost)| format!("zone {zone}: {} would lose their quorum", partitions(*lost)));
    Some(finding.evidence(evidence).explain(
        "They have most of their replicas in one zone. While all of its nodes are down, requests \
         for their keys fail.",
    ))
}

/// The ring has fewer members than each key should have replicas.
fn few_copies(case: &Case) -> Option<Finding> {
    let copies = case.cluster.few_copies()?;
    let members = format::plural(copies.members, "member");
    let missing = format::plural(copies.wanted - copies.members, "more node");
    let quorum = quorum_size(copies.wanted, copies.members);
    let spare = match copies.members.saturating_sub(quorum) {
        0 => "None".to_owned(),
        n => format!("At most {n}"),
    };
    let seed = case.cluster.status.as_ref().map(|s| &s.value.node.address);
    let seed = seed.map_or(String::new(), |at| format!(" --seed-node={at}"));
    let mut explanation =
        format!("The ring has {members}. {spare} may fail without an interruption.");
    if copies.members >= 3 {
        explanation.push_str(
            " If it is to stay this small, `ringmaster replicas` lowers the replication factor.",
        );
    }
    let advice = format!("Start {missing} with{seed}; they join automatically.");
    let finding = Finding::info(Code::FewCopies, format!("Each key has {copies}"));
    let silent = silent_endpoints(case).join(", ");
    let first = (!silent.is_empty()).then(|| {
        Fix::Advice(format!(
            "No node answers at {silent}. If one should run there, bring it back first: it may belong to another cluster."
        ))
    });
    Some(finding.explain(explanation).steps(first).advise(advice))
}

/// The endpoints that the operator has named, and at which no node is known.
fn silent_endpoints<'a>(case: &Case<'a>) -> Vec<&'a str> {
    let known = case
        .cluster
        .nodes
        .values()
        .flat_map(|node| node.answers_at.iter().chain([&node.address]));
    let known: Vec<&String> = known.chain(case.cluster.outsiders.keys()).collect();
    let named = case
        .link
        .endpoints
        .iter()
        .filter(|e| !e.learned && !case.link.has_default_endpoints());
    let named = named.map(|endpoint| endpoint.address.as_str());
    named
        .filter(|at| !known.iter().any(|node| same_address(node, at)))
        .collect()
}

fn candidates_wait(case: &Case) -> Option<Finding> {
    let waiting = candidates(case.cluster);
    let first = waiting.first()?;
    let members = waiting.iter().filter_map(|id| case.cluster.member(id));
    let verb = if waiting.len() == 1 { "waits" } else { "wait" };
    let title = format!("{} {verb} to be added to the ring", format::names(&waiting));
    let finding = Finding::info(Code::CandidateWaiting, title)
        .explain(
            "It was started with --join manual: the members know it, but it holds no data until an \
             operator adds it to the ring.",
        )
        .since(members.map(|m| m.status_since).min());
    let mut dead = case.members().filter(|m| m.status == MemberStatus::Dead);
    let finding = if let Some(dead) = dead.find(|m| case.is_in_ring(&m.node_id)) {
        let (dead, with) = (dead.node_id.clone(), first.clone());
        finding
            .advise(format!(
                "If {dead} will not come back, replace it (shows the plan; --yes applies it):"
            ))
            .step(case.run(Operation::Replace {
                dead: dead.clone(),
                with,
            }))
            .advise(format!(
                "If it is not meant to replace {dead}, add it as a further member:"
            ))
    } else {
        finding.advise("Add it to the ring (shows the plan; --yes applies it):")
    };
    Some(finding.step(case.run(Operation::Join(waiting))))
}
