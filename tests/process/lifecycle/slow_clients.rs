//! A client that stalls during a restart delays no other.

use ringmaster_shared::member::Lifecycle;
use serde_json::json;
use test_support::{cluster::Cluster, lifecycle::PATIENT, raw};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// The node would wait ten minutes for the upload, so a connection that waited for it would time out.
#[tokio::test]
async fn new_connections_are_answered_beside_an_upload_that_stalls_in_the_drain() {
    let cluster = Cluster::start_with(3, &PATIENT).await;
    let (node, api) = (&cluster.nodes[0], cluster.api(0));
    let early = raw::start_incomplete_request(node).await;
    let before = api.begin_restart().await;
    api.becomes(Lifecycle::Draining).await;
    let mut late = TcpStream::connect(node.address()).await.expect("open");
    let head = b"PUT /api/v1/data/late HTTP/1.1\r\nhost: localhost\r\nexpect: 100-continue\r\n\
        content-length: 12\r\n\r\n";
    late.write_all(head).await.expect("sent");
    let mut status = [0; 12];
    late.read_exact(&mut status).await.expect("a response");
    assert_eq!(&status, b"HTTP/1.1 100");
    drop(early);
    node.prints("all requests in flight are finished").await;
    for n in 0..100 {
        let path = format!("/api/v1/data/k{n}");
        let reply = raw::request(node.port, "PUT", &path, "", br#"{"value":1}"#).await;
        assert_eq!(reply.status, 200, "{}", reply.text());
    }
    drop(late);
    node.restarted(&before).await;
    cluster.reads(0, "k99", &json!(1)).await;
}
