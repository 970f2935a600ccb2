//! Servers and clients that are no nodes, stay silent, or send invalid frames.

use super::{super::pool::Slot, *};

/// A server that answers the first bytes of every connection with `bytes`, then stays silent.
async fn server_sending(bytes: &'static [u8]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("free");
    let address = listener.local_addr().expect("bound").to_string();
    tokio::spawn(async move {
        let mut open: Vec<TcpStream> = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = [0; 4096];
            if stream.read(&mut request).await.is_ok() && stream.write_all(bytes).await.is_ok() {
                open.push(stream);
            }
        }
    });
    address
}

const WELCOME: &[u8] = b"HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\n\
    upgrade: ringmaster-peer/1\r\nx-ring-node: b\r\nx-ring-version: 1.0.0\r\n\r\n";

#[tokio::test]
async fn servers_other_than_ringd_are_described() {
    let cases: [(&[u8], &str); 3] = [
        (b"SSH-2.0-OpenSSH_9.9\r\n\r\n", "not HTTP"),
        (
            b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n",
            "404",
        ),
        (
            b"HTTP/1.1 101 Switching\r\nconnection: upgrade\r\nupgrade: h2c\r\n\
              x-ring-node: b\r\nx-ring-version: 1.0.0\r\n\r\n",
            "h2c",
        ),
    ];
    for (bytes, want) in cases {
        let address = server_sending(bytes).await;
        let peers = peers(quick(), &[("b", address)]);
        let error = ask(&peers, "k", GENEROUS).await.expect_err("not ringd");
        assert!(matches!(error, PeerError::Protocol { .. }), "{error}");
        assert!(error.to_string().contains(want), "{error}");
    }
}

#[tokio::test]
async fn the_error_message_of_a_refusing_node_is_reported() {
    let refusal =
        b"HTTP/1.1 503 Service Unavailable\r\nx-ring-node: b\r\ncontent-length: 49\r\n\r\n\
        {\"error\":\"this is stopping\",\"code\":\"NOT_SERVING\"}";
    let address = server_sending(refusal).await;
    let peers = peers(quick(), &[("b", address.clone())]);
    let error = ask(&peers, "k", GENEROUS).await.expect_err("stopping");
    assert!(matches!(error, PeerError::Unreachable { .. }), "{error}");
    assert_eq!(error.to_string(), format!("{address}: this is stopping"));
}

/// It accepts this node, or refuses it for lack of a header.
#[tokio::test]
async fn a_node_without_a_version_or_with_an_older_one_is_too_old() {
    let responses: [&[u8]; 3] = [
        b"HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: ringmaster-peer/1\r\n\
          x-ring-node: b\r\nx-ring-version: 0.9.9\r\n\r\n",
        b"HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: ringmaster-peer/1\r\n\
          x-ring-node: b\r\n\r\n",
        b"HTTP/1.1 426 Upgrade Required\r\nx-ring-node: b\r\ncontent-length: 0\r\n\r\n",
    ];
    for bytes in responses {
        let peers = peers(quick(), &[("b", server_sending(bytes).await)]);
        let error = ask(&peers, "k", GENEROUS).await.expect_err("too old");
        assert!(matches!(error, PeerError::TooOld { .. }), "{error}");
    }
}

#[tokio::test]
async fn calls_to_a_silent_server_end_by_their_timeout() {
    let address = server_sending(b"").await;
    let peers = peers(quick(), &[("b", address.clone())]);
    let error = ask(&peers, "k", GENEROUS).await.expect_err("silent");
    assert!(matches!(error, PeerError::Unreachable { .. }), "{error}");
    let brief = Duration::from_millis(50);
    let error = peers.call_address(&address, Request::Ping, brief).await;
    assert!(
        matches!(
            error,
            Err(PeerError::Timeout { .. } | PeerError::Unreachable { .. })
        ),
        "{error:?}"
    );
}

#[tokio::test]
async fn a_silent_peer_is_disconnected() {
    let address = server_sending(WELCOME).await;
    let peers = peers(quick(), &[("b", address)]);
    let error = ask(&peers, "k", GENEROUS).await.expect_err("silent");
    assert!(matches!(error, PeerError::Lost { .. }), "{error}");
}

#[tokio::test]
async fn invalid_and_oversized_responses_close_the_connection() {
    let oversized = [WELCOME, &[0xff, 0xff, 0xff, 0xff]].concat();
    let invalid = [WELCOME, &[0, 0, 0, 3, 1, 99, 99]].concat();
    for bytes in [oversized, invalid] {
        let address = server_sending(bytes.leak()).await;
        let peers = peers(PeerLimits::default(), &[("b", address)]);
        let error = ask(&peers, "k", GENEROUS).await.expect_err("invalid");
        // which one depends on whether the request was already queued
        assert!(
            matches!(
                error,
                PeerError::Lost { .. } | PeerError::Unreachable { .. }
            ),
            "{error}"
        );
    }
}

#[tokio::test]
async fn the_server_closes_connections_with_invalid_frames() {
    let node = start("b", Some(OURS)).await;
    let hello = "GET /internal/peer HTTP/1.1\r\nhost: b\r\nconnection: upgrade\r\n\
        upgrade: ringmaster-peer/1\r\nx-ring-node: a\r\nx-ring-generation: 1\r\nx-ring-version: 1.0.0\r\n\r\n";
    let frames: [&[u8]; 3] = [
        &[0xff, 0xff, 0xff, 0xff],
        &[0, 0, 0, 2, 1, 2],
        &[0, 0, 0, 5, 1, 0, 0, 250, 250],
    ];
    for frame in frames {
        let mut stream = TcpStream::connect(node.address).await.expect("listens");
        let bytes = [hello.as_bytes(), frame].concat();
        stream.write_all(&bytes).await.expect("sent");
        let mut answer = Vec::new();
        // the server may close by FIN or RST, but must not keep the connection open
        let ended = timeout(GENEROUS, stream.read_to_end(&mut answer)).await;
        assert!(ended.is_ok(), "{frame:?} did not close the connection");
        assert!(answer.starts_with(b"HTTP/1.1 101"), "{frame:?}");
    }
}

/// A cancelled call leaves such a connection, and a node closes it after ten seconds without a frame.
#[tokio::test]
async fn only_a_connection_that_was_asked_counts_as_refused_when_it_closes() {
    for was_asked in [false, true] {
        let (node, slot) = (start("b", Some(OURS)).await, Arc::<Slot>::default());
        let peers = peers(PeerLimits::default(), &[("b", node.address.to_string())]);
        let (id, address) = ("b".parse().expect("an ID"), node.address.to_string());
        let first = peers.connection(&slot, &id, &address).await.expect("open");
        first.close();
        if was_asked {
            assert!(first.send(1, 0, 0, &Request::Ping).is_err());
        }
        let second = peers.connection(&slot, &id, &address).await;
        assert_eq!(second.is_err(), was_asked);
    }
}
