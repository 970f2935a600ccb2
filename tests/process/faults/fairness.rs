//! Clients of every node get their share of a contended counter, whatever the clocks show.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::SeqCst},
};

use reqwest::Method;
use ringmaster_shared::api::data::ReadResponse;
use serde_json::json;
use test_support::{client::Api, cluster::Cluster, wait::GENEROUS};
use tokio::task::JoinSet;

const NODES: usize = 3;
const CLIENTS_OF_A_NODE: usize = 4;
/// The clients of each node must win so often.
const WINS: u64 = 60;

type Counted = [AtomicU64; NODES];

fn total(counted: &Counted) -> u64 {
    counted.iter().map(|count| count.load(SeqCst)).sum()
}

fn fewest(counted: &Counted) -> u64 {
    let counts = counted.iter().map(|count| count.load(SeqCst));
    counts.min().expect("nodes")
}

/// Reads, writes on condition, and retries at once.
async fn count(api: Api, node: usize, path: String, counted: Arc<Counted>, total_max: u64) {
    while fewest(&counted) < WINS && total(&counted) < total_max {
        let Ok(read) = api.get::<ReadResponse>(&path).await else {
            continue;
        };
        let body = json!({ "value": read.value.to_value().as_u64().expect("a number") + 1 });
        let condition = [("if-match", read.context.as_str())];
        let reply = api.send_with(Method::PUT, &path, &condition, Some(&body));
        if reply.await.expect("a response").status == 200 {
            counted[node].fetch_add(1, SeqCst);
        }
    }
}

async fn each_node_wins(cluster: &Cluster, key: &str, total_max: u64) {
    cluster.write(0, key, &json!(0), GENEROUS).await;
    let counted = Arc::<Counted>::default();
    let mut clients = JoinSet::new();
    for node in (0..NODES).cycle().take(NODES * CLIENTS_OF_A_NODE) {
        let path = format!("/api/v1/data/{key}");
        clients.spawn(count(
            cluster.api(node),
            node,
            path,
            counted.clone(),
            total_max,
        ));
    }
    clients.join_all().await;
    eprintln!("{key}: {counted:?}");
    assert!(fewest(&counted) >= WINS, "{key}: {counted:?}");
}

async fn restart_last(cluster: &mut Cluster, ahead_ms: u64) {
    let node = &mut cluster.nodes[NODES - 1];
    node.stop().await;
    node.set_env("RINGD_CLOCK_SKEW_MS", &ahead_ms.to_string());
    node.start(&[]);
    cluster.agree().await;
}

#[tokio::test]
async fn neither_a_fast_clock_nor_a_restart_starves_other_nodes() {
    contend(10 * WINS * NODES as u64).await;
}

#[tokio::test]
#[ignore = "long run"]
async fn long_run_each_node_gets_half_its_share() {
    contend(2 * WINS * NODES as u64).await;
}

/// Each node must have its wins before the counter reaches `total_max`.
async fn contend(total_max: u64) {
    let mut cluster = Cluster::start(NODES).await;
    restart_last(&mut cluster, 50).await;
    each_node_wins(&cluster, "clock-ahead", total_max).await;
    // it has promised ballots by now, so its next process refuses the rounds of the next seconds
    restart_last(&mut cluster, 0).await;
    each_node_wins(&cluster, "restarted", total_max).await;
}
