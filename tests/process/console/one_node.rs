//! `logs`, `restart NODE` and `:repair`, which the dashboard and the command line both have.

use test_support::{
    cluster::Cluster,
    command::{LONG, endpoints, ringmaster, spawn, succeeds},
    dashboard::{is_well, open, quits},
    wait::GENEROUS,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    time::timeout,
};

#[tokio::test]
async fn a_log_is_followed_across_a_restart_that_keeps_the_quorum() {
    let mut cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    let before = cluster.statuses().await;
    let mut follower = spawn(&all, &["logs", "node-2", "--follow", "--limit=1000"]);
    let mut lines = BufReader::new(follower.stdout.take().expect("a pipe")).lines();
    let mut next_start = async || loop {
        let line = timeout(LONG, lines.next_line()).await.expect("in time");
        let line = line.expect("text").expect("it follows");
        if line.contains("node-2: node-2 runs at") {
            return line;
        }
    };
    let first = next_start().await;
    let unknown = ringmaster(&all, &["restart", "node-9"]).await;
    assert_eq!(unknown.code, Some(4), "{unknown:?}");
    let plan = succeeds(&all, &["restart", "node-2"]).await;
    assert!(plan.err.contains("nothing was changed"), "{plan:?}");
    succeeds(&all, &["restart", "node-2", "--yes"]).await;
    let statuses = before.iter().zip(cluster.statuses().await);
    let restarted = statuses.map(|(old, new)| old.node.generation < new.node.generation);
    assert_eq!(restarted.collect::<Vec<_>>(), [false, true, false]);
    assert_ne!(next_start().await, first);
    cluster.agree().await;

    cluster.nodes[2].kill9();
    for i in 0..2 {
        cluster.sees_dead(i, "node-3").await;
    }
    let refused = ringmaster(&all, &["restart", "node-2", "--yes"]).await;
    assert_eq!(refused.code, Some(4), "{refused:?}");
    let partial = ringmaster(&all, &["logs", "--limit=2", "-o", "json"]).await;
    assert_eq!(partial.code, Some(1), "{partial:?}");
    assert!(partial.err.contains("log of node-3"), "{partial:?}");
    assert_eq!(partial.json()["lines"].as_array().map(Vec::len), Some(2));
}

#[tokio::test]
async fn the_dashboard_starts_a_repair() {
    let cluster = Cluster::start(1).await;
    let mut console = open(&endpoints(&cluster));
    console.wait_for("a connection", GENEROUS, |s| is_well(s, 1));
    console.press(":repair\r");
    console.wait_for("the question", GENEROUS, |s| s.contains("Repair node-1"));
    console.press("\r");
    console.wait_for("the answer", GENEROUS, |s| s.contains("a repair round"));
    quits(&mut console);
}
