//! Clients that do not read their responses cost other clients their reads, but never the answer to a stored write.
//! Clients that do not send their bodies block no order.

use reqwest::Method;
use ringmaster_shared::member::Lifecycle;
use serde_json::{Value, json};
use test_support::{cluster::Cluster, wait::GENEROUS};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// Asks for just under 16 MiB, far more than the system buffers, and reads only the status.
async fn leave_unread(address: &str) -> TcpStream {
    let body = json!({"keys": vec!["large"; 16]}).to_string();
    let request = format!(
        "POST /api/v1/batch/get HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = TcpStream::connect(address).await.expect("the node listens");
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.expect("a response");
    assert_eq!(&status, b"HTTP/1.1 200");
    stream
}

#[tokio::test]
async fn an_order_passes_while_clients_fill_the_memory_for_bodies() {
    let settings = [
        ("RINGD_LIMITS_BODY_BYTES_TOTAL", "32MiB"),
        ("RINGD_LIMITS_BODY_TIMEOUT", "600s"),
    ];
    let cluster = Cluster::start_with(1, &settings).await;
    let head = format!(
        "POST /api/v1/batch/put HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
         content-length: {}\r\nexpect: 100-continue\r\n\r\n",
        1 << 20
    );
    let mut unsent = Vec::new();
    for _ in 0..32 {
        let stream = TcpStream::connect(cluster.nodes[0].address()).await;
        let mut stream = stream.expect("the node listens");
        stream.write_all(head.as_bytes()).await.expect("sent");
        // the node asks for the body once it has reserved its memory
        let mut status = [0; 12];
        stream.read_exact(&mut status).await.expect("a response");
        assert_eq!(&status, b"HTTP/1.1 100");
        unsent.push(stream);
    }
    let api = cluster.api(0);
    let write = api.put("k", &json!(1)).await.expect("a response");
    assert_eq!(write.status, 429);
    api.order("drain", Lifecycle::Draining).await;
}

#[tokio::test]
async fn a_stored_write_is_not_refused_for_the_size_of_its_response() {
    let cluster = Cluster::start_with(2, &[("RINGD_LIMITS_BODY_BYTES_TOTAL", "32MiB")]).await;
    let (api, address) = (cluster.api(0), cluster.nodes[0].address());
    let large = Value::from("x".repeat(1_040_000));
    cluster.write(0, "large", &large, GENEROUS).await;
    let _unread = [leave_unread(&address).await, leave_unread(&address).await];

    // its response repeats the long keys
    let entries = (0..256).map(|n| json!({"key": format!("{n:01000}"), "value": n}));
    let batch = json!({"entries": entries.collect::<Vec<_>>()});
    let batch = api.send(Method::POST, "/api/v1/batch/put", Some(&batch));
    let batch = batch.await.expect("a response");
    api.order("drain", Lifecycle::Draining).await;
    let forwarded = api.put("forwarded", &large).await.expect("a response");
    let read = api.read("large").await.expect("a response");
    assert_eq!(
        [batch.status, forwarded.status, read.status],
        [200, 200, 429]
    );
}
