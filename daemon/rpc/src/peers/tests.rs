//! Both ends of a connection, over real sockets on 127.0.0.1.

mod misbehaving;

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicUsize, Ordering},
};

use axum::{Router, extract::Request as HttpRequest, routing::any};
use ringmaster_shared::{id::DirectoryId, key::Key};
use test_base::ids::id;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::Notify,
    task::{AbortHandle, JoinSet},
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::*;
use crate::{
    accept::{
        Handler, PEER_PATH, accept,
        handshake::{Caller, Handshake},
    },
    lineage::{Lineage, Start},
};

const OURS: &str = "0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111";
const THEIRS: &str = "1b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111";
/// Far longer than any of these tests takes.
const GENEROUS: Duration = Duration::from_secs(30);

fn cluster(text: &str) -> ClusterId {
    ClusterId::new(text).expect("valid")
}

/// Answers reads by key: `stuck` never, `gate` once notified, any other with that key.
#[derive(Clone, Default)]
struct Fake {
    gate: Arc<Notify>,
    arrived: Arc<Notify>,
}

impl Handler for Fake {
    async fn handle(&self, _: &Caller, epoch: Epoch, request: Request) -> Response {
        match request {
            Request::ReadRecord { key } if key.as_str() == "stuck" => {
                self.arrived.notify_one();
                std::future::pending().await
            }
            Request::ReadRecord { key } if key.as_str() == "gate" => {
                self.arrived.notify_one();
                self.gate.notified().await;
                Response::Done
            }
            Request::ReadRecord { key } => Response::Keys { keys: vec![key] },
            Request::Scan { max_bytes, .. } => Response::NotReady {
                reason: "x".repeat(max_bytes as usize),
            },
            Request::Ping => Response::Pong,
            _ => Response::EpochAhead { epoch },
        }
    }
}

/// The peer server of a node; stops when dropped.
struct Node {
    address: SocketAddr,
    upgrades: Arc<AtomicUsize>,
    fake: Fake,
    accepting: AbortHandle,
    _stop: DropGuard,
}

