//! `ringmaster lock` in a cluster that holds no elections, and so stores competing attempts as siblings.

use std::fs;

use reqwest::Method;
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{endpoints, ringmaster, spawn, wait},
    released::SECOND,
};

const PROCESSES: usize = 6;
/// The rounds go on until so many writes have met another one.
const CONFLICTS: u64 = 8;
const ROUNDS_MAX: usize = 200;

/// Writes that the running nodes have answered with 409.
async fn conflicts(cluster: &Cluster) -> u64 {
    let counter =
        r#"ringd_http_requests_total{method="PUT",route="/api/v1/data/{key}",code="409"} "#;
    let mut sum = 0;
    for i in 0..3 {
        let metrics = cluster.api(i).send(Method::GET, "/metrics", None).await;
        let metrics = String::from_utf8(metrics.expect("an answer").body).expect("text");
        let count = metrics.lines().find_map(|line| line.strip_prefix(counter));
        sum += count.map_or(0, |count| count.parse().expect("a number"));
    }
    sum
}

/// Every command runs, one at a time, and nothing remains of the lock.
async fn compete(cluster: &Cluster, name: &str) {
    let all = endpoints(cluster);
    let dir = tempfile::tempdir().expect("a temporary directory");
    for round in 0..ROUNDS_MAX {
        let key = format!("{name}-{}", round / 2);
        let file = dir.path().join(round.to_string()).display().to_string();
        let script = format!("echo begin >> {file}; sleep 0.02; echo end >> {file}");
        let start = |n| {
            let mut all = all.clone();
            all.rotate_left(n % 3);
            spawn(
                &all,
                &["lock", &key, "--timeout", "60", "--", "sh", "-c", &script],
            )
        };
        let processes: Vec<_> = (0..PROCESSES).map(start).collect();
        for process in processes {
            let ended = wait(process).await;
            assert_eq!(ended.code, Some(0), "{ended:?}");
        }
        let log = fs::read_to_string(&file).expect("written");
        assert_eq!(log, "begin\nend\n".repeat(PROCESSES));
        let left = cluster.api(0).read(&key).await.expect("an answer");
        assert_eq!(left.status, 404, "{}", left.text());
        if conflicts(cluster).await >= CONFLICTS {
            eprintln!("{name}: {} rounds", round + 1);
            return;
        }
    }
    panic!("fewer than {CONFLICTS} attempts met another in {ROUNDS_MAX} rounds");
}

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn earlier_release_no_lock_sticks_before_or_right_after_an_upgrade_from_7b37152() {
    let programs = SECOND.programs();
    let mut cluster = Cluster::empty();
    cluster.install(&programs.ringd);
    cluster.form(3).await;
    compete(&cluster, "before").await;
    cluster.install(&binaries().ringd);
    let upgraded = ringmaster(&endpoints(&cluster), &["restart", "--rolling", "--yes"]).await;
    assert_eq!(upgraded.code, Some(0), "{upgraded:?}");
    compete(&cluster, "after").await;
}
