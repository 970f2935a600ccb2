//! What operators do with `ringmaster`.

use serde_json::json;
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{endpoints, ringmaster, succeeds},
    dashboard::{COLUMNS, ROWS, connected_to, is_well, open, quits},
    pty::Terminal,
    restarts::{restarted_with_data, start_with_keys},
    wait::{GENEROUS, eventually, holds},
};

/// Hints may be pending for a moment after writes.
async fn check_passes(all: &[String]) {
    eventually("the check passes", GENEROUS, async || {
        let ended = ringmaster(all, &["check"]).await;
        holds(ended.code == Some(0), format!("{ended:?}"))
    })
    .await;
}

async fn restart_keeps_the_data(kind: &str) {
    let mut cluster = start_with_keys().await;
    let (all, before) = (endpoints(&cluster), cluster.statuses().await);
    check_passes(&all).await;
    succeeds(&all, &["restart", kind, "--yes"]).await;
    restarted_with_data(&mut cluster, &before).await;
}

#[tokio::test]
async fn a_clean_restart_keeps_the_data() {
    restart_keeps_the_data("--clean").await;
}

#[tokio::test]
async fn a_rolling_restart_keeps_the_data() {
    restart_keeps_the_data("--rolling").await;
}

#[tokio::test]
async fn scripts_write_read_and_lock_although_their_first_node_is_dead() {
    let mut cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    cluster.nodes[0].kill9();
    succeeds(&all, &["put", "greeting", "hello"]).await;
    assert_eq!(succeeds(&all, &["get", "greeting"]).await.out, "hello\n");
    let locked = succeeds(&all, &["lock", "job", "--", "echo", "ran"]).await;
    assert_eq!(locked.out, "ran\n");
    succeeds(&all, &["del", "greeting"]).await;
    assert_eq!(succeeds(&all, &["list"]).await.out, "");
}

#[tokio::test]
async fn a_backup_restores_into_another_cluster() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let backups = dir.path().to_str().expect("UTF-8");
    let old = start_with_keys().await;
    succeeds(&endpoints(&old), &["backup", backups]).await;
    let saved = old.seeded_keys();
    drop(old);

    let new = Cluster::start(3).await;
    succeeds(&endpoints(&new), &["restore", backups, "--yes"]).await;
    for (key, value) in saved {
        assert_eq!(new.api(2).value(&key).await.expect("a quorum"), Some(value));
    }
}

#[tokio::test]
async fn a_node_joins_and_another_one_leaves_with_no_key_lost() {
    let mut cluster = start_with_keys().await;
    cluster.add(&cluster.seed(0)).await;
    cluster.all_agree().await;
    let all = endpoints(&cluster);
    check_passes(&all).await;
    succeeds(&all, &["leave", "node-2", "--yes"]).await;
    cluster.retire(1);
    cluster.all_agree().await;
    cluster.reads_seeded_keys(3).await;
    cluster.write(3, "later", &json!(1), GENEROUS).await;
}

#[tokio::test]
async fn the_dashboard_fails_over_and_names_a_killed_node() {
    let mut cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    let mut console = open(&all);
    let screen = console.wait_for("a healthy cluster", GENEROUS, |s| is_well(s, 3));
    let first = connected_to(&screen).expect("connected");
    let victim = all.iter().position(|e| *e == first).expect("a node");
    cluster.nodes[victim].kill9();
    console.press("8");
    let finding = format!("{} is dead", cluster.nodes[victim].id);
    console.wait_for("the finding", GENEROUS, |s| {
        s.contains(&finding) && connected_to(s).is_some_and(|now| now != first)
    });
    quits(&mut console);
}

/// The first command of the README.
#[test]
fn the_demo_opens_the_dashboard_on_three_nodes_with_data() {
    let mut console = Terminal::spawn(&binaries().ringmaster, &["demo", "--busy"], ROWS, COLUMNS);
    console.wait_for("a healthy cluster", GENEROUS, |s| is_well(s, 3));
    console.press("5");
    console.wait_for("the example keys", GENEROUS, |s| s.contains("config/"));
    quits(&mut console);
}
