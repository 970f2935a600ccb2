//! Replicas reach each other while idle clients use all client connections.

use std::time::Duration;

use serde_json::json;
use test_support::{cluster::Cluster, wait::GENEROUS};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

/// More than a process with a limit of 1024 open files accepts.
const CLIENTS: usize = 500;
const SILENT: usize = 200;

/// Sends a request and keeps the connection open. Returns whether the status was 200.
async fn idle_client(port: u16) -> (TcpStream, bool) {
    let stream = TcpStream::connect(("127.0.0.1", port)).await;
    let mut stream = stream.expect("the node listens");
    let request = b"GET /healthz HTTP/1.1\r\nhost: h\r\n\r\n";
    stream.write_all(request).await.expect("sent");
    let mut status = [0_u8; 12];
    let read = timeout(GENEROUS, stream.read_exact(&mut status)).await;
    read.expect("in time").expect("an answer");
    (stream, &status == b"HTTP/1.1 200")
}

#[tokio::test]
async fn replicas_reach_each_other_when_clients_use_all_connections() {
    let mut cluster = Cluster::empty();
    // idle connections must stay open during the whole test
    cluster.set_env("RINGD_LIMITS_HEADER_TIMEOUT", "10m");
    let few_files = ["sh", "-c", "ulimit -n 1024; exec \"$0\" \"$@\""].map(str::to_owned);
    for _ in 0..3 {
        let seeds = cluster.first_seed();
        cluster.add_wrapped(&seeds, few_files.to_vec(), &[]).await;
    }
    cluster.agree().await;
    let port = cluster.nodes[0].port;
    let mut connections = Vec::new();
    let mut refused = 0;
    for _ in 0..CLIENTS {
        let (stream, accepted) = idle_client(port).await;
        refused += usize::from(!accepted);
        connections.push(stream);
    }
    assert!(refused > 0, "the clients did not reach the limit");
    for _ in 0..SILENT {
        let silent = TcpStream::connect(("127.0.0.1", port)).await;
        connections.push(silent.expect("the node listens"));
    }

    // now a quorum needs node-1, whose client connections are used up, and node-2, which restarts
    assert!(cluster.nodes[2].stop().await.success());
    assert!(cluster.nodes[1].stop().await.success());
    let seeds = cluster.seed(0);
    cluster.run(1, &seeds).await;
    cluster
        .write(1, "first", &json!(0), Duration::from_secs(30))
        .await;
    for n in 0..10 {
        let reply = cluster.api(1).put(&format!("k-{n}"), &json!(n)).await;
        let reply = reply.expect("response");
        assert_eq!(reply.status, 200, "write {n}: {}", reply.text());
    }
    drop(connections);
}
