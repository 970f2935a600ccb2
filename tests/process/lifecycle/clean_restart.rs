//! Clean restart: from the dashboard, from scripts, refused, and cancelled.

use anyhow::bail;
use reqwest::Method;
use ringmaster_shared::{api::health::StatusResponse, member::Lifecycle};
use rustix::process::Signal;
use serde_json::{Value, json};
use test_support::{
    cluster::Cluster,
    command::{LONG, endpoints, interrupt, ringmaster, signal, wait},
    dashboard::{CLEAR, confirm, is_well, open, open_preview, quits},
    raw::start_incomplete_request,
    restarts::{
        has_started, paused_restart, restarted_with_data, same_cluster_with_data,
        start_patient_with_keys, start_with_keys,
    },
    wait::{GENEROUS, eventually},
};

/// Each node has passed its six stages, and has a time.
fn assert_lanes_are_done(screen: &str) {
    for node in ["✓ node-1", "✓ node-2", "✓ node-3"] {
        let lane = screen.lines().find(|line| line.contains(node));
        let lane = lane.unwrap_or_else(|| panic!("no {node}: {screen}"));
        assert_eq!(lane.matches('✓').count(), 7, "{screen}");
        assert!(lane.trim_end_matches([' ', '│']).ends_with('s'), "{screen}");
    }
}

#[tokio::test]
async fn from_the_dashboard_with_preview_and_confirmation() {
    let mut cluster = start_with_keys().await;
    let before = cluster.statuses().await;
    let mut console = open(&endpoints(&cluster));
    let steps = [
        "put in standby",
        "clear gossip state",
        "with seed",
        "verify",
    ];
    open_preview(&mut console, "clean", &steps);
    console.press("\r");
    let question = " and press Enter.";
    console.wait_for("the question", GENEROUS, |s| s.contains(question));
    console.press("yes\r");
    let refused = "type exactly: ";
    console.wait_for("the refusal", GENEROUS, |s| s.contains(refused));
    for (old, new) in before.iter().zip(cluster.statuses().await) {
        let (old, new) = (old.node.generation, new.node.generation);
        assert_eq!(old, new, "restarted without confirmation");
    }
    console.press(&format!("{CLEAR}clean restart\r"));
    let running = |s: &str| s.contains("stop all") && s.contains("clear gossip");
    console.wait_for("its progress", GENEROUS, running);
    let seen = console.wait_for("its end", LONG, |s| s.contains("clean restart done in"));
    assert_lanes_are_done(&seen);
    assert!(seen.contains("Requests waited up to"), "{seen}");
    console.press("l");
    let steps = ["preflight", "bootstrap node-", "start node-", "verify"];
    console.wait_for("its steps and its log", GENEROUS, |s| {
        s.contains("holds until") && steps.iter().all(|step| s.contains(step))
    });
    console.press("1");
    console.wait_for("all nodes healthy", GENEROUS, |s| is_well(s, 3));
    restarted_with_data(&mut cluster, &before).await;
    let canary = cluster.api(0).value("ringmaster:canary").await;
    let canary = canary.expect("an answer");
    assert_eq!(canary, None, "the canary key was not deleted");

    // then a rolling restart from the same screen
    let before = cluster.statuses().await;
    open_preview(&mut console, "rolling", &["restart node-1"]);
    confirm(&mut console, "rolling");
    let done = "rolling restart of 3 nodes done in";
    let seen = console.wait_for("its end", LONG, |s| s.contains(done));
    assert_lanes_are_done(&seen);
    restarted_with_data(&mut cluster, &before).await;
    quits(&mut console);
}

#[tokio::test]
async fn nodes_return_after_a_cancel_on_the_dashboard() {
    let mut cluster = start_patient_with_keys().await;
    let before = cluster.statuses().await;
    let open_request = start_incomplete_request(&cluster.nodes[2]).await;
    let mut console = open(&endpoints(&cluster));
    open_preview(&mut console, "clean", &[]);
    confirm(&mut console, "clean");
    has_started(&cluster).await;
    console.press("Q");
    console.wait_for("a warning", GENEROUS, |s| s.contains("Q again cancels it"));
    console.press("c");
    let cancelled = "cancelled by the operator";
    console.wait_for("the cancel", LONG, |s| s.contains(cancelled));
    drop(open_request);
    console.wait_for("the end", LONG, |s| {
        s.contains(cancelled) && s.contains("Cancelled")
    });
    cluster.agree().await;
    same_cluster_with_data(&cluster, &before).await;
    console.press("1");
    console.wait_for("all nodes healthy", GENEROUS, |s| is_well(s, 3));
    quits(&mut console);
}

