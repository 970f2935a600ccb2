//! This node's state, as other nodes ask for it while clusters form or merge.

use ringd_gossip::GossipHandle;
use ringd_replication::replica::LocalReplica;
use ringd_rpc::frames::{ADDRESSES_MAX, Standing};
use tokio::sync::watch;

/// `gossip` is `None` until this node has a cluster.
pub fn own(
    replica: &LocalReplica,
    gossip: Option<&GossipHandle>,
    seeds: &watch::Sender<Vec<String>>,
) -> Standing {
    let mut seeds = seeds.borrow().clone();
    seeds.truncate(ADDRESSES_MAX);
    Standing {
        node_id: replica.node_id.clone(),
        generation: replica.identity.generation(),
        cluster_id: replica.identity.cluster_id(),
        vacant: is_vacant(replica, gossip),
        seeds,
        claim: replica.identity.founding_claim(),
    }
}

/// Whether this node is the only member of its cluster and stores no data. Such a cluster can
/// be abandoned.
pub fn is_vacant(replica: &LocalReplica, gossip: Option<&GossipHandle>) -> bool {
    let ring = replica.topology.current();
    let alone = ring.is_some_and(|ring| {
        ring.members.len() == 1 && ring.contains(&replica.node_id) && ring.transition.is_none()
    });
    let members = gossip.map(GossipHandle::members);
    let others = members.iter().flat_map(|members| members.iter());
    let joining = others
        .filter(|m| m.state.id != replica.node_id && m.state.status.is_reachable())
        .count();
    alone
        && joining == 0
        && replica.store.stats().keys == 0
        && replica.store.pending_hints().is_empty()
}
