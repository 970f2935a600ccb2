//! Engines that reach each other over TCP through a real peer server. Both sides count refusals.

use std::{net::UdpSocket, sync::Arc};

use crate::fixtures::gossip::{Engine, GENEROUS, cluster, member, quick, topology};
use crate::fixtures::replication::lab::{TestCluster, settled};
use axum::{Router, extract::Request as HttpRequest, routing::any};
use prometheus_client::metrics::histogram::Histogram;
use ringd_base::{
    events::Events, identity::IdentityStore, jobs::Jobs, lifecycle::LifecycleHandle, time::unix_ms,
};
use ringd_gossip::{
    GossipHandle, GossipParts,
    claim::INCARNATION_MAX,
    encryption::{Encryption, Verify, joining::Proof},
};
use ringd_replication::{
    clock::HybridClock, incoming_hints::IncomingHints, incoming_merge::IncomingMerge,
    promises::Promises, replica::LocalReplica, watched_keys::WatchedKeys,
};
use ringd_rpc::{
    accept::PEER_PATH,
    frames::{MemberState, RefusalCode, Request, Response},
    peers::{LocalPeer, Peers},
};
use ringd_storage::{Store, StoreConfig};
use ringd_topology::TopologyHandle;
use ringmaster_shared::{
    event::EventCode,
    id::ClusterId,
    member::{Lifecycle, MemberStatus},
    topology::{RingMember, Topology},
};
use test_base::ids::id;
use tokio::{net::TcpListener, sync::watch, task::AbortHandle};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{FormationParts, PeerServer};
use crate::{
    Node, SharedNode,
    access::Access,
    config::{Config, layers::Layers},
    lifecycle::state::State,
    membership::seeds::{WaitMode, join_through},
    stage::{Opened, Running, Stage},
};

const THEIRS: &str = "11111111-2f43-4a52-9f7e-3c1de9c0a111";

/// The parts of a node that gossip needs; stops when dropped.
struct TestNode {
    engine: Engine,
    identity: IdentityStore,
    encryption: Option<Encryption>,
    topology: TopologyHandle,
    peers: Peers,
    server: Arc<PeerServer>,
    /// Provides the coordinator, which these tests do not use.
    lab: TestCluster,
    accepting: AbortHandle,
    _stop: DropGuard,
    data_dir: tempfile::TempDir,
}

impl Drop for TestNode {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

impl TestNode {
    /// Messages rejected for this reason, as operators see it.
    fn rejected(&self, why: &str) -> u64 {
        self.engine.handle.status().rejected[why]
    }

