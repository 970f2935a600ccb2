//! The members of the ring, and the addresses at which this console reaches them.

use ringmaster_shared::{
    api::{
        membership::MembersResponse,
        ring::{RingNode, RingResponse},
    },
    id::NodeId,
};

/// A member of the ring, and where to reach it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    pub id: NodeId,
    /// `host:port` at which this console reaches it.
    pub address: String,
    /// `host:port` at which the other nodes reach it. It differs behind forwarded ports and NAT.
    pub advertised: String,
}

impl Target {
    /// A member at its advertised address.
    pub fn new(id: NodeId, address: String) -> Self {
        Self {
            id,
            advertised: address.clone(),
            address,
        }
    }
}

/// The members of the ring, with their addresses from gossip, which learns a changed one before the ring does.
pub fn members_of(ring: &RingResponse, gossip: &MembersResponse) -> Vec<Target> {
    let target = |node: &RingNode| {
        let listed = gossip.cluster_members.get(&node.id);
        let address = listed.map_or(&node.address, |m| &m.address);
        Target::new(node.id.clone(), address.clone())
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
