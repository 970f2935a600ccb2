//! Keeps a member that has lost its data directory, and is started without seeds, from serving as a new cluster.
//!
//! Members call a missing member every second. An empty node without seeds waits for such a call before it founds a
//! cluster, and joins through the caller. If the call comes later, the node refuses keys while it is alone.
//! `new_cluster` turns both off.

use std::{collections::HashMap, time::Duration};

use axum::http::HeaderMap;
use futures_util::future::join_all;
use ringd_base::failure::Failure;
use ringd_gossip::MemberView;
use ringd_rpc::{accept::handshake::caller_that_lists, peers::IdleConnection};
use ringmaster_shared::{
    api::health::WaitingCause, event::EventCode, id::NodeId, member::MemberStatus,
    topology::Topology,
};
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::LocalMember;
use crate::{data_dir::on_disk, stage::Running};

const CALL_EVERY: Duration = Duration::from_secs(1);
/// Leaves time to found the cluster within two seconds.
const WAIT_FOR_CALL: Duration = Duration::from_millis(1_800);
/// Gossip needs seconds to miss a node. So each node also keeps a connection to this many members, and calls when it ends.
const WATCHED: usize = 2;

fn is_alive(members: &[MemberView], id: &NodeId) -> bool {
    let mut states = members.iter().map(|member| &member.state);
    states.any(|state| state.id == *id && state.status == MemberStatus::Alive)
}

/// The members that gossip does not consider alive, and the next few after `own` in the ring's list.
fn to_call(own: &NodeId, ring: &Topology, members: &[MemberView]) -> Vec<NodeId> {
    let ids = || ring.members.iter().map(|member| &member.id);
    let after = ids().skip_while(|id| *id != own).skip(1);
    let others = after.chain(ids().take_while(|id| *id != own));
    let due = others.enumerate();
    let due = due.filter(|(rank, id)| *rank < WATCHED || !is_alive(members, id));
    due.map(|(_, id)| id.clone()).collect()
}

pub(crate) async fn keep_calling(node: &LocalMember, running: &Running) {
    let mut open: HashMap<NodeId, IdleConnection> = HashMap::new();
    let mut rounds = interval(CALL_EVERY);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        let Some(ring) = node.topology.current() else {
            continue;
        };
        let members = running.gossip.members();
        let mut due = to_call(&node.facts.id, &ring, &members);
        // a machine that has lost power closes no connection
        open.retain(|id, idle| idle.is_open() && is_alive(&members, id) && due.contains(id));
        due.retain(|id| !open.contains_key(id));
        let call = |id: NodeId| async move {
            let connection = timeout(CALL_EVERY, running.peers.connect_idle(&id)).await;
            Some((id, connection.ok()?.ok()?))
        };
        open.extend(
            join_all(due.into_iter().map(call))
                .await
                .into_iter()
                .flatten(),
        );
    }
}

/// For the handshake of every other node, also before the store is open.
pub fn note_call(node: &LocalMember, headers: &HeaderMap) {
    let own = (&node.facts.id, node.facts.address.as_str());
    if let Some(from) = caller_that_lists(headers, own, node.identity.cluster_id().as_ref()) {
        node.missed_by.send_replace(Some(from));
    }
}

async fn next_caller(node: &LocalMember) -> Option<String> {
    let mut calls = node.missed_by.subscribe();
    let caller = calls.wait_for(Option::is_some).await;
    caller.ok()?.clone()
}

/// The address of a member that misses this node, if one calls in time.
pub(crate) async fn wait_for_call(node: &LocalMember) -> Option<String> {
    let waits = "a message from an existing cluster, before it founds a new one".to_owned();
    node.control
        .update(|facts| facts.wait_for(WaitingCause::Other, waits));
    let from = timeout(WAIT_FOR_CALL, next_caller(node)).await.ok()??;
    tracing::info!("the ring of {from} lists this node, so it joins that cluster");
    Some(from)
}

fn is_alone(node: &LocalMember) -> bool {
    let ring = node.topology.current();
    ring.is_some_and(|ring| ring.members.len() == 1 && ring.contains(&node.facts.id))
}

fn refuse_keys(node: &LocalMember, from: &str) {
    let why = format!(
        "it has founded a second cluster, although it belongs to the cluster of {from}. To keep the keys of both, run \
         `ringmaster -e {from},{} doctor`. To keep it apart, start it with --new-cluster",
        node.facts.address
    );
    let message = format!("{} refuses keys: {why}", node.facts.id);
    node.error(EventCode::SecondCluster, message);
    node.control
        .update(|facts| facts.second_cluster = Some(why));
}

/// Continues the refusal of an earlier process, before this one serves.
pub(crate) async fn resume_refusal(node: &LocalMember) -> Result<(), Failure> {
    // an earlier call was about the cluster that this node has joined since
    node.missed_by.send_replace(None);
    match node.identity.missed_by() {
        Some(from) if is_alone(node) && !node.config.new_cluster => refuse_keys(node, &from),
        Some(_) => on_disk(&node.identity, |identity| identity.set_missed_by(None)).await?,
        None => {}
    }
    Ok(())
}

/// Refuses keys once another ring turns out to list this node, if it is still alone then.
pub(crate) async fn watch_for_call(node: &LocalMember) {
    if node.config.new_cluster || node.identity.missed_by().is_some() {
        return;
    }
    let Some(from) = next_caller(node).await.filter(|_| is_alone(node)) else {
        return;
    };
    refuse_keys(node, &from);
    let saved = on_disk(&node.identity, |identity| {
        identity.set_missed_by(Some(from))
    });
    if let Err(why) = saved.await {
        tracing::warn!("cannot record that another cluster lists this node: {why}");
    }
}

/// Ends the refusal when another node arrives. A cluster that has no quorum can only merge into this one.
pub(crate) async fn end_refusal(node: &LocalMember, running: &Running) {
    let mut rounds = interval(CALL_EVERY / 5);
    while node.control.facts().second_cluster.is_some() {
        rounds.tick().await;
        let members = running.gossip.members();
        if members.iter().any(|other| other.state.id != node.facts.id) {
            node.control.update(|facts| facts.second_cluster = None);
            // the next start clears it too, once the ring has a second member
            let _ = on_disk(&node.identity, |identity| identity.set_missed_by(None)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::member::Lifecycle;
    use test_base::ids::id;

    use super::*;
    use crate::fixtures::gossip::{member_view, topology};

    #[test]
    fn a_node_calls_the_next_two_members_and_all_missing_ones() {
        use MemberStatus::{Alive, Dead, Suspected};
        let ring = topology(&["a", "b", "c", "d", "e", "f", "g"]);
        let statuses = [
            ("a", Alive),
            ("b", Alive),
            ("c", Dead),
            ("d", Suspected),
            ("g", Alive),
        ];
        let members = statuses.map(|(name, status)| member_view(name, status, Lifecycle::Serving));
        let called = to_call(&id("f"), &ring, &members);
        assert_eq!(called, ["g", "a", "c", "d", "e"].map(id));
    }
}
