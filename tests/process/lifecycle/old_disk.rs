//! Data directories that are older than the cluster believes, and copies of those in use.

use std::{fs, path::Path};

use reqwest::Method;
use serde_json::{Value, json};
use test_support::{
    cluster::Cluster,
    node::copy_dir,
    wait::{GENEROUS, eventually, holds},
};

async fn delete(cluster: &Cluster, key: &str) {
    let path = format!("/api/v1/data/{key}");
    let deleted = cluster.api(1).send(Method::DELETE, &path, None).await;
    assert_eq!(deleted.expect("a response").status, 200);
}

async fn generations(cluster: &Cluster) -> Vec<u64> {
    let mut generations = Vec::new();
    for i in 0..3 {
        let status = cluster.api(i).status().await.expect("a status");
        generations.push(status.node.generation);
    }
    generations
}

/// Three nodes and two keys that will change.
async fn three_with_keys() -> Cluster {
    let cluster = Cluster::start(3).await;
    for key in ["changed", "deleted"] {
        cluster.write(1, key, &json!("before"), GENEROUS).await;
    }
    cluster
}

/// Changes both keys while the third node is down, so that only the first two know of it.
async fn change_on_two(cluster: &mut Cluster) {
    cluster.nodes[2].kill9();
    cluster.write(1, "changed", &json!("after"), GENEROUS).await;
    delete(cluster, "deleted").await;
}

async fn all_know_the_changes(cluster: &Cluster) {
    for i in 0..3 {
        cluster.reads(i, "changed", &json!("after")).await;
        let found = cluster.api(i).value("deleted").await.expect("a response");
        assert_eq!(found, None::<Value>);
    }
}

/// Node 1 is rebuilt under its name, its old disk returns: everything acknowledged in the meantime stays.
#[tokio::test]
async fn the_old_disk_of_a_rebuilt_node_is_set_aside() {
    let mut cluster = three_with_keys().await;
    assert!(cluster.nodes[0].stop().await.success());
    let (data, old) = (
        cluster.data_dir(0),
        cluster.data_dir(0).with_extension("old"),
    );
    fs::rename(&data, &old).expect("the disk is taken out");
    let seed = cluster.seed(1);
    cluster.nodes[0].start(&seed);
    cluster.agree().await;
    change_on_two(&mut cluster).await;

    assert!(cluster.nodes[0].stop().await.success());
    fs::rename(&data, data.with_extension("new")).expect("taken out");
    fs::rename(&old, &data).expect("put back");
    cluster.nodes[0].start(&seed);
    cluster.nodes[2].start(&[]);
    cluster.agree().await;
    all_know_the_changes(&cluster).await;
    let log = cluster.nodes[0].log();
    assert!(
        log.contains("it misses writes that node-1 acknowledged"),
        "{log}"
    );
    let aside = cluster.data_dir(0).join("store/set-aside/1/log");
    assert!(aside.exists(), "nothing is deleted");
}

/// The snapshot of one machine is put back while the others go on.
#[tokio::test]
async fn a_node_that_was_set_back_copies_its_data_anew() {
    let mut cluster = three_with_keys().await;
    assert!(cluster.nodes[0].stop().await.success());
    let (data, snapshot) = (
        cluster.data_dir(0),
        cluster.data_dir(0).with_extension("snap"),
    );
    copy_dir(&data, &snapshot);
    cluster.nodes[0].start(&[]);
    cluster.agree().await;
    change_on_two(&mut cluster).await;

    assert!(cluster.nodes[0].stop().await.success());
    cluster.nodes[0].delete_data("");
    fs::rename(&snapshot, &data).expect("put back");
    cluster.nodes[0].start(&[]);
    cluster.nodes[0]
        .prints("it misses writes that node-1 acknowledged")
        .await;
    cluster.nodes[2].start(&[]);
    cluster.agree().await;
    all_know_the_changes(&cluster).await;
}

/// Only `store` is a disk of its own, and it was missing at one start.
#[tokio::test]
async fn a_store_that_was_missing_at_one_start_is_set_aside() {
    let mut cluster = Cluster::start(3).await;
    cluster
        .write(1, "deleted", &json!("before"), GENEROUS)
        .await;
    let store = cluster.data_dir(0).join("store");
    let old = store.with_extension("old");
    assert!(cluster.nodes[0].stop().await.success());
    fs::rename(&store, &old).expect("not mounted");
    cluster.nodes[0].start(&[]);
    cluster.agree().await;
    delete(&cluster, "deleted").await;
    assert!(cluster.nodes[0].stop().await.success());
    fs::rename(&store, store.with_extension("hidden")).expect("under the mount");
    fs::rename(&old, &store).expect("mounted again");
    cluster.nodes[0].start(&[]);
    cluster.agree().await;
    let log = cluster.nodes[0].log();
    assert!(log.contains("its store lacks the latest writes"), "{log}");
    let found = cluster.api(0).value("deleted").await.expect("a response");
    assert_eq!(found, None::<Value>);
}