#[tokio::test]
async fn from_a_script_after_a_plan() {
    let mut cluster = start_with_keys().await;
    let all = endpoints(&cluster);
    let before = cluster.statuses().await;
    let plan = ringmaster(&all, &["restart", "--clean"]).await;
    assert_eq!(plan.code, Some(0), "{plan:?}");
    assert!(
        plan.out.contains("put in standby: node-1, node-2, node-3"),
        "{plan:?}"
    );
    assert!(plan.err.contains("nothing was changed"), "{plan:?}");
    let plan = ringmaster(&all, &["restart", "--clean", "--output", "json"]).await;
    assert_eq!(plan.code, Some(0), "{plan:?}");
    assert_eq!(
        plan.json()["steps"].as_array().map(Vec::len),
        Some(6),
        "{plan:?}"
    );
    for (old, new) in before.iter().zip(cluster.statuses().await) {
        assert_eq!(
            old.node.generation, new.node.generation,
            "the plan restarted it"
        );
    }

    let done = ringmaster(&all, &["restart", "--clean", "--yes", "-o", "json"]).await;
    assert_eq!(done.code, Some(0), "{done:?}");
    let report = done.json();
    assert_eq!(report["procedure"], "clean_restart");
    assert_eq!(report["ok"], true);
    assert_eq!(report["nodes"].as_array().map(Vec::len), Some(3));
    assert_eq!(report["writes_refused_ms"], 0, "{report}");
    let steps = report["steps"].as_array().expect("steps");
    assert!(steps.iter().all(|step| step["state"] == "done"), "{report}");
    restarted_with_data(&mut cluster, &before).await;

    let before = cluster.statuses().await;
    let done = ringmaster(&all, &["restart", "--clean", "--yes"]).await;
    assert_eq!(done.code, Some(0), "{done:?}");
    assert!(done.out.contains("clean restart done in"), "{done:?}");
    restarted_with_data(&mut cluster, &before).await;
}

#[tokio::test]
async fn refused_while_a_member_is_down() {
    let mut cluster = start_with_keys().await;
    let all = endpoints(&cluster);
    cluster.nodes[2].kill9();
    let before = [0, 1].map(|i| cluster.api(i));
    for how in ["--clean", "--rolling"] {
        let refused = ringmaster(&all, &["restart", how, "--yes"]).await;
        assert_eq!(refused.code, Some(4), "{how}: {refused:?}");
        assert!(refused.err.contains("refused"), "{how}: {refused:?}");
        assert!(refused.err.contains("node-3"), "{how}: {refused:?}");
    }
    for api in &before {
        let status = api.status().await.expect("response");
        assert_eq!(status.node.lifecycle, Lifecycle::Serving);
    }
    // the dashboard refuses a rolling restart too
    cluster.sees_alive(0, 2).await;
    let mut console = open(&all[..1]);
    console.wait_for("the dead node", GENEROUS, |s| s.contains("2 of 3 serve"));
    console.press(":restart rolling\r");
    let seen = console.wait_for("why not", GENEROUS, |s| s.contains("node-3"));
    assert!(!seen.contains("Ready to start"), "{seen}");
    console.press("\r");
    console.wait_for("the refusal", GENEROUS, |s| s.contains("not now"));
    assert!(
        !console.text().contains("Type restart"),
        "the refused restart asks for confirmation"
    );
    quits(&mut console);
}

/// Sends a request to every node, which must accept it.
async fn send_to_all(cluster: &Cluster, path: &str, body: &Value) {
    for i in 0..cluster.nodes.len() {
        let reply = cluster.api(i).send(Method::POST, path, Some(body)).await;
        let reply = reply.expect("response");
        assert!(reply.status < 300, "{path}: {}", reply.text());
    }
}

const STANDBY: &str = "/api/v1/admin/standby";

#[tokio::test]
async fn nodes_return_when_their_standby_times_out() {
    let mut cluster = start_with_keys().await;
    let before = cluster.statuses().await;
    send_to_all(&cluster, STANDBY, &json!({"hold_seconds": 2})).await;
    wait_for_new_generations(&cluster, &before).await;
    restarted_with_data(&mut cluster, &before).await;
}

#[tokio::test]
async fn nodes_return_from_standby_with_cleared_gossip_state() {
    let mut cluster = start_with_keys().await;
    let before = cluster.statuses().await;
    send_to_all(&cluster, STANDBY, &json!({"hold_seconds": 300})).await;
    for api in cluster.apis() {
        api.becomes(Lifecycle::Standby).await;
    }
    send_to_all(&cluster, "/api/v1/admin/clear-gossip", &json!({})).await;
    // a request during standby changes its duration
    send_to_all(&cluster, STANDBY, &json!({"hold_seconds": 1})).await;
    restarted_with_data(&mut cluster, &before).await;
}

/// Waits until all nodes respond with a newer generation.
async fn wait_for_new_generations(cluster: &Cluster, before: &[StatusResponse]) {
    eventually("all nodes restarted", LONG, async || {
        for (i, old) in before.iter().enumerate() {
            let status = cluster.api(i).status().await?;
            if status.node.generation <= old.node.generation {
                bail!("{} has not restarted", old.node.id);
            }
        }
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn nodes_return_after_a_cancel_with_sigint() {
    let mut cluster = start_with_keys().await;
    let before = cluster.statuses().await;
    let restart = paused_restart(&cluster).await;
    interrupt(&restart);
    signal(&restart, Signal::CONT);
    let ended = wait(restart).await;
    assert_eq!(ended.code, Some(130), "{ended:?}");
    assert!(ended.err.contains("cancelled by the operator"), "{ended:?}");
    // long before their standby would time out
    cluster.agree().await;
    same_cluster_with_data(&cluster, &before).await;
}
