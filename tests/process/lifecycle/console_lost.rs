//! Restarts whose console exits or hangs: the nodes recover by themselves, or a second operator
//! takes over. Concurrent restarts.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use futures_util::future::select_all;
use ringmaster_shared::member::Lifecycle;
use rustix::process::Signal;
use test_support::{
    cluster::Cluster,
    command::{endpoints, ringmaster, signal, spawn, wait},
    dashboard::{confirm, is_well, open, open_preview},
    raw::start_incomplete_request,
    restarts::{
        has_started, paused_restart, same_cluster_with_data, start_patient_with_keys,
        start_with_keys,
    },
    wait::{GENEROUS, eventually},
};

use super::from_files;

/// Time until all nodes serve again, according to the manual.
const RECOVERY_LIMIT: Duration = Duration::from_secs(15);

async fn all_serve_again(cluster: &Cluster, how: &str) {
    eventually(&format!("all serve after {how}"), GENEROUS, async || {
        for i in 0..cluster.nodes.len() {
            let status = cluster.api(i).status().await?;
            if status.node.lifecycle != Lifecycle::Serving {
                bail!("{} is {:?}", status.node.id, status.node.waiting_for);
            }
        }
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn nodes_recover_when_the_command_is_killed() {
    kill_the_command().await;
}

#[tokio::test]
#[ignore = "long run"]
async fn long_run_nodes_recover_within_the_documented_time() {
    let took = kill_the_command().await;
    assert!(took < RECOVERY_LIMIT, "{took:?}");
}

/// Ends the console of a restart with each signal. Returns the longest time until all nodes served again.
async fn kill_the_command() -> Duration {
    let mut longest = Duration::ZERO;
    let mut cluster = start_with_keys().await;
    let before = cluster.statuses().await;
    for how in [Signal::KILL, Signal::HUP, Signal::TERM, Signal::INT] {
        let restart = paused_restart(&cluster).await;
        signal(&restart, how);
        signal(&restart, Signal::CONT);
        let since = Instant::now();
        let ended = wait(restart).await;
        assert_ne!(ended.code, Some(0), "{how:?}: {ended:?}");
        all_serve_again(&cluster, &format!("{how:?}")).await;
        longest = longest.max(since.elapsed());
        cluster.agree().await;
    }
    same_cluster_with_data(&cluster, &before).await;
    longest
}

#[tokio::test]
async fn nodes_recover_when_the_dashboard_is_killed() {
    let mut cluster = start_patient_with_keys().await;
    let before = cluster.statuses().await;
    for how in [Signal::KILL, Signal::HUP] {
        let open_request = start_incomplete_request(&cluster.nodes[2]).await;
        let mut console = open(&endpoints(&cluster));
        open_preview(&mut console, "clean", &[]);
        confirm(&mut console, "clean");
        has_started(&cluster).await;
        console.signal(how);
        drop(open_request);
        console.wait_exit(GENEROUS);
        all_serve_again(&cluster, &format!("{how:?}")).await;
        cluster.agree().await;
    }
    same_cluster_with_data(&cluster, &before).await;
}

#[tokio::test]
async fn a_second_operator_can_finish_the_restart() {
    let mut cluster = start_with_keys().await;
    let before = cluster.statuses().await;
    let all = endpoints(&cluster);
    let first = paused_restart(&cluster).await;
    let others = ["restart", "--rolling", "--yes"];
    let refused = ringmaster(&all, &others).await;
    assert_eq!(refused.code, Some(4), "{refused:?}");
    assert!(refused.err.contains("clean restart by "), "{refused:?}");

    let done = ringmaster(&all, &["restart", "--finish", "--yes"]).await;
    assert_eq!(done.code, Some(0), "{done:?}");
    assert!(done.out.contains("clean restart done in"), "{done:?}");
    let finished = cluster.statuses().await;
    // the first console continues and must not restart the nodes again
    signal(&first, Signal::CONT);
    let ended = wait(first).await;
    assert_eq!(ended.code, Some(1), "{ended:?}");
    cluster.agree().await;
    for (after, now) in finished.iter().zip(cluster.statuses().await) {
        assert_eq!(
            after.node.generation, now.node.generation,
            "restarted again"
        );
    }
    same_cluster_with_data(&cluster, &before).await;
}

#[tokio::test]
async fn a_restart_that_would_fail_is_not_taken_over() {
    let cluster = from_files::start(3).await;
    let all = endpoints(&cluster);
    let _first = spawn(&all, &["restart", "--rolling", "--pause", "1h", "--yes"]);
    let lease = async || cluster.api(2).status().await.map(|own| own.node.procedure);
    let held = eventually("the pause after the first node", GENEROUS, async || {
        let held = lease().await?.filter(|held| held.procedure.step == 2);
        held.context("it is at another step")
    })
    .await;
    from_files::install(&cluster, Path::new("/bin/false"));

    let refused = ringmaster(&all, &["restart", "--finish", "--yes"]).await;
    assert_eq!(refused.code, Some(4), "{refused:?}");
    assert!(refused.err.contains("keeps running"), "{refused:?}");
    assert!(!refused.out.contains("preflight"), "{refused:?}");
    let kept = lease().await.expect("it answers");
    assert_eq!(kept.map(|kept| kept.procedure.id), Some(held.procedure.id));
}

#[tokio::test]
async fn a_second_operator_can_abort_the_restart() {
    let mut cluster = start_with_keys().await;
    let before = cluster.statuses().await;
    let mut console = open(&endpoints(&cluster));
    console.wait_for("a connection", GENEROUS, |s| is_well(s, 3));
    console.press("7");
    let first = paused_restart(&cluster).await;
    console.wait_for("the other's restart", GENEROUS, |s| {
        s.contains("Clean restart by ") && s.contains("abort it")
    });
    console.press("c");
    let question = "Type clean restart";
    console.wait_for("the question", GENEROUS, |s| s.contains(question));
    console.press("clean restart\r");
    console.wait_for("the end", GENEROUS, |s| s.contains("aborted"));
    all_serve_again(&cluster, "the abort").await;
    cluster.agree().await;
    signal(&first, Signal::CONT);
    let ended = wait(first).await;
    assert_eq!(ended.code, Some(1), "{ended:?}");
    all_serve_again(&cluster, "the exit of the first console").await;
    cluster.agree().await;
    same_cluster_with_data(&cluster, &before).await;
}

#[tokio::test]
async fn only_one_of_two_concurrent_restarts_runs() {
    let mut cluster = start_patient_with_keys().await;
    let all = endpoints(&cluster);
    let open_request = start_incomplete_request(&cluster.nodes[0]).await;
    let both = ["--clean", "--rolling"].map(|how| spawn(&all, &["restart", how, "--yes"]));
    let (refused, _, mut other) = select_all(both.map(|child| Box::pin(wait(child)))).await;
    assert_eq!(refused.code, Some(4), "{refused:?}");
    assert!(refused.err.contains(" restart by "), "{refused:?}");
    drop(open_request);
    let done = other.remove(0).await;
    assert_eq!(done.code, Some(0), "{done:?}");
    cluster.agree().await;
}