/// Starts node 1 with the directory `old`, and again as its supervisor does.
async fn old_machine_stops(cluster: &mut Cluster, port: u16, old: &Path) {
    cluster.prepare(1);
    let machine = &mut cluster.nodes[3];
    "node-1".clone_into(&mut machine.id);
    machine.port = port;
    copy_dir(old, &machine.data_dir());
    for _ in 0..2 {
        cluster.nodes[3].start(&[]);
        cluster.nodes[3].exits_with(2).await;
    }
}

/// The old machine of a node that was rebuilt elsewhere is switched on, and again by its supervisor.
#[tokio::test]
async fn the_old_machine_stops_and_the_rebuilt_node_goes_on() {
    let mut cluster = Cluster::start(3).await;
    cluster.write(1, "k", &json!("before"), GENEROUS).await;
    cluster.nodes[0].kill9();
    // the same name at another address
    let old_port = cluster.nodes[0].port;
    let old = cluster.data_dir(0).with_extension("old");
    fs::rename(cluster.data_dir(0), &old).expect("it stays on the old machine");
    cluster.nodes[0].take_another_port();
    let seed = cluster.seed(1);
    cluster.nodes[0].start(&seed);
    cluster.agree().await;
    cluster.write(1, "k", &json!("after"), GENEROUS).await;
    let before = generations(&cluster).await;
    old_machine_stops(&mut cluster, old_port, &old).await;
    let log = cluster.nodes[3].log();
    assert!(
        log.contains("rebuilt at") && log.contains("outdated"),
        "{log}"
    );
    assert_eq!(
        generations(&cluster).await,
        before,
        "no other node restarted"
    );
    cluster.agree().await;
    for i in 0..3 {
        cluster.reads(i, "k", &json!("after")).await;
    }
}

/// The old machine of a node that was moved is switched on while the new one is off.
#[tokio::test]
async fn the_directory_that_a_moved_node_left_does_not_take_its_place() {
    let mut cluster = Cluster::start(3).await;
    cluster.write(1, "k", &json!("before"), GENEROUS).await;
    assert!(cluster.nodes[0].stop().await.success());
    let old_port = cluster.nodes[0].port;
    let old = cluster.data_dir(0).with_extension("old");
    copy_dir(&cluster.data_dir(0), &old);
    cluster.nodes[0].take_another_port();
    let seed = cluster.seed(1);
    let api = cluster.api(1);
    let epoch = async || api.status().await.expect("a status").cluster.ring_epoch;
    let before = epoch().await;
    cluster.nodes[0].start(&seed);
    eventually("the ring has its new address", GENEROUS, async || {
        let now = epoch().await;
        holds(now > before, format!("epoch {now}"))
    })
    .await;
    cluster.write(0, "k", &json!("after"), GENEROUS).await;
    // the other two are a quorum, so its own replica may be behind
    cluster.replicas_converge(1, &["k".to_owned()]).await;
    // the others learn how far its log is: when it stops, or within 10 s
    assert!(cluster.nodes[0].stop().await.success());

    old_machine_stops(&mut cluster, old_port, &old).await;
    cluster.nodes[0].start(&seed);
    cluster.agree().await;
    for i in 0..3 {
        cluster.reads(i, "k", &json!("after")).await;
    }
    let log = cluster.nodes[0].log();
    assert!(!log.contains("outdated"), "{log}");
}

/// Copies of all data directories start on other ports, to try a backup.
#[tokio::test]
async fn copies_of_all_nodes_leave_the_originals_alone() {
    let mut cluster = Cluster::start(3).await;
    cluster.write(0, "k", &json!("v"), GENEROUS).await;
    let before = generations(&cluster).await;
    for i in 0..3 {
        cluster.copy_of(i);
    }
    for backup in &mut cluster.nodes[3..] {
        backup.start(&[]);
    }
    for i in 3..6 {
        cluster.nodes[i].exits_with(2).await;
        let log = cluster.nodes[i].log();

        assert!(log.contains("is a copy or outdated"), "{log}");
    }
    assert_eq!(generations(&cluster).await, before, "no original restarted");

    // as a cluster of its own
    let seeds = [cluster.seed(3), cluster.seed(4), cluster.seed(5)].concat();
    let flags = [seeds, vec!["--copy=trial".to_owned()]].concat();
    for copy in &mut cluster.nodes[3..] {
        copy.start(&flags);
    }
    cluster.agree_among(&[3, 4, 5]).await;
    cluster.agree_among(&[0, 1, 2]).await;
    cluster.write(3, "k", &json!("tried"), GENEROUS).await;
    cluster.reads(4, "k", &json!("tried")).await;
    for i in 0..3 {
        cluster.reads(i, "k", &json!("v")).await;
    }
    assert_eq!(generations(&cluster).await, before, "no original restarted");
}
