//! Endpoints of different clusters: `check` and `restart` must not accept a part of them, and the dashboard stays with one.

use ringmaster_shared::member::Lifecycle;
use test_support::{
    cluster::Cluster,
    command::{Ended, endpoints, ringmaster},
    dashboard::{connected_to, is_well, open, quits, types_what_is_asked},
    port::free_port,
    wait::{GENEROUS, eventually, same},
};

/// The message must name all clusters, all endpoints, and the solution.
fn names_all(text: &str, ids: &[String], all: &[String], ended: &Ended) {
    for part in ids.iter().chain(all) {
        assert!(text.contains(part.as_str()), "no {part}: {ended:?}");
    }
    assert!(text.contains("ringmaster adopt"), "{ended:?}");
}

#[tokio::test]
async fn check_and_restart_refuse_three_separate_clusters() {
    let mut cluster = Cluster::empty();
    for i in 0..3 {
        cluster.add(&[]).await;
        cluster.sees_quorum(i, true).await;
    }
    let all = endpoints(&cluster);
    let before = cluster.statuses().await;
    let ids: Vec<String> = before
        .iter()
        .map(|s| s.cluster.cluster_id.clone())
        .collect();

    let check = ringmaster(&all, &["check"]).await;
    assert_eq!(check.code, Some(1), "{check:?}");
    names_all(&check.out, &ids, &all, &check);
    let check = ringmaster(&all, &["check", "--output", "json"]).await;
    assert_eq!(check.code, Some(1), "{check:?}");
    assert_eq!(check.json()["ok"], false);

    for how in ["--clean", "--rolling"] {
        let refused = ringmaster(&all, &["restart", how, "--yes"]).await;
        assert_eq!(refused.code, Some(4), "{how}: {refused:?}");
        assert!(refused.err.contains("refused"), "{how}: {refused:?}");
        names_all(&refused.err, &ids, &all, &refused);
    }
    for (old, new) in before.iter().zip(cluster.statuses().await) {
        let id = &old.node.id;
        assert_eq!(new.node.generation, old.node.generation, "{id} restarted");
        assert_eq!(new.node.lifecycle, Lifecycle::Serving, "{id}");
    }
    // each one alone is a valid cluster
    let one = ringmaster(&all[1..2], &["check"]).await;
    assert_eq!(one.code, Some(0), "{one:?}");
}

#[tokio::test]
async fn a_joining_endpoint_does_not_hide_the_cluster() {
    let mut cluster = Cluster::start(1).await;
    let unreachable = format!("--seed-node=localhost:{}", free_port());
    cluster.add(&[unreachable]).await;
    let joining = cluster.api(1);
    eventually("it waits for its seed", GENEROUS, async || {
        let status = joining.status().await?;
        same("lifecycle", &status.node.lifecycle, &Lifecycle::Joining)?;
        same(
            "waiting_for is set",
            &status.node.waiting_for.is_some(),
            &true,
        )
    })
    .await;
    let all: Vec<String> = endpoints(&cluster).into_iter().rev().collect();
    let check = ringmaster(&all, &["check"]).await;
    assert_eq!(check.code, Some(0), "{check:?}");
    assert!(check.out.contains("the only member answers"), "{check:?}");
    let repair = ringmaster(&all, &["repair"]).await;
    assert!(repair.out.contains("node-1"), "{repair:?}");
    // alone, it must not pass as a healthy cluster without members
    let check = ringmaster(&all[..1], &["check"]).await;
    assert_eq!(check.code, Some(1), "{check:?}");
    assert!(check.out.contains("(node-2) is joining"), "{check:?}");
}

#[tokio::test]
async fn the_dashboard_moves_to_another_cluster_only_when_the_operator_agrees() {
    let mut cluster = Cluster::empty();
    for i in 0..2 {
        cluster.add(&[]).await;
        cluster.sees_quorum(i, true).await;
    }
    let all = endpoints(&cluster);
    let mut console = open(&all);
    let seen = console.wait_for("both clusters", GENEROUS, |s| {
        s.to_uppercase().contains("SPLIT BRAIN") && connected_to(s).is_some()
    });
    let own = usize::from(connected_to(&seen).as_ref() == Some(&all[1]));
    console.press("5pk\r");
    console.wait_for("the editor", GENEROUS, |s| s.contains("Edit k"));
    console.press("1");
    cluster.nodes[own].kill9();
    console.wait_for("the question", GENEROUS, |s| {
        s.contains("Switch to another cluster")
    });
    console.press("\r");
    console.wait_for("the refusal", GENEROUS, |s| s.contains("type exactly"));
    types_what_is_asked(&mut console);
    console.wait_for("the other cluster", GENEROUS, |s| {
        connected_to(s).as_ref() == Some(&all[1 - own])
    });
    console.press("1");
    let seen = console.wait_for("only its node", GENEROUS, |s| is_well(s, 1));
    assert!(!seen.contains(&format!("node-{}", own + 1)), "{seen}");
    let found = cluster.api(1 - own).value("k").await;
    assert_eq!(found.expect("an answer"), None);
    quits(&mut console);
}
