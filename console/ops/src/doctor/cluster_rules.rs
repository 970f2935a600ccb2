//! The cluster as a whole: split brain, membership views, ring epochs, versions.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use ringmaster_shared::{
    api::{health::StatusResponse, membership::Disagreement},
    event::{Event, EventCode, Severity},
    id::NodeId,
    member::Lifecycle,
};

use super::{Case, Finding, code::Code, node_rules::recent};
use crate::{cluster::restart::awaits_restart, format};

/// Nodes of the remaining cluster in the command that merges another one into it.
const SEEDS_NAMED: usize = 3;
/// Disagreements listed as evidence.
const DISAGREEMENTS_MAX: usize = 4;

pub(super) fn check(case: &Case, found: &mut Vec<Finding>) {
    split_brain(case, found);
    inconsistent_views(case, found);
    epochs(case, found);
    builds(case, found);
}

fn statuses<'a>(case: &Case<'a>) -> Vec<(&'a NodeId, &'a StatusResponse)> {
    case.answering()
        .filter_map(|(id, node)| Some((id, &node.status.as_ref()?.value)))
        .collect()
}

/// Problem 1 of the guide.
fn split_brain(case: &Case, found: &mut Vec<Finding>) {
    let all = statuses(case);
    let mut clusters: BTreeMap<&str, Vec<&NodeId>> = BTreeMap::new();
    for (id, status) in &all {
        if !status.cluster.cluster_id.is_empty() {
            let of = clusters.entry(&status.cluster.cluster_id).or_default();
            of.push(*id);
        }
    }
    let alone: Vec<&NodeId> = all
        .iter()
        .filter(|(_, s)| s.replication.alive_nodes <= 1 && s.node.lifecycle == Lifecycle::Serving)
        .map(|(id, _)| *id)
        .collect();
    // the smaller clusters first, because some readers show only a part
    let mut by_cluster = all.clone();
    by_cluster.sort_by_key(|(_, s)| clusters.get(&*s.cluster.cluster_id).map_or(0, Vec::len));
    let evidence: Vec<String> = by_cluster
        .iter()
        .map(|(id, s)| {
            format!(
                "{id} at {}: alive_members {}, cluster {}",
                s.node.address, s.replication.alive_nodes, s.cluster.cluster_id
            )
        })
        .collect();
    if clusters.len() > 1 {
        found.push(foreign_clusters(case, &clusters, evidence));
    } else if alone.len() > 1 && case.cuts.is_empty() {
        // while some node serves, a clean restart would end that
        let serves = all.iter().any(|(_, s)| s.replication.quorum_available);
        found.push(Finding {
            code: Code::SplitBrain,
            severity: Severity::Error,
            title: format!("Split brain: {} each see only themselves", format::names(&alone)),
            explanation: "They belong to one cluster and answer this console, but not each other. \
                          Without a quorum, reads and writes are refused, so no data diverges. If \
                          their ports reach each other (UDP and TCP), a clean restart reunites them."
                .to_owned(),
            evidence,
            fix: if serves {
                vec!["Check that UDP and TCP pass between their ports, in both directions.".to_owned()]
            } else {
                vec!["$ ringmaster restart --clean".to_owned()]
            },
            since: None,
        });
    } else {
        other_cluster(case, found);
    }
}

