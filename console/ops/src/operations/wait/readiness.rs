//! Decides from a snapshot whether a cluster is ready. Pure.
//!
//! A member counts as serving only if it answered in this round, and a quorum counts only if every
//! serving node can reach it. A stale membership list or the view of a single node is not enough.

use std::collections::{BTreeMap, BTreeSet};

use ringmaster_client::Error as ClientError;
use ringmaster_shared::{
    api::ring::ClusterResponse,
    id::{Epoch, NodeId},
    member::{Lifecycle, MemberStatus},
    quorum::partition_counts,
    topology::Topology,
};
use serde::Serialize;

use crate::{
    cluster::{
        duplicates, reach::reached_by, restart::DrainCause, split::several_clusters,
        state::describe_state, target::members_of,
    },
    collect::{
        Snapshot,
        snapshot::{Answer, topology_of},
    },
    format::{names, plural},
};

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

pub fn readiness(snapshot: &Snapshot, goal: Goal) -> Readiness {
    let mut found = Readiness::default();
    let Ok(newest) = snapshot.newest() else {
        found.missing = snapshot.answers.iter().filter_map(failure).collect();
        return found;
    };
    let nodes = snapshot.all_views();
    let nodes = nodes.map(|(at, view)| (&*view.status.cluster.cluster_id, at.to_owned()));
    if let Some((count, list)) = several_clusters(nodes, |id, at| format!("{id} at {at}")) {
        found.missing = vec![format!(
            "the endpoints belong to {count} clusters ({list}); `ringmaster check` says how to merge them"
        )];
        return found;
    }
    if let Some(copies) = duplicates::refusal(snapshot.all_views().map(|(_, view)| &view.status)) {
        found.missing = vec![copies];
        return found;
    }
    // a member counts wherever it answers, because no order is sent to it
    let views = snapshot
        .views()
        .map(|(_, view)| (&view.status.node.id, view));
    let views: BTreeMap<&NodeId, &ClusterResponse> = views.collect();
    let Some(topology) = topology_of(newest) else {
        found.missing = views.values().map(|view| state(view)).collect();
        return found;
    };
    found
        .cluster_id
        .clone_from(&newest.status.cluster.cluster_id);
    found.epoch = topology.epoch;

    let mut serving: BTreeMap<&NodeId, &ClusterResponse> = BTreeMap::new();
    let (mut absent, mut drained) = (Vec::new(), BTreeSet::new());
    for member in members_of(&newest.ring, &newest.members) {
        found.members += 1;
        let Some((id, view)) = views.get_key_value(&member.id) else {
            let asked = snapshot.answer_at(&member.address);
            let why = asked.and_then(|a| a.view.as_ref().err());
            let why = why.map_or("another node answers there", ClientError::why);
            absent.push(format!("{} at {}: {why}", member.id, member.address));
            continue;
        };
        let is_current = view.ring.epoch == topology.epoch && !view.status.storage.read_only;
        if is_current && DrainCause::of(&view.status) == Some(DrainCause::Operator) {
            drained.insert(member.id.clone());
        }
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
        .extend(out_of_reach(&serving, &drained, &topology, wanted));
    if !found.missing.is_empty() {
        // they may be the cause; a missing member alone does not matter for this goal
        found.missing.append(&mut absent);
    }
    found
}

/// Serving nodes that cannot reach a quorum, or each other: clients use any of them as coordinator.
fn out_of_reach(
    serving: &BTreeMap<&NodeId, &ClusterResponse>,
    drained: &BTreeSet<NodeId>,
    topology: &Topology,
    wanted: usize,
) -> Vec<String> {
    let all: BTreeSet<NodeId> = serving.keys().map(|id| (*id).clone()).collect();
    let of = |(id, view): (&&NodeId, &&ClusterResponse)| {
        let alive = reached_by(&view.status, &view.members.available());
        let sees = &alive & &all;
        // a drained node still counts as a replica
        let counts = partition_counts(topology, &(&sees | &(&alive & drained)));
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
            Some(if all.is_subset(&view.members.available()) {
                format!("the requests of {id} do not reach {unseen}")
            } else {
                format!("{id} does not consider {unseen} alive yet")
            })
        } else {
            // `check` would fail on such a view
            let members = all
                .iter()
                .filter_map(|id| view.members.cluster_members.get_key_value(id));
            let joining = members.filter(|(_, member)| member.lifecycle == Lifecycle::Joining);
            let joining: Vec<&NodeId> = joining.map(|(id, _)| id).collect();
            (all.len() - joining.len() < wanted.min(all.len()))
                .then(|| format!("{id} does not see {} serve yet", names(&joining)))
        }
    };
    serving.iter().filter_map(of).collect()
}

fn failure(answer: &Answer) -> Option<String> {
    let why = answer.view.as_ref().err()?.why();
    Some(format!("{}: {why}", answer.address))
}

/// `node-3 is joining, waiting for its data`
fn state(view: &ClusterResponse) -> String {
    format!(
        "{} is {}",
        view.status.node.id,
        describe_state(&view.status)
    )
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

#[cfg(test)]
mod tests;
