//! The cluster as a whole: split brain, membership views, ring epochs, versions.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use ringmaster_shared::{
    api::health::StatusResponse,
    event::{Details, Event, EventCode, ForeignSender, Severity},
    id::NodeId,
    member::Lifecycle,
    release,
};

use super::{
    case::{CONVERGENCE_MS, Case, names_of},
    code::Code,
    commands::host_of,
    finding::Finding,
    fix::{Fix, Operation},
};
use crate::{
    cluster::{
        duplicates,
        members::RETURNS_S,
        paths::uptime_s,
        restart::awaits_restart,
        same_address,
        split::{Sides, by_cluster},
    },
    format,
};

/// Disagreements listed as evidence.
const DISAGREEMENTS_MAX: usize = 4;
/// While messages of another cluster arrive, a node reports them every minute, with the next attempt to reconnect.
const FOREIGN_REPEATS_MS: u64 = 70_000;

const MEMBERSHIP_CHANGES: [EventCode; 7] = [
    EventCode::MemberDead,
    EventCode::MemberJoined,
    EventCode::MemberLeft,
    EventCode::MemberRestarted,
    EventCode::MemberReturned,
    EventCode::MemberStopped,
    EventCode::MemberSuspected,
];

pub(super) fn check(case: &Case) -> Vec<Finding> {
    let mut found = Vec::new();
    found.extend(
        copies(case)
            .or_else(|| split_brain(case))
            .or_else(|| other_cluster(case)),
    );
    found.extend(inconsistent_views(case));
    found.extend(epochs(case));
    found.extend(unsupported_release(case));
    found.extend(builds(case));
    found
}

fn copies(case: &Case) -> Option<Finding> {
    let statuses: Vec<_> = case
        .cluster
        .all_answers()
        .map(|(_, status)| status)
        .collect();
    let reported = statuses.iter().filter_map(|StatusResponse { node, .. }| {
        Some(duplicates::line(
            &node.id,
            [&*node.address, node.duplicate_at.as_ref()?].into(),
        ))
    });
    let lines: BTreeSet<String> = reported
        .chain(duplicates::lines(statuses.iter().copied()))
        .collect();
    let finding = Finding::error(Code::SplitBrain, format!("Split brain: {}", lines.first()?))
        .explain(
            "Copies of the data directories were started, such as the old machines after a move. Each copy of the \
             cluster has its own values and locks.",
        )
        .evidence(lines)
        .advise(
            "Decide which copy stays. Save the other with `ringmaster --endpoint ADDRESS backup DIR`, then stop its \
             processes and disable their services. `ringmaster restore DIR --list` then names the keys that differ.",
        );
    Some(finding)
}

/// Problem 1 of the guide.
fn split_brain(case: &Case) -> Option<Finding> {
    let mut all = case.cluster.answers_of_all_clusters(case.now_ms);
    let clusters = by_cluster(all.iter().map(|&(at, s)| (&*s.cluster.cluster_id, (at, s))));
    let finding = match case.cluster.proposed_merge(case.now_ms) {
        Some(sides) => several_clusters(case, clusters.len(), sides),
        None => isolated_nodes(case)?,
    };
    // the smaller clusters first, because some readers show only a part
    all.sort_by_key(|(_, s)| clusters.get(&*s.cluster.cluster_id).map_or(0, Vec::len));
    Some(finding.evidence(all.iter().map(|(_, s)| {
        let (address, alive) = (&s.node.address, s.replication.alive_nodes);
        let (id, cluster) = (&s.node.id, &s.cluster.cluster_id);
        let keys = format::plural(s.storage.key_count as usize, "key");
        format!("{id} at {address}: alive_members {alive}, cluster {cluster}, {keys}")
    })))
}

