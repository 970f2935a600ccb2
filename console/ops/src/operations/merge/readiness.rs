//! Checks the needs of a merge before the first node leaves its cluster.

use std::time::Duration;

use futures_util::future::join_all;
use ringmaster_client::admin::{Order, PATIENT_TIMEOUT};
use ringmaster_shared::{
    api::admin::{ADOPT_PEERS_MAX, AdoptOrder},
    error::ErrorCode,
    member::Lifecycle,
};
use tokio::time::{Instant, sleep};

use super::{Clients, Losing, Participants, Plan, Sides};
use crate::{
    cluster::messages::with_restart_command,
    collect::{Collector, Probes},
    doctor::needs::{Need, Request, checks::has_changed_settings},
    operations::procedure::Refusal,
};

const POLL: Duration = Duration::from_millis(500);
/// For the remaining cluster to mark a member dead whose address a merging node has taken.
const PASSES_WITHIN: Duration = Duration::from_secs(30);
/// A script may have started the nodes of the remaining cluster a moment ago.
const QUORUM_WITHIN: Duration = Duration::from_secs(5);

/// Waits some seconds for needs that may end automatically; `waits` gets each reason.
pub async fn check(
    clients: &Clients,
    into: &[String],
    survey: &Participants,
    plan: &Plan,
    mut waits: impl FnMut(&str),
) -> Result<(), Refusal> {
    let losing = pending(survey, plan);
    let (remaining, began) = (
        Collector::new(&clients.into.with_endpoints(into)),
        Instant::now(),
    );
    let mut reported = None;
    // a cluster that has just answered and is silent now fails the first order, which changes nothing
    while !losing.is_empty()
        && let Ok(snapshot) = remaining.snapshot(Probes::None).await
    {
        let mut cluster = snapshot.cluster();
        let into = cluster
            .nodes
            .values()
            .map(|node| node.address.clone())
            .collect();
        for node in &losing {
            cluster.add_outsider(node.endpoint.clone(), &node.status);
        }
        let losing: Vec<String> = losing.iter().map(|node| node.endpoint.clone()).collect();
        Collector::new(&clients.losing)
            .test_restarts_of(&mut cluster, |at, _| losing.iter().any(|own| own == at))
            .await;
        let Some(unmet) = Request::merge(Sides { losing, into })
            .unmet(&cluster)
            .next()
        else {
            break;
        };
        let patience = match unmet.need {
            _ if unmet.is_passing => PASSES_WITHIN,
            Need::Quorum => QUORUM_WITHIN,
            _ => Duration::ZERO,
        };
        if began.elapsed() >= patience {
            return Err(Refusal(unmet.refusal(&cluster)));
        }
        if reported.replace(unmet.need) != Some(unmet.need) {
            waits(&unmet.why);
        }
        sleep(POLL).await;
    }
    let tests = losing
        .iter()
        .map(|node| test_paths(clients, node, into, &[]));
    join_all(tests).await.into_iter().collect()
}

/// A merge needs only paths to a quorum, but a clean restart after it needs those between all nodes.
pub async fn check_all_paths(
    clients: &Clients,
    into: &[String],
    survey: &Participants,
    plan: &Plan,
) -> Result<(), Refusal> {
    let losing = pending(survey, plan);
    let kept = survey
        .into
        .cluster_members
        .values()
        .filter(|member| member.status.is_reachable());
    // a node that has begun its merge answers no other, and one with changed settings may get another address
    let merging = losing.iter().map(|node| &node.status);
    let merging = merging
        .filter(|own| own.node.lifecycle == Lifecycle::Serving && !has_changed_settings(own));
    let peers = kept
        .map(|member| &member.address)
        .chain(merging.map(|own| &own.node.address));
    let peers: Vec<String> = peers.take(ADOPT_PEERS_MAX).cloned().collect();
    let tests = losing
        .iter()
        .map(|node| test_paths(clients, node, into, &peers));
    join_all(tests).await.into_iter().collect()
}

fn pending<'a>(survey: &'a Participants, plan: &Plan) -> Vec<&'a Losing> {
    let is_pending = |node: &&Losing| {
        let mut steps = plan.steps.iter();
        steps.any(|step| step.is_pending() && step.endpoint == node.endpoint)
    };
    survey.losing.iter().filter(is_pending).collect()
}

async fn test_paths(
    clients: &Clients,
    node: &Losing,
    into: &[String],
    peers: &[String],
) -> Result<(), Refusal> {
    let test = Order::Adopt(AdoptOrder {
        seeds: into.to_vec(),
        reason: None,
        check_only: true,
        peers: peers.to_vec(),
    });
    let patient = clients.losing.with_timeout(PATIENT_TIMEOUT);
    match patient.node(&node.endpoint).order(&test).await {
        Err(error) if error.is(ErrorCode::Conflict) => {
            let why = with_restart_command(error.to_string());
            Err(Refusal(format!("{}: {why}", node.status.node.id)))
        }
        _ => Ok(()),
    }
}
