//! Checks that all endpoints belong to one cluster. A request for a key goes to one of them, and after a split brain
//! they have different keys.

use std::{collections::BTreeMap, time::Duration};

use anyhow::bail;
use futures_util::future::join_all;
use ringmaster_client::Client;
use tokio::{task::JoinHandle, time::timeout};

use super::diagnosis::ANSWER_TIME;
use crate::output::report;

/// How long a finished request waits for the check.
const GRACE: Duration = Duration::from_millis(50);

/// An error if the endpoints that answer belong to several clusters.
pub async fn ensure(client: &Client) -> anyhow::Result<()> {
    let Some(clusters) = several(client).await else {
        return Ok(());
    };
    bail!(
        "{clusters}. Name the nodes of one with --endpoint; `ringmaster doctor` proposes how to merge them"
    )
}

/// Begins the check beside a request that does not need it.
pub fn check(client: &Client) -> JoinHandle<Option<String>> {
    let client = client.clone();
    tokio::spawn(async move { several(&client).await })
}

pub async fn warn(check: JoinHandle<Option<String>>) {
    let ended = timeout(GRACE, check).await;
    if let Ok(Ok(Some(clusters))) = ended {
        report!("warning: {clusters}, and only one of them was asked; see `ringmaster doctor`");
    }
}

/// Names the clusters, if there are several.
async fn several(client: &Client) -> Option<String> {
    let endpoints = client.endpoints();
    if endpoints.len() < 2 {
        return None;
    }
    let quick = client.with_timeout(ANSWER_TIME);
    let asked = endpoints
        .iter()
        .map(async |at| Some((quick.node(at).status().await.ok()?, at.as_str())));
    let mut clusters: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (status, at) in join_all(asked).await.into_iter().flatten() {
        let id = status.cluster.cluster_id;
        // a node that has yet to join has none
        if !id.is_empty() {
            clusters.entry(id).or_default().push(at);
        }
    }
    let named = clusters
        .iter()
        .map(|(id, at)| format!("{} to {id}", at.join(", ")));
    let named: Vec<String> = named.collect();
    (named.len() > 1).then(|| {
        format!(
            "the endpoints belong to {} clusters: {}",
            named.len(),
            named.join("; ")
        )
    })
}
