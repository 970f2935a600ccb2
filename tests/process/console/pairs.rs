//! Faults of real nodes during a procedure. The dashboard, the doctor and `check` find each as in a calm cluster.
//!
//! `console/src/pair_tests.rs` has all pairs, on simulated reports.

use rustix::process::Signal;
use test_support::{
    binaries::binaries,
    cluster::{Cluster, FAST_DETECTION},
    command::{LONG, endpoints, flags, ringmaster, signal, spawn, succeeds, wait},
    dashboard::{ROWS, quits},
    pty::Terminal,
    wait::{eventually, holds},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Child,
};

async fn start() -> Cluster {
    let mut cluster = Cluster::start_with(4, &FAST_DETECTION).await;
    cluster.seed_keys(20).await;
    cluster
}

/// Waits until the dashboard and the doctor say `text`. From then on, no frame may say that all is well.
async fn is_found(all: &[String], console: &Terminal, text: &str) {
    eventually(text, LONG, async || {
        let frame = console.text();
        holds(frame.contains(text), &frame)?;
        let doctor = ringmaster(all, &["doctor"]).await;
        holds(
            doctor.code == Some(1) && doctor.out.contains(text),
            format!("{doctor:?}"),
        )
    })
    .await;
    let check = ringmaster(all, &["check"]).await;
    assert_eq!(check.code, Some(1), "{check:?}");
    for frame in console
        .frames()
        .iter()
        .skip_while(|frame| !frame.contains(text))
    {
        let headline = frame.lines().nth(1).unwrap_or_default();
        let is_calm = ["HEALTHY", "SETTLING", "RESTARTING"]
            .iter()
            .any(|word| headline.contains(word));
        assert!(!is_calm, "{frame}");
    }
}

/// Pauses a node, kills it, and kills a second one. `procedure` is the code of the finding that has to be there, too.
async fn faults_are_found(mut cluster: Cluster, procedure: &str) {
    let all = endpoints(&cluster);
    let mut console = Terminal::spawn(&binaries().ringmaster, &flags(&all), ROWS, 200);
    console.press_until("8", "the doctor", LONG, |frame| {
        frame.contains("checks pass")
    });
    cluster.nodes[3].pause();
    is_found(&all, &console, "node-4 is dead").await;
    let doctor = ringmaster(&all, &["doctor"]).await;
    assert!(
        doctor.out.contains(procedure) && doctor.out.contains("kill -CONT"),
        "{doctor:?}"
    );
    cluster.nodes[3].kill9();
    is_found(&all, &console, "node-4 is dead").await;
    cluster.nodes[2].kill9();
    is_found(&all, &console, "No quorum for").await;
    quits(&mut console);
}

/// A rolling restart that waits before its second node.
async fn rolling_restart(cluster: &Cluster) -> Child {
    let args = ["restart", "--rolling", "--yes", "--pause", "1h"];
    let mut console = spawn(&endpoints(cluster), &args);
    let mut lines = BufReader::new(console.stdout.as_mut().expect("a pipe")).lines();
    loop {
        let line = lines.next_line().await.expect("text").expect("it pauses");
        assert!(!line.contains("no quorum"), "{line}");
        if line.ends_with("a pause of 3600 s after node-1") {
            return console;
        }
    }
}

#[tokio::test]
async fn in_a_calm_cluster() {
    faults_are_found(start().await, "").await;
}

#[tokio::test]
async fn during_a_rolling_restart() {
    let cluster = start().await;
    let restart = rolling_restart(&cluster).await;
    faults_are_found(cluster, "RESTART_UNDER_WAY").await;
    signal(&restart, Signal::KILL);
    wait(restart).await;
}

#[tokio::test]
async fn after_a_cancelled_restart() {
    let cluster = start().await;
    let restart = rolling_restart(&cluster).await;
    signal(&restart, Signal::INT);
    assert_eq!(wait(restart).await.code, Some(130));
    faults_are_found(cluster, "was cancelled before node-2 and node-3").await;
}

#[tokio::test]
async fn during_a_join() {
    let mut cluster = start().await;
    // it has no room for its copies, so the change lasts
    let (seed, no_room) = (
        cluster.first_seed(),
        [("RINGD_STORAGE_MIN_FREE_BYTES", "1TiB")],
    );
    cluster.add_wrapped(&seed, Vec::new(), &no_room).await;
    eventually("the ring change begins", LONG, async || {
        holds(
            cluster.api(0).ring().await?.transition.is_some(),
            "no change",
        )
    })
    .await;
    faults_are_found(cluster, "waits for disk space on node-5").await;
}

/// The others wait for it in standby, where no gossip marks it dead.
#[tokio::test]
async fn a_new_console_finds_a_node_that_died_in_a_clean_restart() {
    let mut cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    let mut restart = spawn(&all, &["restart", "--clean", "--yes"]);
    let mut lines = BufReader::new(restart.stderr.as_mut().expect("a pipe")).lines();
    while !lines
        .next_line()
        .await
        .expect("text")
        .expect("a line")
        .contains("node-3 holds until")
    {}
    cluster.nodes[2].kill9();
    eventually("the doctor names it", LONG, async || {
        let doctor = ringmaster(&all[..1], &["doctor"]).await;
        holds(
            doctor.out.contains("MEMBER_DEAD  node-3"),
            format!("{doctor:?}"),
        )
    })
    .await;
    signal(&restart, Signal::KILL);
    wait(restart).await;
}

#[tokio::test]
async fn a_cancelled_restart_is_a_note_that_can_be_dismissed() {
    let cluster = Cluster::start(3).await;
    let (all, restart) = (endpoints(&cluster), rolling_restart(&cluster).await);
    signal(&restart, Signal::INT);
    wait(restart).await;
    let healthy = eventually("check passes", LONG, async || {
        let (check, status) = (
            ringmaster(&all, &["check"]).await,
            succeeds(&all, &["status"]).await,
        );
        holds(check.code == Some(0), format!("{check:?}")).map(|()| status.out)
    });
    assert!(healthy.await.contains("note        RESTART_UNFINISHED"));
    succeeds(&all, &["restart", "--dismiss"]).await;
    assert!(
        !succeeds(&all, &["status"])
            .await
            .out
            .contains("RESTART_UNFINISHED")
    );
}
