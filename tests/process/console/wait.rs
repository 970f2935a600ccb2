//! `ringmaster wait`, and commands while the first endpoint hangs.

use serde_json::json;
use tempfile::TempDir;
use test_support::{
    cluster::Cluster,
    command::{endpoints, ringmaster, spawn, wait},
    node::Node,
    port::free_port,
};

/// Three nodes that are not started, and their endpoints.
fn nodes(root: &TempDir) -> (Vec<Node>, Vec<String>) {
    let names = ["node-1", "node-2", "node-3"];
    let nodes = names.map(|name| Node::new(name, root.path()));
    let endpoints = nodes.iter().map(Node::address).collect();
    (nodes.into(), endpoints)
}

/// Sends one write and one read through every node, without retries.
async fn all_accept_requests(nodes: &[Node], key: &str) {
    for node in nodes {
        let api = node.api();
        let written = api.put(key, &json!(node.port)).await.expect("response");
        assert_eq!(written.status, 200, "{}: {}", node.id, written.text());
        let read = api.read(key).await.expect("response");
        assert_eq!(read.status, 200, "{}: {}", node.id, read.text());
    }
}

#[tokio::test]
async fn all_nodes_accept_requests_after_wait() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let (mut nodes, all) = nodes(&root);
    // started before the nodes
    let waiting = spawn(&all, &["wait", "--members", "3", "--output", "json"]);
    let seed = [format!("--seed-node={}", all[0])];
    nodes[0].start(&[]);
    nodes[1].start(&seed);
    nodes[2].start(&seed);
    let ended = wait(waiting).await;
    all_accept_requests(&nodes, "fresh").await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    let report = ended.json();
    assert_eq!(
        (&report["ok"], &report["serving"]),
        (&json!(true), &json!(3))
    );

    // `wait` must not rely on the views of the others, which may not have detected the crash
    for (i, condition) in [vec![], vec!["--members=3"], vec!["--quorum"]]
        .into_iter()
        .enumerate()
    {
        nodes[i].kill9();
        nodes[i].start(&[]);
        let args: Vec<&str> = ["wait"].into_iter().chain(condition).collect();
        let ended = ringmaster(&all, &args).await;
        assert_eq!(ended.code, Some(0), "{args:?}: {ended:?}");
        if args.contains(&"--quorum") {
            // the restarted node need not be ready
            let others = [&nodes[0], &nodes[1]].map(Node::address);
            let put = ringmaster(&others, &["put", "k", "v"]).await;
            assert_eq!(put.code, Some(0), "{put:?}");
        } else {
            all_accept_requests(&nodes, "again").await;
        }
    }
}

#[tokio::test]
async fn a_timeout_names_what_is_missing() {
    let unused = [format!("localhost:{}", free_port())];
    let ended = ringmaster(&unused, &["wait", "--timeout", "0"]).await;
    assert_eq!(ended.code, Some(3), "{ended:?}");
    assert!(ended.err.contains(&unused[0]), "{ended:?}");

    let mut cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    cluster.nodes[2].kill9();
    let ended = ringmaster(&all, &["wait", "--timeout", "1"]).await;
    assert_eq!((ended.code, ended.out.as_str()), (Some(1), ""), "{ended:?}");
    let last = ended.err.lines().last().unwrap_or_default();
    let why = format!("node-3 at {}: connection refused", all[2]);
    assert!(
        last.contains("timed out after 1 s") && last.contains(&why),
        "{last}"
    );
    let more = ["wait", "--members", "4", "--timeout", "0", "-o", "json"];
    let report = ringmaster(&all, &more).await.json();
    assert_eq!(
        (&report["ok"], &report["state"]),
        (&json!(false), &json!("timed_out"))
    );
    assert_eq!(report["missing"][0], "2 of 4 members serve");
    let quorum = ringmaster(&all, &["wait", "--quorum", "--timeout", "0"]).await;
    assert_eq!(quorum.code, Some(0), "{quorum:?}");
}

#[tokio::test]
async fn a_hanging_first_endpoint_does_not_delay_commands() {
    let mut cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    let verbs: [&[&str]; 8] = [
        &["status"],
        &["quorum"],
        &["ring", "k"],
        &["put", "k", "v"],
        &["get", "k"],
        &["get", "k", "k"],
        &["del", "k"],
        &["status"],
    ];
    cluster.nodes[0].pause();
    // a read without another endpoint waits until its timeout
    let mut alone = spawn(&all[..1], &["get", "k"]);
    for verb in verbs {
        let ended = ringmaster(&all, verb).await;
        assert_eq!(ended.code, Some(0), "{verb:?}: {ended:?}");
    }
    let still = alone.try_wait().expect("its status");
    assert_eq!(still, None, "eight commands took longer than one timeout");
    cluster.nodes[0].resume();
    let ended = wait(alone).await;
    assert_eq!(ended.code, Some(1), "the key was deleted: {ended:?}");
}