/// A node that refuses messages of another cluster, of which this console knows no member.
fn other_cluster(case: &Case, found: &mut Vec<Finding>) {
    let is_member = |source: &str| {
        let id = source.split(' ').next().unwrap_or(source);
        let mut nodes = case.cluster.nodes.iter();
        nodes.any(|(node, known)| node.as_str() == id || known.address == source)
    };
    let has_joined_since = |source: &str, met: Timestamp| {
        let id = source.split(' ').next();
        let mut events = case.cluster.events.iter();
        events.any(|event| {
            event.code == EventCode::MemberJoined
                && event.time > met
                && event.subject.as_ref().map(NodeId::as_str) == id
        })
    };
    // a node that has merged into this cluster since is a member, or was one until it left
    let met = recent(case, EventCode::ForeignMessages).into_iter();
    let met: Vec<&Event> = met
        .filter(|event| {
            let source = event.details["source"].as_str();
            !source.is_some_and(|source| is_member(source) || has_joined_since(source, event.time))
        })
        .collect();
    if met.is_empty() {
        return;
    }
    let mut fix = vec![
        "Correct the seeds. If both should be one cluster, ask a node of each, and follow the advice."
            .to_owned(),
    ];
    let source = met
        .iter()
        .find_map(|event| event.details["source"].as_str());
    let theirs = source.and_then(|source| source.split(' ').next_back());
    let ours = case.cluster.nodes.get(&met[0].reporter);
    if let (Some(theirs), Some(ours)) = (theirs.filter(|at| at.contains(':')), ours) {
        let both = format!("{},{theirs}", ours.address);
        fix.push(format!("$ ringmaster doctor --endpoint {both}"));
    }
    let reporters: Vec<&NodeId> = met.iter().map(|event| &event.reporter).collect();
    found.push(Finding {
        code: Code::OtherCluster,
        severity: Severity::Warning,
        title: format!("{} met nodes of another cluster", format::names(&reporters)),
        explanation:
            "Their messages are refused. Either a seed or an address is wrong, or the cluster \
                      has split in two. Then a key may have different values in each."
                .to_owned(),
        evidence: met.iter().map(|event| event.message.clone()).collect(),
        fix,
        since: met.iter().map(|event| event.time).min(),
    });
}

fn foreign_clusters(
    case: &Case,
    clusters: &BTreeMap<&str, Vec<&NodeId>>,
    evidence: Vec<String>,
) -> Finding {
    // as its own nodes count: this console may know only some of them
    let size = |nodes: &[&NodeId]| {
        let statuses = nodes.iter().filter_map(|id| case.answer_of(id));
        statuses.map(|status| status.replication.total_nodes).max()
    };
    let largest = clusters
        .iter()
        .max_by_key(|(id, nodes)| (size(nodes), *id))
        .map(|(id, _)| *id);
    let addresses = |nodes: &[&NodeId]| -> String {
        let known = nodes.iter().filter_map(|id| case.cluster.nodes.get(*id));
        let known: Vec<&str> = known.map(|n| n.address.as_str()).collect();
        known.join(",")
    };
    let into = largest.and_then(|id| clusters.get(id));
    let into = into.map_or(String::new(), |nodes| {
        addresses(&nodes[..nodes.len().min(SEEDS_NAMED)])
    });
    let mut fix = vec![
        "Decide which cluster stays (here the one with more nodes). The nodes of the other push \
         their data into it and join it. A key written in both keeps both values as siblings. Name \
         all nodes that have to move; without --yes only the plan is shown:"
            .to_owned(),
    ];
    for (cluster, nodes) in clusters {
        if Some(*cluster) != largest {
            fix.push(format!(
                "$ ringmaster adopt --endpoints {} --into {into}",
                addresses(nodes)
            ));
        }
    }
    Finding {
        code: Code::SplitBrain,
        severity: Severity::Error,
        title: format!(
            "Split brain: the nodes belong to {} clusters",
            clusters.len()
        ),
        explanation: "A node that starts without a seed and with an empty data directory founds a \
                      cluster of its own. Clusters never merge by themselves, and a key may have \
                      different values in each."
            .to_owned(),
        evidence,
        fix,
        since: None,
    }
}

