//! Ring changes and cluster merges with the commands of the console.

use ringmaster_shared::member::Lifecycle;
use serde_json::{Value, json};
use test_support::{
    cluster::{Cluster, FAST_DETECTION},
    command::{Ended, endpoints, ringmaster},
    wait::{GENEROUS, eventually, same},
};

const KEYS: usize = 20;

async fn run_expecting(all: &[String], args: &[&str], code: i32) -> Ended {
    let ended = ringmaster(all, args).await;
    assert_eq!(ended.code, Some(code), "{args:?}: {ended:?}");
    assert!(!ended.err.contains("panicked"), "{args:?}: {ended:?}");
    ended
}

/// Waits until the ring of node `index` has exactly these members and no running change.
async fn ring_is(cluster: &Cluster, index: usize, want: &[&str]) {
    let api = cluster.api(index);
    eventually("the ring has these members", GENEROUS, async || {
        let ring = api.ring().await?;
        let names: Vec<String> = ring.nodes.iter().map(|n| n.id.to_string()).collect();
        same(
            "members",
            &names,
            &want.iter().map(ToString::to_string).collect(),
        )?;
        same("a change is running", &ring.transition.is_some(), &false)
    })
    .await;
}

/// Starts three nodes and seeds keys.
async fn start_with_keys(environment: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::start_with(3, environment).await;
    cluster.seed_keys(KEYS).await;
    cluster
}

/// Both other voters pause between plan and apply, and are not marked dead yet.
#[tokio::test]
async fn apply_reports_an_unknown_outcome() {
    let mut cluster = Cluster::start(3).await;
    let at = &endpoints(&cluster)[..1];
    let plan = ["ring", "plan", "leave", "node-3", "--output", "json"];
    let plan = run_expecting(at, &plan, 0).await.json();
    let plan = plan["plan_id"].as_str().expect("an id");
    for node in [1, 2] {
        cluster.nodes[node].pause();
    }
    let ended = run_expecting(at, &["ring", "apply", plan], 1).await;
    for node in [1, 2] {
        cluster.nodes[node].resume();
    }
    for part in ["the change may still be committed", "outcome: unknown"] {
        assert!(ended.err.contains(part), "no {part}: {ended:?}");
    }
}

#[tokio::test]
async fn commands_replace_and_remove_members() {
    let mut cluster = start_with_keys(&[]).await;
    let all = endpoints(&cluster);

    // invalid changes are explained, and nothing changes without --yes
    let refused = run_expecting(&all, &["ring", "plan", "remove", "node-2"], 4).await;
    assert!(refused.err.contains("use leave"), "{refused:?}");
    let shown = run_expecting(
        &all,
        &["ring", "plan", "leave", "node-2", "--output", "json"],
        0,
    )
    .await;
    let plan: Value = shown.json();
    let id = plan["plan_id"].as_str().expect("a plan").to_owned();
    run_expecting(&all, &["leave", "node-2"], 0).await;
    ring_is(&cluster, 0, &["node-1", "node-2", "node-3"]).await;

    let mut flags = cluster.seed(0);
    flags.push("--join=manual".into());
    let candidate = cluster.add(&flags).await;
    cluster.api(candidate).becomes(Lifecycle::Candidate).await;
    cluster.nodes[2].kill9();
    cluster.sees_dead(0, "node-3").await;
    run_expecting(&all, &["replace", "node-3", "node-4", "--yes"], 0).await;
    ring_is(&cluster, 0, &["node-1", "node-2", "node-4"]).await;
    cluster.reads_seeded_keys(candidate).await;

    // the plan is outdated
    let late = run_expecting(&all, &["ring", "apply", &id], 4).await;
    assert!(late.err.contains("epoch"), "{late:?}");
    run_expecting(&all, &["leave", "node-2", "--yes"], 0).await;
    ring_is(&cluster, 0, &["node-1", "node-4"]).await;
    cluster.nodes[1].exits_with(0).await;
    cluster.reads_seeded_keys(0).await;
}

#[tokio::test]
async fn a_removed_member_returns_with_its_data() {
    let mut cluster = start_with_keys(&FAST_DETECTION).await;
    let all = endpoints(&cluster);
    cluster.nodes[1].kill9();
    cluster.sees_dead(0, "node-2").await;
    run_expecting(&all, &["remove", "node-2", "--yes"], 0).await;
    ring_is(&cluster, 0, &["node-1", "node-3"]).await;

    let mut flags = cluster.seed(0);
    cluster.nodes[1].start(&flags);
    cluster.nodes[1].exits_with(1).await;
    let log = cluster.nodes[1].log();
    assert!(log.contains("was removed from cluster"), "{log}");
    flags.push("--adopt".into());
    cluster.nodes[1].start(&flags);
    ring_is(&cluster, 0, &["node-1", "node-2", "node-3"]).await;
    cluster.agree().await;
    cluster.reads_seeded_keys(1).await;
}

#[tokio::test]
async fn adopt_merges_a_split_cluster() {
    let mut cluster = Cluster::start(2).await;
    let founder = cluster.add(&[]).await;
    cluster.write(0, "here", &json!("a"), GENEROUS).await;
    cluster.write(founder, "there", &json!("b"), GENEROUS).await;
    let from = cluster.nodes[founder].address();
    let into = cluster.nodes[0].address();
    let plan = run_expecting(&[], &["adopt", "--endpoints", &from, "--into", &into], 0).await;
    assert!(plan.out.contains("node-3"), "{plan:?}");
    let before = cluster.api(founder).status().await.expect("response");
    let kept = cluster.api(0).status().await.expect("response");
    assert_ne!(before.cluster.cluster_id, kept.cluster.cluster_id);

    let order = ["adopt", "--endpoints", &from, "--into", &into, "--yes"];
    run_expecting(&[], &order, 0).await;
    ring_is(&cluster, 0, &["node-1", "node-2", "node-3"]).await;
    cluster.agree().await;
    for (key, value) in [("here", "a"), ("there", "b")] {
        cluster.reads(1, key, &json!(value)).await;
    }
}
