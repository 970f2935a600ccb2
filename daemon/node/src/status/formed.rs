//! Whether a new cluster has formed.
//!
//! The founder serves at once, and acknowledges writes with one copy until the other nodes are in the ring. So after a
//! node's first start, `/readyz` waits while the ring lacks replicas and a running node is about to enter it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::join_all;
use ringmaster_shared::{id::NodeId, member::Lifecycle, topology::Topology};
use tokio::time::{sleep, timeout};

use crate::{
    membership::{LocalMember, formation::standing},
    stage::Running,
};

/// A node that is never admitted must not keep the others from being ready.
const WAIT_MAX: Duration = Duration::from_secs(120);
const ROUND_PAUSE: Duration = Duration::from_millis(200);

/// The ring, if it has fewer members than a key has replicas.
pub(crate) fn incomplete_ring(node: &LocalMember) -> Option<Arc<Topology>> {
    let ring = node.topology.current();
    ring.filter(|ring| ring.settled_members().count() < usize::from(ring.replication_factor))
}

pub(crate) async fn wait(node: &LocalMember, running: &Running, is_forming: &AtomicBool) {
    let all_enter = async {
        while is_forming.load(Ordering::Relaxed)
            && let Some(ring) = incomplete_ring(node)
            && expects_node(node, running, &ring).await
        {
            sleep(ROUND_PAUSE).await;
        }
    };
    if timeout(WAIT_MAX, all_enter).await.is_err() {
        tracing::warn!(
            "not all running nodes entered the ring within {} s; /readyz stops waiting. Run `ringmaster doctor`",
            WAIT_MAX.as_secs()
        );
    }
    is_forming.store(false, Ordering::Relaxed);
}

/// Whether a member or a seed runs outside the ring. A candidate does not count: it waits for the operator.
async fn expects_node(node: &LocalMember, running: &Running, ring: &Topology) -> bool {
    let members = running.gossip.members();
    let members = || members.iter().map(|member| &member.state);
    let is_expected = |id: &NodeId| {
        *id != node.facts.id
            && !ring.settled_members().any(|m| m.id == *id)
            && !members().any(|m| m.id == *id && m.lifecycle == Lifecycle::Candidate)
    };
    if members().any(|m| m.status.is_reachable() && is_expected(&m.id)) {
        return true;
    }
    let mut seeds = node.seeds.borrow().clone();
    seeds.retain(|seed| !ring.settled_members().any(|m| m.address == *seed));
    let answers = join_all(seeds.iter().map(|seed| standing(&running.peers, seed))).await;
    answers.into_iter().flatten().any(|seed| {
        seed.cluster_id.is_none_or(|id| id == ring.cluster_id) && is_expected(&seed.node_id)
    })
}
