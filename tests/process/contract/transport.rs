//! Invalid HTTP, incomplete requests, silent clients, and connection limits.

use futures_util::future::join_all;
use ringmaster_shared::error::ErrorCode;
use test_support::{
    client::Reply,
    cluster::Cluster,
    raw::{self, TIMEOUT},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

/// Shorter than the defaults, so that the tests are fast.
const SHORT_TIMEOUTS: [(&str, &str); 2] = [
    ("RINGD_LIMITS_HEADER_TIMEOUT", "3s"),
    ("RINGD_LIMITS_BODY_TIMEOUT", "3s"),
];

async fn serves_without_keys(cluster: &mut Cluster) {
    assert!(cluster.nodes[0].is_running());
    let status = cluster.api(0).status().await.expect("it responds");
    assert_eq!(status.storage.key_count, 0, "something was stored");
}

#[tokio::test]
async fn invalid_http_is_rejected() {
    let mut cluster = Cluster::start(1).await;
    let port = cluster.nodes[0].port;
    let long_line = [b"GET /".as_slice(), &vec![b'a'; 1 << 20]].concat();
    let many_headers = [
        b"GET /api/v1/status HTTP/1.1\r\nhost: h\r\n".to_vec(),
        b"x-filler: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa\r\n".repeat(20_000),
        b"\r\n".to_vec(),
    ]
    .concat();
    let cases: [&[u8]; 11] = [
        b"\x00\x01\x02\x03\xff\xfe\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        b"nonsense\r\n\r\n",
        b"GET\r\n\r\n",
        b"GET /api/v1/status HTTP/9.9\r\n\r\n",
        b"GET /api/v1/status HTTP/1.1\r\nno colon here\r\n\r\n",
        b"GET /api/v1/status HTTP/1.1\r\nhost: h\r\ncontent-length: abc\r\n\r\n",
        b"PUT /api/v1/data/k HTTP/1.1\r\nhost: h\r\ncontent-length: 5\r\ncontent-length: 6\r\n\r\n",
        b"PUT /api/v1/data/k HTTP/1.1\r\nhost: h\r\nconnection: close\r\n\
          transfer-encoding: chunked\r\n\r\nzz\r\n{\"value\":1}\r\n0\r\n\r\n",
        &long_line,
        &many_headers,
    ];
    for bytes in cases {
        let answer = raw::exchange(port, bytes, true).await;
        let shown = String::from_utf8_lossy(&bytes[..bytes.len().min(60)]).into_owned();
        if let Some(reply) = raw::parse(&answer) {
            assert!(
                (400..500).contains(&reply.status),
                "{shown:?} got {}",
                reply.status
            );
            // also for errors outside of the handlers
            reply.error();
        } else {
            assert!(answer.is_empty(), "{shown:?} got {answer:?}");
        }
    }
    serves_without_keys(&mut cluster).await;
}

#[tokio::test]
async fn a_request_has_one_host_header() {
    let cluster = Cluster::start(1).await;
    let host = "host: localhost\r\n";
    let (none, two) = (String::new(), host.repeat(2));
    let cases = [
        ("/readyz HTTP/1.1", host, 200),
        ("/readyz HTTP/1.1", &none, 400),
        ("/readyz HTTP/1.1", &two, 400),
        ("/readyz HTTP/1.0", &none, 200),
        ("/readyz HTTP/1.0", &two, 400),
        ("/internal/peer HTTP/1.1", &none, 426),
    ];
    for (line, headers, status) in cases {
        let request = format!("GET {line}\r\nconnection: close\r\n{headers}\r\n");
        let answer = raw::exchange(cluster.nodes[0].port, request.as_bytes(), false).await;
        let reply = raw::parse(&answer).expect("an answer");
        assert_eq!(reply.status, status, "{request}: {}", reply.text());
    }
}

#[tokio::test]
async fn incomplete_requests_change_nothing() {
    let mut cluster = Cluster::start(1).await;
    let port = cluster.nodes[0].port;
    let whole = b"PUT /api/v1/data/k HTTP/1.1\r\nhost: h\r\nconnection: close\r\n\
        content-type: application/json\r\ncontent-length: 12\r\n\r\n{\"value\": 1}";
    for length in (0..whole.len()).step_by(7) {
        let answer = raw::exchange(port, &whole[..length], true).await;
        let stored = raw::parse(&answer).is_some_and(|reply| reply.status == 200);
        assert!(!stored, "cut at {length}");
    }
    serves_without_keys(&mut cluster).await;
}

#[tokio::test]
async fn silent_connections_time_out() {
    let mut cluster = Cluster::start_with(1, &SHORT_TIMEOUTS).await;
    let port = cluster.nodes[0].port;
    let half_body = b"PUT /api/v1/data/k HTTP/1.1\r\nhost: h\r\n\
        content-type: application/json\r\ncontent-length: 12\r\n\r\n{\"val";
    let cases: [&[u8]; 4] = [
        b"",
        b"G",
        b"GET /api/v1/status HTTP/1.1\r\nhost: h\r\n",
        half_body,
    ];
    // panics if a connection is never closed
    let answers = join_all(cases.map(|bytes| raw::exchange(port, bytes, false))).await;
    for answer in answers {
        if let Some(reply) = raw::parse(&answer) {
            assert_eq!(reply.status, 408, "{}", reply.text());
        }
    }
    serves_without_keys(&mut cluster).await;
}

#[tokio::test]
async fn silent_clients_do_not_block_others() {
    let mut cluster = Cluster::start_with(1, &SHORT_TIMEOUTS).await;
    let port = cluster.nodes[0].port;
    let mut clients = Vec::new();
    for _ in 0..400 {
        let client = TcpStream::connect(("127.0.0.1", port)).await;
        clients.push(client.expect("the node listens"));
    }
    serves_without_keys(&mut cluster).await;
    for mut client in clients {
        let mut answer = Vec::new();
        let ended = timeout(TIMEOUT, client.read_to_end(&mut answer)).await;
        assert!(ended.is_ok(), "a silent connection does not time out");
    }
    serves_without_keys(&mut cluster).await;
}

#[tokio::test]
async fn connections_over_the_limit_are_rejected() {
    let limit = [("RINGD_LIMITS_CONNECTIONS", "20")];
    let mut cluster = Cluster::start_with(1, &limit).await;
    let port = cluster.nodes[0].port;
    let mut clients = Vec::new();
    for _ in 0..60 {
        let client = TcpStream::connect(("127.0.0.1", port)).await;
        let mut client = client.expect("the node listens");
        // the node cannot distinguish clients from other nodes before the first request
        let request = b"GET /api/v1/data/k HTTP/1.1\r\nhost: h\r\n\r\n";
        client.write_all(request).await.expect("sent");
        clients.push(client);
    }
    let mut rejected = 0;
    for client in &mut clients {
        let mut answer = [0; 12];
        let read = timeout(TIMEOUT, client.read_exact(&mut answer)).await;
        read.expect("in time").expect("an answer");
        rejected += usize::from(answer.starts_with(b"HTTP/1.1 503"));
    }
    assert!(
        rejected >= 40,
        "the limit is 20, but only {rejected} of 60 were rejected"
    );
    let browser = "accept: text/event-stream\r\n";
    let watch = raw::request(port, "GET", "/api/v1/watch?key=k&once=true", browser, b"").await;
    let event = watch.text();
    assert_eq!(watch.status, 200, "`EventSource` would never reconnect");
    assert!(
        event.starts_with("retry: ") && event.contains("TOO_BUSY"),
        "{event}"
    );
    for order in ["drain", "resume"] {
        let path = format!("/api/v1/admin/{order}");
        let reply = raw::request(port, "POST", &path, "", b"").await;
        assert_eq!(reply.status, 200, "{order}: {}", reply.text());
    }
    drop(clients);
    serves_without_keys(&mut cluster).await;
}

#[tokio::test]
async fn errors_name_the_supported_methods_and_protocols() {
    let cluster = Cluster::start(1).await;
    let port = cluster.nodes[0].port;
    let header = |reply: &Reply, name: &str| {
        let value = reply.headers.get(name);
        value.map_or_else(String::new, |v| v.to_str().expect("text").to_lowercase())
    };
    for (path, protocol) in [
        ("/ws", "websocket"),
        ("/internal/peer", "ringmaster-peer/1"),
    ] {
        let request = format!("GET {path} HTTP/1.1\r\nhost: h\r\n\r\n");
        let answer = raw::exchange(port, request.as_bytes(), true).await;
        let refused = raw::parse(&answer).expect("an answer");
        assert_eq!(refused.error().code, ErrorCode::UpgradeRequired, "{path}");
        assert_eq!(header(&refused, "upgrade"), protocol);
        assert_eq!(header(&refused, "connection"), "upgrade", "{path}");
    }
    for (method, path, allowed) in [
        ("POST", "/ws", "get,head"),
        ("POST", "/internal/peer", "get"),
        ("HEAD", "/internal/peer", "get"),
        ("PATCH", "/api/v1/data/k", "get,head,put,delete"),
        ("OPTIONS", "/api/v1/gossip/keys", "get,head,post"),
        ("GET", "/api/v1/repair", "post"),
    ] {
        let refused = raw::request(port, method, path, "", b"").await;
        assert_eq!(refused.status, 405, "{method} {path}");
        assert_eq!(header(&refused, "allow"), allowed, "{method} {path}");
    }
}
