//! Finds members behind forwarded ports and NAT, where their advertised addresses work only between the nodes.
//!
//! The advertised address comes first. An endpoint stands in for it only if it leads to that member every time:
//! behind a load balancer, an order would go to any node.

use std::time::Duration;

use futures_util::future::join_all;
use ringmaster_client::Client;
use ringmaster_shared::api::health::StatusResponse;

use super::{Answer, Snapshot, ask};
use crate::cluster::target::Target;

/// For the advertised address of a member that has just answered at an endpoint. Behind NAT it is often silent.
const ADVERTISED_TIMEOUT: Duration = Duration::from_secs(1);
/// Sent at once, so that each takes a connection of its own. Fewer than one in 5,000 times, a balancer that chooses
/// among three nodes at random sends them all to the same one.
const CONFIRMATIONS: usize = 8;

enum Located {
    Advertised(Box<Answer>),
    Endpoint(String),
}

impl Snapshot {
    /// Gives each member that answers only at an endpoint the address of that endpoint.
    pub(super) async fn locate(&mut self, client: &Client) {
        let Ok(newest) = self.newest() else { return };
        let cluster = &newest.status.cluster.cluster_id;
        let targets = self.targets.iter();
        let found = join_all(targets.map(|target| self.find(client, target, cluster))).await;
        for (target, found) in self.targets.iter_mut().zip(found) {
            match found {
                Some(Located::Advertised(answer)) => self.answers.push(*answer),
                Some(Located::Endpoint(address)) => target.address = address,
                None => {}
            }
        }
    }

    async fn find(&self, client: &Client, target: &Target, cluster: &str) -> Option<Located> {
        let is_member =
            |status: &StatusResponse| target.is(status) && status.cluster.cluster_id == cluster;
        let own = self.views().filter(|(_, view)| is_member(&view.status));
        let endpoints: Vec<&str> = own.map(|(at, _)| at).collect();
        if endpoints.is_empty() || endpoints.contains(&target.address.as_str()) {
            return None;
        }
        if self.answer_at(&target.address).is_none() {
            let quick = client.with_timeout(ADVERTISED_TIMEOUT);
            let answer = ask(&quick, target.address.clone(), false).await;
            if answer.view.as_ref().is_ok_and(|v| is_member(&v.status)) {
                return Some(Located::Advertised(Box::new(answer)));
            }
        }
        for endpoint in endpoints {
            if always_answers(client, endpoint, is_member).await {
                return Some(Located::Endpoint(endpoint.to_owned()));
            }
        }
        None
    }
}

impl Target {
    fn is(&self, status: &StatusResponse) -> bool {
        status.node.id == self.id && status.node.address == self.advertised
    }

    /// The address for an order, or why there is none. For targets that do not come from a fresh [`Snapshot`].
    pub async fn confirmed_address(&self, client: &Client) -> Result<String, String> {
        let Self { id, address, .. } = self;
        if *address == self.advertised || always_answers(client, address, |s| self.is(s)).await {
            return Ok(address.clone());
        }
        Err(format!(
            "{address} does not always lead to {id}; name an endpoint of that node alone"
        ))
    }
}

async fn always_answers(
    client: &Client,
    endpoint: &str,
    is_member: impl Fn(&StatusResponse) -> bool,
) -> bool {
    let statuses = join_all((0..CONFIRMATIONS).map(|_| client.node(endpoint).status())).await;
    let mut statuses = statuses.iter();
    statuses.all(|status| status.as_ref().is_ok_and(&is_member))
}
