//! Merges one node: sends the order, and waits until the node serves in the other cluster.

use std::time::Duration;

use ringmaster_client::{
    Client, Error as ClientError, Outcome,
    admin::{Order, PATIENT_TIMEOUT},
};
use ringmaster_shared::{
    api::{
        admin::{AdoptOrder, OrderResponse, StartOrder},
        health::{StatusResponse, WaitingCause},
    },
    id::Generation,
    member::Lifecycle,
};
use tokio::time::{Instant, sleep};

use super::Step;
use crate::{
    cluster::{Target, messages::with_restart_command, split::has_records, state::describe_state},
    format::with_node_id,
};

const POLL: Duration = Duration::from_millis(200);
/// A node answers in every stage of its merge, so one that is silent for so long has stopped.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// For a seed to admit a node that had no cluster. Its earlier process may have to be marked dead first.
const ADMITTED_WITHIN: Duration = Duration::from_secs(30);

/// The same for all nodes of a merge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MergeOrder {
    /// Nodes of the cluster that remains.
    pub into: Vec<String>,
    pub reason: Option<String>,
    /// For each node.
    pub timeout: Duration,
}

/// A report while a node merges.
pub enum Note {
    /// It is next, after so many others.
    Begins(usize),
    /// The node's answer to the order.
    Answered(String),
    /// What it waits for; repeated at each poll.
    Waits(String),
    Merged(String),
}

/// Why a node did not merge.
pub struct Failure(pub String, pub Cause);

pub enum Cause {
    /// A request failed, and had no effect.
    Request(ClientError),
    /// Another node answers at the address; it got no order.
    OtherNode,
    /// A node has, or may have, the order.
    Incomplete,
}

/// Returns when the node serves in the other cluster.
pub(super) async fn merge_one(
    client: &Client,
    into_cluster: &str,
    order: &MergeOrder,
    step: &Step,
    mut note: impl FnMut(Note),
) -> Result<String, Failure> {
    let began = Instant::now();
    let before = current_generation(client, step, into_cluster).await?;
    let mut admitted_by = None;
    let answer = match send(client, order, step).await {
        Ok(answer) => answer.message,
        Err(Failure(_, Cause::Request(_))) if takes_seeds(client, order, step).await => {
            admitted_by = Some(Instant::now() + ADMITTED_WITHIN);
            "has no data, so it only joins".to_owned()
        }
        Err(Failure(_, Cause::Request(_))) if has_entered(client, step, into_cluster).await => {
            "has merged automatically since the plan".to_owned()
        }
        Err(failure) => return Err(failure),
    };
    note(Note::Answered(with_node_id(&step.node_id, &answer)));
    let (deadline, mut answered) = (began + order.timeout, Instant::now());
    loop {
        let status = client.node(&step.endpoint).status().await;
        let why = match merge_state(&status, into_cluster, step, before) {
            MergeState::Merged => {
                return Ok(format!(
                    "is a member of cluster {into_cluster}, after {:.1} s",
                    began.elapsed().as_secs_f64()
                ));
            }
            MergeState::Declined => return Err(Failure(declined(step), Cause::Incomplete)),
            MergeState::Waiting(why) => why,
        };
        if let Ok(own) = &status {
            answered = Instant::now();
            if own.cluster.cluster_id.is_empty() && admitted_by.is_some_and(|by| answered >= by) {
                let text = format!(
                    "it keeps trying its new seeds: {why}; `ringmaster doctor` has the next steps"
                );
                return Err(Failure(text, Cause::Incomplete));
            }
        }
        if Instant::now() >= deadline.min(answered + SILENCE_MAX) {
            let waited = began.elapsed().min(order.timeout).as_secs();
            let next = what_next(&status, step);
            let text = format!("timed out after {waited} s: {why}; {next}");
            return Err(Failure(text, Cause::Incomplete));
        }
        note(Note::Waits(why));
        sleep(POLL).await;
    }
}

/// The generation of the process that will get the order. Read right before the order: a node that
/// restarted since the plan was made must not look like one that declined it.
async fn current_generation(
    client: &Client,
    step: &Step,
    into: &str,
) -> Result<Generation, Failure> {
    let status = client.node(&step.endpoint).status().await;
    let status = status.map_err(|e| Failure(e.to_string(), Cause::Request(e)))?;
    // a node without data may have merged automatically since the plan
    let has_merged = status.cluster.cluster_id == into;
    let cluster = if has_merged { into } else { &step.cluster_id };
    let planned = Target::new(step.node_id.clone(), cluster, step.endpoint.clone()).check(&status);
    planned.map_err(|error| Failure(format!("{error}; no order was sent"), Cause::OtherNode))?;
    Ok(status.node.generation)
}

