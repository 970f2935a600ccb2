//! A node that was down or lost its data gets all data by itself.

use std::fs;

use anyhow::Context;
use ringmaster_shared::{event::EventCode, member::Lifecycle};
use serde_json::json;
use test_support::{
    client::Api,
    cluster::Cluster,
    wait::{GENEROUS, eventually, holds},
};

const KEYS: usize = 60;

fn key(i: usize) -> String {
    format!("away-{i}")
}

async fn write_all(api: &Api, round: usize) {
    for i in 0..KEYS {
        let reply = api.put(&key(i), &json!({"round": round, "i": i})).await;
        assert_eq!(reply.expect("response").status, 200);
    }
}

async fn wait_until_equal(cluster: &Cluster) {
    let keys: Vec<String> = (0..KEYS).map(key).collect();
    cluster.replicas_converge(1, &keys).await;
}

#[tokio::test]
async fn hints_update_a_returning_node() {
    let mut cluster = Cluster::start(3).await;
    write_all(&cluster.api(0), 0).await;
    cluster.nodes[2].kill9();
    write_all(&cluster.api(0), 1).await;
    cluster.nodes[2].start(&[]);
    cluster.agree().await;
    wait_until_equal(&cluster).await;
    // anti-entropy would have repaired it too, but later
    cluster.nodes[0].logs(EventCode::HintsReplayed).await;
}

#[tokio::test]
async fn anti_entropy_updates_a_returning_node_without_hints() {
    // too small for any record, so every hint is dropped
    let mut cluster = Cluster::start_with(3, &[("RINGD_STORAGE_HINT_BYTES", "1")]).await;
    write_all(&cluster.api(0), 0).await;
    cluster.nodes[2].kill9();
    write_all(&cluster.api(0), 1).await;
    for i in 0..KEYS / 2 {
        let path = format!("/api/v1/data/{}", key(i));
        let reply = cluster
            .api(1)
            .send(reqwest::Method::DELETE, &path, None)
            .await;
        assert_eq!(reply.expect("response").status, 200);
    }
    let pending = cluster
        .api(0)
        .status()
        .await
        .expect("response")
        .storage
        .hints_owed;
    assert!(
        pending.values().all(|n| *n == 0),
        "hints were stored: {pending:?}"
    );
    cluster.nodes[2].start(&[]);
    cluster.agree().await;
    wait_until_equal(&cluster).await;
}

#[tokio::test]
async fn a_wiped_store_is_re_replicated_before_it_serves() {
    let mut cluster = Cluster::start(3).await;
    write_all(&cluster.api(0), 0).await;
    for lost in ["store", ""] {
        assert!(cluster.nodes[2].stop().await.success());
        let gone = cluster.nodes[2].data_dir().join(lost);
        fs::remove_dir_all(&gone).expect("removed");
        let seed = cluster.seed(0);
        cluster.nodes[2].start(&seed);
        cluster.agree().await;
        let log = cluster.nodes[2].log();
        assert!(
            log.contains("recovering"),
            "the data loss ({lost}) was not detected:\n{log}"
        );
        let lifecycle = cluster
            .api(2)
            .status()
            .await
            .expect("response")
            .node
            .lifecycle;
        assert_eq!(lifecycle, Lifecycle::Serving);
        wait_until_equal(&cluster).await;
    }
}

/// After each loss, the others commit a new epoch before the next loss. Otherwise too many voters
/// would have lost their acceptor state.
#[tokio::test]
async fn ring_changes_work_after_successive_data_losses() {
    let mut cluster = Cluster::start(3).await;
    write_all(&cluster.api(0), 0).await;
    for victim in [2, 1] {
        assert!(cluster.nodes[victim].stop().await.success());
        fs::remove_dir_all(cluster.nodes[victim].data_dir()).expect("removed");
        let seed = cluster.seed(0);
        cluster.nodes[victim].start(&seed);
        cluster.agree().await;
        cluster.api(victim).votes(GENEROUS).await;
    }
    let seed = cluster.seed(0);
    cluster.add(&seed).await;
    cluster.agree().await;
    wait_until_equal(&cluster).await;
}

/// After a power failure, a member without its data joins through a node with an older ring that
/// does not contain it.
#[tokio::test]
async fn a_member_without_data_that_joins_through_a_stale_node_re_replicates() {
    let mut cluster = Cluster::start(3).await;
    cluster.nodes[2].kill9();
    let seed = cluster.seed(0);
    cluster.add(&seed).await;
    cluster.agree().await;
    write_all(&cluster.api(0), 1).await;
    for i in [0, 1, 3] {
        cluster.nodes[i].kill9();
    }
    fs::remove_dir_all(cluster.nodes[3].data_dir()).expect("removed");

    cluster.run(2, &[]).await;
    let stale = cluster.seed(2);
    cluster.nodes[3].start(&stale);
    eventually("it joins through the stale node", GENEROUS, async || {
        let joins = cluster.nodes[3].logged(EventCode::ClusterJoined);
        let last = joins.last().context("it has not joined")?;
        holds(last.contains(&cluster.nodes[2].address()), last)
    })
    .await;
    cluster.nodes[1].start(&[]);
    // a stopped replica may have the only copy of acknowledged writes
    cluster.api(3).becomes(Lifecycle::Recovering).await;
    cluster.nodes[0].start(&[]);
    cluster.agree().await;
    wait_until_equal(&cluster).await;
    for i in 0..KEYS {
        cluster
            .reads(3, &key(i), &json!({"round": 1, "i": i}))
            .await;
    }
}

/// As after the revert of a virtual machine's disk.
#[tokio::test]
async fn a_node_with_an_older_copy_of_its_directory_loses_no_new_write() {
    let mut cluster = Cluster::start(3).await;
    let (dir, seed) = (cluster.data_dir(0), cluster.seed(1));
    let copy = dir.with_extension("copy");
    assert!(cluster.nodes[0].stop().await.success());
    let copied = test_support::process::command("cp")
        .arg("-a")
        .args([&dir, &copy])
        .status();
    assert!(copied.expect("it starts").success());
    for values in [1..6, 6..7] {
        cluster.run(0, &seed).await;
        cluster.agree().await;
        for value in values.clone() {
            cluster.write(0, "k", &json!(value), GENEROUS).await;
        }
        let read = cluster.api(1).value("k").await.expect("a response");
        assert_eq!(read, Some(json!(values.end - 1)));
        cluster.nodes[0].kill9();
        std::fs::remove_dir_all(&dir).expect("removed");
        let _ = std::fs::rename(&copy, &dir);
    }
}
