//! Addresses of members: from gossip, otherwise from the topology.

use std::sync::{Arc, OnceLock};

use ringd_gossip::GossipHandle;
use ringd_rpc::peers::AddressBook;
use ringd_topology::TopologyHandle;
use ringmaster_shared::id::NodeId;

pub struct Addresses {
    pub gossip: Arc<OnceLock<GossipHandle>>,
    pub topology: TopologyHandle,
}

impl AddressBook for Addresses {
    fn address_of(&self, node: &NodeId) -> Option<String> {
        let members = self.gossip.get().map(GossipHandle::members);
        let gossiped = members
            .iter()
            .flat_map(|m| m.iter())
            .find(|m| &m.state.id == node)
            .map(|m| m.state.address.clone());
        let committed = || Some(self.topology.current()?.member(node)?.address.clone());
        // a copied cluster begins without addresses
        gossiped.or_else(|| committed().filter(|address| !address.is_empty()))
    }

    fn is_at(&self, node: &NodeId, address: &str) -> bool {
        let members = self.gossip.get().map(GossipHandle::members);
        let mut gossiped = members.iter().flat_map(|m| m.iter());
        match gossiped.find(|m| &m.state.id == node) {
            Some(member) => member.state.address == address,
            None => self.address_of(node).as_deref() == Some(address),
        }
    }
}
