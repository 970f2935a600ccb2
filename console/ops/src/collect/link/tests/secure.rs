//! The live feed with TLS and a token.

use futures_util::{SinkExt, StreamExt};
use ringmaster_client::{Client, admin::Access};
use ringmaster_shared::feed::{Frame, FrameBody};
use tokio::{net::TcpListener, sync::mpsc};
use tokio_rustls::TlsAcceptor;
use tokio_tungstenite::tungstenite::{Message, handshake::server::Request};

use crate::{
    collect::link::{seen::TaskReport, websocket},
    fixture::{id, tls::TestCa},
};

/// Sends one frame to the first client, then closes the feed.
async fn serve(listener: TcpListener, tls: TlsAcceptor) {
    let (tcp, _) = listener.accept().await.expect("a connection");
    let Ok(stream) = tls.accept(tcp).await else {
        return;
    };
    #[expect(clippy::result_large_err, reason = "the type of tungstenite")]
    let has_token = |request: &Request, response| {
        assert_eq!(request.headers()["authorization"], "Bearer abc");
        Ok(response)
    };
    let socket = tokio_tungstenite::accept_hdr_async(stream, has_token).await;
    let mut socket = socket.expect("a feed");
    let frame = Frame {
        seq: 1,
        time: jiff::Timestamp::now(),
        body: FrameBody::Heartbeat {
            node_id: id("node-1"),
        },
    };
    let text = serde_json::to_string(&frame).expect("serializes");
    socket.send(Message::text(text)).await.expect("sent");
    socket.close(None).await.expect("closed");
    while socket.next().await.is_some() {}
}

/// All reports of one try.
async fn reports(client: Client, tls: TlsAcceptor) -> Vec<TaskReport> {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    let (sender, mut seen) = mpsc::channel(16);
    let server = tokio::spawn(serve(listener, tls));
    websocket::run(1, address, client, sender).await;
    server.await.expect("served");
    let mut all = Vec::new();
    while let Some(report) = seen.recv().await {
        all.push(report);
    }
    all
}

#[tokio::test]
async fn frames_arrive_encrypted_and_only_from_nodes_of_the_ca() {
    let (ca, other) = (TestCa::new(), TestCa::new());
    let token = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(token.path(), "abc").expect("written");
    let access = Access {
        token_file: Some(token.path().to_owned()),
        ..ca.access()
    };
    let client = crate::collect::connect::client(&[], &access).expect("a client");
    let seen = reports(client.clone(), ca.node("db")).await;
    assert!(
        matches!(&seen[0], TaskReport::Frame { frame, .. } if frame.seq == 1),
        "{seen:?}"
    );
    let seen = reports(client, other.node("db")).await;
    let [TaskReport::FeedEnded { reason, .. }] = &seen[..] else {
        panic!("{seen:?}");
    };
    assert!(reason.contains("not issued by the CA"), "{reason}");
}
