//! The live feed: frames, their order, and invalid clients.

use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use reqwest::Method;
use ringmaster_shared::{
    feed::{CLIENT_FRAME_MAX_BYTES, Frame, FrameBody},
    member::MemberStatus,
};
use test_support::{
    cluster::{Cluster, FAST_DETECTION},
    wait::{GENEROUS, eventually, holds, same},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
    time::timeout,
};
use tokio_tungstenite::{
    MaybeTlsStream, WebSocketStream, client_async, connect_async,
    tungstenite::{Message, protocol::frame::coding::CloseCode},
};

/// Much longer than the second between heartbeats.
const FRAME_TIMEOUT: Duration = Duration::from_secs(30);

struct Feed {
    socket: WebSocketStream<MaybeTlsStream<TcpStream>>,
    last: u64,
}

impl Feed {
    async fn open(port: u16) -> Self {
        let url = format!("ws://127.0.0.1:{port}/ws");
        let (socket, _) = connect_async(url).await.expect("the feed opens");
        Self { socket, last: 0 }
    }

    /// The next frame, or `None` if the node closed the feed. Sequence numbers must have no gaps.
    async fn next(&mut self) -> Option<FrameBody> {
        loop {
            let message = timeout(FRAME_TIMEOUT, self.socket.next()).await;
            match message.expect("heartbeats come every second") {
                Some(Ok(Message::Text(text))) => {
                    let frame: Frame = serde_json::from_str(&text).expect("a frame");
                    if self.last > 0 {
                        assert_eq!(frame.seq, self.last + 1);
                    }
                    self.last = frame.seq;
                    return Some(frame.body);
                }
                Some(Ok(Message::Close(_)) | Err(_)) | None => return None,
                Some(Ok(_)) => {}
            }
        }
    }

    async fn until(&mut self, what: &str, wanted: impl Fn(&FrameBody) -> bool) -> FrameBody {
        for _ in 0..200 {
            let frame = self.next().await;
            let frame = frame.unwrap_or_else(|| panic!("closed before {what}"));
            if wanted(&frame) {
                return frame;
            }
        }
        panic!("200 frames and no {what}");
    }

    async fn send(&mut self, message: Message) {
        // the node may have closed the feed because of an earlier message
        let _ = self.socket.send(message).await;
    }
}

fn is_error(frame: &FrameBody) -> bool {
    matches!(frame, FrameBody::Error { error } if !error.is_empty())
}

