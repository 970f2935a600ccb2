//! Exit code 0 means that the effect holds: each line of a script can rely on the one before it, without a pause.

use ringmaster_shared::{api::health::StatusResponse, member::Lifecycle};
use serde_json::json;
use test_support::{
    cluster::{Cluster, FAST_DETECTION},
    command::{endpoints, succeeds},
};

async fn run(cluster: &Cluster, line: &str) {
    let words: Vec<&str> = line.split(' ').collect();
    succeeds(&endpoints(cluster)[..1], &words).await;
}

async fn status(cluster: &Cluster, index: usize) -> StatusResponse {
    cluster.api(index).status().await.expect("a status")
}

/// Each of `members` serves, and has a ring of exactly them.
async fn assert_ring(cluster: &Cluster, members: &[usize]) {
    let names: Vec<&String> = members.iter().map(|i| &cluster.nodes[*i].id).collect();
    for index in members {
        let ring = cluster.api(*index).ring().await.expect("a ring");
        let mut ids: Vec<&str> = ring.nodes.iter().map(|node| node.id.as_str()).collect();
        ids.sort_unstable();
        assert_eq!(ids, names);
        assert_eq!(ring.transition, None);
        assert_eq!(
            status(cluster, *index).await.node.lifecycle,
            Lifecycle::Serving
        );
    }
}

#[tokio::test]
async fn each_changing_subcommand_returns_when_its_effect_holds() {
    let mut cluster = Cluster::start_with(3, &FAST_DETECTION).await;
    let manual = [cluster.first_seed(), vec!["--join=manual".to_owned()]].concat();
    orders_to_nodes(&cluster).await;
    writes(&cluster).await;

    for _ in 0..2 {
        cluster.add(&manual).await;
    }
    cluster.sees_alive(0, 5).await;
    run(&cluster, "join node-4 --yes").await;
    assert_ring(&cluster, &[0, 1, 2, 3]).await;
    run(&cluster, "leave node-3 --yes").await;
    let log = cluster.nodes[2].log();
    assert!(log.contains("the store is closed"), "{log}");
    assert_ring(&cluster, &[0, 1, 3]).await;
    cluster.nodes[3].kill9();
    cluster.sees_dead(0, "node-4").await;
    run(&cluster, "replace node-4 node-5 --yes").await;
    assert_ring(&cluster, &[0, 1, 4]).await;
    let founder = cluster.add(&[]).await;
    cluster.nodes[founder].serves().await;
    let (from, into) = (cluster.nodes[founder].address(), cluster.nodes[0].address());
    succeeds(
        &[],
        &["adopt", "--endpoints", &from, "--into", &into, "--yes"],
    )
    .await;
    assert_ring(&cluster, &[0, 1, 4, 5]).await;
    cluster.nodes[4].kill9();
    cluster.sees_dead(0, "node-5").await;
    run(&cluster, "remove node-5 --yes").await;
    assert_ring(&cluster, &[0, 1, 5]).await;
    run(&cluster, "rebalance --yes").await;
    run(&cluster, "restart --rolling --pause 0 --yes").await;
    assert_ring(&cluster, &[0, 1, 5]).await;
}

async fn orders_to_nodes(cluster: &Cluster) {
    for (line, index, lifecycle) in [
        ("standby node-3 --yes", 2, Lifecycle::Standby),
        ("start", 2, Lifecycle::Serving),
        ("standby node-2 --yes", 1, Lifecycle::Standby),
        ("standby node-2 --hold 900 --yes", 1, Lifecycle::Standby),
        ("start node-2", 1, Lifecycle::Serving),
        ("restart node-3 --yes", 2, Lifecycle::Serving),
        ("drain node-2", 1, Lifecycle::Draining),
        ("resume node-2", 1, Lifecycle::Serving),
        ("restart --clean --yes", 0, Lifecycle::Serving),
        ("restart --rolling --pause 0 --yes", 2, Lifecycle::Serving),
        ("repair --wait", 2, Lifecycle::Serving),
    ] {
        run(cluster, line).await;
        assert_eq!(
            status(cluster, index).await.node.lifecycle,
            lifecycle,
            "{line}"
        );
    }
    run(cluster, "jobs --share 37").await;
    assert_eq!(
        status(cluster, 2).await.background.map(|b| b.share),
        Some(37)
    );
}

async fn writes(cluster: &Cluster) {
    let dir = tempfile::tempdir().expect("temp dir");
    let backups = dir.path().display();
    for (line, value) in [
        ("put a:1 7 --ttl 1h".to_owned(), Some(json!(7))),
        ("renew a:1 --ttl 2h".to_owned(), Some(json!(7))),
        (format!("backup {backups}"), Some(json!(7))),
        ("del a:1".to_owned(), None),
        (format!("restore {backups} --yes"), Some(json!(7))),
        ("del --prefix a: --yes".to_owned(), None),
    ] {
        run(cluster, &line).await;
        assert_eq!(
            cluster.api(2).value("a:1").await.expect("read"),
            value,
            "{line}"
        );
    }
}
