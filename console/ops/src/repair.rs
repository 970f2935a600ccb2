//! Starts anti-entropy on every member. A member that fails does not keep the others from it.

use ringmaster_client::{Client, Error as ClientError, admin::Node};
use ringmaster_shared::id::NodeId;
use serde::Serialize;

use crate::snapshot::{ask_each, find_targets};

#[derive(Serialize)]
pub struct NodeResult {
    pub node_id: NodeId,
    endpoint: String,
    /// Whether a round started; false also if one was in progress.
    started: bool,
    /// Whether the node answered.
    pub ok: bool,
    pub message: String,
}

pub async fn start(client: &Client) -> Result<Vec<NodeResult>, ClientError> {
    let targets = find_targets(client).await?;
    let answers = ask_each(client, &targets, Node::repair).await;
    let results = answers.into_iter().zip(targets);
    let results = results.map(|((node_id, answer), target)| NodeResult {
        node_id,
        endpoint: target.address,
        started: answer.as_ref().is_ok_and(|answer| answer.started),
        ok: answer.is_ok(),
        message: answer.map_or_else(|why| why, |answer| answer.message),
    });
    Ok(results.collect())
}
