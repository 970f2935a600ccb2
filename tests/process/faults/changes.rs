//! Ring changes under load: leave, remove, replace, rebalance, cancel, and the failure of the node
//! that drives a change. Acknowledged writes survive, each key stays linearizable, and removed
//! nodes stop.

use std::time::{Duration, Instant};

use anyhow::Context;
use rand::{SeedableRng, rngs::StdRng, seq::IndexedRandom};
use reqwest::Method;
use ringmaster_shared::{
    api::ring::{ApplyResponse, PlanResponse, RingResponse},
    error::ErrorCode,
    event::EventCode,
    member::{Lifecycle, MemberStatus},
};
use serde_json::{Value, json};
use test_support::{
    binaries::binaries,
    campaign::{Clients, run_during},
    client::{Api, Reply},
    cluster::Cluster,
    command::{endpoints, succeeds},
    released::LATEST,
    trace,
    wait::{GENEROUS, eventually, same},
};

/// Keys written before a change and read after it.
const KEYS: usize = 60;

fn clients(seed: u64) -> Clients {
    Clients {
        keys: 12,
        writers: 4,
        readers: 4,
        seed,
        pause_ms: 20,
    }
}

async fn all_kept(cluster: &mut Cluster) {
    let running = cluster.running();
    let mut random = StdRng::seed_from_u64(7);
    for (key, value) in cluster.seeded_keys() {
        let through = *running.choose(&mut random).expect("a running node");
        cluster.reads(through, &key, &value).await;
    }
}

async fn post(api: &Api, path: &str, body: &Value) -> Reply {
    let reply = api.send(Method::POST, path, Some(body)).await;
    reply.expect("response")
}

async fn plan(api: &Api, change: &Value) -> PlanResponse {
    let reply = post(api, "/api/v1/ring/plan", &json!({ "change": change })).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json().expect("a valid response")
}

async fn apply(api: &Api, plan: &PlanResponse) -> Reply {
    let body = json!({ "plan_id": plan.plan_id });
    post(api, "/api/v1/ring/apply", &body).await
}

/// Plans a change at one node until there are no obstacles, and applies it through another.
async fn make_change(at: &Api, through: &Api, change: &Value) -> PlanResponse {
    let what = format!("{change} can be made");
    eventually(&what, GENEROUS, async || {
        let plan = plan(at, change).await;
        same("obstacles", &plan.obstacles, &vec![])?;
        let reply = apply(through, &plan).await;
        same("status", &reply.status, &202).with_context(|| reply.text())?;
        let applied: ApplyResponse = reply.json().expect("a valid response");
        assert_eq!(applied.epoch, plan.base_epoch + 1);
        Ok(plan)
    })
    .await
}

/// Waits until the running nodes agree and list only each other.
async fn only_running_nodes_remain(cluster: &mut Cluster) {
    cluster.agree().await;
    let running = cluster.running();
    for i in &running {
        let api = cluster.api(*i);
        eventually("no other member is listed", GENEROUS, async || {
            let members = api.members().await?;
            let ring = api.ring().await?;
            same("total_members", &members.total_members, &running.len())?;
            same("nodes of the ring", &ring.nodes.len(), &running.len())
        })
        .await;
    }
}

/// A removed node must not start with its old data directory.
async fn cannot_start_again(cluster: &mut Cluster, index: usize) {
    let seed = cluster.seed(0);
    cluster.nodes[index].start(&seed);
    // after which systemd does not start it again
    cluster.nodes[index].exits_with(2).await;
    let log = cluster.nodes[index].log();
    let last = log.lines().last().unwrap_or_default();
    assert!(
        last.starts_with("ringd: ") && last.contains("empty --data-dir"),
        "{last}"
    );
}

async fn ring(cluster: &Cluster, index: usize) -> RingResponse {
    cluster.api(index).ring().await.expect("response")
}

