//! Nodes start, die and return, and no acknowledged write is lost.

use ringmaster_shared::error::ErrorCode;
use serde_json::json;
use test_support::{
    cluster::Cluster,
    restarts::{same_cluster_with_data, start_with_keys},
    wait::GENEROUS,
};

#[tokio::test]
async fn one_command_line_on_all_nodes_forms_one_cluster() {
    let mut cluster = Cluster::empty();
    cluster.prepare(3);
    let seeds = cluster.seeds(&[0, 1, 2]);
    for node in &mut cluster.nodes {
        node.start(&seeds);
    }
    cluster.all_agree().await;
    assert_eq!(cluster.founders(), 1);
}

#[tokio::test]
async fn a_killed_node_is_marked_dead_and_catches_up_when_it_returns() {
    let mut cluster = start_with_keys().await;
    cluster.nodes[2].kill9();
    cluster.sees_dead(0, "node-3").await;
    cluster.write(0, "missed", &json!(1), GENEROUS).await;
    cluster.reads_seeded_keys(1).await;

    cluster.run(2, &[]).await;
    cluster.all_agree().await;
    cluster.replicas_converge(2, &["missed".to_owned()]).await;
}

#[tokio::test]
async fn killing_all_nodes_loses_no_write() {
    let mut cluster = start_with_keys().await;
    let before = cluster.statuses().await;
    for node in &mut cluster.nodes {
        node.kill9();
    }
    for node in &mut cluster.nodes {
        node.start(&[]);
    }
    cluster.all_agree().await;
    same_cluster_with_data(&cluster, &before).await;
}

#[tokio::test]
async fn a_minority_refuses_reads_and_writes() {
    let mut cluster = start_with_keys().await;
    cluster.nodes[1].kill9();
    cluster.nodes[2].kill9();
    cluster.sees_alive(0, 1).await;
    let api = cluster.api(0);
    for reply in [api.read("kept-0").await, api.put("new", &json!(1)).await] {
        let refusal = reply.expect("a response").error();
        assert_eq!(refusal.code, ErrorCode::QuorumNotMet, "{refusal:?}");
    }

    cluster.run(1, &[]).await;
    cluster.reads_seeded_keys(0).await;
    assert_eq!(api.value("new").await.expect("a quorum"), None);
}

#[tokio::test]
async fn a_node_that_lost_its_data_directory_gets_all_data_back() {
    let mut cluster = start_with_keys().await;
    cluster.nodes[2].kill9();
    cluster.nodes[2].delete_data("");
    cluster.run(2, &cluster.seed(0)).await;
    cluster.all_agree().await;
    let keys: Vec<String> = cluster.seeded_keys().into_iter().map(|(k, _)| k).collect();
    cluster.replicas_converge(2, &keys).await;
    cluster.reads_seeded_keys(2).await;
}
