//! Clocks that are days off, for a while.

use serde_json::json;
use test_support::{cluster::Cluster, wait::GENEROUS};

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
