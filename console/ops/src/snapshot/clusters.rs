//! Finds out whether nodes belong to several clusters. A node that has not joined one yet never counts.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use ringmaster_client::Client;

/// A slower endpoint is left out of [`of_endpoints`].
pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);
/// The advice of a verb that refuses endpoints of several clusters.
pub const NAME_ONE: &str =
    "Name the nodes of one with --endpoint; `ringmaster doctor` proposes how to merge them";

/// Groups nodes, each given with its cluster ID, and keeps their order.
pub fn by_cluster<'a, T>(
    nodes: impl IntoIterator<Item = (&'a str, T)>,
) -> BTreeMap<&'a str, Vec<T>> {
    let mut clusters: BTreeMap<&str, Vec<T>> = BTreeMap::new();
    for (cluster, node) in nodes.into_iter().filter(|(id, _)| !id.is_empty()) {
        clusters.entry(cluster).or_default().push(node);
    }
    clusters
}

/// The number of clusters and a list of them, if there are several. `describe` gets a cluster's ID and its nodes.
pub(crate) fn several_clusters<'a>(
    nodes: impl IntoIterator<Item = (&'a str, String)>,
    describe: fn(&str, &str) -> String,
) -> Option<(usize, String)> {
    let clusters = by_cluster(nodes).into_iter();
    let parts = clusters.map(|(id, nodes)| describe(id, &nodes.join(", ")));
    let parts: Vec<String> = parts.collect();
    (parts.len() > 1).then(|| (parts.len(), parts.join("; ")))
}

/// Names the clusters of the endpoints, if there are several. Cheap enough to run beside a request for a key.
pub async fn of_endpoints(client: &Client) -> Option<String> {
    let endpoints = client.endpoints();
    if endpoints.len() < 2 {
        return None;
    }
    let quick = client.with_timeout(TIMEOUT);
    let statuses = join_all(endpoints.iter().map(|at| quick.node(at).status())).await;
    let nodes = statuses.iter().zip(endpoints).filter_map(|(status, at)| {
        Some((
            status.as_ref().ok()?.cluster.cluster_id.as_str(),
            at.clone(),
        ))
    });
    describe_endpoints(nodes)
}

/// Like [`of_endpoints`], for endpoints that are given with their cluster IDs.
pub(crate) fn describe_endpoints<'a>(
    nodes: impl IntoIterator<Item = (&'a str, String)>,
) -> Option<String> {
    let (count, list) = several_clusters(nodes, |id, at| format!("{at} to {id}"))?;
    Some(format!("the endpoints belong to {count} clusters: {list}"))
}