#[tokio::test]
async fn a_snapshot_is_followed_by_heartbeats_and_deltas() {
    let mut cluster = Cluster::start(1).await;
    let mut feed = Feed::open(cluster.nodes[0].port).await;
    let Some(FrameBody::Snapshot(snapshot)) = feed.next().await else {
        panic!("the first frame must be a snapshot");
    };
    assert_eq!(snapshot.members.alive_members, 1);
    assert!(
        snapshot.ring.table.is_empty(),
        "the table was not requested"
    );
    feed.until("heartbeat", |f| matches!(f, FrameBody::Heartbeat { .. }))
        .await;
    feed.send(Message::text(r#"{"ring_table": true}"#)).await;
    let seeds = cluster.seed(0);
    cluster.add(&seeds).await;
    let two = |frame: &FrameBody| match frame {
        FrameBody::Snapshot(snapshot) => snapshot.members.alive_members == 2,
        FrameBody::Delta(delta) => delta
            .members
            .as_ref()
            .is_some_and(|members| members.alive_members == 2),
        _ => false,
    };
    feed.until("second member", two).await;
    let table = |frame: &FrameBody| match frame {
        FrameBody::Snapshot(snapshot) => !snapshot.ring.table.is_empty(),
        FrameBody::Delta(delta) => delta.ring.as_ref().is_some_and(|r| !r.table.is_empty()),
        _ => false,
    };
    let mut again = Feed::open(cluster.nodes[0].port).await;
    again.send(Message::text(r#"{"ring_table": true}"#)).await;
    again.until("table", table).await;
}

#[tokio::test]
async fn events_arrive_as_they_happen() {
    let mut cluster = Cluster::start(3).await;
    let mut feed = Feed::open(cluster.nodes[0].port).await;
    cluster.nodes[2].kill9();
    let about = |frame: &FrameBody| match frame {
        FrameBody::Event { event } => event
            .subject
            .as_ref()
            .is_some_and(|s| s.as_str() == "node-3"),
        _ => false,
    };
    feed.until("event about node-3", about).await;
}

#[tokio::test]
async fn invalid_messages_get_an_error_and_the_feed_continues() {
    let mut cluster = Cluster::start(1).await;
    let mut feed = Feed::open(cluster.nodes[0].port).await;
    let wrong = [
        "",
        "nonsense",
        "{",
        "[]",
        "5",
        "null",
        "{\"subscribe\": \"all\"}",
        "{\"subscribe\": [\"secrets\"]}",
        "{\"ring_table\": \"yes\"}",
        "{\"surplus\": 1}",
    ];
    for text in wrong {
        feed.send(Message::text(text)).await;
        feed.until(&format!("error frame for {text:?}"), is_error)
            .await;
    }
    feed.until("heartbeat", |f| matches!(f, FrameBody::Heartbeat { .. }))
        .await;
    assert!(cluster.nodes[0].is_running());
}

#[tokio::test]
async fn binary_and_oversized_frames_get_an_error_or_close_the_feed() {
    let mut cluster = Cluster::start(1).await;
    let port = cluster.nodes[0].port;
    let large = "x".repeat(CLIENT_FRAME_MAX_BYTES * 4);
    let huge = "x".repeat(8 << 20);
    let wrong = [
        Message::binary(vec![0_u8; 10]),
        Message::text(large),
        Message::text(huge),
    ];
    for (n, message) in wrong.into_iter().enumerate() {
        let mut feed = Feed::open(port).await;
        feed.send(message).await;
        let error_or_close = async {
            while let Some(frame) = feed.next().await {
                if is_error(&frame) {
                    return;
                }
            }
        };
        let ended = timeout(GENEROUS, error_or_close).await;
        assert!(ended.is_ok(), "frame {n} was ignored");
    }
    let mut feed = Feed::open(port).await;
    assert!(matches!(feed.next().await, Some(FrameBody::Snapshot(_))));
    assert!(cluster.nodes[0].is_running());
}

/// Encodes a client frame with a mask of zeros.
fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
    let mut bytes = vec![first];
    match payload.len() {
        n @ 0..126 => bytes.push(0x80 | n as u8),
        n => {
            bytes.push(0x80 | 127);
            bytes.extend_from_slice(&(n as u64).to_be_bytes());
        }
    }
    bytes.extend_from_slice(&[0; 4]);
    bytes.extend_from_slice(payload);
    bytes
}

/// Sends `bytes` and returns the close code, if the last frame is a close frame.
async fn close_code_after(port: u16, bytes: &[u8]) -> Option<u16> {
    let stream = TcpStream::connect(("127.0.0.1", port)).await;
    let mut stream = stream.expect("it listens");
    let upgrade = "GET /ws HTTP/1.1\r\nhost: h\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
        sec-websocket-version: 13\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
    stream.write_all(upgrade.as_bytes()).await.expect("sent");
    let mut received = vec![0; 12];
    stream.read_exact(&mut received).await.expect("an answer");
    assert_eq!(received, b"HTTP/1.1 101");
    // the node must accept everything, although it may have sent its close frame
    stream.write_all(bytes).await.expect("accepted");
    let read = timeout(FRAME_TIMEOUT, stream.read_to_end(&mut received)).await;
    read.expect("an end").expect("no reset");
    let close = received.iter().rposition(|byte| *byte == 0x88)?;
    let [length, code @ ..] = &received[close + 1..] else {
        return None;
    };
    let whole = usize::from(*length) == code.len();
    whole.then(|| code.first_chunk().map(|code| u16::from_be_bytes(*code)))?
}

#[tokio::test]
async fn close_codes() {
    let cluster = Cluster::start(1).await;
    let port = cluster.nodes[0].port;
    let cases = [
        ("closes", frame(0x88, &1000_u16.to_be_bytes()), 1000),
        ("closes with a reason", frame(0x88, b"\x0f\xa0bye"), 4000),
        ("a reserved opcode", frame(0x83, b""), 1002),
        ("not masked", b"\x81\x02{}".to_vec(), 1002),
        ("not UTF-8", frame(0x81, b"\xff"), 1007),
        ("too large", frame(0x81, &[b'x'; 5000]), 1009),
        ("far too large", frame(0x81, &vec![b'x'; 2 << 20]), 1009),
    ];
    for (what, bytes, want) in cases {
        let code = close_code_after(port, &bytes).await;
        assert_eq!(code, Some(want), "{what}");
    }
}

#[tokio::test]
async fn a_client_that_does_not_read_is_disconnected() {
    let mut cluster = Cluster::start(1).await;
    let address = ([127, 0, 0, 1], cluster.nodes[0].port).into();
    let narrow = TcpSocket::new_v4().expect("a socket");
    narrow.set_recv_buffer_size(4096).expect("a small window");
    let stream = narrow.connect(address).await.expect("it listens");
    let (mut socket, _) = client_async(format!("ws://{address}/ws"), stream)
        .await
        .expect("the feed opens");
    // each message requests a snapshot, which the client does not read
    for _ in 0..2000 {
        let request = Message::text(r#"{"ring_table": true}"#);
        let sent = timeout(Duration::from_secs(1), socket.send(request)).await;
        if !matches!(sent, Ok(Ok(()))) {
            break;
        }
    }
    let api = cluster.api(0);
    let feeds = async |want: &str| {
        let metrics = api.send(Method::GET, "/metrics", None).await?.text();
        let line = metrics
            .lines()
            .find(|line| line.starts_with("ringd_feeds "));
        same("feeds", &line.unwrap_or_default(), &want)
    };
    eventually("the feed is closed", GENEROUS, async || {
        feeds("ringd_feeds 0").await
    })
    .await;
    let mut feed = Feed::open(cluster.nodes[0].port).await;
    assert!(matches!(feed.next().await, Some(FrameBody::Snapshot(_))));
    assert!(cluster.nodes[0].is_running());
    drop(socket);
}

#[tokio::test]
async fn a_dead_member_arrives_as_a_delta() {
    let mut cluster = Cluster::start_with(3, &FAST_DETECTION).await;
    let mut feed = Feed::open(cluster.nodes[0].port).await;
    assert!(matches!(feed.next().await, Some(FrameBody::Snapshot(_))));
    cluster.nodes[2].kill9();
    let dead = |frame: &FrameBody| {
        let FrameBody::Delta(delta) = frame else {
            return false;
        };
        let members = delta.members.as_ref();
        members.is_some_and(|m| {
            let of_third = m
                .cluster_members
                .iter()
                .find(|(id, _)| id.as_str() == "node-3");
            of_third.is_some_and(|(_, member)| member.status == MemberStatus::Dead)
        })
    };
    feed.until("death of node-3", dead).await;
}

#[tokio::test]
async fn a_stopping_node_closes_the_feed() {
    let mut cluster = Cluster::start(1).await;
    let mut feed = Feed::open(cluster.nodes[0].port).await;
    feed.next().await.expect("a snapshot");
    let (stopped, last) = tokio::join!(cluster.nodes[0].stop(), async {
        loop {
            let message = timeout(FRAME_TIMEOUT, feed.socket.next()).await;
            match message.expect("frames or an end") {
                Some(Ok(Message::Close(frame))) => return frame.map(|f| f.code),
                Some(Ok(_)) => {}
                Some(Err(_)) | None => return None,
            }
        }
    });
    assert!(stopped.success());
    if let Some(code) = last {
        let expected = [CloseCode::Away, CloseCode::Restart, CloseCode::Normal];
        assert!(expected.contains(&code), "{code:?}");
    }
    eventually("the port is closed", GENEROUS, async || {
        let connected = TcpStream::connect(("127.0.0.1", cluster.nodes[0].port)).await;
        holds(connected.is_err(), "it still listens")
    })
    .await;
}
