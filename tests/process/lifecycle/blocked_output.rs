//! A procedure never waits for its display.

use anyhow::ensure;
use ringmaster_shared::api::health::StatusResponse;
use rustix::process::Signal;
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{LONG, endpoints, flags},
    dashboard::{COLUMNS, ROWS, confirm, open, open_preview},
    pty::Terminal,
    raw::start_incomplete_request,
    restarts::{has_started, restarted_with_data, start_patient_with_keys, start_with_keys},
    wait::{GENEROUS, eventually},
};

/// Runs the console in a terminal that takes no output from the start, like one after Ctrl+S.
fn blocked(cluster: &Cluster, args: &[&str]) -> Terminal {
    let all = endpoints(cluster);
    let program = binaries().ringmaster.to_str().expect("UTF-8");
    let gate = ["-c", r#"read _; exec "$0" "$@""#, program];
    let args = [&gate, args, &flags(&all)].concat();
    let mut console = Terminal::spawn("sh".as_ref(), &args, ROWS, COLUMNS);
    console.block_output(true);
    console.press("\r");
    console
}

/// Waits until all nodes have restarted and serve, and the console has ended its lease.
async fn restart_ends(cluster: &mut Cluster, before: &[StatusResponse]) {
    eventually("the end of the restart", LONG, async || {
        for (i, old) in before.iter().enumerate() {
            let now = cluster.api(i).status().await?.node;
            let is_done = now.generation > old.node.generation && now.procedure.is_none();
            ensure!(is_done, "{} is not done", now.id);
        }
        Ok(())
    })
    .await;
    restarted_with_data(cluster, before).await;
}

#[tokio::test]
async fn a_restart_whose_output_is_blocked_at_every_step_ends_and_loses_no_line() {
    let mut cluster = start_with_keys().await;
    for kind in [&["--clean"][..], &["--rolling", "--pause=1ms"]] {
        let before = cluster.statuses().await;
        let mut console = blocked(&cluster, &[&["restart", "--yes"], kind].concat());
        restart_ends(&mut cluster, &before).await;
        console.block_output(false);
        assert_eq!(console.wait_exit(GENEROUS), Some(0));
        console.wait_for("the last line", GENEROUS, |s| s.contains(" done in "));
        assert!(String::from_utf8_lossy(&console.raw()).contains("done    preflight"));
    }
}

#[tokio::test]
async fn sigterm_cancels_a_restart_whose_output_is_blocked() {
    let mut cluster = start_with_keys().await;
    let first = cluster.statuses().await[0].node.generation;
    let mut console = blocked(&cluster, &["restart", "--rolling", "--yes", "--pause=1h"]);
    eventually("the first node restarts", LONG, async || {
        ensure!(cluster.api(0).status().await?.node.generation > first);
        Ok(())
    })
    .await;
    console.signal(Signal::TERM);
    assert_eq!(console.wait_exit(GENEROUS), Some(130));
    cluster.agree().await;
}

#[tokio::test]
async fn a_dashboard_whose_terminal_is_blocked_completes_its_restart_and_ends_on_sigterm() {
    let mut cluster = start_patient_with_keys().await;
    let before = cluster.statuses().await;
    let open_request = start_incomplete_request(&cluster.nodes[2]).await;
    let mut console = open(&endpoints(&cluster));
    open_preview(&mut console, "clean", &[]);
    confirm(&mut console, "clean");
    has_started(&cluster).await;
    console.block_output(true);
    drop(open_request);
    restart_ends(&mut cluster, &before).await;
    console.signal(Signal::TERM);
    assert_eq!(console.wait_exit(GENEROUS), Some(0));
}
