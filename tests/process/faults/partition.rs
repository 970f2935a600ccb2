//! Network partitions: each node runs in a network namespace, and links drop packets. A minority
//! never serves requests, acknowledged writes survive, and the nodes reconnect automatically.
//!
//! Skipped if network namespaces are not available.

mod newcomers;
mod recycled;
mod reunion;
mod without_udp;
mod wrong_mtu;

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use rand::{Rng, SeedableRng, rngs::StdRng};
use reqwest::Method;
use ringmaster_shared::{
    api::membership::{GossipStatusResponse, ObservationsResponse},
    event::EventCode,
};
use test_support::{
    campaign::{Clients, enough_operations, run_during, run_until},
    cluster::{Cluster, FAST_DETECTION, FAST_PROBES, id},
    history::Recorder,
    network::Traffic,
    partition::{
        Ledger, agree, cluster_and_ring, outlast_suspicions, rejects_requests, reported, sees,
        timed, views,
    },
    wait::{GENEROUS, eventually, holds},
};
use tokio::time::sleep;

/// Minimum number of cuts in the random campaign.
const CUTS: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Senders get an error at once (blackhole routes).
    Rejected,
    /// Packets are dropped.
    Dropped,
}

async fn isolate_one_node(kind: Kind) {
    let mut cluster = Cluster::in_namespaces(3, &FAST_PROBES).await;
    let mut ledger = Ledger::default();
    ledger.write(&cluster, &[0, 1, 2], "before").await;
    let before = cluster_and_ring(&cluster.api(2)).await;
    match kind {
        Kind::Rejected => cluster.network().reject(2),
        Kind::Dropped => cluster.network().isolate(2, Traffic::All),
    }
    ledger.write(&cluster, &[0, 1], "undetected").await;
    timed(
        "until the isolated node rejects requests",
        rejects_requests(&cluster, 2, &[0, 1]),
    )
    .await;
    for (i, status) in [(0, 200), (1, 200), (2, 503)] {
        let ready = cluster.api(i).send(Method::GET, "/readyz", None).await;
        assert_eq!(ready.expect("response").status, status, "{}", id(i));
    }
    for i in [0, 1] {
        timed(
            "until the majority marks it dead",
            sees(&cluster, i, &[0, 1]),
        )
        .await;
        let status = cluster.api(i).status().await.expect("response");
        assert!(status.replication.quorum_available, "{status:?}");
    }
    ledger.write(&cluster, &[0, 1], "detected").await;
    ledger.readable(&cluster, &[0, 1]).await;
    for i in 0..3 {
        assert_eq!(cluster_and_ring(&cluster.api(i)).await, before, "{}", id(i));
    }
    cluster.network().heal();
    timed("until all agree again", agree(&cluster)).await;
    ledger.readable(&cluster, &[2, 0, 1]).await;
    for i in 0..3 {
        assert_eq!(cluster_and_ring(&cluster.api(i)).await, before, "{}", id(i));
    }
    let lone = cluster.api(0).value("lone").await.expect("readable");
    assert_eq!(lone, None, "the rejected write had an effect");
}

