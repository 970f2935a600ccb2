//! `ringmaster replicas` on real nodes, beside clients.

use std::cell::Cell;

use futures_util::future::join_all;
use serde_json::json;
use test_support::{
    campaign::{Clients, run_during},
    client::Api,
    cluster::Cluster,
    command::{endpoints, ringmaster, succeeds},
    holder::Holder,
    wait::{GENEROUS, eventually, holds},
};

const CLIENTS: Clients = Clients {
    keys: 12,
    writers: 3,
    readers: 3,
    seed: 1,
    pause_ms: 40,
};

/// Runs `work`, while a client of each node writes and reads, and requires that none of their requests fails.
async fn unnoticed(apis: Vec<Api>, work: impl Future) {
    let is_over = Cell::new(false);
    let client = async |(node, api): (usize, Api)| {
        for n in 0.. {
            let key = format!("unnoticed-{node}-{}", n % 50);
            let reply = api.put(&key, &json!(n)).await.expect("a response");
            assert_eq!(reply.status, 200, "{}", reply.text());
            assert_eq!(api.value(&key).await.expect("a read"), Some(json!(n)));
            if is_over.get() {
                break;
            }
        }
    };
    let work = async {
        work.await;
        is_over.set(true);
    };
    tokio::join!(work, join_all(apis.into_iter().enumerate().map(client)));
}

#[tokio::test]
async fn five_replicas_survive_two_failures_and_go_back_to_three() {
    let mut cluster = Cluster::start(5).await;
    cluster.seed_keys(60).await;
    let all = endpoints(&cluster);
    let mut holder = Holder::with_ttl(&cluster, "30s", "echo held; read -r; echo done");
    assert_eq!(holder.line().await, "held");
    let nodes = cluster.named_apis();
    let changes = async {
        unnoticed(cluster.apis(), succeeds(&all, &["replicas", "5", "--yes"])).await;
        for node in [1, 3] {
            cluster.nodes[node].kill9();
        }
        cluster.reads_seeded_keys(0).await;
        cluster.write(4, "after", &json!(1), GENEROUS).await;
        assert_eq!(
            ringmaster(&all, &["replicas", "3", "--yes"]).await.code,
            Some(4),
            "needs every member"
        );
        for node in [1, 3] {
            cluster.run(node, &cluster.seed(0)).await;
        }
        cluster.agree().await;
        unnoticed(cluster.apis(), succeeds(&all, &["replicas", "3", "--yes"])).await;
    };
    let (history, ()) = Box::pin(run_during(changes, nodes, "replicas", CLIENTS)).await;
    history.assert_linearizable(50, 50);
    cluster.reads_seeded_keys(1).await;
    cluster.reads(3, "after", &json!(1)).await;
    drop(holder.child.stdin.take());
    assert_eq!(holder.line().await, "done");
    assert!(
        holder.child.wait().await.expect("it ends").success(),
        "the lock was lost"
    );
}

#[tokio::test]
async fn a_cluster_that_was_founded_with_one_replica_reaches_three() {
    let settings = [
        ("RINGD_REPLICATION_FACTOR", "1"),
        ("RINGD_HISTORY_PREFIXES", "c:"),
    ];
    let mut cluster = Cluster::start_with(3, &settings).await;
    cluster.seed_keys(60).await;
    let all = endpoints(&cluster);
    for line in [
        &["put", "c:kept", "1"][..],
        &["put", "c:kept", "2"],
        &["put", "c:gone", "1"],
        &["del", "c:gone"],
    ] {
        succeeds(&all, line).await;
    }
    let state = async || succeeds(&all, &["replicas", "-o", "json"]).await.json();
    assert!(
        succeeds(&all, &["replicas"])
            .await
            .out
            .contains("ringmaster replicas 3")
    );
    let plan = succeeds(&all, &["replicas", "3"]).await;
    assert!(plan.out.contains("512 copies are made"), "{plan:?}");
    assert_eq!(state().await["replicas"], 1, "only a plan");
    assert_eq!(
        ringmaster(&all, &["replicas", "5", "--yes"]).await.code,
        Some(4)
    );
    assert_eq!(ringmaster(&all, &["replicas", "--yes"]).await.code, Some(2));

    // a script may repeat it
    for _ in 0..2 {
        succeeds(&all, &["replicas", "3", "--yes"]).await;
    }
    assert_eq!(
        state().await,
        json!({"replication_factor": 3, "members": 3, "replicas": 3, "quorum": 2, "may_fail": 1, "changing_to": null, "down": []})
    );
    let doctor = ringmaster(&all, &["doctor"]).await.out;
    assert!(
        doctor.contains("replication_factor is set to 1"),
        "{doctor}"
    );
    let history = succeeds(&all, &["history", "c:kept", "-o", "json"]).await;
    assert!(history.out.contains(r#""created""#), "{history:?}");

    cluster.nodes[0].kill9();
    cluster.reads_seeded_keys(1).await;
    assert_eq!(cluster.api(2).value("c:gone").await.expect("a read"), None);
}

#[tokio::test]
async fn an_edited_setting_is_judged_without_a_restart() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("ringd.toml");
    std::fs::write(&file, "replication_factor = 5\n").expect("written");
    let cluster = Cluster::start_with(1, &[("RINGD_CONFIG", &file.to_string_lossy())]).await;
    let (all, api) = (endpoints(&cluster), cluster.api(0));
    let done = succeeds(&all, &["replicas", "3", "--yes"]).await;
    assert!(done.out.contains("keeps its 1 replica"), "{done:?}");
    for (text, warnings) in [
        ("replication_factor = 5\n", 1),
        ("replication_factor = 3 # as the cluster\n", 0),
    ] {
        std::fs::write(&file, text).expect("written");
        eventually("the node has read the file", GENEROUS, async || {
            let node = api.status().await?.node;
            let of_factor = node
                .setting_warnings
                .iter()
                .filter(|text| text.contains("replicas 5"));
            let is_pending = node.config_file.iter().any(|file| !file.changed.is_empty());
            holds(
                of_factor.count() == warnings && !is_pending,
                format!("{node:?}"),
            )
        })
        .await;
    }
}
