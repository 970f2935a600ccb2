//! A change of the replication factor beside the release that does not know it.

use reqwest::Method;
use ringmaster_shared::api::ring::PlanResponse;
use serde_json::json;
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{endpoints, ringmaster, spawn_with, succeeds, wait},
    released::V0_7_0,
    wait::{GENEROUS, eventually, holds},
};

async fn switch(cluster: &mut Cluster, node: usize, ringd: std::path::PathBuf) {
    cluster.nodes[node].stop().await;
    cluster.nodes[node].set_program(ringd);
    cluster.run(node, &cluster.seed(0)).await;
    cluster.agree().await;
}

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn beside_an_earlier_release_it_is_refused_until_all_are_upgraded_and_a_rollback_works_afterwards()
 {
    let mut cluster = Cluster::start_with(3, &[("RINGD_REPLICATION_FACTOR", "1")]).await;
    cluster.seed_keys(20).await;
    let all = endpoints(&cluster);
    switch(&mut cluster, 2, V0_7_0.programs().ringd).await;
    for planner in all.chunks(1) {
        let refused = ringmaster(planner, &["replicas", "3", "--yes"]).await;
        assert!(
            refused.code == Some(4) && refused.err.contains("upgrade"),
            "{refused:?}"
        );
        succeeds(planner, &["replicas"]).await;
    }
    switch(&mut cluster, 2, binaries().ringd.clone()).await;
    succeeds(&all, &["replicas", "3", "--yes"]).await;
    for node in [2, 1] {
        switch(&mut cluster, node, V0_7_0.programs().ringd).await;
    }
    cluster.nodes[0].kill9();
    cluster.reads_seeded_keys(1).await;
}

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn the_console_of_an_earlier_release_shows_a_running_change_and_its_node_takes_no_part() {
    // gossip does not notice the paused node, so the change begins, and waits for it
    let settings = [
        ("RINGD_REPLICATION_FACTOR", "1"),
        ("RINGD_GOSSIP_PROBE_INTERVAL", "60s"),
    ];
    let mut cluster = Cluster::start_with(3, &settings).await;
    cluster.seed_keys(20).await;
    let (all, api, old) = (endpoints(&cluster), cluster.api(0), V0_7_0.programs());
    let post = async |path: &str, body| {
        api.send(Method::POST, path, Some(&body))
            .await
            .expect("a response")
    };
    let plan = post(
        "/api/v1/ring/plan",
        json!({"change": {"type": "replicas", "count": 3}}),
    )
    .await;
    let plan: PlanResponse = plan.json().expect("a plan");
    cluster.nodes[2].pause();
    let applied = post("/api/v1/ring/apply", json!({"plan_id": plan.plan_id})).await;
    assert_eq!(applied.status, 202, "{}", applied.text());

    for (subcommand, shown) in [("ring", "the members are rebalanced"), ("quorum", "256")] {
        let ended = wait(spawn_with(&old.ringmaster, &all[..1], &[subcommand], &[])).await;
        assert!(ended.out.contains(shown), "{ended:?}");
    }

    eventually("node-2 is at that epoch", GENEROUS, async || {
        holds(cluster.api(1).ring().await?.transition.is_some(), "not yet")
    })
    .await;
    cluster.nodes[1].kill9();
    cluster.nodes[1].set_program(old.ringd);
    cluster.nodes[1].start(&[]);
    cluster.nodes[1].exits_with(1).await;
    cluster.nodes[1].set_program(binaries().ringd.clone());
    cluster.nodes[2].resume();
    cluster.run(1, &cluster.seed(0)).await;
    cluster.agree().await;
    succeeds(&all, &["replicas", "3", "--yes"]).await;
    cluster.reads_seeded_keys(1).await;
}
