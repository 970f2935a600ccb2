//! Finds out whether the endpoints belong to several clusters.

use std::time::Duration;

use futures_util::future::join_all;
use ringmaster_client::{Client, Error as ClientError};

use crate::{
    cluster::{duplicates, split::several_clusters},
    collect::Collector,
};

/// A slower endpoint is left out of [`of_endpoints`].
pub const TIMEOUT: Duration = Duration::from_secs(2);
/// The advice of a verb that refuses endpoints of several clusters.
pub const NAME_ONE: &str =
    "Name the nodes of one with --endpoint; `ringmaster doctor` proposes how to merge them";

/// Names the clusters of the endpoints, if there are several. Cheap enough to run beside a request for a key.
/// A `limit` shortens its wait for silent endpoints.
pub async fn of_endpoints(client: &Client, limit: Option<Duration>) -> Option<String> {
    let endpoints = client.endpoints();
    if endpoints.len() < 2 {
        return None;
    }
    let quick = client.with_timeout(TIMEOUT.min(limit.unwrap_or(TIMEOUT)));
    let statuses = join_all(endpoints.iter().map(|at| quick.node(at).status())).await;
    let nodes = statuses.iter().zip(endpoints).filter_map(|(status, at)| {
        Some((
            status.as_ref().ok()?.cluster.cluster_id.as_str(),
            at.clone(),
        ))
    });
    describe_endpoints(nodes).or_else(|| duplicates::describe(statuses.iter().flatten()))
}

/// Like [`of_endpoints`], for endpoints that are given with their cluster IDs.
pub fn describe_endpoints<'a>(
    nodes: impl IntoIterator<Item = (&'a str, String)>,
) -> Option<String> {
    let (count, list) = several_clusters(nodes, |id, at| format!("{at} to {id}"))?;
    Some(format!("the endpoints belong to {count} clusters: {list}"))
}

/// The cluster that the endpoints name, and the [foreign nodes](super::Snapshot::foreign_answers) among them.
pub async fn foreign_endpoints(client: &Client, timeout: Duration) -> (String, Vec<ClientError>) {
    if client.endpoints().len() < 2 {
        return Default::default();
    }
    let snapshot = Collector::new(&client.with_timeout(timeout))
        .endpoints()
        .await;
    let foreign = snapshot.foreign_answers();
    (snapshot.cluster_id, foreign)
}
