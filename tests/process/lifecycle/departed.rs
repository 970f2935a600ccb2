//! Under a supervisor that restarts after every exit, a node that is out of the ring waits, and can join again.

use reqwest::Method;
use ringmaster_shared::member::HAS_LEFT;
use serde_json::json;
use test_support::{
    cluster::{Cluster, FAST_DETECTION},
    command::{endpoints, ringmaster, spawn, succeeds},
    wait::{GENEROUS, eventually, holds},
};

async fn start(nodes: usize) -> Cluster {
    let settings = [&FAST_DETECTION[..], &[("RINGD_WAIT_AFTER_LEAVE", "true")]].concat();
    Cluster::start_with(nodes, &settings).await
}

async fn status_of(cluster: &Cluster, index: usize, path: &str) -> u16 {
    let reply = cluster.api(index).send(Method::GET, path, None).await;
    reply.expect("response").status
}

async fn order_merge(cluster: &Cluster, index: usize) -> u16 {
    let body = json!({"seeds": [cluster.nodes[0].address()]});
    let api = cluster.api(index);
    let reply = api.send(Method::POST, "/api/v1/admin/adopt", Some(&body));
    reply.await.expect("response").status
}

/// The exit code of `ringmaster adopt`.
async fn adopt(cluster: &Cluster, index: usize) -> Option<i32> {
    let [from, into] = [index, 0].map(|i| cluster.nodes[i].address());
    ringmaster(
        &[],
        &["adopt", "--endpoints", &from, "--into", &into, "--yes"],
    )
    .await
    .code
}

#[tokio::test]
async fn a_node_that_left_waits_and_joins_only_with_an_empty_data_directory() {
    let mut cluster = start(2).await;
    // by this, the job in Kubernetes knows that its claim may be deleted
    let reports_it = eventually("it reports that it has left", GENEROUS, async || {
        let status: serde_json::Value = cluster.api(1).get("/api/v1/status").await?;
        holds(status["node"]["waiting_for"] == HAS_LEFT[0], status)
    });
    let all = endpoints(&cluster);
    tokio::join!(succeeds(&all, &["leave", "node-2", "--yes"]), reports_it);
    cluster.nodes[1].exits_with(0).await;
    let seed = cluster.seed(0);
    cluster.nodes[1].start(&seed);
    cluster.api(1).waits_for("node-2 has left cluster").await;
    assert_eq!(status_of(&cluster, 1, "/healthz").await, 200);
    assert_eq!(status_of(&cluster, 1, "/readyz").await, 503);
    // its old records could restore deleted keys
    assert_eq!(order_merge(&cluster, 1).await, 409);
    assert_eq!(adopt(&cluster, 1).await, Some(4));
    assert!(cluster.nodes[1].stop().await.success());

    cluster.nodes[1].delete_data("");
    cluster.run(1, &seed).await;
    cluster.agree().await;
}

#[tokio::test]
async fn a_node_that_left_is_unready_and_still_answers_before_it_exits() {
    let cluster = start(2).await;
    let leaving = spawn(&endpoints(&cluster), &["leave", "node-2", "--yes"]);
    cluster.api(1).waits_for("load balancers").await;
    assert_eq!(status_of(&cluster, 1, "/readyz").await, 503);
    let put = cluster.api(1).put("late", &json!(1)).await;
    assert_eq!(put.expect("response").status, 200);
    cluster.reads(0, "late", &json!(1)).await;
    drop(leaving);
}

#[tokio::test]
async fn a_removed_node_waits_and_returns_with_the_writes_that_only_it_has() {
    let mut cluster = start(3).await;
    cluster.nodes[0].pause();
    cluster.nodes[1].pause();
    cluster.sees_dead(2, "node-1").await;
    cluster.sees_dead(2, "node-2").await;
    cluster
        .write(2, "only?consistency=one", &json!(1), GENEROUS)
        .await;
    cluster.nodes[2].kill9();
    cluster.nodes[0].resume();
    cluster.nodes[1].resume();
    cluster.sees_dead(0, "node-3").await;
    cluster.sees_dead(1, "node-3").await;
    cluster.sees_quorum(0, true).await;
    assert_eq!(cluster.api(0).value("only").await.expect("readable"), None);
    succeeds(&endpoints(&cluster)[..1], &["remove", "node-3", "--yes"]).await;
    // it learns of its removal
    cluster.nodes[2].start(&[]);
    cluster.nodes[2].exits_with(1).await;

    cluster.nodes[2].start(&[]);
    cluster.api(2).waits_for("/api/v1/admin/adopt").await;
    assert_eq!(adopt(&cluster, 2).await, Some(0));
    cluster.nodes[2].serves().await;
    cluster.agree().await;
    cluster.reads(0, "only", &json!(1)).await;
}

#[tokio::test]
async fn empty_nodes_of_an_existing_cluster_found_no_second_one() {
    let mut cluster = Cluster::start(1).await;
    cluster.set_env("RINGD_EXISTING_CLUSTER", "true");
    cluster.prepare(2);
    let seeds = cluster.seeds(&[1, 2]);
    cluster.nodes[1].start(&[]);
    cluster.nodes[1].exits_with(2).await;
    for node in [1, 2] {
        cluster.run(node, &seeds).await;
    }
    cluster.nodes[2]
        .prints("because existing_cluster is set")
        .await;
    let all = endpoints(&cluster);
    succeeds(&all[2..], &["start", "node-3", "--seed", &all[0]]).await;
    cluster.all_agree().await;
    assert_eq!(cluster.founders(), 1);
}
