//! "Troubleshooting", and the statements of the guide about quorum.

use ringmaster_shared::{api::data::ReadResponse, error::ErrorCode};
use serde_json::json;
use test_support::{
    cluster::{Cluster, FAST_DETECTION},
    wait::{GENEROUS, eventually, holds},
};

#[tokio::test]
async fn one_of_three_nodes_has_no_quorum_and_rejects_requests() {
    let mut cluster = Cluster::start_with(3, &FAST_DETECTION).await;
    cluster.write(0, "k", &json!("old"), GENEROUS).await;
    cluster.nodes[1].kill9();
    cluster.nodes[2].kill9();
    cluster.sees_alive(0, 1).await;
    let api = cluster.api(0);
    let put = api.put("k", &json!("new")).await.expect("response");
    let error = put.error();
    assert_eq!(error.code, ErrorCode::QuorumNotMet);
    assert!(put.headers.contains_key("retry-after"));
    for missing in ["node-2", "node-3"] {
        assert!(
            error.error.contains(missing) || error.details.to_string().contains(missing),
            "{missing} is not named: {error:?}"
        );
    }
    let read = api.read("k").await.expect("response").error();
    assert_eq!(read.code, ErrorCode::QuorumNotMet);
    let status = api.status().await.expect("response");
    assert!(!status.replication.quorum_available);
    assert_eq!(status.replication.alive_nodes, 1);
    assert_eq!(status.replication.total_nodes, 3);
    // with a second node there is a quorum, and the rejected write had no effect
    let seeds = cluster.seed(0);
    cluster.nodes[1].start(&seeds);
    cluster.sees_quorum(0, true).await;
    cluster.reads(1, "k", &json!("old")).await;
}

#[tokio::test]
async fn clusters_do_not_merge_by_accident() {
    let mut ours = Cluster::start(2).await;
    let mut theirs = Cluster::start(1).await;
    let id = async |cluster: &Cluster| {
        let status = cluster.api(0).status().await.expect("response");
        status.cluster.cluster_id
    };
    let (our_id, their_id) = (id(&ours).await, id(&theirs).await);
    assert_ne!(our_id, their_id);
    let length = ours.nodes[1].log().len();
    assert!(ours.nodes[1].stop().await.success());
    let wrong_seed = theirs.seed(0);
    ours.nodes[1].start(&wrong_seed);
    let node = &ours.nodes[1];
    eventually("the refusal names both clusters", GENEROUS, async || {
        let log = node.log()[length..].to_owned();
        let both = log.contains(&our_id) && log.contains(&their_id) && log.contains("--adopt");
        holds(both, format!("log: {log}"))
    })
    .await;
    let members = theirs.api(0).members().await.expect("response");
    assert_eq!(members.total_members, 1, "the other node must not join");
    assert!(theirs.nodes[0].is_running());
    // a manual join request is rejected too
    let body = json!({"address": ours.nodes[0].address()});
    let join = theirs
        .api(0)
        .send(reqwest::Method::POST, "/gossip/join", Some(&body))
        .await;
    assert_ne!(join.expect("response").status, 200);
    assert_eq!(id(&ours).await, our_id);
    assert_eq!(id(&theirs).await, their_id);

    // a node without data would join, but its ID exists there
    let length = theirs.nodes[0].log().len();
    assert!(theirs.nodes[0].stop().await.success());
    theirs.nodes[0].start(&ours.seed(0));
    let node = &mut theirs.nodes[0];
    node.exits_with(1).await;
    let log = node.log()[length..].to_owned();
    assert!(log.contains("already has a node-1 at"), "{log}");
}

#[tokio::test]
async fn views_converge_after_a_paused_node() {
    let mut cluster = Cluster::start(3).await;
    cluster.nodes[2].pause();
    cluster.sees_alive(0, 2).await;
    cluster.sees_alive(1, 2).await;
    cluster.nodes[2].resume();
    cluster.agree().await;
}

/// Problem 1: each node founded its own cluster and accepted writes.
#[tokio::test]
async fn a_split_brain_is_resolved_by_a_restart_with_seeds() {
    let mut cluster = Cluster::empty();
    for i in 0..3 {
        cluster.add(&[]).await;
        let key = format!("of-{i}");
        cluster.write(i, &key, &json!(i), GENEROUS).await;
        cluster.write(i, "shared", &json!(i), GENEROUS).await;
        cluster.sees_alive(i, 1).await;
    }
    let mut ids = Vec::new();
    for i in 0..3 {
        let status = cluster.api(i).status().await.expect("response");
        ids.push(status.cluster.cluster_id);
        cluster.nodes[i].kill9();
    }
    cluster.run(0, &[]).await;
    // without --adopt the node refuses to join, and the message names the flag
    let seed = cluster.seed(0);
    cluster.nodes[1].start(&seed);
    let node = &mut cluster.nodes[1];
    node.exits_with(1).await;
    let log = node.log();
    let last = log.lines().last().unwrap_or_default();
    for part in [ids[0].as_str(), ids[1].as_str(), "--adopt"] {
        assert!(last.contains(part), "{part} is missing in: {last}");
    }
    let flags = [seed, vec!["--adopt".to_owned()]].concat();
    for i in [1, 2] {
        cluster.nodes[i].start(&flags);
    }
    cluster.agree().await;
    for i in 0..3 {
        let api = cluster.api(i);
        let members = api.members().await.expect("response");
        assert_eq!((members.alive_members, members.total_members), (3, 3));
        for n in 0..3 {
            cluster.reads(i, &format!("of-{n}"), &json!(n)).await;
        }
        let read: ReadResponse = api.get("/api/v1/data/shared").await.expect("found");
        let siblings = read.siblings.expect("three wrote it");
        assert_eq!(siblings.len(), 3, "{siblings:?}");
    }
}