#[tokio::test]
async fn nodes_leave_under_load() {
    let mut cluster = Cluster::start(4).await;
    cluster.seed_keys(KEYS).await;
    let nodes = cluster.named_apis();
    let leaving = async {
        let made = make_change(
            &cluster.api(0),
            &cluster.api(1),
            &json!({"type": "leave", "node": "node-4"}),
        )
        .await;
        assert!(
            made.partitions_moved > 0 && made.risks.is_empty(),
            "{made:?}"
        );
        cluster.nodes[3].exits_with(0).await;
        let log = cluster.nodes[3].log();
        assert!(log.contains("node-4 has left cluster"), "{log}");
        only_running_nodes_remain(&mut cluster).await;
        // from three to two nodes, requested at the leaving node
        let reply = post(&cluster.api(2), "/gossip/leave", &json!({})).await;
        assert_eq!(reply.status, 202, "{}", reply.text());
        let made: PlanResponse = reply.json().expect("a valid response");
        assert!(
            made.risks.iter().any(|r| r.contains("one failure stops")),
            "{made:?}"
        );
        cluster.nodes[2].exits_with(0).await;
        only_running_nodes_remain(&mut cluster).await;
    };
    let (history, ()) = Box::pin(run_during(leaving, nodes, "leave", clients(1))).await;
    history.assert_linearizable(50, 50);
    all_kept(&mut cluster).await;
    cannot_start_again(&mut cluster, 3).await;
    // from two nodes to one, and back with an empty data directory
    make_change(
        &cluster.api(0),
        &cluster.api(0),
        &json!({"type": "leave", "node": "node-2"}),
    )
    .await;
    cluster.nodes[1].exits_with(0).await;
    only_running_nodes_remain(&mut cluster).await;
    all_kept(&mut cluster).await;
    let last = plan(&cluster.api(0), &json!({"type": "leave", "node": "node-1"})).await;
    assert!(
        last.obstacles[0].contains("the last one cannot leave"),
        "{last:?}"
    );
    std::fs::remove_dir_all(cluster.nodes[1].data_dir()).expect("removed");
    let seed = cluster.seed(0);
    cluster.run(1, &seed).await;
    only_running_nodes_remain(&mut cluster).await;
}

#[tokio::test]
async fn a_dead_node_is_removed_under_load() {
    let mut cluster = Cluster::start(4).await;
    cluster.seed_keys(KEYS).await;
    let nodes = cluster.named_apis();
    let remove = json!({"type": "remove", "node": "node-2"});
    let removing = async {
        let alive = plan(&cluster.api(0), &remove).await;
        assert!(alive.obstacles[0].contains("use leave"), "{alive:?}");
        let refused = apply(&cluster.api(0), &alive).await.error();
        assert_eq!(refused.code, ErrorCode::Conflict);
        cluster.nodes[1].kill9();
        let made = make_change(&cluster.api(0), &cluster.api(2), &remove).await;
        only_running_nodes_remain(&mut cluster).await;
        let late = apply(&cluster.api(0), &made).await.error();
        assert_eq!(
            late.code,
            ErrorCode::Conflict,
            "the plan is outdated: {late:?}"
        );
        assert!(late.details["current_epoch"].as_u64() > late.details["base_epoch"].as_u64());
        // it returns, learns that it was removed, and exits with an error
        let seed = cluster.seed(0);
        cluster.nodes[1].start(&seed);
        cluster.nodes[1].exits_with(1).await;
        let log = cluster.nodes[1].log();
        assert!(log.contains("node-2 was removed from cluster"), "{log}");
        cannot_start_again(&mut cluster, 1).await;
        only_running_nodes_remain(&mut cluster).await;
    };
    let (history, ()) = Box::pin(run_during(removing, nodes, "remove", clients(2))).await;
    history.assert_linearizable(50, 50);
    all_kept(&mut cluster).await;
}

/// Between its join request and its first gossip, a node saves its identity.
#[tokio::test]
#[ignore = "needs strace"]
async fn a_candidate_with_a_slow_disk_does_not_join_without_a_plan() {
    let mut cluster = Cluster::start(1).await;
    let flags = [cluster.seed(0), vec!["--join=manual".to_owned()]].concat();
    let wrapper = trace::with_slow_syncs(&cluster.data_dir(1));
    let candidate = cluster.add_wrapped(&flags, wrapper, &[]).await;
    cluster.nodes[candidate].logs(EventCode::NodeStarted).await;
    let changes = cluster.nodes[0].logged(EventCode::RingChangeStarted);
    assert!(changes.is_empty(), "{changes:?}");
    cluster.api(candidate).becomes(Lifecycle::Candidate).await;
}