/// Problem 3 of the guide.
fn inconsistent_views(case: &Case, found: &mut Vec<Finding>) {
    let all: Vec<_> = statuses(case)
        .into_iter()
        // a joining node or one in standby has no view yet; other rules report it
        .filter(|(_, s)| {
            !s.cluster.cluster_id.is_empty()
                && matches!(s.node.lifecycle, Lifecycle::Serving | Lifecycle::Recovering)
        })
        .collect();
    let clusters: BTreeSet<&str> = all
        .iter()
        .map(|(_, s)| s.cluster.cluster_id.as_str())
        .collect();
    let digests: BTreeSet<&str> = all
        .iter()
        .map(|(_, s)| s.cluster.membership_digest.as_str())
        .collect();
    let counts: BTreeSet<usize> = all.iter().map(|(_, s)| s.replication.alive_nodes).collect();
    let disagreements = disagreements(case);
    let same = digests.len() <= 1 && counts.len() <= 1;
    // right after a change, views differ until gossip has converged
    let lasting = disagreements.iter().any(|d| lasts(case, d));
    if clusters.len() > 1 || (same && !lasting) || !case.cuts.is_empty() {
        return;
    }
    let unstable = all.iter().any(|(id, _)| case.is_unstable(id));
    if unstable || found.iter().any(|f| f.code == Code::SplitBrain) {
        return;
    }
    let last_change = case.last_change();
    let settled = lasting || last_change.is_none_or(|t| case.ms_since(t) > super::CONVERGENCE_MS);
    let sentences = disagreements
        .iter()
        .take(DISAGREEMENTS_MAX)
        .map(|d| format!("{}: {}", d.summary(), d.likely_cause()));
    let views = all.iter().map(|(id, s)| {
        format!(
            "{id}: alive_members {}, digest {}",
            s.replication.alive_nodes,
            short(&s.cluster.membership_digest)
        )
    });
    let evidence = sentences.chain(views).collect();
    let (code, severity, title, fix) = if settled {
        (
            Code::InconsistentViews,
            Severity::Warning,
            "The nodes disagree about the members",
            vec![
                "Members (2), w shows how each node sees the others. Check that UDP and TCP pass \
                 between the nodes that disagree."
                    .to_owned(),
                "If the views still differ after some minutes, a clean restart resolves it. It refuses \
                 all requests for some seconds, so choose the moment: Procedures (7)."
                    .to_owned(),
            ],
        )
    } else {
        (
            Code::ViewsConverging,
            Severity::Info,
            "The nodes' views differ after a recent change",
            vec!["Wait: gossip usually needs a few seconds, at most a minute.".to_owned()],
        )
    };
    found.push(Finding {
        code,
        severity,
        title: title.to_owned(),
        explanation:
            "Each node keeps its own list of members, and gossip makes the lists converge. If \
                      they differ for more than 30 seconds, some gossip messages are lost."
                .to_owned(),
        evidence,
        fix,
        since: last_change,
    });
}

/// Members that report different states of the same node; none if the reports are stale.
fn disagreements<'a>(case: &Case<'a>) -> &'a [Disagreement] {
    let observations = case.cluster.observations.as_ref();
    match observations.filter(|o| !o.is_stale(case.now_ms)) {
        Some(known) => &known.value.disagreements,
        None => &[],
    }
}

fn lasts(case: &Case, disagreement: &Disagreement) -> bool {
    let since = disagreement.since;
    since.is_some_and(|t| case.ms_since(t) > super::CONVERGENCE_MS)
}

fn epochs(case: &Case, found: &mut Vec<Finding>) {
    let Some(members) = &case.cluster.members else {
        return;
    };
    let stamps: Vec<_> = members
        .value
        .cluster_members
        .values()
        .filter(|m| m.status.is_reachable() && m.lifecycle == Lifecycle::Serving)
        .map(|m| (&m.node_id, m.ring_epoch, m.ring_digest.as_str()))
        .collect();
    let epochs: BTreeSet<_> = stamps.iter().map(|s| s.1).collect();
    let versions: BTreeSet<_> = stamps.iter().map(|s| (s.1, s.2)).collect();
    let evidence: Vec<String> = stamps
        .iter()
        .map(|(id, epoch, digest)| format!("{id}: epoch {epoch}, digest {}", short(digest)))
        .collect();
    let topology = case.cluster.topology.as_ref();
    let changed = case.newest(EventCode::RingChanged);
    let changing = topology.is_some_and(|t| t.transition.is_some())
        || changed.is_some_and(|at| case.ms_since(at) < super::CONVERGENCE_MS);
    if versions.len() > epochs.len() {
        found.push(Finding {
            code: Code::RingFork,
            severity: Severity::Error,
            title: "Two different rings have the same epoch".to_owned(),
            explanation: super::ring_rules::FORK.to_owned(),
            evidence,
            fix: super::ring_rules::fork_fix(),
            since: None,
        });
    } else if epochs.len() > 1 {
        found.push(Finding {
            code: Code::EpochsDiffer,
            severity: if changing {
                Severity::Info
            } else {
                Severity::Warning
            },
            title: "Not all nodes are at the newest ring epoch".to_owned(),
            explanation:
                "A node that is behind learns the newer epoch from gossip, or from the next \
                          request that carries it. This usually takes seconds."
                    .to_owned(),
            evidence,
            fix: vec![
                "Wait. If it stays, gossip does not reach the nodes that are behind: see Members (2)."
                    .to_owned(),
            ],
            since: None,
        });
    }
}

