//! A subcommand that gives a node much time names the node that it waits for.

use futures_util::future::join_all;
use test_support::command::spawn;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    net::TcpListener,
};

const PATIENT: [&str; 13] = [
    "get a",
    "get a b",
    "renew a --ttl 5",
    "del a",
    "del a b",
    "del --prefix a --yes",
    "list",
    "list --siblings",
    "export",
    "top",
    "lock a -- true",
    "keyring list",
    "leave a --yes",
];

#[tokio::test]
async fn a_node_that_accepts_connections_and_never_answers_is_named() {
    let paused = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let endpoints = [paused.local_addr().expect("bound").to_string()];
    let check = async |line: &str| {
        let mut console = spawn(&endpoints, &line.split(' ').collect::<Vec<_>>());
        let mut messages = BufReader::new(console.stderr.take().expect("piped")).lines();
        let first = messages
            .next_line()
            .await
            .expect("text")
            .unwrap_or_default();
        let wanted = format!("still waiting: {} has not answered", endpoints[0]);
        assert!(first.contains(&wanted), "{line}: {first}");
    };
    join_all(PATIENT.map(check)).await;
}
