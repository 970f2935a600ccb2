//! Replicas reach each other, and an operator reaches them, while idle clients use all client connections.

use std::time::Duration;

use serde_json::json;
use test_support::{
    cluster::Cluster,
    command::{endpoints, ringmaster, succeeds},
    dashboard::{open, quits},
    wait::GENEROUS,
};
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
    let request = b"GET /readyz HTTP/1.1\r\nhost: h\r\nuser-agent: leaky/1\r\n\r\n";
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

#[tokio::test]
async fn the_operator_gets_in_and_sees_who_holds_the_connections() {
    let limits = [
        ("RINGD_LIMITS_HEADER_TIMEOUT", "10m"),
        ("RINGD_LIMITS_CONNECTIONS", "64"),
    ];
    let mut cluster = Cluster::start_with(3, &limits).await;
    // the connections of this test end with the processes, and so cannot free a slot later
    for n in 0..3 {
        cluster.nodes[n].stop().await;
        cluster.nodes[n].clear_log();
        cluster.nodes[n].start(&[]);
    }
    let (all, mut leaked) = (endpoints(&cluster), Vec::new());
    succeeds(&all, &["wait"]).await;
    for node in &cluster.nodes {
        while let (connection, true) = idle_client(node.port).await {
            leaked.push(connection);
        }
    }
    let api = test_support::client::Api::new(test_support::client::http(), cluster.nodes[0].port);
    let status = async |path| {
        api.send(reqwest::Method::GET, path, None)
            .await
            .expect("a response")
            .status
    };
    assert_eq!(
        [
            status("/healthz").await,
            status("/metrics").await,
            status("/api/v1/data/k").await
        ],
        [200, 200, 503]
    );
    let doctor = ringmaster(&all, &["doctor"]).await.out;
    assert!(
        doctor.contains("CONNECTIONS_FULL") && doctor.contains("by 127.0.0.1 (leaky)"),
        "{doctor}"
    );
    let mut console = open(&all);
    console.wait_for("the holders", GENEROUS, |s| {
        s.contains("3 of 3 serve") && s.contains("(leaky)")
    });
    quits(&mut console);
    let dir = tempfile::tempdir().expect("a directory");
    let backup = format!("backup {}", dir.path().display());
    for line in [
        "put k 1",
        &backup,
        "top",
        "logs node-1",
        "limit add --prefix none/ --rate 0",
        "drain node-3",
        "resume node-3",
        "restart --clean --yes",
        "restart node-2 --yes",
    ] {
        succeeds(&all, &line.split(' ').collect::<Vec<_>>()).await;
    }
}

/// Behind a TCP balancer, all of them have one address.
#[tokio::test]
async fn redis_clients_that_hold_the_connections_are_listed_by_their_names() {
    let mut cluster = Cluster::empty().with_redis();
    cluster.set_env("RINGD_LIMITS_CONNECTIONS", "16");
    cluster.form(1).await;
    let mut leaked = Vec::new();
    loop {
        let mut client = cluster.redis(0).await;
        if client.call("PING").await.text() != Some("PONG") {
            break;
        }
        client.call("CLIENT SETNAME shop").await;
        leaked.push(client);
    }
    let doctor = ringmaster(&endpoints(&cluster), &["doctor"]).await.out;
    assert!(doctor.contains("by 127.0.0.1 (shop)"), "{doctor}");
}
