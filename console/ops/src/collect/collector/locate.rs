//! Finds members behind forwarded ports and NAT, where their advertised addresses work only between the nodes.
//!
//! The advertised address comes first. An endpoint stands in for it only if it leads to that member every time:
//! behind a load balancer, an admin command would go to any node.

use std::time::Duration;

use futures_util::future::join_all;
use ringmaster_client::Client;
use ringmaster_shared::api::health::StatusResponse;

use super::Collector;
use crate::{
    cluster::{Target, same_address},
    collect::Snapshot,
};

/// For the advertised address of a member that has just answered at an endpoint. Behind NAT it is often silent.
const ADVERTISED_TIMEOUT: Duration = Duration::from_secs(1);
/// Sent at once, so that each takes a connection of its own. Fewer than one in 5,000 times, a balancer that chooses
/// among three nodes at random sends them all to the same one.
const CONFIRMATIONS: usize = 8;

/// Gives a member that responds only at an endpoint the address of that endpoint.
pub(super) async fn locate(client: &Client, snapshot: &Snapshot, target: Target) -> Target {
    let own = snapshot.views().filter(|(_, view)| target.is(&view.status));
    let endpoints: Vec<&str> = own.map(|(at, _)| at).collect();
    if endpoints.is_empty() || endpoints.contains(&target.address.as_str()) {
        return target;
    }
    let quick = client.with_timeout(ADVERTISED_TIMEOUT);
    if snapshot.answer_at(&target.address).is_none()
        && target.responds(&quick, &target.address, 1).await
    {
        return target;
    }
    for endpoint in endpoints {
        if target.responds(client, endpoint, CONFIRMATIONS).await {
            return target.responding_at(&[endpoint.to_owned()]);
        }
    }
    target
}

impl Target {
    /// Whether this is its status. A copy of the node has the same IDs, but advertises another address.
    pub(super) fn is(&self, status: &StatusResponse) -> bool {
        self.check(status).is_ok() && status.node.address == self.advertised
    }

    /// Checks the address for an admin command. For the targets of the live feed, which may be behind a load balancer.
    pub async fn confirmed(self, client: &Client) -> Result<Self, String> {
        let Self { id, address, .. } = &self;
        if same_address(address, &self.advertised)
            || self.responds(client, address, CONFIRMATIONS).await
        {
            return Ok(self);
        }
        Err(format!(
            "{address} does not always lead to {id}; name an endpoint of that node alone"
        ))
    }

    async fn responds(&self, client: &Client, address: &str, times: usize) -> bool {
        let statuses = join_all((0..times).map(|_| client.node(address).status())).await;
        statuses
            .iter()
            .all(|status| status.as_ref().is_ok_and(|status| self.is(status)))
    }
}

impl Collector {
    /// Where the expected members respond: the dashboard may not have found the forwarded port of each yet.
    pub async fn current_addresses(&self) -> Vec<String> {
        let found = self.addresses().await.unwrap_or_default();
        let members = self
            .known
            .iter()
            .map(|known| found.target(&known.id).unwrap_or(known));
        members.map(|member| member.address.clone()).collect()
    }
}
