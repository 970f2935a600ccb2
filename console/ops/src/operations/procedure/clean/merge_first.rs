//! The plan of a clean restart that begins with a merge. The restart itself is planned when there is one cluster.

use ringmaster_shared::id::NodeId;

use super::{effects_on_clients, replacement, waiting_for_seeds};
use crate::{
    cluster::{Cluster, split::Sides},
    doctor::needs::{Need, OperationKind, Request},
    format,
    operations::{
        merge,
        procedure::Refusal,
        progress::{CleanOptions, Job, Preview},
    },
};

pub fn preview(
    cluster: &Cluster,
    sides: &Sides,
    options: &CleanOptions,
) -> Result<Preview, Refusal> {
    if !options.without.is_empty() {
        return Err(needs_all(&format::names(&options.without)));
    }
    check(cluster, sides)?;
    let all = cluster.answers_of_all_clusters(cluster.picture_ms());
    let names = |side: &[String]| {
        let nodes = all.iter().filter(|(at, _)| side.contains(at));
        let ids: Vec<&NodeId> = nodes.map(|(_, own)| &own.node.id).collect();
        format::names(&ids)
    };
    let (losing, into) = (names(&sides.losing), names(&sides.into));
    let statuses: Vec<_> = all.iter().map(|(_, own)| *own).collect();
    let mut effects = vec![format!(
        "split brain: merges {losing} into the cluster of {into} first; this cannot be undone"
    )];
    effects.extend(merge::EFFECTS.map(str::to_owned));
    effects.extend(effects_on_clients(
        replacement(&statuses, options).as_deref(),
    ));
    effects.extend(waiting_for_seeds(cluster));
    let mut nodes: Vec<NodeId> = statuses.iter().map(|own| own.node.id.clone()).collect();
    nodes.sort();
    Ok(Preview {
        job: Job::Clean(options.clone()),
        nodes,
        steps: vec![
            format!(
                "merge {losing}, and any other members of those clusters: each pushes its data, and joins"
            ),
            "wait for the end of the ring change".to_owned(),
            "put all in standby, clear their gossip state, start them together, verify".to_owned(),
        ],
        effects,
        is_safe: false,
        blocked: Vec::new(),
    })
}

/// The needs of the merge, and those of the restart that the merge does not meet. The runner waits for passing ones.
fn check(cluster: &Cluster, sides: &Sides) -> Result<(), Refusal> {
    let members = cluster
        .ring_members()
        .filter(|id| !cluster.is_displaced(id));
    let restart = Request::new(OperationKind::CleanRestart, members.cloned());
    let merge = Request::merge(sides.clone());
    let mut all = restart.unmet(cluster).chain(merge.unmet(cluster));
    match all.find(|unmet| {
        !unmet.is_passing && !matches!(unmet.need, Need::OneCluster | Need::OthersAreDown)
    }) {
        Some(unmet) if unmet.need == Need::Answers => Err(needs_all(&format::names(&unmet.nodes))),
        Some(unmet) => Err(Refusal(unmet.refusal(cluster))),
        None => Ok(()),
    }
}

pub fn needs_all(missing: &str) -> Refusal {
    Refusal(format!(
        "a merge before a clean restart needs every member of every cluster: start {missing} first. \
         `ringmaster doctor` has the command that merges the other nodes"
    ))
}
