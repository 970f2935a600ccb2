//! Rolling restart under load.

use ringmaster_shared::member::Lifecycle;
use rustix::process::Signal;
use test_support::{
    cluster::Cluster,
    command::{bash, endpoints, ringmaster, signal, spawn, wait},
    load::{Load, STRICT},
    restarts::{paused_when, restarted_with_data, start_with_keys},
};
use tokio::io::{AsyncBufReadExt, BufReader};

/// Clients that retry a request once must see no failure.
async fn restart_under_load(cluster: &mut Cluster) {
    let all = endpoints(cluster);
    let before = cluster.statuses().await;
    let load = Load::start(&cluster.apis(), STRICT);
    let done = ringmaster(&all, &["restart", "--rolling", "--yes", "--output", "json"]).await;
    let tally = load.stop().await;
    assert_eq!(done.code, Some(0), "{done:?}");
    let report = done.json();
    assert_eq!(report["procedure"], "rolling_restart");
    assert_eq!(report["ok"], true);
    let steps = report["steps"].as_array().expect("steps");
    assert!(steps.iter().all(|step| step["state"] == "done"), "{report}");
    assert_eq!(steps.len(), 4, "preflight and three nodes: {report}");
    restarted_with_data(cluster, &before).await;
    tally.assert_none_failed();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_loses_no_request() {
    let mut cluster = start_with_keys().await;
    restart_under_load(&mut cluster).await;
    let plan = bash(&cluster, "ringmaster restart --rolling").spawn();
    let plan = wait(plan.expect("a shell")).await;
    assert_eq!(plan.code, Some(0), "{plan:?}");
    assert!(plan.out.contains("a pause of 3 s between"), "{plan:?}");
    assert!(plan.out.contains("2. restart node-2"), "{plan:?}");
}

#[tokio::test]
async fn the_next_node_waits_for_the_pause() {
    let cluster = start_with_keys().await;
    let before = cluster.statuses().await;
    let args = ["restart", "--rolling", "--yes", "--pause", "1h"];
    let mut console = spawn(&endpoints(&cluster), &args);
    let mut lines = BufReader::new(console.stdout.take().expect("a pipe")).lines();
    let pauses = "a pause of 3600 s after node-1";
    let mut next = async || lines.next_line().await.expect("text").expect("it pauses");
    while !next().await.ends_with(pauses) {}
    signal(&console, Signal::INT);
    assert_eq!(wait(console).await.code, Some(130));
    let statuses = before.iter().zip(cluster.statuses().await);
    let restarted = statuses.map(|(old, new)| old.node.generation < new.node.generation);
    assert_eq!(restarted.collect::<Vec<_>>(), [true, false, false]);
}

#[tokio::test]
async fn an_interrupted_restart_continues_where_it_was() {
    let mut cluster = start_with_keys().await;
    let before = cluster.statuses().await;
    let restarted = async || {
        let status = cluster.api(0).status().await;
        status.is_ok_and(|now| {
            let node = now.node;
            node.generation > before[0].node.generation && node.lifecycle == Lifecycle::Serving
        })
    };
    let console = paused_when(&cluster, "--rolling", restarted).await;
    signal(&console, Signal::INT);
    signal(&console, Signal::CONT);
    let ended = wait(console).await;
    assert_ne!(ended.code, Some(0), "{ended:?}");
    let first = cluster.statuses().await[0].node.generation;

    let all = endpoints(&cluster);
    let report = ringmaster(&all, &["doctor"]).await;
    assert!(report.out.contains("RESTART_UNFINISHED"), "{report:?}");
    cluster.agree().await;
    let rest = ["restart", "--rolling", "--outdated", "--yes"];
    let done = ringmaster(&all, &rest).await;
    assert_eq!(done.code, Some(0), "{done:?}");
    restarted_with_data(&mut cluster, &before).await;
    assert_eq!(cluster.statuses().await[0].node.generation, first);
    let report = ringmaster(&all, &["doctor"]).await;
    assert!(!report.out.contains("RESTART_UNFINISHED"), "{report:?}");
}
