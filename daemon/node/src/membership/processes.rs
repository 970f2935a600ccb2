//! What this node remembers of the other members' processes: an operator needs it once one of them is down.
//! Each process describes itself in the handshake, and the first probe of its path is one.

use std::{collections::BTreeMap, sync::Arc};

use ringd_gossip::MemberView;
use ringmaster_shared::{api::health::ProcessInfo, id::NodeId, topology::Topology};
use tokio::sync::watch;

use crate::{
    data_dir::on_disk,
    membership::{LocalMember, remembered::is_unseen},
    stage::Running,
};

pub type Processes = watch::Sender<Arc<BTreeMap<NodeId, ProcessInfo>>>;

/// The processes of the members, also of those that gossip has not found yet.
fn known_processes(
    before: &BTreeMap<NodeId, ProcessInfo>,
    ring: Option<&Topology>,
    members: &[MemberView],
    process_of: impl Fn(&NodeId) -> Option<ProcessInfo>,
) -> BTreeMap<NodeId, ProcessInfo> {
    let earlier = |id: &NodeId| Some((id.clone(), before.get(id)?.clone()));
    let unseen = before.keys().filter(|id| is_unseen(id, members, ring));
    let of = |id: &NodeId| match process_of(id) {
        Some(process) => Some((id.clone(), process)),
        None => earlier(id),
    };
    let seen = members.iter().filter_map(|m| of(&m.state.id));
    unseen.filter_map(earlier).chain(seen).collect()
}

/// Publishes and persists the processes of the members, if any changed.
pub(crate) async fn remember(node: &LocalMember, processes: &Processes, running: &Running) {
    let members = running.gossip.members();
    let before = processes.borrow().clone();
    let ring = node.topology.current();
    let now = known_processes(&before, ring.as_deref(), &members, |id| {
        running.peers.process_of(id)
    });
    if now == *before {
        return;
    }
    let now = Arc::new(now);
    processes.send_replace(Arc::clone(&now));
    let written = on_disk(&node.identity, move |identity| {
        identity.remember_processes((*now).clone())
    });
    if let Err(why) = written.await {
        tracing::warn!("cannot write the processes of the members: {why}");
    }
}

#[cfg(test)]
mod tests {
    use crate::fixtures::gossip::{member_view, topology};
    use ringmaster_shared::member::{Lifecycle, MemberStatus};
    use test_base::ids::id;

    use super::*;

    #[test]
    fn processes_of_members_that_gossip_has_not_found_are_kept() {
        let process = |pid| ProcessInfo {
            pid,
            ..ProcessInfo::default()
        };
        let before = ["b", "c", "d"].map(|name| (id(name), process(1)));
        let ring = topology(&["a", "b", "c"]);
        let b = member_view("b", MemberStatus::Alive, Lifecycle::Serving);
        let now = known_processes(&before.into(), Some(&ring), &[b], |node| {
            (*node == id("b")).then(|| process(2))
        });
        let want = [(id("b"), process(2)), (id("c"), process(1))];
        assert_eq!(now, want.into(), "d has left the ring");
    }
}