#[tokio::test]
async fn a_dead_node_is_replaced_by_a_candidate_under_load() {
    let mut cluster = Cluster::start(4).await;
    cluster.seed_keys(KEYS).await;
    let mut flags = cluster.seed(0);
    flags.push("--join=manual".into());
    let candidate = cluster.add(&flags).await;
    let nodes = cluster.named_apis();
    let replace = json!({"type": "replace", "dead": "node-3", "with": "node-5"});
    let replacing = async {
        let before = ring(&cluster, 0).await;
        cluster.api(candidate).becomes(Lifecycle::Candidate).await;
        cluster.nodes[2].kill9();
        let made = make_change(&cluster.api(3), &cluster.api(0), &replace).await;
        assert_eq!(
            made.copies.len(),
            1,
            "only the new node receives copies: {made:?}"
        );
        only_running_nodes_remain(&mut cluster).await;
        let after = ring(&cluster, 0).await;
        let names = |ring: &RingResponse| -> Vec<Vec<String>> {
            let name = |i: &u16| ring.nodes[usize::from(*i)].id.to_string();
            ring.table
                .iter()
                .map(|row| row.iter().map(name).collect())
                .collect()
        };
        let mut want = names(&before);
        for id in want.iter_mut().flatten().filter(|id| *id == "node-3") {
            *id = "node-5".into();
        }
        assert_eq!(
            names(&after),
            want,
            "node-5 replaces node-3 in every partition"
        );
    };
    let (history, ()) = Box::pin(run_during(replacing, nodes, "replace", clients(3))).await;
    history.assert_linearizable(50, 50);
    all_kept(&mut cluster).await;
}

#[tokio::test]
async fn new_zones_are_used_after_a_rebalance() {
    let mut cluster = Cluster::start(4).await;
    cluster.seed_keys(KEYS).await;
    let nodes = cluster.named_apis();
    let rebalance = json!({"type": "rebalance"});
    let zoning = async {
        let balanced = plan(&cluster.api(0), &rebalance).await;
        assert!(
            balanced.obstacles[0].contains("nothing to move"),
            "{balanced:?}"
        );
        let before = ring(&cluster, 0).await.table;
        for (i, zone) in ["x", "x", "y", "z"].iter().enumerate() {
            assert!(cluster.nodes[i].stop().await.success());
            let mut flags = cluster.seed((i + 1) % 4);
            flags.push(format!("--zone={zone}"));
            cluster.nodes[i].start(&flags);
            cluster.agree().await;
        }
        let api = cluster.api(0);
        eventually("the ring knows the zones", GENEROUS, async || {
            let ring = api.ring().await?;
            let zones: Vec<&str> = ring.nodes.iter().map(|n| n.zone.as_str()).collect();
            same("zones", &zones, &vec!["x", "x", "y", "z"])
        })
        .await;
        assert_eq!(ring(&cluster, 0).await.table, before, "no automatic change");
        make_change(&cluster.api(2), &cluster.api(3), &rebalance).await;
        only_running_nodes_remain(&mut cluster).await;
        let after = ring(&cluster, 0).await;
        for row in &after.table {
            let mut zones: Vec<&str> = row
                .iter()
                .map(|i| after.nodes[usize::from(*i)].zone.as_str())
                .collect();
            zones.sort_unstable();
            assert_eq!(zones, ["x", "y", "z"]);
        }
    };
    let (history, ()) = run_during(Box::pin(zoning), nodes, "zones", clients(4)).await;
    history.assert_linearizable(50, 50);
    all_kept(&mut cluster).await;
}

