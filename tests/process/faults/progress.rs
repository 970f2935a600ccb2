//! Requests that fail and backlogs that grow are findings that name the node, and they end with their cause.

use std::time::Duration;

use futures_util::future::join_all;
use reqwest::Method;
use serde_json::json;
use test_support::{
    cluster::Cluster,
    command::{endpoints, ringmaster},
    wait::{GENEROUS, eventually, holds, same},
};
use tokio::time::{MissedTickBehavior, interval};

/// The verdict and the messages of the failed checks.
async fn check(cluster: &Cluster) -> String {
    let ended = ringmaster(&endpoints(cluster), &["check", "--output", "json"]).await;
    let report = ended.json();
    let checks = report["checks"].as_array().expect("checks").iter();
    let failed = checks.filter(|check| check["ok"] == false);
    let failed: Vec<String> = failed.map(|check| check["message"].to_string()).collect();
    format!("{}: {}", report["verdict"], failed.join(" "))
}

#[cfg(debug_assertions)]
#[tokio::test]
async fn a_node_at_which_a_request_times_out_now_and_then_is_named() {
    let mut cluster = Cluster::start_with(2, &[("RINGD_BREAK", "slow-sync")]).await;
    let seed = cluster.seed(0);
    cluster.prepare(1);
    // shorter than a sync on any node
    cluster.nodes[2].set_env("RINGD_LIMITS_REQUEST_TIMEOUT", "100ms");
    cluster.run(2, &seed).await;
    cluster.agree().await;
    let mut pace = interval(Duration::from_secs(3));
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let named = eventually("the finding", GENEROUS, async || {
        pace.tick().await;
        let reply = cluster.api(2).put("k", &json!(1)).await?;
        same("status", &reply.status, &504)?;
        let found = check(&cluster).await;
        holds(found.contains("Requests fail at node-3 ("), &found)?;
        Ok(found)
    })
    .await;
    assert!(named.starts_with("\"degraded\""), "{named}");
    assert!(named.contains("DEADLINE_EXCEEDED"), "{named}");
}

#[tokio::test]
async fn every_failure_of_an_outage_is_counted_and_none_outlasts_it() {
    let mut cluster = Cluster::start(3).await;
    let api = cluster.api(0);
    let failed = async || {
        let failures = api.status().await.expect("a status").replication.failures;
        failures.map_or(0, |failures| failures.by_code.values().sum::<u64>())
    };
    for node in [1, 2] {
        cluster.nodes[node].stop().await;
    }
    cluster.sees_alive(0, 1).await;
    let keys = json!({"keys": ["a", "b", ""]});
    let entries = json!({"entries": [{"key": "a", "value": 1}]});
    let requests = [
        (Method::GET, "/api/v1/data/k", None, 1),
        (Method::DELETE, "/api/v1/data/k", None, 1),
        (Method::GET, "/api/v1/data", None, 1),
        (Method::GET, "/api/v1/records?partition=0", None, 1),
        (Method::POST, "/api/v1/batch/get", Some(&keys), 2),
        (Method::POST, "/api/v1/batch/put", Some(&entries), 1),
        (Method::GET, "/api/v1/data?limit=many", None, 0),
        (Method::GET, "/readyz", None, 0),
    ];
    let mut want = 0;
    for (method, path, body, failures) in requests {
        api.send(method, path, body).await.expect("a response");
        want += failures;
        assert_eq!(failed().await, want, "{path}");
    }

    let seed = cluster.seed(0);
    for node in [1, 2] {
        cluster.nodes[node].start(&seed);
    }
    cluster.agree().await;
    let found = check(&cluster).await;
    assert!(!found.contains("Requests fail"), "{found}");
}

#[cfg(debug_assertions)]
#[tokio::test]
async fn tombstones_are_a_finding_while_deletes_outrun_their_collection() {
    // deletes share a sync, but the collector needs one for each partition
    let env = [
        ("RINGD_STORAGE_TOMBSTONE_GRACE", "3s"),
        ("RINGD_BREAK", "slow-sync"),
    ];
    let cluster = Cluster::start_with(1, &env).await;
    let api = cluster.api(0);
    let mut keys = (0_u64..).map(|n| format!("k{n}"));
    let delete = async |key: String| {
        let path = format!("/api/v1/data/{key}");
        api.send(Method::DELETE, &path, None).await
    };
    let deleting = async {
        let mut pace = interval(Duration::from_millis(100));
        loop {
            pace.tick().await;
            join_all(keys.by_ref().take(32).map(&delete)).await;
        }
    };
    let is_stalled = async |want: bool| {
        let storage = api.status().await?.storage;
        let is_stalled = !storage.stalled.is_empty();
        holds(is_stalled == want, format!("{storage:?}"))?;
        Ok(storage.tombstones)
    };
    let named = eventually("the finding", GENEROUS, async || {
        is_stalled(true).await?;
        let found = check(&cluster).await;
        holds(found.contains("Tombstones pile up on node-1"), &found)?;
        Ok(found)
    });
    let named = tokio::select! {
        named = named => named,
        () = deleting => unreachable!("it has no end"),
    };
    assert!(named.starts_with("\"degraded\""), "{named}");

    let left = eventually("the backlog shrinks", GENEROUS, async || {
        is_stalled(false).await
    })
    .await;
    assert!(left > 0, "the finding ends before the backlog does");
}
