//! What one node reports of all members, and which procedure its events name.

use std::collections::BTreeSet;

use reqwest::Method;
use ringmaster_shared::{api::figures::FiguresResponse, event::EventCode};
use serde_json::json;
use test_support::{
    client::Api,
    cluster::{Cluster, id},
    command::{endpoints, succeeds},
    wait::{GENEROUS, eventually, holds},
};

async fn figures_when(
    api: &Api,
    what: &str,
    condition: impl Fn(&FiguresResponse) -> bool,
) -> FiguresResponse {
    eventually(what, GENEROUS, async || {
        let figures = api.get("/api/v1/figures").await?;
        holds(condition(&figures), format!("{figures:?}")).map(|()| figures)
    })
    .await
}

#[tokio::test]
async fn one_node_reports_all_members_and_counts_each_key_once() {
    let mut cluster = Cluster::start(4).await;
    cluster.seed_keys(40).await;
    let api = cluster.api(0);
    let all = figures_when(&api, "all members answer", |f| {
        let answered = f
            .members
            .values()
            .filter(|m| m.answered && m.usage.is_some());
        f.keys == Some(40) && answered.count() == 4
    })
    .await;
    for status in cluster.statuses().await {
        let figures = &all.members[&status.node.id];
        assert_eq!(figures.start_time, status.node.start_time);
        assert!(figures.disk_free_bytes > Some(0), "{figures:?}");
        assert!(figures.usage.is_some_and(|u| u.memory_bytes > 1 << 20));
    }

    cluster.nodes[3].kill9();
    for n in 0..20 {
        let key = format!("later-{n}");
        cluster.write(1, &key, &json!(n), GENEROUS).await;
    }
    let deleted = api.send(Method::DELETE, "/api/v1/data/kept-0", None).await;
    assert_eq!(deleted.expect("a response").status, 200);
    let later = figures_when(&api, "node-2 has hints for node-4", |f| {
        f.keys == Some(59) && f.members[&id(1)].hints_owed.get(&id(3)) > Some(&0)
    })
    .await;
    let dead = &later.members[&id(3)];
    assert!(!dead.answered && dead.seconds.is_none(), "{dead:?}");
    assert_eq!(dead.start_time, all.members[&id(3)].start_time);

    // the counts of a restarted node come from its store summary
    cluster.api(1).restart().await;
    figures_when(&cluster.api(1), "the same count", |f| f.keys == Some(59)).await;
}

#[tokio::test]
async fn the_metrics_have_processor_time_and_memory() {
    let cluster = Cluster::start(1).await;
    eventually("the process has metrics", GENEROUS, async || {
        let text = cluster
            .api(0)
            .send(Method::GET, "/metrics", None)
            .await?
            .text();
        let is_positive = |name| {
            let value = text.lines().find_map(|line| line.strip_prefix(name));
            value.and_then(|value| value.parse().ok()) > Some(0.0)
        };
        let names = [
            "process_cpu_seconds_total ",
            "process_resident_memory_bytes ",
        ];
        holds(names.into_iter().all(is_positive), &text)
    })
    .await;
}

/// The procedures that the latest event of each code names on these nodes.
async fn procedures(cluster: &Cluster, nodes: usize, codes: &[EventCode]) -> Vec<Option<String>> {
    let mut named = BTreeSet::new();
    for (i, code) in (0..nodes).flat_map(|i| codes.iter().map(move |code| (i, *code))) {
        let latest = eventually("the event", GENEROUS, async || {
            let latest = cluster.api(i).events(&[code]).await?.pop();
            latest.ok_or_else(|| anyhow::anyhow!("no {code:?} on {}", id(i)))
        });
        named.insert(latest.await.procedure);
    }
    named.into_iter().collect()
}

#[tokio::test]
async fn the_events_of_a_procedure_name_it_on_all_nodes() {
    use EventCode::{MemberDead, NodeStarted, NodeStopping, RingChangeStarted, RingChanged};
    let mut cluster = Cluster::start(4).await;
    let all = endpoints(&cluster);
    assert_eq!(procedures(&cluster, 4, &[NodeStarted]).await, [None]);
    let mut seen = BTreeSet::new();
    for kind in ["--rolling", "--clean"] {
        succeeds(&all, &["wait"]).await;
        succeeds(&all, &["restart", kind, "--yes"]).await;
        let named = procedures(&cluster, 4, &[NodeStopping, NodeStarted]).await;
        assert!(matches!(named[..], [Some(_)]), "{kind}: {named:?}");
        assert!(seen.insert(named), "{kind} has its own ID");
    }

    succeeds(&all, &["wait"]).await;
    let epoch = cluster.statuses().await[0].cluster.ring_epoch;
    succeeds(&all, &["leave", "node-4", "--yes"]).await;
    cluster.agree_among(&[0, 1, 2]).await;
    let named = procedures(&cluster, 3, &[RingChangeStarted, RingChanged]).await;
    assert_eq!(named, [Some(format!("ring-{}", epoch + 1))]);

    cluster.nodes[2].kill9();
    assert_eq!(procedures(&cluster, 2, &[MemberDead]).await, [None]);
}
