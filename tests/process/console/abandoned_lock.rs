//! `ringmaster lock`: an attempt that got no answer cannot take the lock after its process has ended.

use std::sync::{Arc, Mutex};

use rustix::process::Signal;
use test_support::{
    client::Reply,
    cluster::Cluster,
    command::{signal, spawn, wait},
    raw,
    wait::{GENEROUS, eventually, same},
};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    process::Child,
    sync::oneshot,
    task::JoinSet,
    time::timeout,
};

/// A `ringmaster lock` whose request to create the key has not reached its node.
struct Attempt {
    key: String,
    console: Child,
    request: Vec<u8>,
    /// The console waits for the answer here.
    connection: TcpStream,
    _relay: JoinSet<()>,
}

/// Receives the first attempt that passes a relay, and its connection.
type Catch = Arc<Mutex<Option<oneshot::Sender<(Vec<u8>, TcpStream)>>>>;

impl Attempt {
    /// On a key that was never written, through a relay to the first node.
    async fn begin(cluster: &Cluster, options: &[&str]) -> Self {
        // on a busy machine the console may prefer another node
        for n in 0..20 {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let address = listener.local_addr().expect("bound").to_string();
            let (catch, caught) = oneshot::channel();
            let (catch, port) = (Arc::new(Mutex::new(Some(catch))), cluster.nodes[0].port);
            let mut relay = JoinSet::new();
            relay.spawn(async move {
                let mut connections = JoinSet::new();
                while let Ok((stream, _)) = listener.accept().await {
                    connections.spawn(pass(stream, port, catch.clone()));
                }
            });
            let key = format!("job-{n}");
            let args = [&["lock", &key], options, &["--", "echo", "ran"]].concat();
            let mut console = spawn(&[address], &args);
            tokio::select! {
                Ok((request, connection)) = caught => {
                    return Self { key, console, request, connection, _relay: relay };
                }
                ended = console.wait() => assert!(ended.expect("it ran").success()),
            }
        }
        panic!("the console never wrote through the relay");
    }
}

