//! Views of a node without its parts, and a node around the coordinator of a test.

use std::{collections::HashMap, net::UdpSocket, sync::Arc};

use jiff::Timestamp;
use ringd_base::lifecycle::LifecycleState;
use ringd_gossip::{GossipHandle, MemberView, testing::id};
use ringd_replication::coordinator::Coordinator;
use ringd_storage::Store;
use ringmaster_shared::{member::Lifecycle, topology::Topology};
use tokio::sync::watch;

use crate::{
    Build, SharedNode,
    access::AccessSnapshot,
    membership::next_step::Known,
    peer_server::reachability_check::ReceivedDatagrams,
    stage::{Opened, Running, Stage},
    start::{accept_peers, gossip_parts},
    status::view::{NodeFacts, NodeSnapshot},
};

/// Puts the node into the running stage with this store and coordinator. Its gossip knows no other member.
pub fn run_with(node: &SharedNode, store: Store, coordinator: Coordinator) {
    let (peers, server) = accept_peers(
        node,
        &store,
        &ReceivedDatagrams::default(),
        watch::channel(None).1,
    );
    let opened = Opened {
        store,
        peers,
        server,
        lookup: None,
    };
    let socket = UdpSocket::bind(("127.0.0.1", 0)).expect("a port");
    socket.set_nonblocking(true).expect("a socket");
    let cluster = node.identity.cluster_id().expect("a cluster");
    let parts = gossip_parts(node, &opened, socket, cluster, &Known::default());
    let gossip = GossipHandle::start(parts, Vec::new());
    node.enter(Stage::Running(Arc::new(Running {
        opened,
        gossip,
        coordinator,
    })));
}

pub fn facts() -> NodeFacts {
    NodeFacts {
        id: id("a"),
        address: "localhost:8081".into(),
        zone: "default".into(),
        generation: 7,
        start_time: Timestamp::UNIX_EPOCH,
        replication_factor: 3,
        start_flags: Vec::new(),
        unit: None,
        container: None,
        program: None,
        build: Build::default(),
    }
}

pub fn look(topology: Option<Topology>, members: Option<Vec<MemberView>>) -> NodeSnapshot {
    NodeSnapshot {
        now: Timestamp::from_second(100).expect("valid"),
        cluster_id: topology.as_ref().map(|t| t.cluster_id.clone()),
        lifecycle: LifecycleState::new(Lifecycle::Serving, None),
        topology: topology.map(Arc::new),
        members: members.map(Arc::new),
        store: None,
        overloaded: false,
        background: ringd_base::jobs::Jobs::default().status(),
        gossip: None,
        refill_blocked: None,
        copying: None,
        votes_forgotten: None,
        procedure: None,
        failed_paths: HashMap::new(),
        pauses: None,
        usage: None,
        processes: Arc::default(),
        refused_per_s: 0,
        failures: None,
        program_replaced: false,
        restart_missed: false,
        access: AccessSnapshot::default(),
        uniform: std::collections::BTreeMap::new(),
    }
}