#[tokio::test]
#[ignore = "needs root"]
async fn an_isolated_node_rejects_requests_when_senders_get_errors() {
    isolate_one_node(Kind::Rejected).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn an_isolated_node_rejects_requests_when_packets_are_dropped() {
    isolate_one_node(Kind::Dropped).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn nodes_that_marked_each_other_dead_reconnect() {
    let mut cluster = Cluster::in_namespaces(3, &FAST_DETECTION).await;
    let before = cluster_and_ring(&cluster.api(0)).await;
    let mut ledger = Ledger::default();
    // isolates one node, another one, and then all
    for (round, isolated) in [&[2][..], &[0], &[0, 1, 2]].into_iter().enumerate() {
        let phase = format!("round{round}");
        ledger.write(&cluster, &[0, 1, 2], &phase).await;
        for host in isolated {
            cluster.network().isolate(*host, Traffic::All);
        }
        for i in 0..3 {
            let alone = isolated.contains(&i);
            let others = (0..3).filter(|o| !alone && !isolated.contains(o) || *o == i);
            let others: Vec<usize> = others.collect();
            timed("until marked dead", sees(&cluster, i, &others)).await;
        }
        eprintln!("{phase}: {}", views(&cluster).await);
        cluster.network().heal();
        timed("until all agree again", agree(&cluster)).await;
        ledger.readable(&cluster, &[0, 1, 2]).await;
        for i in 0..3 {
            assert_eq!(cluster_and_ring(&cluster.api(i)).await, before, "{}", id(i));
        }
    }
}

const CLIENTS: Clients = Clients {
    keys: 6,
    writers: 3,
    readers: 4,
    seed: 7,
    pause_ms: 20,
};

#[tokio::test]
#[ignore = "needs root"]
async fn one_way_links_do_not_split_the_cluster() {
    let mut cluster = Cluster::in_namespaces(3, &FAST_PROBES).await;
    let before = cluster_and_ring(&cluster.api(0)).await;
    for (what, lost) in [
        ("node-3 receives nothing", [(0, 2), (1, 2)]),
        ("node-3 sends nothing", [(2, 0), (2, 1)]),
    ] {
        let nodes = cluster.named_apis();
        let disturbance = async {
            for (from, to) in lost {
                cluster.network().drop_packets(from, to, Traffic::All);
            }
            outlast_suspicions(&cluster, what).await;
            for i in [0, 1] {
                let status = cluster.api(i).status().await.expect("response");
                assert!(status.replication.quorum_available, "{what}: {status:?}");
            }
            // the others refute suspicions by node-3 in time
            let dead = reported(&cluster, &[EventCode::MemberDead]).await;
            let wrong = dead
                .iter()
                .find(|e| e.reporter != id(2) && e.subject != Some(id(2)));
            assert_eq!(wrong, None, "{what}");
        };
        let (history, ()) = run_during(disturbance, nodes, &what.replace(' ', "-"), CLIENTS).await;
        cluster.network().heal();
        timed("until all agree again", agree(&cluster)).await;
        history.assert_linearizable(200, 100);
        for i in 0..3 {
            assert_eq!(
                cluster_and_ring(&cluster.api(i)).await,
                before,
                "{what}: {}",
                id(i)
            );
        }
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_third_node_bridges_a_lost_link() {
    let mut cluster = Cluster::in_namespaces(3, &FAST_PROBES).await;
    let nodes = cluster.named_apis();
    let disturbance = async {
        cluster.network().cut(0, 2, Traffic::All);
        outlast_suspicions(&cluster, "node-1 and node-3 apart").await;
    };
    let (history, ()) = run_during(disturbance, nodes, "bridged", CLIENTS).await;
    let dead = reported(&cluster, &[EventCode::MemberDead]).await;
    assert!(dead.is_empty(), "node-2 reaches both: {dead:?}");
    let mut ledger = Ledger::default();
    ledger.write(&cluster, &[0, 1, 2], "bridged").await;
    ledger.readable(&cluster, &[0, 1, 2]).await;
    cluster.network().heal();
    timed("until all agree again", agree(&cluster)).await;
    history.assert_linearizable(200, 100);
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_node_without_udp_stays_a_member_and_is_reported() {
    let mut cluster = Cluster::in_namespaces(3, &FAST_PROBES).await;
    let mut ledger = Ledger::default();
    cluster.network().isolate(2, Traffic::Udp);
    let warned = async {
        eventually("a warning that UDP is blocked", GENEROUS, async || {
            let found = reported(&cluster, &[EventCode::UdpBlocked]).await;
            let about = found.iter().any(|e| e.subject == Some(id(2)));
            holds(about, format!("{found:?}"))
        })
        .await;
    };
    timed("until the warning", warned).await;
    outlast_suspicions(&cluster, "no UDP").await;
    ledger.write(&cluster, &[0, 1, 2], "tcp-only").await;
    ledger.readable(&cluster, &[0, 1, 2]).await;
    for warning in reported(&cluster, &[EventCode::UdpBlocked]).await {
        eprintln!("{}: {}", warning.reporter, warning.message);
    }
    let dead = reported(&cluster, &[EventCode::MemberDead]).await;
    assert!(dead.is_empty(), "it responds over TCP: {dead:?}");
    for i in 0..3 {
        sees(&cluster, i, &[0, 1, 2]).await;
    }
    eventually("all nodes report the blocked UDP", GENEROUS, async || {
        blocked(&cluster, 0, true).await
    })
    .await;
    cluster.network().heal();
    agree(&cluster).await;
    eventually("no node reports blocked UDP", GENEROUS, async || {
        blocked(&cluster, 0, false).await
    })
    .await;
    eventually("an event that UDP works", GENEROUS, async || {
        let events = reported(&cluster, &[EventCode::UdpOpen]).await;
        holds(!events.is_empty(), "no event")
    })
    .await;
}

/// Checks whether observations, members and gossip status of node `index` report blocked UDP of
/// node-3.
async fn blocked(cluster: &Cluster, index: usize, want: bool) -> anyhow::Result<()> {
    let api = cluster.api(index);

    let seen: ObservationsResponse = api.get("/api/v1/observations").await?;
    let members = api.members().await?;
    let status: GossipStatusResponse = api.get("/gossip/status").await?;
    let status = status.gossip_status;
    let observers = seen.observers.iter().filter(|o| o.node_id != id(2));
    let views: Vec<bool> = observers
        .map(|o| o.views.get(&id(2)).is_some_and(|v| v.udp_blocked))
        .collect();
    let listed = members.cluster_members[&id(2)].udp_blocked;
    let in_status = status.udp_blocked.contains(&id(2));
    let all = views.iter().all(|b| *b == want) && listed == want && in_status == want;
    holds(
        all,
        format!("{views:?}, listed {listed}, in status {in_status}"),
    )
}

#[tokio::test]
#[ignore = "needs root"]
async fn linearizable_while_links_are_cut() {
    let mut cluster = Cluster::in_namespaces(3, &FAST_DETECTION).await;
    let nodes = cluster.named_apis();
    let mut random = StdRng::seed_from_u64(3);
    let disturbance = async |recorder: &Recorder| {
        let began = Instant::now();
        let (mut cuts, mut kinds) = (0, BTreeSet::new());
        while cuts < CUTS || kinds.len() < 3 || !enough_operations(recorder) {
            let counts = recorder.counts();
            assert!(
                began.elapsed() < 2 * GENEROUS,
                "the campaign does not end: {cuts} cuts of kinds {kinds:?}, {counts:?}"
            );
            sleep(Duration::from_millis(random.random_range(200..1500))).await;
            let victim = random.random_range(0..3);
            let kind = random.random_range(0..4).min(2);
            match kind {
                0 => cluster.network().reject(victim),
                1 => cluster
                    .network()
                    .drop_packets(victim, (victim + 1) % 3, Traffic::All),
                _ => cluster.network().isolate(victim, Traffic::All),
            }
            cuts += 1;
            kinds.insert(kind);
            // some nodes are marked dead
            sleep(Duration::from_millis(random.random_range(300..2500))).await;
            cluster.network().heal();
        }
        cuts
    };
    let (history, cuts) = run_until(disturbance, nodes, "cut", CLIENTS).await;
    eprintln!("{cuts} cuts");
    history.assert_linearizable(200, 100);
    timed("until all agree again", agree(&cluster)).await;
}