fn isolated_nodes(case: &Case) -> Option<Finding> {
    let alone: Vec<_> = case
        .answering()
        .filter(|(_, s)| s.replication.alive_nodes <= 1 && s.node.lifecycle == Lifecycle::Serving)
        // nodes that start together need a moment to find each other
        .filter(|(_, s)| uptime_s(s) >= RETURNS_S)
        .collect();
    if alone.len() <= 1 || !case.cuts.is_empty() {
        return None;
    }
    let title = format!("Split brain: {} each see only themselves", names_of(&alone));
    let finding = Finding::error(Code::SplitBrain, title).explain(
        "They belong to one cluster and answer this console, but not each other. Without a \
         quorum, reads and writes are refused, so no data diverges. If their ports reach each \
         other (UDP and TCP), a clean restart reunites them.",
    );
    let finding = finding.caused_by(case.ring_members());
    // while some node serves, a clean restart would end that
    let serves = case
        .answering()
        .any(|(_, s)| s.replication.quorum_available);
    Some(if serves {
        finding.advise("Check that UDP and TCP pass between their ports, in both directions.")
    } else {
        finding.step(case.run(Operation::CleanRestart))
    })
}

fn several_clusters(case: &Case, count: usize, Sides { losing, into }: Sides) -> Finding {
    let title = format!("Split brain: the nodes belong to {count} clusters");
    Finding::error(Code::SplitBrain, title)
        .explain(
            "A node that starts without a seed and with an empty data directory founds a cluster \
             of its own. Clusters never merge automatically, and a key may have different values \
             in each.",
        )
        .advise(
            "Decide which cluster stays (here the largest with keys that can take the data). All other nodes push \
             their data into it and join it; their clients lose their locks. A key written in several clusters keeps all values as \
             siblings. Name all nodes that have to move; without --yes only the plan is shown:",
        )
        .step(case.run(Operation::Merge { losing, into }))
}

fn foreign_sender(event: &Event) -> Option<ForeignSender> {
    match Details::of(event)? {
        Details::ForeignMessages { sender } => Some(sender),
        _ => None,
    }
}

/// Whether the sender has merged into this cluster since the event: it is a member, or was one until it left. Or the
/// reporter has merged, so that the event is about its former cluster.
fn has_merged(case: &Case, event: &Event) -> bool {
    let Some(ForeignSender { node_id, address }) = foreign_sender(event) else {
        return false;
    };
    let is_sender = |node: &NodeId| node_id.as_ref() == Some(node);
    let address = address.filter(|_| node_id.is_none());
    let is_at = |known: &str| address.as_ref().is_some_and(|at| same_address(known, at));
    // a member that was down at the time has not merged: the sender has taken its place
    let was_down = |id| {
        case.cluster
            .member(id)
            .is_some_and(|m| !m.status.is_reachable() && m.status_since <= event.time)
    };
    let mut nodes = case.cluster.nodes.iter().filter(|(id, _)| !was_down(id));
    let joins = || case.events(EventCode::MemberJoined);
    let had_its_address = |node: &NodeId| {
        let mut own = joins().filter(|join| join.subject.as_ref() == Some(node));
        own.any(|join| join.details["address"].as_str().is_some_and(is_at))
    };
    let entries = joins().chain(case.events(EventCode::MemberReturned));
    let entries = entries.filter(|entry| entry.time > event.time);
    let mut entered = entries.filter_map(|entry| entry.subject.as_ref());
    // it may have moved to another port for its merge
    let is_on_its_host = |node| {
        address
            .as_ref()
            .is_some_and(|at| host_of(at) == host_of(case.address_of(node)))
    };
    let merges = case.events(EventCode::ClusterAdopted);
    let mut merges = merges.filter(|merge| merge.time > event.time);
    nodes.any(|(node, known)| is_sender(node) || is_at(&known.address))
        || merges.any(|merge| merge.reporter == event.reporter || is_on_its_host(&merge.reporter))
        || entered.any(|node| is_sender(node) || had_its_address(node))
}

/// Whether a process with the ID of this member has lately belonged to another cluster.
pub(super) fn was_foreign(case: &Case, id: &NodeId) -> bool {
    let is_sender = |event: &Event| {
        foreign_sender(event).is_some_and(|sender| sender.node_id.as_ref() == Some(id))
    };
    let met = case.recent_events(EventCode::ForeignMessages);
    met.iter()
        .any(|event| is_sender(event) && !has_merged(case, event))
}