async fn pass(mut console: TcpStream, port: u16, catch: Catch) -> Option<()> {
    let mut node = TcpStream::connect(("127.0.0.1", port)).await.ok()?;
    let (mut asked, mut answered) = (Vec::new(), Vec::new());
    loop {
        tokio::select! {
            read = console.read_buf(&mut asked) => read.ok().filter(|bytes| *bytes > 0)?,
            read = node.read_buf(&mut answered) => read.ok().filter(|bytes| *bytes > 0)?,
        };
        console
            .write_all(&std::mem::take(&mut answered))
            .await
            .ok()?;
        let text = String::from_utf8_lossy(&asked);
        if text.starts_with("POST ") && text.contains("/put") {
            // the body is an object in an object, and may end with a TTL
            if !asked.ends_with(b"}}") && !asked.ends_with(b".0}") {
                continue;
            }
            let is_attempt = text.contains(r#""holder""#);
            if let Some(catch) = catch.lock().expect("unpoisoned").take_if(|_| is_attempt) {
                return catch.send((asked, console)).ok();
            }
        }
        node.write_all(&std::mem::take(&mut asked)).await.ok()?;
    }
}

/// Leaves the request in a socket of the first node. The socket stays open, as behind a proxy, so that only the
/// condition can refuse it.
async fn deliver(cluster: &Cluster, request: &[u8]) -> TcpStream {
    let socket = TcpStream::connect(("127.0.0.1", cluster.nodes[0].port)).await;
    let mut socket = socket.expect("the node listens");
    let request = String::from_utf8_lossy(request).replacen("\r\n", "\r\nconnection: close\r\n", 1);
    socket.write_all(request.as_bytes()).await.expect("sent");
    socket
}

async fn answer(mut socket: TcpStream) -> Reply {
    let mut answer = Vec::new();
    let read = timeout(GENEROUS, socket.read_to_end(&mut answer)).await;
    read.expect("in time").expect("readable");
    raw::parse(&answer).expect("an answer")
}

async fn is_refused(cluster: &Cluster, key: &str, socket: TcpStream) {
    let reply = answer(socket).await;
    assert_eq!(reply.status, 412, "{}", reply.text());
    assert_eq!(cluster.api(1).value(key).await.expect("a quorum"), None);
}

#[tokio::test]
async fn a_paused_node_does_not_take_the_lock_later() {
    let mut cluster = Cluster::start(3).await;
    let attempt = Attempt::begin(&cluster, &[]).await;
    cluster.nodes[0].pause();
    let socket = deliver(&cluster, &attempt.request).await;
    drop(attempt.connection);
    let ended = wait(attempt.console).await;
    assert_eq!((ended.code, &*ended.out), (Some(0), "ran\n"), "{ended:?}");
    cluster.nodes[0].resume();
    is_refused(&cluster, &attempt.key, socket).await;
}

/// The key then looks as if it was never written.
#[tokio::test]
async fn a_late_attempt_fails_after_the_tombstone_was_collected() {
    let cluster = Cluster::start_with(3, &[("RINGD_STORAGE_TOMBSTONE_GRACE", "1s")]).await;
    let attempt = Attempt::begin(&cluster, &[]).await;
    drop(attempt.connection);
    let ended = wait(attempt.console).await;
    assert_eq!((ended.code, &*ended.out), (Some(0), "ran\n"), "{ended:?}");
    for i in 0..3 {
        eventually("the tombstone is collected", GENEROUS, async || {
            let storage = cluster.api(i).status().await?.storage;
            same("records", &(storage.key_count, storage.tombstones), &(0, 0))
        })
        .await;
    }
    let socket = deliver(&cluster, &attempt.request).await;
    is_refused(&cluster, &attempt.key, socket).await;
}

/// The node receives the attempt while the process waits for its answer.
#[tokio::test]
async fn an_attempt_whose_answer_is_lost_holds_the_lock() {
    let cluster = Cluster::start(3).await;
    let attempt = Attempt::begin(&cluster, &[]).await;
    let reply = answer(deliver(&cluster, &attempt.request).await).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    drop(attempt.connection);
    let ended = wait(attempt.console).await;
    assert_eq!((ended.code, &*ended.out), (Some(0), "ran\n"), "{ended:?}");
    let left = cluster.api(1).value(&attempt.key).await;
    assert_eq!(left.expect("a quorum"), None);
}

#[tokio::test]
async fn a_stopped_process_stays_until_its_attempt_is_cancelled() {
    let mut cluster = Cluster::start(3).await;
    let mut attempt = Attempt::begin(&cluster, &[]).await;
    cluster.nodes[1].kill9();
    cluster.nodes[2].kill9();
    let stderr = attempt.console.stderr.take().expect("piped");
    signal(&attempt.console, Signal::TERM);
    let mut lines = BufReader::new(stderr).lines();
    let first = timeout(GENEROUS, lines.next_line()).await;
    let first = first.expect("a report").expect("readable").expect("a line");
    assert!(first.contains("cannot cancel the attempt"), "{first}");
    let seed = cluster.seed(0);
    for node in &mut cluster.nodes[1..] {
        node.start(&seed);
    }
    let ended = wait(attempt.console).await;
    assert_eq!((ended.code, &*ended.out), (Some(143), ""), "{ended:?}");
    cluster.agree().await;
    let socket = deliver(&cluster, &attempt.request).await;
    is_refused(&cluster, &attempt.key, socket).await;
}

#[tokio::test]
async fn a_stopped_process_cancels_an_attempt_with_a_ttl() {
    let cluster = Cluster::start(3).await;
    let attempt = Attempt::begin(&cluster, &["--ttl", "1h"]).await;
    signal(&attempt.console, Signal::TERM);
    let ended = wait(attempt.console).await;
    assert_eq!((ended.code, &*ended.out), (Some(143), ""), "{ended:?}");
    let socket = deliver(&cluster, &attempt.request).await;
    is_refused(&cluster, &attempt.key, socket).await;
}
