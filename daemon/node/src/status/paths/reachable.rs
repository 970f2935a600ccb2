//! The members that this node's requests reach, according to gossip and the probes.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use ringd_replication::is_reachable;
use ringmaster_shared::{id::NodeId, quorum::partition_counts};

use super::{FailedPath, Paths};
use crate::{membership::LocalMember, stage::Running};

/// Whether this node is cut off from the quorums of all keys. Suspected members may still answer, and so may those
/// that only some requests miss: a load balancer must not turn a partial outage into a total one.
pub(crate) fn lacks_all_quorums(node: &LocalMember, paths: &Mutex<Paths>) -> bool {
    let (Some(topology), Some(running)) = (node.topology.current(), node.running()) else {
        return false;
    };
    partition_counts(&topology, &members(paths, &running)).quorum == 0
}

/// The members that gossip considers running, and that at least some requests of this node reach.
pub(crate) fn members(paths: &Mutex<Paths>, running: &Running) -> BTreeSet<NodeId> {
    let members = running.gossip.members();
    let failed = paths.lock().failed(&members);
    let is_cut = |id| failed.get(id).is_some_and(FailedPath::stops_all_requests);
    let reachable = members.iter();
    let reachable = reachable.filter(|m| is_reachable(m) && !is_cut(&m.state.id));
    reachable.map(|m| m.state.id.clone()).collect()
}