/// A node that refuses messages of another cluster, of which this console knows no member.
fn other_cluster(case: &Case) -> Option<Finding> {
    let mut met = case.recent_events(EventCode::ForeignMessages);
    met.retain(|event| !has_merged(case, event));
    let ours = case.cluster.nodes.get(&met.first()?.reporter);
    let theirs = met.iter().find_map(|event| foreign_sender(event)?.address);
    let both = ours.zip(theirs);
    let both = both.map(|(ours, theirs)| vec![ours.address.clone(), theirs]);
    let reporters: Vec<&NodeId> = met.iter().map(|event| &event.reporter).collect();
    let title = format!(
        "{} found nodes of another cluster",
        format::names(&reporters)
    );
    let silent_ms = met.iter().map(|event| case.ms_since(event.time)).min()?;
    let finding = if silent_ms <= FOREIGN_REPEATS_MS {
        Finding::warning(Code::OtherCluster, title)
    } else {
        Finding::info(
            Code::OtherCluster,
            format!("{title}, which have fallen silent"),
        )
    };
    let finding = finding
        .explain(
            "Their messages are refused. Either a seed or an address is wrong, or the cluster has \
             split in two. Then a key may have different values in each.",
        )
        .evidence(met.iter().map(|event| event.message.clone()))
        .advise(
            "Correct the seeds. If both should be one cluster, ask a node of each, and follow the \
             advice.",
        )
        .step(match both {
            Some(both) => case.run(Operation::Diagnose(both)),
            None => Fix::advice("If the other node is down, bring it back first."),
        });
    Some(finding.since(met.iter().map(|event| event.time).min()))
}

/// Problem 3 of the guide.
fn inconsistent_views(case: &Case) -> Option<Finding> {
    // a joining node or one in standby has no view yet; other rules report it
    let all = case.answering().filter(|(_, s)| {
        !s.cluster.cluster_id.is_empty()
            && matches!(s.node.lifecycle, Lifecycle::Serving | Lifecycle::Recovering)
    });
    let all: Vec<_> = all.collect();
    let views: BTreeSet<_> = all
        .iter()
        .map(|(_, s)| (&s.cluster.membership_digest, s.replication.alive_nodes))
        .collect();
    let observations = case.cluster.observations.iter();
    let fresh = observations.filter_map(|known| known.fresh(case.now_ms));
    let disagreements: Vec<_> = fresh.flat_map(|o| &o.disagreements).collect();
    // right after a change, views differ until gossip has converged
    let is_old = |since: Timestamp| case.ms_since(since) > CONVERGENCE_MS;
    let lasts = disagreements.iter().any(|d| d.since.is_some_and(is_old));
    let has_other_cause = !case.cuts.is_empty() || all.iter().any(|(id, _)| case.is_unstable(id));
    if (views.len() <= 1 && !lasts) || has_other_cause {
        return None;
    }
    // a member that has left is not listed, and another node may notice a change before the connected one
    let events = MEMBERSHIP_CHANGES
        .iter()
        .filter_map(|code| case.events(*code).next());
    let changes = case.members().map(|m| m.status_since);
    let last_change = changes.chain(events.map(|event| event.time)).max();
    let finding = if lasts || last_change.is_none_or(is_old) {
        let title = "The nodes disagree about the members";
        Finding::warning(Code::InconsistentViews, title)
            .advise(
                "Members (2), w shows how each node sees the others. Check that UDP and TCP pass \
                 between the nodes that disagree.",
            )
            .advise("If they do, a clean restart gives all nodes the same view:")
            .step(case.run(Operation::CleanRestart))
    } else {
        let title = "The nodes' views differ after a recent change";
        let last = case.members().max_by_key(|m| m.status_since);
        Finding::info(Code::ViewsConverging, title)
            .caused_by(last.map(|member| &member.node_id))
            .advise("Wait: gossip usually needs a few seconds, at most a minute.")
    };
    let named = disagreements.iter().take(DISAGREEMENTS_MAX);
    let finding = finding
        .explain(
            "Each node keeps its own list of members, and gossip makes the lists converge. If they \
             differ for more than 30 seconds, some gossip messages are lost.",
        )
        .evidence(named.map(|d| format!("{}: {}", d.summary(), d.likely_cause())))
        .evidence(all.iter().map(|(id, s)| {
            let (alive, digest) = (s.replication.alive_nodes, &s.cluster.membership_digest);
            format!("{id}: alive_members {alive}, digest {}", short(digest))
        }));
    Some(finding.since(last_change))
}

