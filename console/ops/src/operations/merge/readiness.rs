//! Checks the needs of a merge before the first node leaves its cluster.

use std::time::Duration;

use futures_util::future::join_all;
use ringmaster_client::admin::{Order, PATIENT_TIMEOUT};
use ringmaster_shared::{api::admin::AdoptOrder, error::ErrorCode};
use tokio::time::{Instant, sleep};

use super::{Clients, Losing, Participants, Plan, Sides};
use crate::{
    collect::{Collector, Probes},
    doctor::needs::{Need, Request},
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
    let is_pending = |endpoint: &String| {
        plan.steps
            .iter()
            .any(|step| step.is_pending() && step.endpoint == *endpoint)
    };
    let losing: Vec<_> = survey
        .losing
        .iter()
        .filter(|node| is_pending(&node.endpoint))
        .collect();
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
    let tests = losing.iter().map(|node| test_paths(clients, node, into));
    join_all(tests).await.into_iter().collect()
}

/// A node of 0.6.0 or earlier tries its paths only with its order.
async fn test_paths(clients: &Clients, node: &Losing, into: &[String]) -> Result<(), Refusal> {
    let test = Order::Adopt(AdoptOrder {
        seeds: into.to_vec(),
        reason: None,
        check_only: true,
    });
    let patient = clients.losing.with_timeout(PATIENT_TIMEOUT);
    match patient.node(&node.endpoint).order(&test).await {
        Err(error) if error.is(ErrorCode::Conflict) => {
            Err(Refusal(format!("{}: {error}", node.status.node.id)))
        }
        _ => Ok(()),
    }
}
