//! Addresses of members: from gossip, otherwise from the topology.

use ringd_gossip::GossipHandle;
use ringd_rpc::peers::AddressBook;
use ringd_topology::TopologyHandle;
use ringmaster_shared::id::NodeId;

/// The addresses until gossip runs.
pub struct RingAddresses(pub TopologyHandle);

impl AddressBook for RingAddresses {
    fn address_of(&self, node: &NodeId) -> Option<String> {
        let address = self.0.current()?.member(node)?.address.clone();
        // a copied cluster begins without addresses
        (!address.is_empty()).then_some(address)
    }
}

pub struct GossipAddresses {
    pub gossip: GossipHandle,
    pub ring: RingAddresses,
}

impl AddressBook for GossipAddresses {
    fn address_of(&self, node: &NodeId) -> Option<String> {
        match self.gossip.members().iter().find(|m| &m.state.id == node) {
            Some(member) => Some(member.state.address.clone()),
            None => self.ring.address_of(node),
        }
    }

    fn is_at(&self, node: &NodeId, address: &str) -> bool {
        match self.gossip.members().iter().find(|m| &m.state.id == node) {
            Some(member) => member.state.address == address,
            None => self.ring.is_at(node, address),
        }
    }
}