/// Starts the join of a paused candidate, which therefore cannot receive data.
async fn start_stuck_join(cluster: &mut Cluster, candidate: usize, through: usize) -> RingResponse {
    let node = cluster.nodes[candidate].id.clone();
    let join = json!({"type": "join", "nodes": [node]});
    let began = Instant::now();
    loop {
        wait_until_alive(cluster, candidate).await;
        cluster.nodes[candidate].pause();
        let api = cluster.api(through);
        let plan = plan(&api, &join).await;
        if plan.obstacles.is_empty() {
            // without an answer in time it may have begun as well
            apply(&api, &plan).await;
            let ring = ring(cluster, through).await;
            if ring.transition.is_some() {
                return ring;
            }
        }
        assert!(
            began.elapsed() < GENEROUS,
            "the join does not start: {plan:?}"
        );
        cluster.nodes[candidate].resume();
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

async fn wait_until_alive(cluster: &Cluster, candidate: usize) {
    let (api, id) = (cluster.api(0), cluster.nodes[candidate].id.clone());
    eventually("the candidate is considered alive", GENEROUS, async || {
        let members = api.members().await?;
        let seen = members
            .cluster_members
            .values()
            .find(|m| m.node_id.as_str() == id);
        let seen = seen.map(|m| (m.status, m.lifecycle));
        same(
            "status and lifecycle",
            &seen,
            &Some((MemberStatus::Alive, Lifecycle::Candidate)),
        )
    })
    .await;
}

#[tokio::test]
async fn a_change_can_be_cancelled_and_survives_the_loss_of_its_driver() {
    let mut cluster = Cluster::start(3).await;
    cluster.seed_keys(KEYS).await;
    let candidate = add_candidate(&mut cluster).await;
    let nodes = cluster.named_apis();
    let stuck = async {
        let before = ring(&cluster, 0).await;
        start_stuck_join(&mut cluster, candidate, 1).await;
        let other = json!({"type": "leave", "node": "node-3"});
        // at the node that applied the join, because others may not know it yet
        let through = cluster.api(1);
        let other = plan(&through, &other).await;
        let why = other.obstacles.first().cloned().unwrap_or_default();
        assert!(
            why.contains("a change is under way (node-4 joins)"),
            "{other:?}"
        );
        assert_eq!(apply(&through, &other).await.status, 409);
        make_change(&cluster.api(0), &cluster.api(2), &json!({"type": "cancel"})).await;
        let after = ring(&cluster, 2).await;
        assert_eq!((after.table, after.transition), (before.table, None));
        cluster.nodes[candidate].resume();
        // a second join, during which its driver is killed
        start_stuck_join(&mut cluster, candidate, 1).await;
        cluster.nodes[0].kill9();
        cluster.nodes[candidate].resume();
        let api = cluster.api(1);
        eventually(
            "the next driver completes the change",
            GENEROUS,
            async || {
                let ring = api.ring().await?;
                same("a change", &ring.transition.is_some(), &false)?;
                same("members", &ring.nodes.len(), &4)
            },
        )
        .await;
        let seed = cluster.seed(1);
        cluster.nodes[0].start(&seed);
        only_running_nodes_remain(&mut cluster).await;
    };
    let (history, ()) = Box::pin(run_during(stuck, nodes, "stuck", clients(5))).await;
    history.assert_linearizable(50, 50);
    all_kept(&mut cluster).await;
}

async fn add_candidate(cluster: &mut Cluster) -> usize {
    let flags = [cluster.seed(0), vec!["--join=manual".to_owned()]].concat();
    cluster.add(&flags).await
}

#[tokio::test]
async fn a_restore_during_a_change_reaches_the_new_replicas() {
    let (mut cluster, dir) = (
        Cluster::start(3).await,
        tempfile::tempdir().expect("temp dir"),
    );
    cluster.seed_keys(KEYS).await;
    let (all, backups) = (endpoints(&cluster), dir.path().to_string_lossy());
    succeeds(&all, &["backup", &backups]).await;
    let keys: Vec<String> = cluster
        .seeded_keys()
        .into_iter()
        .map(|(key, _)| key)
        .collect();
    let del = ["del"].into_iter().chain(keys.iter().map(String::as_str));
    succeeds(&all, &del.collect::<Vec<_>>()).await;

    let candidate = add_candidate(&mut cluster).await;
    start_stuck_join(&mut cluster, candidate, 1).await;
    succeeds(&all, &["restore", &backups, "--yes"]).await;
    assert!(ring(&cluster, 1).await.transition.is_some());
    cluster.nodes[candidate].resume();
    only_running_nodes_remain(&mut cluster).await;
    cluster.nodes[0].kill9();
    all_kept(&mut cluster).await;
}

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn a_change_continues_after_a_rollback_to_the_latest_release() {
    let (mut cluster, old) = (Cluster::empty(), LATEST.programs().ringd);
    cluster.set_program(&old);
    cluster.form(3).await;
    cluster.seed_keys(KEYS).await;
    let switch = async |cluster: &mut Cluster, program: &std::path::Path| {
        for node in 0..3 {
            assert!(cluster.nodes[node].stop().await.success());
            cluster.nodes[node].set_program(program.to_owned());
            cluster.run(node, &[]).await;
        }
    };
    switch(&mut cluster, &binaries().ringd).await;
    cluster.set_program(&binaries().ringd);
    let (nodes, candidate) = (cluster.named_apis(), add_candidate(&mut cluster).await);
    let rollback = async {
        start_stuck_join(&mut cluster, candidate, 1).await;
        switch(&mut cluster, &old).await;
        cluster.nodes[candidate].resume();
        only_running_nodes_remain(&mut cluster).await;
    };
    let (history, ()) = Box::pin(run_during(rollback, nodes, "rollback", clients(6))).await;
    history.assert_linearizable(50, 50);
    all_kept(&mut cluster).await;
}