fn epochs(case: &Case) -> Vec<Finding> {
    let stamps: Vec<_> = case
        .members()
        .filter(|m| m.status.is_reachable() && m.lifecycle == Lifecycle::Serving)
        .map(
            |m| match case.answer_of(&m.node_id).map(|status| &status.cluster) {
                // gossip lags behind a ring change that has just ended
                Some(own) if own.ring_epoch > m.ring_epoch => {
                    (&m.node_id, own.ring_epoch, own.ring_digest.as_str())
                }
                _ => (&m.node_id, m.ring_epoch, m.ring_digest.as_str()),
            },
        )
        .collect();
    let epochs: BTreeSet<_> = stamps.iter().map(|s| s.1).collect();
    let versions: BTreeSet<_> = stamps.iter().map(|s| (s.1, s.2)).collect();
    let evidence = stamps
        .iter()
        .map(|(id, epoch, digest)| format!("{id}: epoch {epoch}, digest {}", short(digest)));
    // a node reports a fork even if the members agree again
    let forks = case.recent_events(EventCode::RingFork);
    let reports = forks
        .iter()
        .map(|e| format!("{}: {}", e.reporter, e.message));
    if versions.len() > epochs.len() {
        let finding = fork(case, "Two different rings have the same epoch");
        return vec![finding.evidence(evidence).evidence(reports)];
    }
    let mut found = Vec::new();
    if let Some(newest) = forks.first() {
        let finding = fork(case, "Two different rings had the same epoch");
        found.push(finding.evidence(reports).since(newest.time));
    }
    if epochs.len() > 1 {
        let behind = stamps.iter().filter(|s| Some(&s.1) != epochs.last());
        let finding = epochs_differ(case).caused_by(behind.map(|s| s.0));
        found.push(finding.evidence(evidence));
    }
    found
}

fn has_current_node(case: &Case) -> bool {
    case.answering()
        .any(|(_, own)| own.node.version == release::CURRENT)
}

fn fork(case: &Case, title: &str) -> Finding {
    let finding = Finding::error(Code::RingFork, title);
    let older = case
        .answering()
        .filter(|(_, own)| own.node.version != release::CURRENT);
    let older: Vec<&NodeId> = older.map(|(id, _)| id).collect();
    let finding = if older.is_empty() || !has_current_node(case) {
        finding
    } else {
        finding.advise(format!(
            "If the other nodes have just migrated their data directories, stop {}, and start with {}.",
            format::names(&older),
            release::CURRENT
        ))
    };
    finding
        .explain(
            "A majority commits each epoch once, so this must not happen. Usually a data directory \
             was copied, or restored from an older state. Stop the node that uses it, keep all \
             data directories as they are, and compare them.",
        )
        .advise("Save the ring as the nodes see it, then look for a copied data directory:")
        .step(case.run(Operation::SaveRing))
}

fn epochs_differ(case: &Case) -> Finding {
    let ring = case.cluster.topology.as_ref();
    let changed = case.events(EventCode::RingChanged).next();
    let is_changing = ring.is_some_and(|ring| ring.transition.is_some())
        || changed.is_some_and(|event| case.ms_since(event.time) < CONVERGENCE_MS);
    let severity = if is_changing {
        Severity::Info
    } else {
        Severity::Warning
    };
    let title = "Not all nodes are at the newest ring epoch";
    Finding::new(severity, Code::EpochsDiffer, title)
        .explain(
            "A node that is behind learns the newer epoch from gossip, or from the next \
             request that carries it. This usually takes seconds.",
        )
        .advise(
            "Wait. If it persists, gossip does not reach the nodes that are behind: see Members \
             (2).",
        )
}

fn unsupported_release(case: &Case) -> Option<Finding> {
    let unsupported = case.cluster.unsupported()?;
    let finding = Finding::warning(Code::ReleaseUnsupported, unsupported.reason());
    if has_current_node(case) {
        let groups = unsupported.members.iter();
        let older: Vec<&NodeId> = groups.flat_map(|(_, ids)| ids).collect();
        let advice = format!(
            "Stop {}, and then start with {}. The data is kept.",
            format::names(&older),
            release::CURRENT
        );
        let finding =
            finding.explain("The upgraded members refuse connections to and from an older node.");
        return Some(finding.advise(advice).about(older));
    }
    let finding = finding.explain(
        "This console refuses restarts, ring changes, merges and restores in this cluster. Use the console of the \
         cluster's own release for them.",
    );
    Some(finding.advise(format!(
        "{}.",
        format::capitalised(&release::upgrade_advice())
    )))
}

