use axum::{Router, routing::get};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

/// The limit on connections applies to requests for keys.
const KEY: &str = "/api/v1/data/k";

struct Running {
    address: SocketAddr,
    server: Server,
}

async fn start(clients: usize) -> Running {
    start_with(&ServerLimits {
        clients,
        newcomers: 1,
        header_timeout: Duration::from_millis(200),
    })
    .await
}

async fn start_with(limits: &ServerLimits) -> Running {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let slow = async || {
        tokio::time::sleep(Duration::from_millis(50)).await;
        "slow"
    };
    let router = Router::new()
        .route("/", get(async || "hello"))
        .route(KEY, get(async || "hello"))
        .route("/slow", get(slow))
        .route(ENDS_WITH_CLIENT, get(std::future::pending::<&str>));
    let hold = Arc::new(Hold::new(Duration::from_secs(5)));
    let server = Server::start(vec![listener], limits, Arc::default(), hold);
    server.attach(Backend {
        routes: Routes::new(router),
        tls: None,
        redis: None,
    });
    Running { address, server }
}

async fn received(stream: &mut TcpStream) -> String {
    let mut all = Vec::new();
    let read = stream.read_to_end(&mut all);
    let ended = tokio::time::timeout(Duration::from_secs(20), read).await;
    ended.expect("the server ends the connection").ok();
    String::from_utf8_lossy(&all).into_owned()
}

#[tokio::test]
async fn a_client_that_sends_no_request_is_disconnected() {
    let running = start(8).await;
    for half in ["", "GET / HTTP/1.1\r\nHost: x\r\n"] {
        let mut stream = TcpStream::connect(running.address).await.expect("open");
        stream.write_all(half.as_bytes()).await.expect("sent");
        let answer = received(&mut stream).await;
        assert!(!answer.contains("200 OK"), "{answer}");
    }
    let mut stream = TcpStream::connect(running.address).await.expect("open");
    stream.write_all(b"nonsense\r\n\r\n").await.expect("sent");
    assert!(received(&mut stream).await.starts_with("HTTP/1.1 400"));
}

#[tokio::test]
async fn a_client_that_closes_its_sending_half_is_answered() {
    let running = start(8).await;
    let mut stream = TcpStream::connect(running.address).await.expect("open");
    let request = b"GET /slow HTTP/1.1\r\nHost: x\r\n\r\n";
    stream.write_all(request).await.expect("sent");
    stream.shutdown().await.expect("half closed");
    let answer = received(&mut stream).await;
    assert!(answer.ends_with("slow"), "{answer:?}");
    // except for the request that must not outlive its client
    let mut stream = TcpStream::connect(running.address).await.expect("open");
    let request = format!("GET {ENDS_WITH_CLIENT} HTTP/1.1\r\nHost: x\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("sent");
    stream.shutdown().await.expect("half closed");
    assert_eq!(received(&mut stream).await, "");
}

/// Sends a request and reads the start of its answer.
async fn exchange(address: SocketAddr, path: &str) -> (TcpStream, String) {
    let mut stream = TcpStream::connect(address).await.expect("open");
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut start = [0; 12];
    stream.read_exact(&mut start).await.expect("an answer");
    (stream, String::from_utf8_lossy(&start).into_owned())
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_outlives_those_of_load_balancers() {
    let running = start(8).await;
    for (next, shortest, longest) in [("", 601, 700), ("GET / HTTP/1.1\r\n", 0, 1)] {
        let (mut stream, answer) = exchange(running.address, "/").await;
        assert_eq!(answer, "HTTP/1.1 200");
        stream.write_all(next.as_bytes()).await.expect("sent");
        let begun = tokio::time::Instant::now();
        stream.read_to_end(&mut Vec::new()).await.ok();
        let open = begun.elapsed().as_secs();
        assert!((shortest..=longest).contains(&open), "{next:?}: {open} s");
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_makes_room_for_a_new_client() {
    let running = start(1).await;
    let (mut idle, _) = exchange(running.address, KEY).await;
    let (_, refused) = exchange(running.address, KEY).await;
    assert_eq!(refused, "HTTP/1.1 503", "the other may be about to send");
    tokio::time::sleep(Duration::from_secs(1)).await;
    let (_open, answer) = exchange(running.address, KEY).await;
    assert_eq!(answer, "HTTP/1.1 200");
    assert!(received(&mut idle).await.ends_with("hello"));
}

#[tokio::test]
async fn connections_without_a_request_do_not_delay_the_stop() {
    const NEVER: Duration = Duration::from_secs(3600);
    let limits = ServerLimits {
        clients: 8,
        newcomers: 8,
        header_timeout: NEVER,
    };
    let running = start_with(&limits).await;
    let mut open = Vec::new();
    for sent in ["", "GET / HT"] {
        let new = TcpStream::connect(running.address).await.expect("open");
        let (used, _) = exchange(running.address, "/").await;
        for mut stream in [new, used] {
            stream.write_all(sent.as_bytes()).await.expect("sent");
            open.push(stream);
        }
    }
    // the server reads the incomplete heads during this request
    exchange(running.address, "/slow").await;
    let closed = tokio::time::timeout(Duration::from_secs(20), running.server.close(NEVER));
    closed.await.expect("no connection is waited for");
}

#[tokio::test]
async fn connections_are_limited_and_closed_on_stop() {
    let running = start(1).await;
    let mut first = TcpStream::connect(running.address).await.expect("open");
    first
        .write_all(b"GET /api/v1/data/k HTTP/1.1\r\nHost: x\r\n\r\n")
        .await
        .expect("sent");
    let mut start_of_answer = [0_u8; 15];
    first
        .read_exact(&mut start_of_answer)
        .await
        .expect("an answer");
    assert_eq!(&start_of_answer, b"HTTP/1.1 200 OK");

    let mut second = TcpStream::connect(running.address).await.expect("open");
    let request = b"GET /api/v1/data/k HTTP/1.1\r\nHost: x\r\n\r\n";
    second.write_all(request).await.expect("sent");
    let refusal = received(&mut second).await;
    assert!(refusal.starts_with("HTTP/1.1 503"), "{refusal}");
    let (head, body) = refusal.split_once("\r\n\r\n").expect("head and body");
    assert!(
        head.contains(&format!("content-length: {}", body.len())),
        "{refusal}"
    );
    assert!(body.contains("TOO_BUSY"));

    running.server.close(Duration::from_secs(5)).await;
    let rest = received(&mut first).await;
    assert!(rest.ends_with("hello"), "closed after the answer: {rest:?}");
}
