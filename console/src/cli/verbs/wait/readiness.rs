//! Decides from the answers of the nodes whether a cluster is ready. Pure.
//!
//! A member counts as serving only if it answered in this round, and a quorum counts only if every
//! serving node can reach it. A stale membership list or the view of a single node is not enough.

use std::collections::{BTreeMap, BTreeSet};

use ringmaster_ops::{
    format::{names, plural},
    procedure::survey::{doing, members_of},
};
use ringmaster_shared::{
    api::ring::{ClusterResponse, topology_from_response},
    id::{ClusterId, Epoch, NodeId},
    member::{Lifecycle, MemberStatus},
    quorum::partition_counts,
    topology::Topology,
};
use serde::Serialize;

/// Reasons listed in a message; further ones are only counted.
const REASONS_MAX: usize = 4;

/// The condition to wait for. Each includes a quorum of every partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// Every known member serves.
    AllMembers,
    /// At least this many members serve.
    Members(usize),
    Quorum,
}

impl Goal {
    pub fn describe(self) -> String {
        match self {
            Self::AllMembers => "all known members".to_owned(),
            Self::Members(count) => plural(count, "member"),
            Self::Quorum => "a quorum of every partition".to_owned(),
        }
    }
}

/// The answer of one endpoint or member.
#[derive(Debug, Clone)]
pub struct Answer {
    pub endpoint: String,
    pub view: Result<ClusterResponse, String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Readiness {
    /// Empty while no node that answers has joined a cluster.
    pub cluster_id: String,
    pub epoch: Epoch,
    /// Members of the ring, and those of them that serve.
    pub members: usize,
    pub serving: usize,
    /// Why the cluster is not ready, one sentence each; empty if it is.
    pub missing: Vec<String>,
}

impl Readiness {
    pub fn is_ready(&self) -> bool {
        self.missing.is_empty()
    }

