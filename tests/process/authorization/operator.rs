//! The console in a cluster that enforces access.

use ringmaster_shared::event::EventCode;
use test_support::{access::AccessFiles, client::Api, cluster::Cluster, node::Node};

#[tokio::test]
async fn the_console_operates_with_a_ca_and_a_token() {
    let files = AccessFiles::create(3);
    // `check` passes while a short token is new
    let soon = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(72);
    let soon = soon.strftime("%F").to_string();
    files.add_token("visitor", &["--expires", &soon]);
    let cluster = Cluster::start_secure(3, &files).await;
    let endpoints: Vec<String> = cluster.nodes.iter().map(Node::address).collect();
    let endpoints = format!("--endpoint={}", endpoints.join(","));
    let run = |args: &[&str]| {
        let access = [
            "--ca-file=certs/ca.crt",
            "--token-file=admin.token",
            &endpoints,
        ];
        files.ringmaster(&[args, &access].concat())
    };
    let check = run(&["check"]);
    assert!(
        check.contains("every node requires TLS and tokens"),
        "{check}"
    );
    // a URL library would take the key for a step of the path
    for key in ["user:1", ".."] {
        run(&["put", key, "7"]);
        assert_eq!(run(&["get", key]).trim(), "7", "{key}");
    }
    run(&["restart", "--rolling", "--yes"]);
    let events = run(&["events", "--since=1h"]);
    assert!(
        events.contains("requested by admin at 127.0.0.1: restart"),
        "{events}"
    );
    run(&["check"]);
    let stops = cluster.api(0).events(&[EventCode::NodeStopping]).await;
    assert_eq!(stops.expect("events")[0].token.as_deref(), Some("admin"));
}

#[tokio::test]
async fn the_status_names_the_token_of_its_caller() {
    let files = AccessFiles::create(1);
    files.add_token("deploy", &["--operate"]);
    let cluster = Cluster::start_secure(1, &files).await;
    for name in ["admin", "deploy"] {
        let api = Api::secure_at(files.client(Some(name)), &cluster.nodes[0].address());
        let access = api.status().await.expect("a status").access;
        assert_eq!(access.expect("with TLS").token.as_deref(), Some(name));
    }
}
