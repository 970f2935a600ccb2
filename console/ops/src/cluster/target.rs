//! The members of the ring, and the addresses at which this console reaches them.

use ringmaster_client::{Error as ClientError, admin::Identity};
use ringmaster_shared::{
    api::{
        health::StatusResponse,
        membership::MembersResponse,
        ring::{RingNode, RingResponse},
    },
    id::NodeId,
};

/// A member of the ring, and where to reach it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    pub id: NodeId,
    /// The ID of its cluster; empty if that is not known.
    pub cluster: String,
    /// `host:port` at which this console reaches it.
    pub address: String,
    /// `host:port` at which the other nodes reach it. It differs behind forwarded ports and NAT.
    pub advertised: String,
}

impl Target {
    /// A member at its advertised address.
    pub fn new(id: NodeId, cluster: &str, address: String) -> Self {
        Self {
            id,
            cluster: cluster.to_owned(),
            advertised: address.clone(),
            address,
        }
    }

    pub fn identity(&self) -> Identity<'_> {
        Identity {
            cluster: &self.cluster,
            node: Some(&self.id),
        }
    }

    /// An error if this is the status of another node.
    pub fn check(&self, status: &StatusResponse) -> Result<(), ClientError> {
        self.identity()
            .check(&self.address, &status.node.id, &status.cluster.cluster_id)
    }

    /// The rule for a member's address: the advertised one, unless the member responds only at others.
    pub(crate) fn responding_at(mut self, addresses: &[String]) -> Self {
        let elsewhere = addresses
            .first()
            .filter(|_| !addresses.contains(&self.advertised));
        self.address
            .clone_from(elsewhere.unwrap_or(&self.advertised));
        self
    }
}

/// The members of the ring, with their addresses from gossip, which learns a changed one before the ring does.
pub fn members_of(ring: &RingResponse, gossip: &MembersResponse) -> Vec<Target> {
    let target = |node: &RingNode| {
        let listed = gossip.cluster_members.get(&node.id);
        let address = listed.map_or(&node.address, |m| &m.address);
        Target::new(node.id.clone(), &gossip.cluster_id, address.clone())
    };
    let mut targets: Vec<Target> = ring.nodes.iter().map(target).collect();
    targets.sort();
    targets
}

/// Whether two addresses are the same; `localhost` has several names.
pub fn same_address(a: &str, b: &str) -> bool {
    let split = |s: &str| {
        let (host, port) = s.rsplit_once(':').unwrap_or((s, ""));
        let host = match host {
            "127.0.0.1" | "[::1]" => "localhost",
            other => other,
        };
        (host.to_ascii_lowercase(), port.to_owned())
    };
    split(a) == split(b)
}

/// The pod `ringd-4` is number 4 of `ringd`.
pub fn set_and_ordinal(pod: &str) -> Option<(&str, u16)> {
    let (set, ordinal) = pod.rsplit_once('-')?;
    Some((set, ordinal.parse().ok()?))
}
