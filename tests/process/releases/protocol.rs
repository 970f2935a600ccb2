//! The handshake headers and the lines of `--check` that a node of 0.9.0 expects from a later version.
//!
//! Without most of them, it would fall back to a slower or weaker mode, which no other test notices.

use serde_json::Value;
use test_support::{
    binaries::binaries, cluster::Cluster, port::free_port, process, wait::GENEROUS,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    time::timeout,
};

/// The lines of a request or response before its body.
async fn head(stream: TcpStream) -> Vec<String> {
    let (mut lines, mut head) = (BufReader::new(stream).lines(), Vec::new());
    loop {
        let line = timeout(GENEROUS, lines.next_line()).await.expect("in time");
        match line.expect("text") {
            Some(line) if !line.is_empty() => head.push(line),
            _ => return head,
        }
    }
}

fn assert_has(head: &[String], abilities: &[&str]) {
    for ability in abilities {
        let header = format!("x-ring-{ability}: 1");
        assert!(head.contains(&header), "no {header} in {head:#?}");
    }
}

/// Without `x-ring-read-only`, 0.9.0 acknowledges writes that an election has overtaken.
#[tokio::test]
async fn a_handshake_request_names_the_abilities_of_the_node() {
    let address = format!("127.0.0.1:{}", free_port());
    let seed = TcpListener::bind(&address).await.expect("a free port");
    let mut cluster = Cluster::empty();
    cluster.add(&[format!("--seed-node={address}")]).await;
    let handshake = timeout(GENEROUS, async {
        loop {
            let request = head(seed.accept().await.expect("a connection").0).await;
            if request
                .iter()
                .any(|line| line.starts_with("GET /internal/peer "))
            {
                return request;
            }
        }
    });
    assert_has(
        &handshake.await.expect("in time"),
        &["read-only", "format-6"],
    );
}

#[tokio::test]
async fn a_handshake_response_names_the_abilities_of_the_node() {
    let request = "GET /internal/peer HTTP/1.1\r\nhost: localhost\r\n\
        connection: upgrade\r\nupgrade: ringmaster-peer/1\r\n\
        x-ring-node: node-9\r\nx-ring-generation: 5\r\nx-ring-directory: 0123456789abcdef\r\n\
        x-ring-read-only: 1\r\nx-ring-format-6: 1\r\n\r\n";
    let cluster = Cluster::start(1).await;
    let connected = TcpStream::connect(("127.0.0.1", cluster.nodes[0].port)).await;
    let mut stream = connected.expect("the node listens");
    stream.write_all(request.as_bytes()).await.expect("sent");
    let response = head(stream).await;
    assert!(response[0].starts_with("HTTP/1.1 101"), "{response:#?}");
    let abilities = [
        "format-6", "watches", "usage", "batches", "groups", "commits", "figures", "echo",
    ];
    assert_has(&response, &abilities);
}

#[test]
fn the_check_before_a_restart_prints_what_the_running_node_reads() {
    let (dir, port) = (tempfile::tempdir().expect("a directory"), free_port());
    let data_dir = dir.path().join("data").display().to_string();
    let checked = process::command(&binaries().ringd)
        .args(["--check", "--node-id=node-1", "--data-dir", &data_dir])
        .arg(format!("--port={port}"))
        .env("_RINGD_HANDOVER", "1")
        .output();
    let checked = checked.expect("ringd runs");
    assert!(checked.status.success(), "{checked:?}");
    let printed = String::from_utf8(checked.stdout).expect("text");
    assert!(printed.contains("can start"), "{printed}");
    let adopts = format!("adopts the listeners of {}", std::process::id());
    for expected in ["unblocks its signals", &adopts] {
        assert!(printed.lines().any(|line| line == expected), "{printed}");
    }

    let start = printed.lines().find_map(|l| l.strip_prefix("starts as "));
    let start: Value = serde_json::from_str(start.expect("its start")).expect("JSON");
    assert_eq!(start["takes_handover"], true, "{start}");
    assert_eq!(start["data_dir"], data_dir, "{start}");
    assert_eq!(start["port"], port, "{start}");
    // 0.9.0 has no default for these
    assert!(
        start["generation"].is_u64()
            && start["has_seeds"].is_boolean()
            && start["bind"].is_string()
            && start["advertise"].is_string(),
        "{start}"
    );
}
