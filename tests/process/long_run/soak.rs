//! Sessions, limiters and locks with short deadlines leave nothing behind: what a node uses levels off.

use std::time::{Duration, Instant};

use futures_util::future::{join, join_all};
use test_support::{cluster::Cluster, redis::Resp};
use tokio::time::{MissedTickBehavior, interval};

const GRACE: Duration = Duration::from_secs(20);
const PERIODS: u32 = 10;
/// Between two visits of a client. Faster nodes would otherwise get more keys.
const PACE: Duration = Duration::from_millis(80);
const CLIENTS: usize = 6;
/// The ninth or tenth period to the fifth. Steady growth would give at least 9 / 5.
const GROWTH_MAX: f64 = 1.5;
const FIGURES: [&str; 4] = ["memory", "open files", "tombstones", "disk space"];

/// Each visit uses keys that no other one uses.
async fn visit(cluster: &Cluster, client: usize, end: Instant) {
    let mut redis = cluster.redis(client % 3).await;
    let (mut pace, session) = (interval(PACE), "s".repeat(4_000));
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for n in 0.. {
        if pace.tick().await.into_std() >= end {
            return;
        }
        let id = format!("{client}:{n}");
        for command in [
            format!("SET session:{id} {session} EX 3"),
            format!("EXPIRE session:{id} 4"),
            format!("INCR limit:{id}"),
            format!("PEXPIRE limit:{id} 1000"),
            format!("SET lock:{id} holder NX PX 3000"),
            format!("DEL lock:{id}"),
        ] {
            let reply = redis.call(&command).await;
            let is_done = reply == Resp::ok() || reply == Resp::Integer(1);
            assert!(is_done, "{command:.40}: {reply:?}");
        }
    }
}

/// In the order of [`FIGURES`].
async fn figures(cluster: &Cluster, node: usize) -> [f64; 4] {
    let api = cluster.api(node);
    let metric = async |name| api.metric_sum(name).await.expect("a metric");
    let pid = cluster.nodes[node].pid().expect("it runs");
    let files = std::fs::read_dir(format!("/proc/{pid}/fd")).expect("its files");
    [
        metric("process_resident_memory_bytes").await,
        files.count() as f64,
        metric("ringd_storage_tombstones").await,
        metric("ringd_storage_disk_bytes").await,
    ]
}

/// The highest figures of any node, in each period.
async fn peaks(cluster: &Cluster, start: Instant) -> Vec<[f64; 4]> {
    let (mut periods, mut pace) = (Vec::new(), interval(Duration::from_secs(1)));
    for period in 1..=PERIODS {
        let mut peak = [0.0_f64; 4];
        while pace.tick().await.into_std() < start + GRACE * period {
            for node in 0..3 {
                let now = figures(cluster, node).await;
                peak = std::array::from_fn(|i| peak[i].max(now[i]));
            }
        }
        println!("period {period}: {FIGURES:?} {peak:?}");
        periods.push(peak);
    }
    periods
}

#[tokio::test]
#[ignore = "long run"]
async fn short_lived_keys_leave_nothing_behind() {
    let mut cluster = Cluster::empty().with_redis();
    cluster.set_env("RINGD_STORAGE_TOMBSTONE_GRACE", &format!("{GRACE:?}"));
    // small, so that they are full early and hide no growth
    for setting in ["SEGMENT", "RESERVE"] {
        cluster.set_env(&format!("RINGD_STORAGE_{setting}_BYTES"), "1048576");
    }
    cluster.form(3).await;

    let start = Instant::now();
    let clients = (0..CLIENTS).map(|client| visit(&cluster, client, start + GRACE * PERIODS));
    let (_, periods) = join(join_all(clients), peaks(&cluster, start)).await;

    for (i, name) in FIGURES.iter().enumerate() {
        // the lower one, because a compaction needs more for a moment
        let (before, last) = (periods[4][i], periods[8][i].min(periods[9][i]));
        assert!(before > 0.0, "no {name}");
        assert!(last <= before * GROWTH_MAX, "{name}: {before}, then {last}");
    }
}
