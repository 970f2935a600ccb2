//! Groups nodes by their clusters. A node that has not joined one yet never counts.

use std::collections::BTreeMap;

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
