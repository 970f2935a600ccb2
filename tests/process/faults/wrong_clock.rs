//! Clocks that are days off, for a while.

use reqwest::Method;
use ringmaster_shared::event::EventCode;
use serde_json::{Value, json};
use test_support::{
    cluster::Cluster,
    command::{endpoints, ringmaster, succeeds},
    wait::{GENEROUS, eventually, holds},
};

const TWO_DAYS_MS: i64 = 2 * 24 * 3600 * 1000;

/// Restarts all nodes, whose timestamps are then this far ahead of the real time.
async fn restart(cluster: &mut Cluster, ahead_ms: [i64; 3]) {
    for (node, ahead) in cluster.nodes.iter_mut().zip(ahead_ms) {
        node.kill9();
        node.set_env("RINGD_CLOCK_SKEW_MS", &ahead.to_string());
        node.start(&[]);
    }
    cluster.agree().await;
}

/// Changes a key from before, and writes a new one, through each node.
async fn serves(cluster: &Cluster, round: usize) {
    for i in 0..3 {
        let value = json!([round, i]);
        for key in ["old".to_owned(), format!("new-{round}-{i}")] {
            cluster.write(i, &key, &value, GENEROUS).await;
            cluster.reads((i + 1) % 3, &key, &value).await;
        }
    }
}

#[tokio::test]
async fn keys_stay_writable_while_clocks_are_wrong_and_after_they_were_corrected() {
    let mut cluster = Cluster::start(3).await;
    let rounds = [
        [0, -TWO_DAYS_MS, 0],
        [0, TWO_DAYS_MS, -TWO_DAYS_MS],
        [0; 3],
        [TWO_DAYS_MS; 3],
        [0; 3],
    ];
    for (round, ahead_ms) in rounds.into_iter().enumerate() {
        restart(&mut cluster, ahead_ms).await;
        serves(&cluster, round).await;
    }
}

async fn with_movable_clocks(count: usize) -> Cluster {
    let mut cluster = Cluster::empty();
    cluster.set_env("RINGD_STORAGE_TOMBSTONE_GRACE", "1s");
    cluster.for_faults(count).await
}

async fn set_clock(cluster: &Cluster, node: usize, ahead_ms: i64) {
    let line = format!("the clock is {ahead_ms} ms ahead");
    let count = || cluster.nodes[node].log().matches(&line).count();
    let before = count();
    cluster.nodes[node].set_clock(ahead_ms);
    eventually("the clock is set", GENEROUS, async || {
        holds(count() > before, &line)
    })
    .await;
}

/// Of a conditional write through this node.
async fn fencing_token(cluster: &Cluster, node: usize) -> u64 {
    cluster.write(node, "lock", &json!(0), GENEROUS).await;
    let request = cluster
        .api(node)
        .request(Method::PUT, "/api/v1/data/lock")
        .header("if-match", "*");
    let response = request
        .json(&json!({"value": 1}))
        .send()
        .await
        .expect("a response");
    let body: Value = response.json().await.expect("JSON");
    body["fence"].as_u64().expect("a token")
}

#[tokio::test]
async fn one_clock_that_was_ahead_leaves_no_harm() {
    const HOUR_MS: i64 = 3_600_000;
    let mut cluster = with_movable_clocks(3).await;
    let mut tokens = vec![fencing_token(&cluster, 0).await];
    for (ahead_ms, restarts) in [
        (HOUR_MS, false),
        (364 * 24 * HOUR_MS, false),
        (HOUR_MS, true),
    ] {
        set_clock(&cluster, 2, ahead_ms).await;
        if restarts {
            cluster.nodes[2].kill9();
            cluster.run(2, &[]).await;
            cluster.agree().await;
        }
        tokens.push(fencing_token(&cluster, 2).await);
        set_clock(&cluster, 2, 0).await;
        tokens.push(fencing_token(&cluster, 0).await);
    }
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
    cluster.collects_a_tombstone(0).await;
}

#[tokio::test]
async fn the_doctor_names_timestamps_that_no_other_clock_could_prevent() {
    let cluster = with_movable_clocks(1).await;
    succeeds(&endpoints(&cluster), &["doctor"]).await;
    set_clock(&cluster, 0, TWO_DAYS_MS).await;
    fencing_token(&cluster, 0).await;
    set_clock(&cluster, 0, 0).await;
    let doctor = ringmaster(&endpoints(&cluster), &["doctor"]).await;
    assert_eq!(doctor.code, Some(1), "{doctor:?}");
    for part in ["ahead of the clocks until 20", "tombstones"] {
        assert!(doctor.out.contains(part), "{}", doctor.out);
    }
}

#[tokio::test]
async fn a_restart_of_all_nodes_lets_no_fast_clock_in() {
    let mut cluster = with_movable_clocks(3).await;
    let before = fencing_token(&cluster, 0).await;
    for node in &mut cluster.nodes {
        node.kill9();
    }
    cluster.nodes[2].set_clock(TWO_DAYS_MS);
    // shorter than the wait for a third clock, so the write cannot outlast that
    let impatient = ["--limits-request-timeout=2s".to_owned()];
    cluster.run(0, &[]).await;
    cluster.run(2, &impatient).await;
    cluster.nodes[2].serves().await;
    cluster.sees_quorum(2, true).await;
    let early = cluster.api(2).put("early", &json!(0)).await;
    let early = early.expect("a response");
    assert_ne!(early.status, 200, "{}", early.text());

    cluster.run(1, &[]).await;
    cluster.agree().await;
    // it has read three clocks
    cluster.nodes[2].logs(EventCode::ClockSkew).await;
    cluster.write(2, "early", &json!(1), GENEROUS).await;
    let after = fencing_token(&cluster, 0).await;
    assert!(after - before < TWO_DAYS_MS.unsigned_abs() / 2);
}
