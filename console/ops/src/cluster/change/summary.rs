//! What a verb can do to the ring at this moment, in a few words. The node's plan has the last word.

use ringmaster_shared::{api::ring::Change, id::NodeId};

use super::{ChangeVerb, choices, list, members, nothing_for};
use crate::{
    cluster::{Cluster, replicas::tolerated},
    format,
};

/// The nodes that the verb can apply to, or why it cannot.
pub fn summary(verb: ChangeVerb, cluster: &Cluster) -> String {
    let choices = choices(verb, cluster);
    let Some((first, others)) = choices.split_first() else {
        return nothing_for(verb, cluster);
    };
    if let Some(why) = obstacle(verb, cluster) {
        return format!("not now: {why}");
    }
    let first = match first {
        Change::Join { nodes } => format!("{} can join", list(nodes)),
        Change::Remove { node } => format!("{node} can be removed"),
        Change::Replace { dead, with } => format!("{dead} can be replaced by {with}"),
        Change::Leave { .. } => {
            let (alive, all) = (choices.len(), members(cluster, |_| true).len());
            let are = if alive == 1 { "is" } else { "are" };
            return if alive == all {
                format!("one of {all} members")
            } else {
                format!("{alive} of {all} members {are} alive")
            };
        }
        Change::Rebalance {} => "spread partitions evenly over the members".to_owned(),
        Change::Replicas { count } => {
            let now = cluster.replication().map_or(0, |now| now.replicas);
            let then = members(cluster, |_| true).len().min((*count).into());
            return format!(
                "each key has {now}; with {then}, {} may fail",
                tolerated(then)
            );
        }
        Change::Cancel {} => "a change is in progress".to_owned(),
    };
    match others.len() {
        0 => first,
        n => format!("{first}, or {}", format::plural(n, "other")),
    }
}

/// A majority of the voters commits a change, and a quorum of each partition provides the data to copy.
fn obstacle(verb: ChangeVerb, cluster: &Cluster) -> Option<String> {
    let ring = cluster.topology.as_ref()?;
    let answers = |id: &&NodeId| {
        let member = cluster.member(id);
        member.is_some_and(|m| m.status.is_reachable() && m.lifecycle.replicates())
    };
    let (voters, needed) = (ring.voters(), ring.voter_majority());
    if voters.iter().filter(answers).count() < needed {
        let voters = format::plural(voters.len(), "voter");
        return Some(format!("a ring change needs {needed} of {voters}"));
    }
    if verb == ChangeVerb::Replicas
        && let Some(id) = cluster.ring_members().find(|id| !answers(id))
    {
        return Some(format!("{id} does not serve"));
    }
    let lost = cluster.partition_counts()?.unavailable;
    let partitions = format::plural(lost.into(), "partition");
    (lost > 0 && verb != ChangeVerb::Cancel).then(|| format!("no quorum for {partitions}"))
}
