//! Several processes that serve as one node: a split brain with one cluster ID.

use std::collections::{BTreeMap, BTreeSet};

use ringmaster_shared::{api::health::StatusResponse, id::NodeId};

use super::sees_only_itself;

/// One line for each node of which these statuses come from several addresses.
pub fn lines<'a>(statuses: impl IntoIterator<Item = &'a StatusResponse>) -> Vec<String> {
    let mut addresses: BTreeMap<(&NodeId, &str), BTreeSet<&str>> = BTreeMap::new();
    for StatusResponse { node, cluster, .. } in
        statuses.into_iter().filter(|s| !sees_only_itself(s))
    {
        addresses
            .entry((&node.id, &cluster.cluster_id))
            .or_default()
            .insert(&node.address);
    }
    let several = addresses.into_iter().filter(|(_, at)| at.len() > 1);
    several.map(|((id, _), at)| line(id, at)).collect()
}

pub fn line(id: &NodeId, addresses: BTreeSet<&str>) -> String {
    format!(
        "{id} runs at {}",
        Vec::from_iter(addresses).join(" and at ")
    )
}

/// Why a command cannot take these nodes for one cluster, if some run twice.
pub fn describe<'a>(statuses: impl IntoIterator<Item = &'a StatusResponse>) -> Option<String> {
    let first = lines(statuses).into_iter().next()?;
    Some(format!(
        "the endpoints belong to copies of one cluster: {first}"
    ))
}

/// [`describe`], with what to do.
pub fn refusal<'a>(statuses: impl IntoIterator<Item = &'a StatusResponse>) -> Option<String> {
    Some(describe(statuses)? + "; `ringmaster doctor` has the remedy")
}
