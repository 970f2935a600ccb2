//! A paused replica does not slow down requests noticeably.

use std::time::{Duration, Instant};

use test_support::{cluster::Cluster, latency::round, wait::GENEROUS};

/// Maximum ratio of the latency during the pause to that before. Tolerates a busy machine, but not
/// a request that waits for the paused replica until its failure is detected.
const RATIO: u32 = 20;
/// Latencies below this are always accepted.
const ACCEPTED: Duration = Duration::from_millis(400);

fn percentile(samples: &mut [Duration], percent: usize) -> Duration {
    samples.sort_unstable();
    samples[(samples.len() - 1) * percent / 100]
}

async fn considers_all_alive(cluster: &Cluster, index: usize) -> bool {
    let members = cluster.api(index).members().await.expect("it responds");
    members.alive_members == cluster.nodes.len()
}

#[tokio::test]
#[ignore = "long run"]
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
