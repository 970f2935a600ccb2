//! What restarts cost clients that never retry: the figures of `docs/design/benchmarks.md`.

use std::{path::Path, time::Duration};

use futures_util::{StreamExt, stream};
use reqwest::Method;
use serde_json::{Value, json};
use test_support::{
    binaries::{Binaries, binaries},
    callers::{Caller, Calls, during},
    cluster::Cluster,
    command::{endpoints, spawn_with, wait},
    released::LATEST,
    wait::{GENEROUS, eventually, holds},
};

const CALLERS: [Caller; 3] = [Caller::Curl, Caller::KeptAlive, Caller::Redis];

async fn start(programs: &Binaries, nodes: usize) -> Cluster {
    let mut cluster = Cluster::empty().with_redis();
    cluster.set_program(&programs.ringd);
    cluster.form(nodes).await;
    cluster
}

async fn restart(cluster: &Cluster, programs: &Binaries, how: &str, callers: &[Caller]) -> Calls {
    cluster.all_agree().await;
    during(cluster, callers, async {
        let args = ["restart", how, "--yes"];
        let ended = wait(spawn_with(
            &programs.ringmaster,
            &endpoints(cluster),
            &args,
            &[],
        ))
        .await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
    })
    .await
}

/// Prints the failed requests and the longest waits of some restarts. Returns the number of failed requests.
fn report(name: &str, runs: &[Calls]) -> usize {
    let failed = runs.iter().map(|calls| calls.failures.len()).sum();
    let sent: usize = runs.iter().map(|calls| calls.sent).sum();
    let mut times: Vec<Duration> = runs.iter().map(|calls| calls.longest).collect();
    times.sort();
    let (median, most) = (times[times.len() / 2], times[times.len() - 1]);
    println!(
        "{name}: {failed} of {sent} failed; longest wait: median {median:.2?}, at most {most:.2?}"
    );
    failed
}

#[tokio::test]
#[ignore = "long run"]
async fn no_request_fails_in_any_kind_of_restart() {
    let optimised = std::env::var_os("RINGD_TEST_OPTIMISED").map(|dir| Binaries {
        ringd: Path::new(&dir).join("ringd"),
        ringmaster: Path::new(&dir).join("ringmaster"),
    });
    let (released, ours) = (LATEST.programs(), optimised.as_ref().unwrap_or(binaries()));
    let (old_cluster, new_cluster) = (start(&released, 3).await, start(ours, 3).await);
    for (how, rounds, callers) in [
        ("node-2", 10, &CALLERS[..1]),
        ("--rolling", 3, &CALLERS[..1]),
        ("--clean", 50, &CALLERS),
    ] {
        let (mut old, mut new) = (Vec::new(), Vec::new());
        for _ in 0..rounds {
            old.push(restart(&old_cluster, &released, how, callers).await);
            new.push(restart(&new_cluster, ours, how, callers).await);
        }
        report(&format!("{how}, the latest release"), &old);
        assert_eq!(report(how, &new), 0, "{new:?}");
    }
}

#[tokio::test]
#[ignore = "needs a release build"]
async fn manual_run_clusters_of_other_sizes_fail_no_request() {
    for nodes in [1, 5, 30] {
        let (cluster, mut runs) = (start(binaries(), nodes).await, Vec::new());
        for _ in 0..5 {
            runs.push(restart(&cluster, binaries(), "--clean", &CALLERS[1..]).await);
        }
        let failed = report(&format!("{nodes} nodes"), &runs);
        assert_eq!(failed, 0, "{runs:?}");
    }
}

#[tokio::test]
#[ignore = "needs a release build"]
async fn manual_run_a_large_store_fails_no_request() {
    let cluster = start(binaries(), 3).await;
    for keys in [0, 1_000_000] {
        stream::iter(0..keys / 100)
            .for_each_concurrent(3, |n| write_batch(&cluster, n))
            .await;
        let mut runs = Vec::new();
        for _ in 0..5 {
            runs.push(restart(&cluster, binaries(), "--clean", &CALLERS).await);
        }
        report(&format!("{keys} keys, the first"), &runs[..1]);
        let failed = report(&format!("{keys} keys"), &runs);
        assert_eq!(failed, 0, "{runs:?}");
    }
}

/// A hundred keys of 1 kB.
async fn write_batch(cluster: &Cluster, batch: usize) {
    let entry = |n| json!({"key": format!("{n}:{batch}"), "value": "x".repeat(1000)});
    let body = json!({"entries": (0..100).map(entry).collect::<Vec<_>>()});
    eventually("a batch is stored", GENEROUS, async || {
        let reply = cluster
            .api(batch % 3)
            .send(Method::POST, "/api/v1/batch/put", Some(&body))
            .await?;
        let results = reply.json::<Value>()?["results"].take();
        let is_stored = results
            .as_array()
            .is_some_and(|all| all.iter().all(|one| one["status"] == 200));
        holds(is_stored, reply.status)
    })
    .await;
}
