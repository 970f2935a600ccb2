//! Members of the ring that gossip has not found since this node started.
//!
//! They are down or cut off. Without a probe, a restart would make the node forget a cut path.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use jiff::Timestamp;
use parking_lot::Mutex;
use ringd_gossip::MemberView;
use ringmaster_shared::{api::health::UnreachedMember, id::NodeId, topology::RingMember};
use tokio::time::sleep;

use super::{ABSENT_AFTER, AT_ONCE, Paths};
use crate::{
    membership::{LocalMember, SETTLE_MS},
    stage::Running,
};

/// Ends when gossip lists the whole ring: it never forgets a member of it.
pub(crate) async fn run(node: &LocalMember, running: &Running, paths: &Mutex<Paths>) {
    sleep(Duration::from_millis(SETTLE_MS)).await;
    while !unlisted(node, &running.gossip.members()).is_empty() {
        probe(node, running, paths).await;
        sleep(ABSENT_AFTER).await;
    }
}

fn unlisted(node: &LocalMember, members: &[MemberView]) -> Vec<RingMember> {
    let ring = node.topology.current();
    let all = ring.iter().flat_map(|ring| &ring.members);
    // a copied cluster begins without addresses
    let unlisted = all.filter(|m| !m.address.is_empty() && !is_listed(members, &m.id));
    unlisted.cloned().collect()
}

fn is_listed(members: &[MemberView], id: &NodeId) -> bool {
    members.iter().any(|member| member.state.id == *id)
}

pub(super) async fn probe(node: &LocalMember, running: &Running, paths: &Mutex<Paths>) {
    let probe = |RingMember { id, address, .. }| async move {
        let result = running.peers.probe(&id).await;
        let failed = &mut paths.lock().unlisted;
        let since = failed
            .remove(&id)
            .map_or_else(Timestamp::now, |path| path.since);
        if let Err(failure) = result {
            let path = UnreachedMember {
                node_id: id.clone(),
                address,
                tcp: true,
                udp: true,
                since,
                error: failure.why,
                cause: Some(failure.cause),
                connected: false,
            };
            failed.insert(id, path);
        }
    };
    let due = unlisted(node, &running.gossip.members());
    stream::iter(due).for_each_concurrent(AT_ONCE, probe).await;
}

/// Those whose latest probe has failed.
pub(crate) fn unreached(
    node: &LocalMember,
    paths: &Mutex<Paths>,
    members: &[MemberView],
) -> Vec<UnreachedMember> {
    let ring = node.topology.current();
    let failed = &mut paths.lock().unlisted;
    failed.retain(|id, _| {
        !is_listed(members, id) && ring.as_ref().is_some_and(|ring| ring.contains(id))
    });
    failed.values().cloned().collect()
}