/// An upgrade that is prepared or was interrupted, and nodes with different programs.
fn builds(case: &Case) -> Option<Finding> {
    let build = |own: &StatusResponse| format!("{} ({})", own.node.version, own.node.commit);
    let mut builds: BTreeMap<_, Vec<&NodeId>> = BTreeMap::new();
    // a node that the cluster refuses has a finding of its own
    for (id, status) in case
        .answering()
        .filter(|(_, s)| s.node.join_refusal.is_none())
    {
        let in_order = (release::sort_key(&status.node.version), build(status));
        builds.entry(in_order).or_default().push(id);
    }
    let evidence = builds.iter();
    let evidence = evidence.map(|((_, build), ids)| format!("{build}: {}", format::names(ids)));
    // no restart reaches a node before it is in the ring
    let members = || case.answering().filter(|(id, _)| case.is_in_ring(id));
    let all = members().count();
    let left = members().filter(|(_, s)| awaits_restart(&s.node));
    let left: Vec<_> = left.collect();
    let mut outdated = left.clone();
    outdated.retain(|(_, s)| s.node.program_replaced);
    let finding = if !outdated.is_empty() {
        let nodes = names_of(&outdated);
        let is_old =
            |own: &StatusResponse| outdated.iter().any(|(_, old)| build(old) == build(own));
        let (run, does) = if outdated.len() == 1 {
            ("runs", "does")
        } else {
            ("run", "do")
        };
        let finding = if outdated.len() == all {
            let title = "A new binary is installed, but no node runs it yet";
            Finding::info(Code::UpgradeUnfinished, title)
        } else if members().all(|(_, own)| is_old(own) && !own.node.restart_missed) {
            let title =
                format!("A new binary is installed on {nodes}, which {does} not run it yet");
            Finding::info(Code::UpgradeUnfinished, title)
                .advise("Once all machines have it, restart the nodes:")
        } else {
            let title = format!("An upgrade is unfinished: {nodes} still {run} the old binary");
            Finding::new(
                case.severity_of_difference(),
                Code::UpgradeUnfinished,
                title,
            )
        };
        finding.evidence(evidence).explain(format!(
            "The binary of {} was replaced after the start. A restart runs the new one. \
             Nodes of both builds work together, so there is no hurry.",
            format::plural(outdated.len(), "node")
        ))
    } else if !left.is_empty() {
        return Some(unfinished_restart(case, &left));
    } else if builds.len() > 1 {
        let title = format!("{} builds of ringd are running", builds.len());
        let finding = Finding::info(Code::VersionsMixed, title)
            .explain(
                "They work together, as during an upgrade. Each node runs the binary on its own \
                 disk.",
            )
            .evidence(evidence);
        if case.answering().any(|(_, s)| s.node.container.is_some()) {
            let advice =
                "Give all containers the same image, one at a time (docs/operations/upgrade.md).";
            return Some(finding.advise(advice));
        }
        return Some(
            finding.advise("Install the same binary on all machines; then ask the doctor again."),
        );
    } else {
        return None;
    };
    Some(finding.step(case.run(Operation::RestartOutdated)))
}

/// `left` are the nodes that a rolling restart did not come to.
fn unfinished_restart(case: &Case, left: &[(&NodeId, &StatusResponse)]) -> Finding {
    let (severity, how) = if left.iter().any(|(_, own)| own.node.restart_cancelled) {
        (Severity::Info, "cancelled")
    } else {
        (Severity::Warning, "interrupted")
    };
    let title = format!("A rolling restart was {how} before {}", names_of(left));
    let nodes = left.iter().map(|(id, _)| (*id).clone()).collect();
    Finding::new(severity, Code::RestartUnfinished, title)
        .explain("These nodes have not restarted. This notice ends after an hour.")
        .advise("Restart the remaining nodes:")
        .step(case.run(Operation::RestartOutdated))
        .advise("Or dismiss this notice:")
        .step(case.run(Operation::DismissRestart(nodes)))
}

/// The first eight characters of a digest or cluster id.
fn short(id: &str) -> &str {
    if id.is_empty() {
        return "none";
    }
    crate::format::cluster_id(id)
}