/// An upgrade that is prepared or was interrupted, and nodes with different programs.
fn builds(case: &Case, found: &mut Vec<Finding>) {
    let all = statuses(case);
    let mut builds: BTreeMap<String, Vec<&NodeId>> = BTreeMap::new();
    for (id, status) in &all {
        let node = &status.node;
        let build = format!("{} ({})", node.version, node.commit);
        builds.entry(build).or_default().push(id);
    }
    let evidence = builds.iter();
    let evidence = evidence.map(|(build, ids)| format!("{build}: {}", format::names(ids)));
    let evidence: Vec<String> = evidence.collect();
    let left = all.iter().filter(|(_, s)| awaits_restart(&s.node));
    let left: Vec<&NodeId> = left.map(|(id, _)| *id).collect();
    let outdated = all.iter().filter(|(_, s)| s.node.program_replaced);
    let outdated: Vec<&NodeId> = outdated.map(|(id, _)| *id).collect();
    if outdated.is_empty() && !left.is_empty() {
        let done = all.len() - left.len();
        found.push(Finding {
            code: Code::RestartUnfinished,
            severity: Severity::Warning,
            title: format!(
                "A rolling restart was interrupted: {done} of {} nodes restarted",
                all.len()
            ),
            explanation: "Every node serves. This notice ends an hour after the interruption."
                .to_owned(),
            evidence: vec![format!("not restarted: {}", format::names(&left))],
            fix: vec![
                "Restart the others, if the restart was for them too:".to_owned(),
                "$ ringmaster restart --rolling --outdated".to_owned(),
            ],
            since: None,
        });
    } else if !outdated.is_empty() {
        let has_begun = outdated.len() < all.len();
        let who = format::names(&outdated);
        found.push(Finding {
            code: Code::UpgradeUnfinished,
            severity: if has_begun {
                Severity::Warning
            } else {
                Severity::Info
            },
            title: if has_begun {
                let run = if outdated.len() == 1 { "runs" } else { "run" };
                format!("An upgrade is unfinished: {who} still {run} the old program")
            } else {
                "A new program is installed, and no node runs it yet".to_owned()
            },
            explanation: format!(
                "The program file of {} was replaced after the start. A restart runs the new one. \
                 Nodes of both builds work together, so there is no hurry.",
                format::plural(outdated.len(), "node")
            ),
            evidence,
            fix: vec!["$ ringmaster restart --rolling --outdated".to_owned()],
            since: None,
        });
    } else if builds.len() > 1 {
        found.push(Finding {
            code: Code::VersionsMixed,
            severity: Severity::Info,
            title: format!("{} builds of ringd are running", builds.len()),
            explanation: "They work together, as during an upgrade. Each node runs the program on its own disk."
                .to_owned(),
            evidence,
            fix: vec![
                "Install the same program on all machines; then continue the upgrade:".to_owned(),
                "$ ringmaster restart --rolling --outdated".to_owned(),
            ],
            since: None,
        });
    }
}

/// The first eight characters of a digest or cluster id.
fn short(id: &str) -> &str {
    if id.is_empty() {
        return "none";
    }
    id.get(..8).unwrap_or(id)
}
