//! Finds the cluster behind the endpoints. Bulk requests are not hedged, so they must begin at a node that responds.

use std::time::Duration;

use anyhow::{Context, bail};
use futures_util::{StreamExt, stream::FuturesUnordered};
use ringmaster_client::{
    Client, Error as ClientError,
    admin::{HEDGE_MS, Node, PATIENT_TIMEOUT},
};
use ringmaster_ops::{cluster::split::by_cluster, collect::snapshot::clusters};
use ringmaster_shared::{api::health::StatusResponse, id::ClusterId};
use tokio::time::{Instant, timeout_at};

use super::Cluster;

/// A cluster, with what one of its nodes has reported.
#[derive(Debug)]
pub struct Connected {
    pub cluster: Cluster,
    pub id: ClusterId,
    pub status: StatusResponse,
}

/// An endpoint that is in a cluster.
type Member<'a> = (&'a String, StatusResponse);

const HEDGE: Duration = Duration::from_millis(HEDGE_MS);

impl Cluster {
    /// If the endpoints belong to several clusters, it takes the one with a majority of them, or fails.
    /// `report` gets warnings, and the reason for a long wait.
    pub async fn connect(client: &Client, report: fn(&str)) -> anyhow::Result<Connected> {
        let members = members(client, PATIENT_TIMEOUT, clusters::TIMEOUT).await?;
        let (client, status) = side(client, &members, report)?;
        let id = ClusterId::new(&status.cluster.cluster_id);
        Ok(Connected {
            cluster: Self::new(&client, report),
            id: id.context("the node reports an invalid cluster ID")?,
            status: status.clone(),
        })
    }

    /// The endpoints that [`Self::connect`] would use, for single requests. If none responds as a member, those
    /// requests report why.
    pub async fn one_side(client: &Client, report: fn(&str)) -> anyhow::Result<Client> {
        if client.endpoints().len() > 1
            && let Ok(members) = members(client, clusters::TIMEOUT, HEDGE).await
        {
            return Ok(side(client, &members, report)?.0);
        }
        Ok(client.clone())
    }

    /// Whether the nodes are still in the cluster `id`, and have not been merged into another one.
    pub async fn is_still(&self, id: &ClusterId) -> anyhow::Result<bool> {
        let now = self.client.read(Node::status).await?.cluster.cluster_id;
        Ok(match ClusterId::new(&now) {
            Ok(now) => now == *id,
            Err(_) => Self::connect(&self.client, |_| {}).await?.id == *id,
        })
    }
}

/// The endpoints of the cluster to use, and the status of its first.
fn side<'a>(
    client: &Client,
    members: &'a [Member],
    report: fn(&str),
) -> anyhow::Result<(Client, &'a StatusResponse)> {
    let all = client.endpoints();
    if let Some(copies) =
        ringmaster_ops::cluster::duplicates::refusal(members.iter().map(|(_, status)| status))
    {
        bail!(copies);
    }
    let majority = majority(members, all.len());
    if let Some(split) = clusters::describe_endpoints(ids(members)) {
        let Some(id) = majority else {
            bail!("{split}. {}", clusters::NAME_ONE);
        };
        report(&format!(
            "warning: {split}. Using {id}, which has most of them; see `ringmaster doctor`"
        ));
    }
    let id = majority.unwrap_or(&members[0].1.cluster.cluster_id);
    let own = members.iter().filter(|(_, s)| s.cluster.cluster_id == id);
    let own: Vec<&Member> = own.collect();
    // the others may respond, or join, by the time that they are needed
    let rest = all.iter().filter(|at| members.iter().all(|m| m.0 != *at));
    let order: Vec<String> = own.iter().map(|m| m.0).chain(rest).cloned().collect();
    Ok((client.with_endpoints(&order), &own[0].1))
}

/// At least one, in the order of the endpoints. `patience` is for silent endpoints that may be in the same cluster.
async fn members(
    client: &Client,
    timeout: Duration,
    patience: Duration,
) -> anyhow::Result<Vec<Member<'_>>> {
    let (all, began) = (client.endpoints(), Instant::now());
    let patient = &client.with_timeout(timeout);
    let ask = |at| async move { (at, patient.node(String::as_str(at)).status().await) };
    let mut asked: FuturesUnordered<_> = all.iter().map(ask).collect();
    let (mut members, mut outside) = (Vec::new(), Vec::new());
    let mut failure = ClientError::no_endpoint();
    let could_have_most = |(_, own): &Member| own.replication.total_nodes > all.len() / 2;
    loop {
        let patience = match majority(&members, all.len()) {
            Some(_) => HEDGE,
            None if members.iter().all(could_have_most) => patience,
            None => clusters::TIMEOUT,
        };
        let next = if members.is_empty() {
            asked.next().await
        } else {
            let next = timeout_at(began + patience, asked.next());
            next.await.unwrap_or(None)
        };
        match next {
            Some((at, Ok(status))) if status.cluster.cluster_id.is_empty() => {
                outside.push(at.as_str());
            }
            Some((at, Ok(status))) => members.push((at, status)),
            Some((_, Err(error))) => failure.keep_more_informative(error),
            None => break,
        }
    }
    if members.is_empty() {
        if outside.is_empty() {
            return Err(failure.into());
        }
        let outside = outside.join(", ");
        bail!("no endpoint is in a cluster ({outside}: not joined yet); see `ringmaster doctor`");
    }
    members.sort_by_key(|(at, _)| all.iter().position(|other| other == *at));
    Ok(members)
}

fn ids<'a>(members: &'a [Member]) -> impl Iterator<Item = (&'a str, String)> {
    let members = members.iter();
    members.map(|(at, status)| (status.cluster.cluster_id.as_str(), (*at).clone()))
}

fn majority<'a>(members: &'a [Member], endpoints: usize) -> Option<&'a str> {
    let mut clusters = by_cluster(ids(members)).into_iter();
    clusters.find_map(|(id, own)| (own.len() * 2 > endpoints).then_some(id))
}
