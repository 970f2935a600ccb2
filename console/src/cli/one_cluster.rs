//! Checks that all endpoints belong to one cluster. A request for a key goes to one of them, and after a split brain
//! they have different keys.

use std::time::Duration;

use anyhow::bail;
use ringmaster_client::Client;
use ringmaster_ops::collect::snapshot::clusters;

use crate::output::report;

/// For an endpoint to show its cluster.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Drops the endpoints at which a foreign node answers in place of a member. It would apply a change to its own cluster.
pub async fn without_foreign_nodes(client: &Client) -> Client {
    let mut endpoints = client.endpoints().to_vec();
    for error in clusters::foreign_endpoints(client, ANSWER_TIMEOUT).await.1 {
        report!("warning: {error}; skipping that endpoint");
        endpoints.retain(|at| at != error.endpoint());
    }
    client.with_endpoints(&endpoints)
}

/// An error if the endpoints that answer belong to several clusters.
pub async fn ensure(client: &Client, limit: Option<Duration>) -> anyhow::Result<()> {
    let Some(clusters) = clusters::of_endpoints(client, limit).await else {
        return Ok(());
    };
    bail!("{clusters}. {}", clusters::NAME_ONE)
}
