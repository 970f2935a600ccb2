//! The node that has founded the cluster loses its data directory, and is started as before, without a seed.

use reqwest::Method;
use ringmaster_shared::{error::ErrorCode, event::EventCode, member::Lifecycle};
use serde_json::json;
use test_support::{
    cluster::Cluster,
    command::{bash, endpoints, ringmaster, wait},
    wait::GENEROUS,
};

/// Its first node is stopped and wiped, and starts with the default settings from now on.
async fn cluster_with_a_key() -> Cluster {
    let mut cluster = Cluster::start(3).await;
    cluster.write(0, "kept", &json!(1), GENEROUS).await;
    cluster.nodes[0].set_env("RINGD_NEW_CLUSTER", "false");
    cluster.nodes[0].kill9();
    cluster.nodes[0].delete_data("");
    cluster.nodes[0].clear_log();
    cluster
}

#[tokio::test]
async fn a_wiped_node_without_seeds_rejoins_when_the_members_call() {
    let mut cluster = cluster_with_a_key().await;
    cluster.run(0, &[]).await;
    let read = cluster.api(0).read("kept").await.expect("a response");
    assert_ne!(read.status, 404);
    cluster.nodes[0].logs(EventCode::ClusterJoined).await;
    assert_eq!(cluster.nodes[0].logged(EventCode::ClusterFounded), [""; 0]);
}

#[tokio::test]
async fn a_second_cluster_refuses_keys_once_the_first_calls_and_the_doctor_keeps_both() {
    let mut cluster = cluster_with_a_key().await;
    cluster.nodes[1].pause();
    cluster.nodes[2].pause();
    cluster.run(0, &[]).await;
    cluster.write(0, "meanwhile", &json!(2), GENEROUS).await;
    cluster.nodes[1].resume();
    cluster.nodes[2].resume();
    let api = cluster.api(0);
    api.becomes(Lifecycle::Draining).await;
    let refuses = async || {
        for path in ["/api/v1/data/kept", "/readyz"] {
            let reply = api.send(Method::GET, path, None).await.expect("a response");
            assert_eq!(reply.error().code, ErrorCode::NotServing, "{path}");
        }
    };
    refuses().await;
    let resumed = ringmaster(&endpoints(&cluster)[..1], &["resume", "node-1"]).await;
    assert_eq!(resumed.code, Some(4), "{resumed:?}");

    // it needs no second call
    cluster.nodes[1].pause();
    cluster.nodes[2].pause();
    cluster.nodes[0].stop().await;
    cluster.run(0, &[]).await;
    api.becomes(Lifecycle::Draining).await;
    refuses().await;
    cluster.nodes[1].resume();
    cluster.nodes[2].resume();
    cluster.sees_quorum(1, true).await;
    cluster.sees_quorum(2, true).await;

    let doctor = ringmaster(&endpoints(&cluster), &["doctor"]).await.out;
    let mut steps = doctor
        .lines()
        .filter_map(|line| line.trim().strip_prefix("run "));
    let merge = steps.find(|step| step.contains(" adopt "));
    let merge = format!("{} --yes", merge.unwrap_or_else(|| panic!("{doctor}")));
    let merged = wait(bash(&cluster, &merge).spawn().expect("bash starts")).await;
    assert_eq!(merged.code, Some(0), "{merge}: {merged:?}");
    cluster.all_agree().await;
    cluster.reads(0, "kept", &json!(1)).await;
    cluster.reads(1, "meanwhile", &json!(2)).await;
}