impl Drop for Node {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn start(name: &str, cluster_id: Option<&str>) -> Node {
    let address = format!("127.0.0.1:{}", test_base::port::free_port());
    start_at(name, cluster_id, &address).await
}

async fn start_at(name: &str, cluster_id: Option<&str>, address: &str) -> Node {
    start_guarded(name, cluster_id, address, None).await
}

async fn start_guarded(
    name: &str,
    cluster_id: Option<&str>,
    address: &str,
    forks: Option<ForkGuard>,
) -> Node {
    let listener = TcpListener::bind(address).await.expect("free");
    let address = listener.local_addr().expect("bound");
    let (fake, stop) = (Fake::default(), CancellationToken::new());
    let upgrades = Arc::new(AtomicUsize::new(0));
    let handshake_config = Handshake {
        node_id: id(name),
        cluster: cluster_id.map(cluster),
        directory: DirectoryId::new(8),
        ring: None,
        written: None,
        marks: Arc::default(),
        forks,
        process: Some(Arc::new(process(name))),
    };
    let (handler, ended, count) = (fake.clone(), stop.clone(), Arc::clone(&upgrades));
    let route = any(move |request: HttpRequest| {
        count.fetch_add(1, Ordering::Relaxed);
        let response = accept(
            &handshake_config,
            request,
            || handler.clone(),
            ended.clone(),
        );
        std::future::ready(response)
    });
    let app = Router::new().route(PEER_PATH, route);
    let serving = tokio::spawn(async move { axum::serve(listener, app).await });
    Node {
        address,
        upgrades,
        fake,
        accepting: serving.abort_handle(),
        _stop: stop.drop_guard(),
    }
}

fn process(name: &str) -> ProcessInfo {
    ProcessInfo {
        pid: 7,
        commit: "4f0c2aa".to_owned(),
        start_flags: vec![
            format!("--node-id={name}"),
            "--data-dir=/srv/Büro \"1\"".to_owned(),
        ],
        unit: Some("ringd.service".to_owned()),
        container: None,
        program: Some("/usr/bin/ringd".to_owned()),
    }
}

struct Book(Mutex<HashMap<NodeId, String>>);

impl AddressBook for Book {
    fn address_of(&self, node: &NodeId) -> Option<String> {
        self.0.lock().get(node).cloned()
    }
}

fn quick() -> PeerLimits {
    PeerLimits {
        connect: Duration::from_millis(500),
        backoff: Duration::from_millis(50),
        silence: Duration::from_millis(500),
        ..PeerLimits::default()
    }
}

fn peers(limits: PeerLimits, known: &[(&str, String)]) -> Peers {
    let local = LocalPeer {
        node_id: id("asker"),
        generation: 1,
        directory: None,
        tls: None,
    };
    let peers = Peers::with_limits(local, limits);
    peers.set_cluster(cluster(OURS));
    let known = known.iter().map(|(name, at)| (id(name), at.clone()));
    peers.set_address_book(Arc::new(Book(Mutex::new(known.collect()))));
    peers
}

fn read(key: &str) -> Request {
    Request::ReadRecord {
        key: Key::new(key).expect("valid"),
    }
}

async fn ask(peers: &Peers, key: &str, timeout: Duration) -> Result<Response, PeerError> {
    peers
        .call(&id("b"), Class::Data, 3, read(key), timeout)
        .await
}

fn echo(key: &str) -> Response {
    let keys = vec![Key::new(key).expect("valid")];
    Response::Keys { keys }
}

#[tokio::test]
async fn responses_may_arrive_in_any_order_over_one_connection() {
    let node = start("b", Some(OURS)).await;
    let peers = peers(PeerLimits::default(), &[("b", node.address.to_string())]);
    let slow = tokio::spawn({
        let peers = peers.clone();
        async move { ask(&peers, "gate", GENEROUS).await }
    });
    node.fake.arrived.notified().await;
    let mut calls = JoinSet::new();
    for n in 0..500 {
        let peers = peers.clone();
        calls.spawn(async move {
            let key = format!("key-{n}");
            assert_eq!(ask(&peers, &key, GENEROUS).await, Ok(echo(&key)));
        });
    }
    while let Some(call) = calls.join_next().await {
        call.expect("answered");
    }
    assert!(!slow.is_finished(), "the first request is still pending");
    node.fake.gate.notify_one();
    assert_eq!(slow.await.expect("no panic"), Ok(Response::Done));
    assert_eq!(node.upgrades.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn concurrent_callers_share_one_attempt_but_classes_do_not() {
    let node = start("b", Some(OURS)).await;
    let peers = peers(PeerLimits::default(), &[("b", node.address.to_string())]);
    let mut calls = JoinSet::new();
    for _ in 0..50 {
        let peers = peers.clone();
        calls.spawn(async move { ask(&peers, "k", GENEROUS).await });
    }
    for result in calls.join_all().await {
        assert_eq!(result, Ok(echo("k")));
    }
    assert_eq!(node.upgrades.load(Ordering::Relaxed), 1);
    let b = id("b");
    let bulk = peers.call(&b, Class::Bulk, 0, Request::Ping, GENEROUS);
    assert_eq!(bulk.await, Ok(Response::Pong));
    assert_eq!(node.upgrades.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn a_timeout_ends_one_call_only() {
    let node = start("b", Some(OURS)).await;
    let peers = peers(PeerLimits::default(), &[("b", node.address.to_string())]);
    let late = ask(&peers, "stuck", Duration::from_millis(50)).await;
    assert!(matches!(late, Err(PeerError::Timeout { .. })), "{late:?}");
    assert_eq!(ask(&peers, "k", GENEROUS).await, Ok(echo("k")));
    assert_eq!(node.upgrades.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn a_slow_response_does_not_close_the_connection() {
    let node = start("b", Some(OURS)).await;
    let limits = quick();
    let peers = peers(limits, &[("b", node.address.to_string())]);
    let slow = tokio::spawn({
        let peers = peers.clone();
        async move { ask(&peers, "gate", GENEROUS).await }
    });
    // a real delay: the test asserts that nothing happens during it
    tokio::time::sleep(limits.silence * 3).await;
    node.fake.gate.notify_one();
    assert_eq!(slow.await.expect("no panic"), Ok(Response::Done));
    assert_eq!(node.upgrades.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn a_lost_connection_fails_all_calls_and_the_next_one_reconnects() {
    let node = start("b", Some(OURS)).await;
    let address = node.address.to_string();
    let peers = peers(quick(), &[("b", address.clone())]);
    let mut waiting = JoinSet::new();
    for _ in 0..10 {
        let peers = peers.clone();
        waiting.spawn(async move { ask(&peers, "stuck", GENEROUS).await });
        node.fake.arrived.notified().await;
    }
    drop(node);
    for result in waiting.join_all().await {
        assert!(matches!(result, Err(PeerError::Lost { .. })), "{result:?}");
    }
    let refused = ask(&peers, "k", GENEROUS).await;
    assert!(
        matches!(refused, Err(PeerError::Unreachable { .. })),
        "{refused:?}"
    );
    let node = start_at("b", Some(OURS), &address).await;
    let deadline = Instant::now() + GENEROUS;
    while ask(&peers, "k", GENEROUS).await != Ok(echo("k")) {
        assert!(Instant::now() < deadline, "never reconnected");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(node.upgrades.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn after_a_failed_attempt_calls_fail_fast_during_the_backoff() {
    let attempts = Arc::new(AtomicUsize::new(0));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("free");
    let address = listener.local_addr().expect("bound").to_string();
    tokio::spawn({
        let attempts = Arc::clone(&attempts);
        async move {
            while let Ok((stream, _)) = listener.accept().await {
                attempts.fetch_add(1, Ordering::Relaxed);
                drop(stream);
            }
        }
    });
    let limits = PeerLimits {
        backoff: GENEROUS,
        ..quick()
    };
    let peers = peers(limits, &[("b", address)]);
    let first = ask(&peers, "k", GENEROUS).await;
    assert!(matches!(first, Err(PeerError::Unreachable { .. })));
    for _ in 0..20 {
        assert_eq!(ask(&peers, "k", GENEROUS).await, first);
    }
    assert_eq!(attempts.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn a_wrong_cluster_or_node_is_reported() {
    let other = start("b", Some(THEIRS)).await;
    let moved = start("c", Some(OURS)).await;
    let fresh = start("d", None).await;
    let (at_other, at_moved) = (other.address.to_string(), moved.address.to_string());
    let peers = peers(quick(), &[("b", at_other.clone()), ("x", at_moved.clone())]);
    let foreign = PeerError::WrongCluster {
        address: at_other.clone(),
        theirs: THEIRS.into(),
        ours: OURS.into(),
    };
    assert_eq!(ask(&peers, "k", GENEROUS).await, Err(foreign.clone()));
    let called = peers.call_address(&at_other, Request::Ping, GENEROUS).await;
    assert_eq!(called, Err(foreign));
    let wrong = peers
        .call(&id("x"), Class::Control, 0, Request::Ping, GENEROUS)
        .await;
    let not_x = PeerError::WrongNode {
        address: at_moved,
        found: id("c"),
        wanted: id("x"),
    };
    assert_eq!(wrong, Err(not_x));
    let unknown = peers
        .call(&id("unknown"), Class::Data, 0, Request::Ping, GENEROUS)
        .await;
    let node = id("unknown");
    assert_eq!(unknown, Err(PeerError::UnknownAddress { node }));
    // a node without a cluster is accepted, over either address family of localhost
    let address = format!("localhost:{}", fresh.address.port());
    let (who, pong) = peers
        .call_address(&address, Request::Ping, GENEROUS)
        .await
        .expect("answers");
    assert_eq!((who.node_id, who.cluster_id), (id("d"), None));
    assert_eq!(pong, Response::Pong);
}

#[tokio::test]
async fn a_changed_cluster_or_address_opens_a_new_connection() {
    let (first, second) = (start("b", None).await, start("b", None).await);
    let known = Mutex::new(HashMap::from([(id("b"), first.address.to_string())]));
    let book = Arc::new(Book(known));
    let peers = peers(quick(), &[]);
    peers.set_address_book(Arc::clone(&book) as Arc<dyn AddressBook>);
    assert_eq!(ask(&peers, "k", GENEROUS).await, Ok(echo("k")));
    peers.set_cluster(cluster(OURS));
    assert_eq!(ask(&peers, "k", GENEROUS).await, Ok(echo("k")));
    assert_eq!(
        first.upgrades.load(Ordering::Relaxed),
        1,
        "the same cluster"
    );
    peers.set_cluster(cluster(THEIRS));
    assert_eq!(peers.cluster(), Some(cluster(THEIRS)));
    assert_eq!(ask(&peers, "k", GENEROUS).await, Ok(echo("k")));
    assert_eq!(first.upgrades.load(Ordering::Relaxed), 2);
    let address = second.address.to_string();
    book.0.lock().insert(id("b"), address);
    assert_eq!(ask(&peers, "k", GENEROUS).await, Ok(echo("k")));
    assert_eq!(second.upgrades.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn pending_requests_and_frame_sizes_are_limited() {
    let node = start("b", Some(OURS)).await;
    let limits = PeerLimits {
        in_flight: 3,
        ..PeerLimits::default()
    };
    let peers = peers(limits, &[("b", node.address.to_string())]);
    let mut waiting = JoinSet::new();
    for _ in 0..3 {
        let peers = peers.clone();
        waiting.spawn(async move { ask(&peers, "gate", GENEROUS).await });
        node.fake.arrived.notified().await;
    }
    let full = ask(&peers, "k", GENEROUS).await;
    assert!(matches!(full, Err(PeerError::Full { .. })), "{full:?}");
    // cancelled calls make room
    waiting.shutdown().await;
    assert_eq!(ask(&peers, "k", GENEROUS).await, Ok(echo("k")));

    let large = |max_bytes| Request::Scan {
        partition: 0,
        after: None,
        max_bytes,
    };
    let calls = [(1 << 20, true), (40 << 20, false)];
    for (bytes, fits) in calls {
        let answer = peers
            .call(&id("b"), Class::Bulk, 0, large(bytes), GENEROUS)
            .await
            .expect("answered either way");
        let refused = matches!(answer, Response::Refused { .. });
        assert_eq!(refused, !fits, "{bytes} bytes");
    }
    let reason = "x".repeat(codec_limit() + 1);
    let key = Key::new("k").expect("valid");
    let huge = Request::ListKeys {
        partitions: vec![],
        prefix: reason,
        after: Some(key.to_string()),
        limit: 0,
    };
    let unsent = peers
        .call(&id("b"), Class::Bulk, 0, huge, GENEROUS)
        .await
        .expect_err("too large");
    assert!(matches!(unsent, PeerError::Protocol { .. }), "{unsent}");
}

fn codec_limit() -> usize {
    crate::frames::FRAME_BYTES_MAX
}

/// A name may resolve to all nodes of a cluster, including this one.
#[tokio::test]
async fn other_nodes_behind_a_name_are_preferred_to_this_node() {
    let own = start("me", Some(OURS)).await;
    let other = start("b", Some(OURS)).await;
    let gone = start("c", Some(OURS)).await;
    let unused = gone.address;
    drop(gone);
    let cases = [
        (vec![own.address, other.address], "b"),
        (vec![other.address, own.address], "b"),
        (vec![own.address, unused, other.address], "b"),
        (vec![own.address], "me"),
        (vec![unused, own.address, unused], "me"),
    ];
    for (resolved, met) in cases {
        let hello = Hello {
            local: LocalPeer {
                node_id: id("me"),
                generation: 1,
                directory: None,
                tls: None,
            },
            cluster: Some(cluster(OURS)),
            written: None,
            forks: None,
            target: None,
        };
        let text = format!("{resolved:?}");
        let connecting = handshake::connect_any("svc:1", resolved, &hello, GENEROUS);
        let (_, peer) = connecting.await.expect("a node answers");
        assert_eq!(peer.node_id, id(met), "{text}");
    }
}

#[tokio::test]
async fn a_member_tells_how_it_was_started_and_fails_probes_once_it_is_gone() {
    let b = start("b", Some(OURS)).await;
    let peers = peers(PeerLimits::default(), &[("b", b.address.to_string())]);
    assert_eq!(peers.process_of(&id("b")), None);
    assert_eq!(peers.probe(&id("b")).await, Ok(()));
    assert_eq!(peers.process_of(&id("b")), Some(process("b")));
    let address = b.address.to_string();
    drop(b);
    while TcpStream::connect(&address).await.is_ok() {
        tokio::task::yield_now().await;
    }
    let failure = peers.probe(&id("b")).await.expect_err("it is gone");
    assert_eq!(
        (failure.cause, failure.pooled),
        (PathFault::Refused, Pooled::None)
    );
    assert_eq!(
        peers.process_of(&id("b")),
        Some(process("b")),
        "still known"
    );
    assert!(peers.take_failing().is_empty(), "no request has failed");
    ask(&peers, "k", GENEROUS).await.expect_err("it is gone");
    assert_eq!(peers.take_failing(), [id("b")].into());
    assert!(peers.take_failing().is_empty());
    let _b = start_at("b", Some(OURS), &address).await;
    assert_eq!(peers.probe(&id("b")).await, Ok(()));
}

#[tokio::test]
async fn a_probe_tells_when_only_new_connections_fail() {
    let b = start("b", Some(OURS)).await;
    let peers = peers(PeerLimits::default(), &[("b", b.address.to_string())]);
    ask(&peers, "k", GENEROUS).await.expect("it answers");
    b.accepting.abort();
    while TcpStream::connect(b.address).await.is_ok() {
        tokio::task::yield_now().await;
    }
    let failure = peers.probe(&id("b")).await.expect_err("it does not listen");
    assert_eq!(
        (failure.cause, failure.pooled),
        (PathFault::Refused, Pooled::Small)
    );
}

#[tokio::test]
async fn open_connections_end_when_their_nodes_have_met_different_copies() {
    let lineage = |stored, directory, address, generation: u32| {
        let start = Start {
            directory: DirectoryId::new(directory),
            address,
            generation: generation.into(),
            lsn: 0,
            random: generation,
        };
        Lineage::at_start(stored, start)
    };
    let [ours, theirs] = [1, 2].map(|n| ForkGuard::new(lineage(None, n, "h:1", 1), 0));
    let address = format!("127.0.0.1:{}", test_base::port::free_port());
    let _b = start_guarded("b", Some(OURS), &address, Some(theirs.clone())).await;
    let peers = peers(quick(), &[("b", address.clone())]);
    peers.set_fork_guard(Some(ours.clone()));
    let open = peers.visit(&address, GENEROUS).await.expect("connects");

    let third = lineage(None, 3, "old:1", 1);
    for (node, at) in [(&ours, "old:1"), (&theirs, "new:1")] {
        let copy = lineage(Some(third.clone()), 3, at, 2);
        node.accept(&id("c"), &copy).expect("the first copy");
    }
    let refused = peers.introduce(&id("b")).await.expect_err("forked");
    assert_eq!(refused.cause(), PathFault::Rejected, "{refused}");
    assert!(ours.refuses(&id("b"), 1) && theirs.refuses(&id("asker"), 1));
    // an idle connection would stay open for longer
    timeout(GENEROUS, open.closed()).await.expect("closed");

    // as for `Request::Moved`
    peers.set_fork_guard(None);
    let visit = peers.call_address(&address, Request::Ping, GENEROUS).await;
    visit.expect("a response");
}