/// A node that waits for its first seed refuses a merge, but joins if it gets the remaining cluster as seeds.
async fn takes_seeds(client: &Client, order: &MergeOrder, step: &Step) -> bool {
    let start = Order::Start(StartOrder {
        seeds: Some(order.into.clone()),
        ..StartOrder::default()
    });
    let node = client.node(&step.endpoint);
    // a join would set its keys aside instead of merging them
    let waits = |own: StatusResponse| {
        own.node.waiting_cause == Some(WaitingCause::Seed)
            && own.cluster.cluster_id.is_empty()
            && !has_records(&own)
    };
    node.status().await.is_ok_and(waits) && node.order(&start).await.is_ok()
}

/// Whether the node has entered the remaining cluster since the plan. A node without data merges automatically.
async fn has_entered(client: &Client, step: &Step, into: &str) -> bool {
    let status = client.node(&step.endpoint).status().await;
    step.cluster_id != into
        && status.is_ok_and(|own| own.node.id == step.node_id && own.cluster.cluster_id == into)
}

async fn send(client: &Client, order: &MergeOrder, step: &Step) -> Result<OrderResponse, Failure> {
    let reason = order.reason.as_deref().unwrap_or("split brain");
    let body = AdoptOrder {
        seeds: order.into.clone(),
        reason: Some(reason.to_owned()),
        check_only: false,
        peers: Vec::new(),
    };
    let patient = client.with_timeout(PATIENT_TIMEOUT);
    let answer = patient
        .node(&step.endpoint)
        .order(&Order::Adopt(body))
        .await;
    answer.map_err(|error: ClientError| {
        let why = with_restart_command(error.to_string());
        match error.outcome() {
            Outcome::NotStored => Failure(why, Cause::Request(error)),
            Outcome::Stored | Outcome::Unknown => Failure(why, Cause::Incomplete),
        }
    })
}

/// The progress of a node that got the order.
#[derive(Debug, Clone, PartialEq, Eq)]
enum MergeState {
    /// It is a member of the remaining cluster. One that still recovers may need data of those that follow,
    /// and a candidate waits for an operator.
    Merged,
    /// Why it is not done yet.
    Waiting(String),
    /// It restarted and serves in its old cluster. It will not merge any more, because it contacts the
    /// seeds before it serves.
    Declined,
}

/// `before`: the generation of the process that accepted the order.
fn merge_state(
    status: &Result<StatusResponse, ClientError>,
    into: &str,
    step: &Step,
    before: Generation,
) -> MergeState {
    let status = match status {
        Ok(status) => status,
        Err(error) => {
            return MergeState::Waiting(format!(
                "{} is restarting ({})",
                step.node_id,
                error.why()
            ));
        }
    };
    if status.node.id != step.node_id {
        return MergeState::Waiting(format!("{} answers at its address", status.node.id));
    }
    let waiting_for = status.node.waiting_for.as_deref().unwrap_or_default();
    let cluster = &status.cluster.cluster_id;
    match status.node.lifecycle {
        Lifecycle::Serving | Lifecycle::Recovering | Lifecycle::Candidate if cluster == into => {
            MergeState::Merged
        }
        Lifecycle::Serving | Lifecycle::Recovering
            if *cluster == step.cluster_id && status.node.generation > before =>
        {
            MergeState::Declined
        }
        _ => MergeState::Waiting(match waiting_for.strip_prefix("pushing: ") {
            Some(records) => format!("{} copies {records}", step.node_id),
            None => format!("{} is {}", step.node_id, describe_state(status)),
        }),
    }
}

fn declined(step: &Step) -> String {
    format!(
        "it did not merge, and stays in cluster {} with all its data; its log has the reason \
         (`SEED_REFUSED`; without such a line, it stopped before it had saved the order). Merge it \
         again when it can reach the other cluster",
        step.cluster_id
    )
}

/// What happens to a node after the timeout. Only a node that has left its cluster is certain to
/// continue.
fn what_next(status: &Result<StatusResponse, ClientError>, step: &Step) -> String {
    let endpoint = &step.endpoint;
    match status {
        Ok(status) if status.node.id != step.node_id => {
            format!("find out where {} runs now", step.node_id)
        }
        Ok(status) if status.cluster.cluster_id != step.cluster_id => {
            "it continues automatically".to_owned()
        }
        Ok(_) => format!(
            "it has not left its cluster yet; check \
             `ringmaster status --endpoint {endpoint}` and its log"
        ),
        Err(_) => "check its log, and start it if it is down: it then continues to merge, or logs \
                   `SEED_REFUSED` if it stays in its cluster"
            .to_owned(),
    }
}

#[cfg(test)]
mod tests;
