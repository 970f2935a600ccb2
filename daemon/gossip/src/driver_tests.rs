//! Engines on local UDP sockets. TCP calls are replaced by a table of the engines' handles.

mod hardening_tests;

use std::{
    collections::HashMap,
    net::{SocketAddr, UdpSocket},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use prometheus_client::metrics::histogram::Histogram;
use ringd_base::events::Events;
use ringd_rpc::{
    frames::MemberState,
    peers::{LocalPeer, PeerError, Peers},
};
use ringmaster_shared::{
    event::EventCode,
    id::{ClusterId, NodeId},
    member::{Lifecycle, MemberStatus, RingStamp},
};
use tokio_util::sync::CancellationToken;

use super::{
    GossipConfig, GossipHandle, GossipNotice, GossipParts, Members,
    codec::{self, Body, Packet, RejectReason},
    encryption::Encryption,
    envelope::VersionRange,
    exchange::{Exchange, Reply},
    testing::{Engine, GENEROUS, cluster, id, member, quick},
};

/// TCP without connections: the node registered at an address answers.
#[derive(Clone, Default)]
struct FakeTcp {
    nodes: Arc<Mutex<HashMap<String, (NodeId, GossipHandle)>>>,
    /// The calling node; set for each engine.
    caller: Option<NodeId>,
}

impl FakeTcp {
    fn at(&self, address: &str) -> Result<(NodeId, GossipHandle), PeerError> {
        let nodes = self.nodes.lock();
        nodes
            .get(address)
            .cloned()
            .ok_or_else(|| PeerError::Refused {
                address: address.to_owned(),
            })
    }

    fn register(&self, address: &str, node: NodeId, handle: GossipHandle) {
        let mut nodes = self.nodes.lock();
        nodes.insert(address.to_owned(), (node, handle));
    }

    fn unregister(&self, address: &str) {
        let mut nodes = self.nodes.lock();
        nodes.remove(address);
    }
}

impl Exchange for FakeTcp {
    type Visit = ();

    fn has_forked(&self, node: &NodeId, _generation: u64) -> bool {
        *node == id("forked")
    }

    async fn ping(&self, address: &str, _timeout: Duration) -> Result<NodeId, PeerError> {
        self.at(address).map(|(node, _)| node)
    }

    async fn watch(&self, _node: &NodeId, address: &str) -> Result<(), PeerError> {
        self.at(address)?;
        std::future::pending().await
    }

    async fn send(
        &self,
        _visit: Option<()>,
        address: &str,
        message: Vec<u8>,
        _timeout: Duration,
    ) -> Result<Reply<()>, PeerError> {
        let (by, handle) = self.at(address)?;
        let caller = self.caller.clone().unwrap_or_else(|| id("unknown"));
        let reply = handle.exchange(&caller, message).await;
        Ok(Reply {
            by,
            visit: (),
            message: reply,
        })
    }
}

/// [`FakeTcp`] takes their place.
fn unused_peers() -> Peers {
    Peers::new(LocalPeer {
        node_id: id("unused"),
        generation: 1,
        directory: None,
        tls: None,
    })
}

fn engine_on(
    wire: &FakeTcp,
    socket: UdpSocket,
    host: &str,
    name: &str,
    generation: u64,
    contacts: &[String],
) -> Engine {
    engine_with(wire, socket, (host, name, generation), contacts, |_, _| ())
}

fn engine_with(
    wire: &FakeTcp,
    socket: UdpSocket,
    (host, name, generation): (&str, &str, u64),
    contacts: &[String],
    change: impl FnOnce(&mut GossipParts, &mut VersionRange),
) -> Engine {
    engine_knowing(
        wire,
        socket,
        (host, name, generation),
        contacts,
        vec![],
        change,
    )
}

fn engine_knowing(
    wire: &FakeTcp,
    socket: UdpSocket,
    (host, name, generation): (&str, &str, u64),
    contacts: &[String],
    known: Vec<MemberState>,
    change: impl FnOnce(&mut GossipParts, &mut VersionRange),
) -> Engine {
    let port = socket.local_addr().expect("bound").port();
    let address = format!("{host}:{port}");
    let events = Events::new(id(name));
    let stop = CancellationToken::new();
    let mut parts = GossipParts {
        config: quick(),
        cluster_id: cluster(),
        local: MemberState {
            generation,
            address: address.clone(),
            ..member(name)
        },
        socket,
        seeds: contacts.to_vec(),
        remembered: Vec::new(),
        ring_members: Vec::new(),
        round_trips: Histogram::new([1.0]),
        peers: unused_peers(),
        events: events.clone(),
        encryption: None,
        stop: stop.clone(),
    };
    let mut supported = VersionRange::OURS;
    change(&mut parts, &mut supported);
    let tcp = FakeTcp {
        caller: Some(id(name)),
        ..wire.clone()
    };
    let handle = GossipHandle::start_engine(parts, tcp, supported, known);
    wire.register(&address, id(name), handle.clone());
    Engine {
        handle,
        events,
        stop,
        address,
        generation,
    }
}

fn engine(wire: &FakeTcp, name: &str, contacts: &[String]) -> Engine {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    engine_on(wire, socket, "localhost", name, 1, contacts)
}

fn all_alive(members: &Members, n: usize) -> bool {
    members.len() == n
        && members
            .iter()
            .all(|m| m.state.status == MemberStatus::Alive)
}

async fn three(wire: &FakeTcp) -> [Engine; 3] {
    let a = engine(wire, "a", &[]);
    let seeds = [a.address.clone()];
    let b = engine(wire, "b", &seeds);
    let c = engine(wire, "c", &seeds);
    for e in [&a, &b, &c] {
        e.until("all three are alive", |m| all_alive(m, 3)).await;
    }
    [a, b, c]
}

#[tokio::test]
async fn three_nodes_find_each_other_through_localhost_and_count_heartbeats() {
    let wire = FakeTcp::default();
    let [a, b, _c] = three(&wire).await;
    a.until("heartbeats", |m| {
        m.iter().filter(|m| m.heartbeat_seq > 3).count() == 2
    })
    .await;
    let status = a.handle.status();
    assert_eq!((status.cluster_size, status.alive_nodes), (3, 3));
    assert_eq!(status.current_node, id("a"));
    b.until_event(EventCode::MemberJoined).await;
    // a node's own state reaches the others
    a.handle.set_lifecycle(Lifecycle::Draining);
    a.handle.set_ring(RingStamp {
        epoch: 7,
        digest: 1,
    });
    b.until("the state of a", |m| {
        m[0].state.lifecycle == Lifecycle::Draining && m[0].state.ring.epoch == 7
    })
    .await;
    // load is sent with pings
    let load = ringmaster_shared::member::Load {
        keys: 99,
        ..Default::default()
    };
    a.handle.set_load(load);
    b.until("the load of a", |m| m[0].state.load.keys == 99)
        .await;
}

#[tokio::test]
async fn a_vanished_node_is_marked_dead_and_returns_at_another_address_in_a_later_generation() {
    let wire = FakeTcp::default();
    let [a, b, c] = three(&wire).await;
    c.stop.cancel();
    wire.unregister(&c.address);
    for e in [&a, &b] {
        e.until_status("c", MemberStatus::Dead).await;
    }
    let message = a.until_event(EventCode::MemberDead).await;
    assert!(message.starts_with("c: no answer to "), "{message}");
    // with another seed and on another port
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let back = engine_on(
        &wire,
        socket,
        "127.0.0.1",
        "c",
        c.generation + 1,
        std::slice::from_ref(&b.address),
    );
    for e in [&a, &b, &back] {
        e.until("all three again", |m| all_alive(m, 3)).await;
    }
    a.until_event(EventCode::MemberAddressChanged).await;
    a.until_event(EventCode::MemberReturned).await;
}

#[tokio::test]
async fn a_node_that_announces_its_stop_is_not_marked_dead() {
    let wire = FakeTcp::default();
    let [a, b, c] = three(&wire).await;
    c.handle.announce_stopped().await;
    c.stop.cancel();
    wire.unregister(&c.address);
    for e in [&a, &b] {
        e.until_status("c", MemberStatus::Stopped).await;
        e.until_event(EventCode::MemberStopped).await;
        let events = e.events.newest(1000);
        assert!(events.iter().all(|e| e.code != EventCode::MemberDead));
    }
    assert_eq!(a.handle.status().stopped_nodes, 1);
}

#[tokio::test]
async fn contact_merges_two_nodes_and_returns_who_answered() {
    let wire = FakeTcp::default();
    let (a, b) = (engine(&wire, "a", &[]), engine(&wire, "b", &[]));
    let answered = a.handle.contact(&b.address).await.expect("b answers");
    assert_eq!(answered, id("b"));
    assert_eq!(a.handle.members().len(), 2, "merged before the reply");
    let refused = a
        .handle
        .contact("localhost:1")
        .await
        .expect_err("no node there");
    assert!(
        refused.to_string().contains("connection refused"),
        "{refused}"
    );
}

#[tokio::test]
async fn a_member_with_blocked_udp_stays_alive_and_is_reported() {
    let wire = FakeTcp::default();
    let (a, b) = (engine(&wire, "a", &[]), engine(&wire, "b", &[]));
    // b is known at an address where TCP answers and UDP does not
    let silent = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let address = silent.local_addr().expect("bound").to_string();
    wire.register(&address, id("b"), b.handle.clone());
    b.stop.cancel();
    let state = MemberState {
        address,
        incarnation: 5,
        ..member("b")
    };
    a.handle.admit(state).await;
    let message = a.until_event(EventCode::UdpBlocked).await;
    assert!(message.contains("UDP"), "{message}");
    assert_eq!(a.handle.members()[1].state.status, MemberStatus::Alive);
}

#[tokio::test]
async fn the_older_of_two_processes_with_the_same_id_is_told_to_stop() {
    let wire = FakeTcp::default();
    let a = engine(&wire, "a", &[]);
    let older = engine(&wire, "b", std::slice::from_ref(&a.address));
    a.until("b is there", |m| all_alive(m, 2)).await;
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let younger = engine_on(
        &wire,
        socket,
        "localhost",
        "b",
        2,
        std::slice::from_ref(&a.address),
    );
    let mut notices = older.handle.notices();
    let notice = tokio::time::timeout(GENEROUS, notices.wait_for(Option::is_some))
        .await
        .expect("in time")
        .expect("running")
        .clone();
    let expected = GossipNotice::Superseded {
        address: younger.address.clone(),
        generation: 2,
    };
    assert_eq!(notice, Some(expected));
    assert!(younger.handle.notices().borrow().is_none());
}

#[tokio::test]
async fn garbage_is_counted_and_a_node_of_another_cluster_gets_a_readable_rejection() {
    let wire = FakeTcp::default();
    let a = engine(&wire, "a", &[]);
    let port: u16 = a
        .address
        .rsplit(':')
        .next()
        .and_then(|p| p.parse().ok())
        .expect("a port");
    let to: SocketAddr = ([127, 0, 0, 1], port).into();
    let stranger = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    stranger.set_read_timeout(Some(GENEROUS)).expect("set");
    let theirs = ClusterId::new("11111111-2f43-4a52-9f7e-3c1de9c0a111").expect("valid");
    let ping = Packet {
        cluster: theirs.clone(),
        to: id("a"),
        from: codec::Brief::of(&member("z")),
        intro: Some(member("z").into()),
        ask: false,
        body: Body::Ping { seq: 1 },
        claims: vec![],
    };
    stranger.send_to(b"", to).expect("sent");
    stranger
        .send_to(b"GET / HTTP/1.1\r\n\r\n", to)
        .expect("sent");
    stranger.send_to(&[0xff; 9000], to).expect("sent");
    stranger
        .send_to(&codec::encode(&ping).expect("encodes"), to)
        .expect("sent");
    let message = a.until_event(EventCode::ForeignMessages).await;
    assert!(message.contains(theirs.as_str()) && message.contains(cluster().as_str()));
    let answer = tokio::task::spawn_blocking(move || {
        let mut buffer = [0; 2000];
        let n = stranger.recv(&mut buffer).expect("an answer");
        codec::decode(&buffer[..n])
    });
    let answer = answer.await.expect("joined").expect("readable");
    let reason = RejectReason::OtherCluster;
    assert_eq!(answer.body, Body::Reject { reason });
    assert_eq!(answer.cluster, cluster());
    a.until("four rejections", |_| {
        a.handle.status().rejected_messages == 4
    })
    .await;
    assert_eq!(a.handle.members().len(), 1);
}

#[tokio::test]
async fn a_refused_connection_from_another_cluster_is_counted_and_reported() {
    let a = engine(&FakeTcp::default(), "a", &[]);
    let theirs = ClusterId::new("9b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111").expect("an id");
    a.handle.report_foreign_node(&id("z"), &theirs);
    a.until("it is counted", |_| {
        a.handle.status().rejected["other_cluster"] == 1
    })
    .await;
    let message = a.until_event(EventCode::ForeignMessages).await;
    assert!(
        message.starts_with("z belongs to cluster 9b9c7c1e"),
        "{message}"
    );
}

#[tokio::test]
async fn packets_of_another_copy_of_the_cluster_change_nothing() {
    let a = engine(&FakeTcp::default(), "a", &[]);
    let to = a.address.replace("localhost", "127.0.0.1");
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    for name in ["forked", "z"] {
        let packet = Packet {
            cluster: cluster(),
            to: id("a"),
            from: codec::Brief::of(&member(name)),
            intro: Some(member(name).into()),
            ask: false,
            body: Body::Gossip,
            claims: vec![],
        };
        let bytes = codec::encode(&packet).expect("encodes");
        socket.send_to(&bytes, &to).expect("sent");
    }
    let lists = |members: &Members, name| members.iter().any(|m| m.state.id == id(name));
    a.until("the later packet is read", |m| lists(m, "z")).await;
    assert!(!lists(&a.handle.members(), "forked"));
}

#[tokio::test]
async fn config_info_has_readable_durations() {
    let wire = FakeTcp::default();
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let mut parts = GossipParts {
        config: GossipConfig::default(),
        cluster_id: cluster(),
        local: member("a"),
        socket,
        seeds: vec![],
        remembered: Vec::new(),
        ring_members: Vec::new(),
        round_trips: Histogram::new([1.0]),
        peers: unused_peers(),
        events: Events::new(id("a")),
        encryption: None,
        stop: CancellationToken::new(),
    };
    parts.local.zone = "z".repeat(300);
    let handle = GossipHandle::start_engine(parts, wire, VersionRange::OURS, vec![member("b")]);
    assert_eq!(handle.members().len(), 2, "merged before the start returns");
    let config = handle.config_info();
    assert_eq!(config.gossip_interval, "200ms");
    assert_eq!(config.probe_interval, "1s");
    assert_eq!(config.probe_timeout, "500ms");
    assert_eq!(config.suspicion_timeout, "4s");
    assert_eq!(config.push_pull_interval, "30s");
    assert_eq!((config.indirect_probes, config.gossip_fanout), (3, 3));
}