    /// The node that sends join requests while it serves.
    fn shared_node(&self) -> SharedNode {
        let data_dir = self.data_dir.path().display().to_string();
        let name = self.identity.node_id().to_string();
        let flags = [
            ("node_id", name),
            ("data_dir", data_dir),
            ("advertise", self.engine.address.clone()),
        ];
        let flags = flags.map(|(flag, value)| (flag.to_owned(), vec![value]));
        let config = Config::resolve(&Layers::of_flags(flags.into())).expect("valid");
        let (identity, encryption) = (self.identity.clone(), self.encryption.clone());
        let process = crate::testing::process(&config);
        let node = Node::new(
            config,
            identity,
            encryption,
            Access::default(),
            State::Running,
            &process,
        )
        .expect("starts");
        let coordinator = self.lab.node("a").coordinator.clone();
        node.enter(Stage::Running(Arc::new(Running {
            change_sets: crate::fixtures::change_sets(
                &node,
                &coordinator,
                &test_base::ids::cluster(),
            ),
            opened: Opened {
                store: self.server.replica.store.clone(),
                peers: self.peers.clone(),
                replica: self.server.replica.clone(),
                gossip_started: self.server.gossip.clone(),
                arrived: self.server.formation.arrived.clone(),
                lookup: None,
            },
            gossip: self.engine.handle.clone(),
            coordinator,
        })));
        node
    }
}

/// TCP and UDP on the same port.
async fn sockets() -> (TcpListener, UdpSocket) {
    let address = ("127.0.0.1", test_base::port::free_port());
    let listener = TcpListener::bind(address).await.expect("a free port");
    (listener, UdpSocket::bind(address).expect("a free port"))
}

/// Starts a node of that cluster. With keys, it accepts only encrypted messages.
async fn start_node(name: &str, cluster_id: &ClusterId, keys: &[u8]) -> TestNode {
    start_node_in(new_data_dir(), name, cluster_id, keys).await
}

fn new_data_dir() -> tempfile::TempDir {
    tempfile::tempdir().expect("a directory")
}

async fn start_node_in(
    data_dir: tempfile::TempDir,
    name: &str,
    cluster_id: &ClusterId,
    keys: &[u8],
) -> TestNode {
    let (listener, socket) = sockets().await;
    let address = listener.local_addr().expect("bound").to_string();
    let identity = IdentityStore::open(data_dir.path(), &id(name)).expect("opens");
    identity.set_cluster(cluster_id.clone()).expect("written");
    let (events, stop) = (Events::new(id(name)), CancellationToken::new());
    let generation = identity.generation();
    let on = Verify {
        incoming: true,
        outgoing: true,
    };
    let encryption = (!keys.is_empty()).then(|| Encryption::for_tests(keys, on, generation));
    let peers = Peers::new(LocalPeer {
        node_id: id(name),
        generation,
        directory: None,
        tls: None,
    });
    peers.set_cluster(cluster_id.clone());
    let parts = GossipParts {
        config: quick(),
        cluster_id: cluster_id.clone(),
        local: MemberState {
            generation,
            address: address.clone(),
            ..member(name)
        },
        socket,
        seeds: Vec::new(),
        remembered: Vec::new(),
        ring_members: Vec::new(),
        peers: peers.clone(),
        events: events.clone(),
        round_trips: Histogram::new([1.0]),
        encryption: encryption.clone(),
        stop: stop.clone(),
    };
    let handle = GossipHandle::start(parts, Vec::new());
    let topology = TopologyHandle::new(identity.clone(), events.clone()).expect("starts");
    let store = StoreConfig::for_tests(data_dir.path(), 16);
    let (store, _) = Store::open(store).expect("opens");
    let replica = LocalReplica {
        node_id: id(name),
        topology: topology.clone(),
        identity: identity.clone(),
        lifecycle: LifecycleHandle::new(Lifecycle::Serving),
        store,
        clock: HybridClock::default(),
        promises: Promises::of_this_node(&identity),
        incoming_hints: IncomingHints::default(),
        incoming_merge: IncomingMerge::default(),
        watched: WatchedKeys::default(),
        jobs: Jobs::default(),
        own_writes: Arc::default(),
        grace_ms: 600_000,
    };
    let server = Arc::new(PeerServer {
        replica,
        process: Arc::default(),
        node: std::sync::Weak::new(),
        marks: Arc::default(),
        forks: None,
        encryption: encryption.clone(),
        events: events.clone(),
        gossip: watch::channel(Some(handle.clone())).1,
        formation: FormationParts::for_tests(),
        tls: None,
        stop: stop.clone(),
    });
    let shared = Arc::clone(&server);
    let handler = any(move |request: HttpRequest| Arc::clone(&shared).upgrade(request));
    let app = Router::new().route(PEER_PATH, handler);
    let serving = tokio::spawn(async move { axum::serve(listener, app).await });
    TestNode {
        engine: Engine {
            handle,
            events,
            stop: stop.clone(),
            address,
            generation,
        },
        identity,
        encryption,
        topology,
        peers,
        server,
        lab: TestCluster::start(&settled(1, &["a"]), &["a"]),
        accepting: serving.abort_handle(),
        _stop: stop.drop_guard(),
        data_dir,
    }
}

#[tokio::test]
async fn a_refused_node_of_another_cluster_is_counted_on_both_sides() {
    let theirs = ClusterId::new(THEIRS).expect("valid");
    let here = start_node("a", &cluster(), &[]).await;
    let foreign = start_node("z", &theirs, &[]).await;
    let refused = foreign.engine.handle.contact(&here.engine.address).await;
    let refused = refused.expect_err("another cluster").to_string();
    assert!(refused.contains(THEIRS), "{refused}");
    assert!(refused.contains(cluster().as_str()), "{refused}");
    assert_eq!(foreign.rejected("other_cluster"), 1);
    here.engine
        .until("the refusal is counted", |_| {
            here.rejected("other_cluster") == 1
        })
        .await;
    let message = here.engine.until_event(EventCode::ForeignMessages).await;
    let begins = format!("z belongs to cluster {THEIRS}");
    assert!(message.starts_with(&begins), "{message}");
    for node in [&here, &foreign] {
        assert_eq!(node.engine.handle.members().len(), 1, "no node is admitted");
    }
}

#[tokio::test]
async fn a_refused_exchange_is_counted_on_both_sides() {
    for (keys, why) in [(&[2][..], "unopened"), (&[], "unsealed")] {
        let here = start_node("a", &cluster(), &[1]).await;
        let other = start_node("b", &cluster(), keys).await;
        let refused = other.engine.handle.contact(&here.engine.address).await;
        assert!(refused.is_err(), "{why}: {refused:?}");
        assert_eq!(other.rejected("refused"), 1, "{why}");
        let message = other.engine.until_event(EventCode::KeyMismatch).await;
        assert!(message.starts_with("a at "), "{message}");
        here.engine
            .until("the refusal is counted", |_| here.rejected(why) == 1)
            .await;
    }
}

#[tokio::test]
async fn a_node_of_this_cluster_is_not_counted_as_refused() {
    let here = start_node("a", &cluster(), &[1]).await;
    let other = start_node("b", &cluster(), &[1]).await;
    let answered = other.engine.handle.contact(&here.engine.address).await;
    assert_eq!(answered.expect("a answers"), id("a"));
    assert_eq!(other.engine.handle.members().len(), 2);
    for node in [&here, &other] {
        for why in ["other_cluster", "refused", "unopened", "unsealed"] {
            assert_eq!(node.rejected(why), 0, "{why}");
        }
    }
}

/// A process that took a later generation to refute an accusation sends join requests in that
/// generation: to other nodes, and to itself, as a seed's DNS name may stand for several nodes.
#[tokio::test]
async fn a_process_that_took_a_later_generation_is_admitted_with_it() {
    for keys in [&[1][..], &[]] {
        let here = start_node("a", &cluster(), keys).await;
        let other = start_node("b", &cluster(), keys).await;
        let member = RingMember {
            id: id("b"),
            address: other.engine.address.clone(),
            zone: "default".into(),
        };
        let ring = Topology::initial(cluster(), member, 3, 16);
        for node in [&here, &other] {
            let adopted = node.topology.adopt(ring.clone()).await;
            adopted.expect("a ring");
        }
        let begun = other.engine.generation;
        let accused = MemberState {
            status: MemberStatus::Dead,
            generation: begun,
            incarnation: INCARNATION_MAX,
            ..member_of(&other)
        };
        other.engine.handle.admit(accused).await;
        assert_eq!(other.engine.handle.generation(), begun + 1);
        let contacted = other.engine.handle.contact(&here.engine.address).await;
        contacted.expect("the other node learns of it");
        let node = other.shared_node();
        for seed in [&here.engine.address, &other.engine.address] {
            let seeds = std::slice::from_ref(seed);
            let join = tokio::time::timeout(
                GENEROUS,
                join_through(&node, &other.peers, seeds, WaitMode::Serves),
            );
            let join = join.await.expect("admitted at once");
            assert_eq!(join.expect("of this cluster").seed, *seed);
        }
        let known = here.engine.handle.states();
        let known = known.iter().find(|m| m.id == id("b")).expect("known");
        assert_eq!(known.generation, begun + 1);
        for node in [&here, &other] {
            let events = node.engine.events.newest(100);
            let mismatch = events.iter().find(|e| e.code == EventCode::KeyMismatch);
            assert_eq!(mismatch, None, "no key mismatch is reported");
        }
    }
}

/// Gives the node a ring of which it is the only member.
async fn give_ring(node: &TestNode) {
    let member = RingMember {
        id: node.identity.node_id().clone(),
        address: node.engine.address.clone(),
        zone: "default".into(),
    };
    let ring = Topology::initial(cluster(), member, 3, 16);
    node.topology.adopt(ring).await.expect("a ring");
}

/// The node could not gossip with the members, so the ring must not change for it.
#[tokio::test]
async fn a_node_with_keys_is_refused_by_a_cluster_without_before_its_state_is_merged() {
    let here = start_node("a", &cluster(), &[]).await;
    give_ring(&here).await;
    let joiner = start_node("b", &cluster(), &[1]).await;
    let member = member_of(&joiner);
    let proof = Proof::of(joiner.encryption.as_ref(), &member).bytes;
    let ask = |proof| {
        let member = member.clone();
        let request = Request::Join { member, proof };
        joiner
            .peers
            .call_address(&here.engine.address, request, GENEROUS)
    };
    let (_, answer) = ask(proof).await.expect("a answers");
    let Response::Refused { code, reason } = answer else {
        panic!("{answer:?}");
    };
    assert_eq!(code, RefusalCode::Keys);
    assert!(reason.contains("gossip.keyring_file"), "{reason}");
    assert_eq!(here.engine.handle.members().len(), 1, "not merged");
    let (_, answer) = ask(Vec::new()).await.expect("a answers");
    assert!(matches!(answer, Response::Welcome { .. }), "{answer:?}");
    assert_eq!(here.engine.handle.members().len(), 2);
}

/// A member that has just restarted cannot tell yet whether the others run.
#[tokio::test]
async fn a_member_that_gossip_has_yet_to_find_keeps_its_id() {
    let here = start_node("a", &cluster(), &[]).await;
    let adopted = here.topology.adopt(topology(&["a", "b"])).await;
    adopted.expect("a ring");
    let b = start_node("b", &cluster(), &[]).await;
    let namesake = start_node("b", &cluster(), &[]).await;
    let refusal = async || {
        let (member, proof) = (member_of(&namesake), Vec::new());
        let join = Request::Join { member, proof };
        let seed = &here.engine.address;
        match namesake.peers.call_address(seed, join, GENEROUS).await {
            Ok((_, Response::NotReady { reason })) => reason,
            other => panic!("not a refusal: {other:?}"),
        }
    };
    let early = refusal().await;
    assert!(early.ends_with("[NOT_FOUND_YET]"), "{early}");
    let contacted = b.engine.handle.contact(&here.engine.address).await;
    contacted.expect("a finds b");
    let taken = refusal().await;
    assert!(taken.ends_with("[ID_IN_USE]"), "{taken}");
}

/// A node ran with its clock ahead, lost its data directory and starts with the right time. It is
/// sent its last known state, so that it can take a later generation. Its own state is not merged.
#[tokio::test]
async fn a_node_with_an_earlier_generation_is_sent_the_later_one() {
    for keys in [&[1][..], &[]] {
        let here = start_node("a", &cluster(), keys).await;
        give_ring(&here).await;
        let data_dir = new_data_dir();
        let ahead = unix_ms() + 5 * 3600 * 1000;
        let identity = IdentityStore::open(data_dir.path(), &id("b")).expect("opens");
        identity.start_above(ahead).expect("written");
        drop(identity);
        let seeds = std::slice::from_ref(&here.engine.address);
        let join = async |node: &TestNode| {
            let (peers, node) = (&node.peers, node.shared_node());
            let joining = tokio::time::timeout(
                GENEROUS,
                join_through(&node, peers, seeds, WaitMode::Serves),
            );
            let welcome = joining.await.expect("admitted at once");
            welcome.expect("of this cluster").members
        };
        let known_state = || {
            let states = here.engine.handle.states();
            states.into_iter().find(|m| m.id == id("b"))
        };
        let first = start_node_in(data_dir, "b", &cluster(), keys).await;
        let later = first.engine.generation;
        assert!(later > ahead);
        join(&first).await;
        drop(first);
        here.engine
            .until("b is marked dead", |_| {
                known_state().is_some_and(|m| m.status == MemberStatus::Dead)
            })
            .await;
        let second = start_node("b", &cluster(), keys).await;
        assert!(second.engine.generation < ahead, "new data directory");
        let members = join(&second).await;
        let shown = members.iter().find(|m| m.id == id("b"));
        let shown = shown.expect("the last known state");
        assert_eq!(
            (shown.status, shown.generation),
            (MemberStatus::Dead, later),
            "{keys:?}"
        );
        let known_state = known_state().expect("known");
        assert_eq!(
            (known_state.status, known_state.generation),
            (shown.status, later)
        );
    }
}

fn member_of(node: &TestNode) -> MemberState {
    let states = node.engine.handle.states();
    let mut own = states
        .into_iter()
        .filter(|s| s.id == *node.identity.node_id());
    own.next().expect("it lists itself")
}