    /// The first reasons in one line.
    pub fn why(&self) -> String {
        let shown = &self.missing[..self.missing.len().min(REASONS_MAX)];
        let more = self.missing.len() - shown.len();
        let text = shown.join("; ");
        if more > 0 {
            format!("{text}; and {more} more")
        } else {
            text
        }
    }
}

pub fn readiness(answers: &[Answer], goal: Goal) -> Readiness {
    let mut found = Readiness::default();
    let views: BTreeMap<&NodeId, &ClusterResponse> = answers
        .iter()
        .filter_map(|a| a.view.as_ref().ok())
        .map(|view| (&view.status.node.id, view))
        .collect();
    if views.is_empty() {
        found.missing = answers.iter().filter_map(silence).collect();
        return found;
    }
    if let Some(why) = several_clusters(answers) {
        found.missing = vec![why];
        return found;
    }
    let newest = views.values().max_by_key(|view| view.ring.epoch);
    let topology = newest.and_then(|view| {
        let cluster = ClusterId::new(&view.status.cluster.cluster_id).ok()?;
        Some((view, topology_from_response(&view.ring, &cluster)?))
    });
    let Some((newest, topology)) = topology else {
        found.missing = views.values().map(|view| state(view)).collect();
        return found;
    };
    found
        .cluster_id
        .clone_from(&newest.status.cluster.cluster_id);
    found.epoch = topology.epoch;

    let mut serving: BTreeMap<&NodeId, &ClusterResponse> = BTreeMap::new();
    let mut absent = Vec::new();
    for member in members_of(newest) {
        found.members += 1;
        let Some((id, view)) = views.get_key_value(&member.id) else {
            let asked = answers.iter().find(|a| a.endpoint == member.address);
            let why = asked.and_then(|a| a.view.as_ref().err());
            let why = why.map_or("another node answers there", String::as_str);
            absent.push(format!("{} at {}: {why}", member.id, member.address));
            continue;
        };
        match obstacle(view, topology.epoch) {
            Some(why) => absent.push(why),
            None => drop(serving.insert(id, view)),
        }
    }
    found.serving = serving.len();

    let wanted = match goal {
        Goal::AllMembers => found.members,
        Goal::Members(count) => count,
        Goal::Quorum => 1,
    };
    if goal == Goal::AllMembers {
        found.missing.append(&mut absent);
        found.missing.extend(newcomers(&views, newest));
    } else if found.serving < wanted {
        let serving = found.serving;
        found
            .missing
            .push(format!("{serving} of {wanted} members serve"));
    }
    found
        .missing
        .extend(out_of_reach(&serving, &topology, wanted));
    if !found.missing.is_empty() {
        // they may be the cause; a missing member alone does not matter for this goal
        found.missing.append(&mut absent);
    }
    found
}

/// Serving nodes that cannot reach a quorum, or each other: clients use any of them as coordinator.
fn out_of_reach(
    serving: &BTreeMap<&NodeId, &ClusterResponse>,
    topology: &Topology,
    wanted: usize,
) -> Vec<String> {
    let all: BTreeSet<NodeId> = serving.keys().map(|id| (*id).clone()).collect();
    let of = |(id, view): (&&NodeId, &&ClusterResponse)| {
        let alive = view.members.available();
        let sees = &alive & &all;
        let counts = partition_counts(topology, &sees);
        let (without, total) = (counts.unavailable, counts.total);
        if without > 0 && partition_counts(topology, &alive).unavailable == 0 {
            // they have just died, or only this command does not reach them
            Some(format!(
                "{id} considers a quorum alive, but for {without} of {total} partitions no quorum answers here"
            ))
        } else if without > 0 {
            Some(format!(
                "{id} reaches no quorum for {without} of {total} partitions"
            ))
        } else if sees.len() < wanted.min(all.len()) {
            let unseen: Vec<&NodeId> = all.difference(&sees).collect();
            let unseen = names(&unseen);
            Some(format!("{id} does not consider {unseen} alive yet"))
        } else {
            None
        }
    };
    serving.iter().filter_map(of).collect()
}

fn silence(answer: &Answer) -> Option<String> {
    let why = answer.view.as_ref().err()?;
    Some(format!("{}: {why}", answer.endpoint))
}

/// `node-3 is joining, waiting for its data`
fn state(view: &ClusterResponse) -> String {
    format!("{} is {}", view.status.node.id, doing(&view.status))
}

/// Why a member cannot take reads and writes.
fn obstacle(view: &ClusterResponse, epoch: Epoch) -> Option<String> {
    let (id, storage) = (&view.status.node.id, &view.status.storage);
    if view.status.node.lifecycle != Lifecycle::Serving {
        Some(state(view))
    } else if view.ring.epoch != epoch {
        Some(format!("{id} is at epoch {}, not {epoch}", view.ring.epoch))
    } else if storage.read_only {
        let why = storage.read_only_reason.as_deref().unwrap_or("disk full");
        Some(format!("{id} is read-only: {why}"))
    } else {
        None
    }
}

/// Nodes that are joining the ring. Candidates do not count, because they wait for an operator.
fn newcomers(views: &BTreeMap<&NodeId, &ClusterResponse>, newest: &ClusterResponse) -> Vec<String> {
    let is_member = |id: &NodeId| newest.ring.nodes.iter().any(|node| node.id == *id);
    let is_new = |lifecycle| matches!(lifecycle, Lifecycle::Joining | Lifecycle::Recovering);
    let mut found: BTreeMap<&NodeId, String> = BTreeMap::new();
    for (id, member) in &newest.members.cluster_members {
        if member.status == MemberStatus::Alive && is_new(member.lifecycle) {
            found.insert(id, format!("{id} is {}", member.lifecycle.as_str()));
        }
    }
    for (id, view) in views {
        if is_new(view.status.node.lifecycle) {
            found.insert(id, state(view));
        }
    }
    found.retain(|id, _| !is_member(id));
    found.into_values().collect()
}

fn several_clusters(answers: &[Answer]) -> Option<String> {
    let mut clusters: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for answer in answers {
        if let Ok(view) = &answer.view
            && !view.status.cluster.cluster_id.is_empty()
        {
            let at = clusters.entry(&view.status.cluster.cluster_id).or_default();
            at.push(&answer.endpoint);
        }
    }
    if clusters.len() < 2 {
        return None;
    }
    let parts: Vec<String> = clusters
        .iter()
        .map(|(cluster, at)| format!("{cluster} at {}", at.join(", ")))
        .collect();
    Some(format!(
        "the endpoints belong to {} clusters ({}); `ringmaster check` says how to merge them",
        clusters.len(),
        parts.join("; ")
    ))
}

#[cfg(test)]
mod tests;
