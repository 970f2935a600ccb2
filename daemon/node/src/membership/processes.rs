//! What this node remembers of the other members' processes: an operator needs it once one of them is down.
//! Each new process is asked once, by a handshake alone. So are members that could not be reached, until they
//! are. Before an order that relies on the paths between members, all are tried.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use jiff::Timestamp;
use ringd_gossip::MemberView;
use ringmaster_shared::{
    api::health::{ProcessInfo, UnreachedMember},
    id::{Generation, NodeId},
    member::{Lifecycle, MemberStatus},
    topology::Topology,
};
use tokio::time::{sleep, timeout};

use crate::{
    Node, SharedNode, data_dir::on_disk, membership::remembered::is_unseen, stage::Running,
};

const EVERY: Duration = Duration::from_secs(2);
/// Between two rounds while the member list changes.
const PAUSE: Duration = Duration::from_millis(200);
/// For one member to answer.
const ANSWER_TIME: Duration = Duration::from_secs(3);
/// Members asked in one round.
const AT_ONCE: usize = 8;

/// A member starts or stops to accept connections when one of these changes.
type Phase = (Generation, MemberStatus, Lifecycle);

pub(crate) async fn track(node: SharedNode, running: Arc<Running>) {
    let mut lists = running.gossip.watch();
    let mut known: HashMap<NodeId, Phase> = HashMap::new();
    loop {
        let members = lists.borrow_and_update().clone();
        let mut asked = Vec::new();
        for (id, phase) in to_ask(&node, &running, &members, &known) {
            if known.insert(id.clone(), phase) != Some(phase) {
                // what failed before says nothing about the path
                running.peers.forget_path(&id);
            }
            asked.push(id);
        }
        let asked = asked.iter().map(|id| async {
            // tried again while it fails
            let _ = timeout(ANSWER_TIME, running.peers.introduce(id)).await;
        });
        asked.collect::<FuturesUnordered<_>>().collect::<()>().await;
        known.retain(|id, _| members.iter().any(|m| m.state.id == *id));
        remember(&node, &running, &members).await;
        match timeout(EVERY, lists.changed()).await {
            Ok(Ok(())) => sleep(PAUSE).await,
            Ok(Err(_)) => return,
            Err(_) => {}
        }
    }
}

/// Connects to all members that should accept it. Returns those that do not.
pub async fn try_paths(node: &Node) -> Vec<UnreachedMember> {
    let Some(running) = node.running() else {
        return Vec::new();
    };
    let members = running.gossip.members();
    let others = members
        .iter()
        .filter(|m| m.state.id != node.facts.id && accepts_connections(m));
    let tries = others.map(|m| async {
        let tried = timeout(ANSWER_TIME, running.peers.introduce(&m.state.id)).await;
        let why = match tried {
            Ok(Err(error)) if error.is_unreachable() => error.to_string(),
            // any other error is an answer
            Ok(_) => return None,
            Err(_) => "no answer in time".to_owned(),
        };
        Some(UnreachedMember {
            node_id: m.state.id.clone(),
            address: m.state.address.clone(),
            tcp: true,
            udp: m.evidence.udp_blocked,
            since: Timestamp::now(),
            error: why,
        })
    });
    let tries = tries.collect::<FuturesUnordered<_>>();
    tries.filter_map(std::future::ready).collect().await
}

fn accepts_connections(member: &MemberView) -> bool {
    member.state.status.is_reachable() && member.state.lifecycle.replicates()
}

/// The members with a new process or state, and those that this node does not reach.
fn to_ask(
    node: &Node,
    running: &Running,
    members: &[MemberView],
    known: &HashMap<NodeId, Phase>,
) -> Vec<(NodeId, Phase)> {
    let unreached = running.peers.unreached();
    let others = members
        .iter()
        .filter(|m| m.state.id != node.facts.id && accepts_connections(m));
    let phases = others.map(|m| {
        let phase = (m.state.generation, m.state.status, m.state.lifecycle);
        (m.state.id.clone(), phase)
    });
    let is_due =
        |(id, phase): &(NodeId, Phase)| known.get(id) != Some(phase) || unreached.contains_key(id);
    phases.filter(is_due).take(AT_ONCE).collect()
}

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
async fn remember(node: &Node, running: &Running, members: &[MemberView]) {
    let before = node.processes.borrow().clone();
    let ring = node.topology.current();
    let now = known_processes(&before, ring.as_deref(), members, |id| {
        running.peers.process_of(id)
    });
    if now == *before {
        return;
    }
    let now = Arc::new(now);
    node.processes.send_replace(Arc::clone(&now));
    let written = on_disk(node, move |identity| {
        identity.remember_processes((*now).clone())
    });
    if let Err(why) = written.await {
        tracing::warn!("cannot write the processes of the members: {why}");
    }
}

#[cfg(test)]
mod tests {
    use ringd_gossip::testing::{id, member_view, topology};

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
