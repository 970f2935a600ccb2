//! Membership views and gossip status, in the API and on the dashboard, with a killed node, a
//! paused node, and an unreachable seed.

use anyhow::{Context, bail};
use ringmaster_shared::{
    api::{
        membership::{GossipStatusResponse, ObservationsResponse, RumorsResponse},
        observations::disagreements,
    },
    member::MemberStatus,
};
use test_support::{
    client::Api,
    cluster::{Cluster, FAST_DETECTION, id},
    command::endpoints,
    dashboard::{is_well, open, quits},
    port::free_port,
    wait::{GENEROUS, eventually, holds},
};

async fn observations(api: &Api) -> anyhow::Result<ObservationsResponse> {
    api.get("/api/v1/observations").await
}

async fn gossip_status(api: &Api) -> anyhow::Result<GossipStatusResponse> {
    api.get("/gossip/status").await
}

#[tokio::test]
async fn views_and_gossip_status_of_a_healthy_cluster() {
    let mut cluster = Cluster::start(3).await;
    cluster.agree().await;
    let api = cluster.api(0);
    let seen = eventually("three views that agree", GENEROUS, async || {
        let seen = observations(&api).await?;
        let answered = seen.observers.iter().filter(|o| o.answered).count();
        let full = seen.observers.iter().all(|o| o.sees.len() == 3);
        (answered == 3 && full && seen.disagreements.is_empty())
            .then_some(seen.clone())
            .with_context(|| format!("{seen:?}"))
    })
    .await;
    for observer in &seen.observers {
        for (about, sight) in &observer.views {
            assert_eq!(sight.status, MemberStatus::Alive, "{about}");
            assert!(sight.since.is_some() && sight.reason.is_none() && !sight.udp_blocked);
        }
    }
    // no member is in trouble
    let trouble: ObservationsResponse = api
        .get("/api/v1/observations?only=trouble")
        .await
        .expect("response");
    assert_eq!(trouble.well, 3);
    assert!(trouble.observers.iter().all(|o| o.sees.is_empty()));
    let status = eventually("answered probes", GENEROUS, async || {
        let status = gossip_status(&api).await?.gossip_status;
        (status.probes.direct > 2)
            .then_some(status.clone())
            .with_context(|| format!("{status:?}"))
    })
    .await;
    assert!(status.probes.round_trip_p50_ms.is_some_and(|ms| ms > 0.0));
    assert!(status.traffic.udp_sent_packets > 0 && status.traffic.udp_received_bytes > 0);
    assert!(status.suspicions.is_empty() && status.udp_blocked.is_empty());
    let sum: u64 = status.rejected.values().sum();
    assert_eq!(status.rejected_messages, sum);
    let rumors: RumorsResponse = api.get("/gossip/rumors").await.expect("response");
    assert!(rumors.rumors.iter().all(|r| r.transmissions <= r.limit));
    let own = api.status().await.expect("response").gossip;
    assert!(own.is_some_and(|g| g.udp_blocked.is_empty() && g.seeds_unreachable.is_empty()));
}

#[tokio::test]
async fn a_killed_node_is_marked_dead_with_a_reason() {
    let mut cluster = Cluster::start_with(3, &FAST_DETECTION).await;
    cluster.agree().await;
    let mut console = open(&endpoints(&cluster));
    console.wait_for("a connection", GENEROUS, |s| is_well(s, 3));
    cluster.nodes[2].kill9();
    let api = cluster.api(0);
    eventually(
        "both others mark node-3 dead, with accusers",
        GENEROUS,
        async || {
            let seen = observations(&api).await?;
            let dead = |i: usize| {
                let sight = seen.observers[i].views.get(&id(2));
                sight.is_some_and(|s| s.status == MemberStatus::Dead && !s.by.is_empty())
            };
            holds(
                seen.observers.len() == 3 && dead(0) && dead(1),
                format!("{seen:?}"),
            )
        },
    )
    .await;
    let seen = observations(&api).await.expect("response");
    let silent = &seen.observers[2];
    assert!(!silent.answered && silent.error.is_some() && silent.sees.is_empty());
    assert_eq!(seen.disagreements, disagreements(&seen.observers));
    let members = api.members().await.expect("response");
    let reason = members.cluster_members[&id(2)].reason.clone();
    let reason = reason.expect("a reason");
    assert!(reason.starts_with("no answer to node-"), "{reason}");
    let counts = gossip_status(&api)
        .await
        .expect("response")
        .gossip_status
        .counts;
    assert!(counts.deaths >= 1, "{counts:?}");

    console.press("2");
    console.wait_for("the members", GENEROUS, |s| s.contains("2 of 3 serve · as"));
    console.press("w");
    console.wait_for("the matrix", GENEROUS, |s| {
        s.contains("Membership views") && s.contains("✖ dead") && !s.contains("sees them")
    });
    console.wait_for("the node without response", GENEROUS, |s| {
        s.contains("node-3  connection refused")
    });
    console.press_until("\x1b", "the table again", GENEROUS, |s| {
        s.contains("sees them")
    });
    console.press(":node node-3\r");
    console.wait_for("the reason", GENEROUS, |s| s.contains("no answer to node-"));
    quits(&mut console);
}

#[tokio::test]
async fn suspicions_and_unreachable_seeds_are_listed() {
    let mut cluster = Cluster::start(2).await;
    let unreachable = format!("localhost:{}", free_port());
    let mut flags = cluster.seed(0);
    flags.push(format!("--seed-node={unreachable}"));
    let third = cluster.add(&flags).await;
    cluster.agree().await;
    let api = cluster.api(third);
    eventually(
        "one reachable and one unreachable seed",
        GENEROUS,
        async || {
            let seeds = gossip_status(&api).await?.gossip_status.seeds;
            let [first, second] = seeds.as_slice() else {
                bail!("{seeds:?}");
            };
            let good = first.reachable && first.answered_by == Some(id(0));
            let bad =
                !second.reachable && second.address == unreachable && second.last_error.is_some();
            holds(good && bad, format!("{seeds:?}"))
        },
    )
    .await;
    cluster.nodes[1].pause();
    let suspicion = eventually("a running suspicion", GENEROUS, async || {
        let status = gossip_status(&api).await?.gossip_status;
        let about = status.suspicions.iter().find(|s| s.about == id(1));
        let named = about.filter(|s| !s.accusers.is_empty());
        named
            .cloned()
            .with_context(|| format!("{:?}", status.suspicions))
    })
    .await;
    assert!(suspicion.ends_in_ms > 0 && suspicion.confirmations <= suspicion.wanted);
    cluster.nodes[1].resume();
    cluster.agree().await;
    eventually("a refuted suspicion, or a death", GENEROUS, async || {
        let counts = gossip_status(&api).await?.gossip_status.counts;
        holds(
            counts.suspicions_refuted + counts.deaths > 0,
            format!("{counts:?}"),
        )
    })
    .await;
}
