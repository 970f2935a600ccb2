//! A paused replica does not slow down requests noticeably.

use std::time::{Duration, Instant};

use serde_json::json;
use tokio::task::JoinSet;

#[cfg(debug_assertions)]
use test_support::wait::{eventually, same};
use test_support::{client::Api, cluster::Cluster, wait::GENEROUS};

const CLIENTS: usize = 8;
const KEYS: usize = 40;
/// Operations of each client in one round: a read and a write of each of its keys.
pub const ROUND: usize = KEYS;
/// Maximum ratio of the latency during the pause to that before. Tolerates a busy machine, but not
/// a request that waits for the paused replica until its failure is detected.
const RATIO: u32 = 20;
/// Latencies below this are always accepted.
const ACCEPTED: Duration = Duration::from_millis(400);

/// Latencies of reads and writes.
#[derive(Default)]
struct Took {
    reads: Vec<Duration>,
    writes: Vec<Duration>,
}

impl Took {
    fn add(&mut self, mut other: Took) {
        self.reads.append(&mut other.reads);
        self.writes.append(&mut other.writes);
    }
}

fn percentile(samples: &mut [Duration], percent: usize) -> Duration {
    samples.sort_unstable();
    samples[(samples.len() - 1) * percent / 100]
}

async fn client(api: Api, n: usize) -> Took {
    let mut took = Took::default();
    for i in 0..ROUND {
        let key = format!("slow-{n}-{i}");
        let began = Instant::now();
        let written = api.put(&key, &json!(i)).await.expect("response");
        took.writes.push(began.elapsed());
        assert_eq!(written.status, 200, "{}", written.text());
        let began = Instant::now();
        let read = api.value(&key).await.expect("response");
        took.reads.push(began.elapsed());
        assert_eq!(read, Some(json!(i)), "the written value");
    }
    took
}

/// Runs all clients once through the first two nodes. Every operation must succeed.
async fn round(cluster: &Cluster) -> Took {
    let mut clients = JoinSet::new();
    for n in 0..CLIENTS {
        clients.spawn(client(cluster.api(n % 2), n));
    }
    let mut all = Took::default();
    while let Some(took) = clients.join_next().await {
        all.add(took.expect("every operation succeeded"));
    }
    all
}

async fn considers_all_alive(cluster: &Cluster, index: usize) -> bool {
    let members = cluster.api(index).members().await.expect("it responds");
    members.alive_members == cluster.nodes.len()
}

#[tokio::test]
async fn a_paused_replica_does_not_slow_down_requests() {
    let mut cluster = Cluster::start(3).await;
    round(&cluster).await;
    let mut before = round(&cluster).await;
    cluster.nodes[2].pause();
    let began = Instant::now();
    // before the failure is detected, until both others mark the node dead, and after
    let mut during = round(&cluster).await;
    while considers_all_alive(&cluster, 0).await || considers_all_alive(&cluster, 1).await {
        assert!(began.elapsed() < GENEROUS, "the pause was not detected");
        during.add(round(&cluster).await);
    }
    during.add(round(&cluster).await);
    cluster.nodes[2].resume();

    let pairs = [
        ("reads", &mut before.reads, &mut during.reads),
        ("writes", &mut before.writes, &mut during.writes),
    ];
    for (what, before, during) in pairs {
        for percent in [50, 99] {
            let usual = percentile(before, percent);
            let paused = percentile(during, percent);
            println!("{what}: percentile {percent} {usual:?}, with one paused {paused:?}");
            assert!(
                paused <= (usual * RATIO).max(ACCEPTED),
                "{what}, percentile {percent}: {usual:?} became {paused:?}"
            );
        }
    }
    cluster.agree().await;
}

/// Number of reads that are slow or fail while one node is paused, with these faults.
///
/// All replicas have the keys before: a read writes a record first to a replica that lacks it, which takes as long
/// as the disk does.
#[cfg(debug_assertions)]
pub async fn count_slow_reads(faults: &str) -> usize {
    let mut cluster = Cluster::start_with(3, &[("RINGD_BREAK", faults)]).await;
    round(&cluster).await;
    for i in 0..ROUND {
        let path = format!("/api/v1/data/slow-0-{i}?consistency=all");
        eventually("all replicas hold the key", GENEROUS, async || {
            let read = cluster.api(0).send(reqwest::Method::GET, &path, None).await;
            let read = read.map_err(|error| error.to_string())?;
            same("status", &read.status, &200)
        })
        .await;
    }
    cluster.nodes[2].pause();
    let mut reads = JoinSet::new();
    for i in 0..ROUND {
        let api = cluster.api(0);
        reads.spawn(async move {
            let began = Instant::now();
            let read = api.value(&format!("slow-0-{i}")).await;
            read.is_err() || began.elapsed() > Duration::from_secs(1)
        });
    }
    let slow = reads.join_all().await;
    cluster.nodes[2].resume();
    slow.into_iter().filter(|slow| *slow).count()
}
