//! Nodes with blocked UDP, in one or both directions: they stay members while TCP works, all nodes
//! report the problem and its end, and membership updates still spread.

use anyhow::Context;
use ringmaster_shared::{event::EventCode, member::MemberStatus};
use test_support::{
    cluster::{Cluster, id},
    network::Traffic,
    partition::{Ledger, agree, receives, reported, reports, sees, timed},
    wait::{GENEROUS, eventually, same},
};

/// The default probes, because a busy machine causes false suspicions with shorter ones. Regular push/pull
/// runs only once an hour, so that updates must use the paths for blocked UDP.
const DEFAULT_PROBES: [(&str, &str); 2] = [
    ("RINGD_GOSSIP_RECONNECT_INTERVAL", "1s"),
    ("RINGD_GOSSIP_PUSH_PULL_INTERVAL", "60m"),
];
/// Long enough for several probes of every member.
const MESSAGES: u64 = 20;

/// Checks that no member was suspected or marked dead. These tests run alone, because a busy machine makes nodes late.
async fn no_suspicions(cluster: &Cluster) {
    let events = reported(
        cluster,
        &[EventCode::MemberSuspected, EventCode::MemberDead],
    )
    .await;
    assert!(events.is_empty(), "{events:?}");
}

/// Waits until all nodes report the blocked UDP of node-3, including node-3.
async fn all_report_blocked_udp(cluster: &Cluster, times: usize) {
    let blocked = async {
        for by in [0, 1] {
            reports(cluster, by, EventCode::UdpBlocked, Some(2), times).await;
        }
        reports(cluster, 2, EventCode::UdpBlocked, None, times).await;
    };
    timed("until all report the blocked UDP", blocked).await;
}

async fn all_report_working_udp(cluster: &Cluster, times: usize) {
    let working = async {
        for by in [0, 1] {
            reports(cluster, by, EventCode::UdpOpen, Some(2), times).await;
        }
        reports(cluster, 2, EventCode::UdpOpen, None, times).await;
        // A node may also have taken single members for blocked, and asks those for no indirect probe.
        for (by, about) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
            lists_udp(cluster, by, about, false).await;
        }
    };
    timed("until all report working UDP", working).await;
}

/// Waits until `by` sees `about` with this status and a generation later than `after`, which it
/// returns.
async fn sees_generation(
    cluster: &Cluster,
    by: usize,
    about: usize,
    status: MemberStatus,
    after: u64,
) -> u64 {
    let api = cluster.api(by);
    let what = format!("{} sees {} {}", id(by), id(about), status.as_str());
    eventually(&what, GENEROUS, async || {
        let members = api.members().await?;
        let member = members.cluster_members.get(&id(about));
        let member = member.context("not listed")?;
        same("status", &member.status, &status)?;
        let later = member.generation > after;
        later
            .then_some(member.generation)
            .with_context(|| format!("{member:?}"))
    })
    .await
}

#[tokio::test]
#[ignore = "needs root"]
async fn updates_spread_in_both_directions_without_udp() {
    let mut cluster = Cluster::in_namespaces(3, &DEFAULT_PROBES).await;
    let mut ledger = Ledger::default();
    cluster.network().isolate(2, Traffic::Udp);
    all_report_blocked_udp(&cluster, 1).await;
    receives(&cluster, 0, 1, MESSAGES).await;
    no_suspicions(&cluster).await;
    ledger.write(&cluster, &[0, 1, 2], "tcp-only").await;
    ledger.readable(&cluster, &[0, 1, 2]).await;

    // node-3 learns of the failure and the restart of another node
    let first = sees_generation(&cluster, 2, 1, MemberStatus::Alive, 0).await;
    cluster.nodes[1].kill9();
    let dead = sees_generation(&cluster, 2, 1, MemberStatus::Dead, 0);
    timed("until node-3 marks node-2 dead", dead).await;
    cluster.run(1, &[]).await;
    let back = sees_generation(&cluster, 2, 1, MemberStatus::Alive, first);
    timed("until node-3 sees it back", back).await;

    // the others learn of a restart of node-3
    let first = sees_generation(&cluster, 0, 2, MemberStatus::Alive, 0).await;
    cluster.nodes[2].kill9();
    cluster.run(2, &[]).await;
    for by in [0, 1] {
        let seen = sees_generation(&cluster, by, 2, MemberStatus::Alive, first);
        timed("until the restart of node-3 is seen", seen).await;
    }
    // once by each of its processes
    reports(&cluster, 2, EventCode::UdpBlocked, None, 2).await;
    cluster.network().heal();
    reports(&cluster, 2, EventCode::UdpOpen, None, 1).await;
    timed("until all agree", agree(&cluster)).await;
    ledger.readable(&cluster, &[0, 1, 2]).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn udp_blocked_in_one_direction_is_reported_but_one_bad_link_is_tolerated() {
    let mut cluster = Cluster::in_namespaces(3, &DEFAULT_PROBES).await;
    let mut ledger = Ledger::default();
    let ways = [
        ("no-receive", [(0, 2), (1, 2)]),
        ("no-send", [(2, 0), (2, 1)]),
    ];
    for (round, (what, lost)) in (1..).zip(ways) {
        for (from, to) in lost {
            cluster.network().drop_packets(from, to, Traffic::Udp);
        }
        all_report_blocked_udp(&cluster, round).await;
        receives(&cluster, 0, 1, MESSAGES / 2).await;
        ledger.write(&cluster, &[0, 1, 2], what).await;
        cluster.network().heal();
        all_report_working_udp(&cluster, round).await;
    }
    // all packets from node-1 to node-3 are dropped, so TCP between them fails too
    cluster.network().drop_packets(0, 2, Traffic::All);
    tokio::join!(
        receives(&cluster, 1, 0, MESSAGES),
        receives(&cluster, 1, 2, MESSAGES)
    );
    for by in 0..3 {
        sees(&cluster, by, &[0, 1, 2]).await;
    }
    no_suspicions(&cluster).await;
    ledger.write(&cluster, &[0, 1, 2], "one-way").await;
    cluster.network().heal();
    agree(&cluster).await;
    ledger.readable(&cluster, &[0, 1, 2]).await;
}

/// Waits until the status of `by` lists the UDP of `about` as blocked, or not.
async fn lists_udp(cluster: &Cluster, by: usize, about: usize, listed: bool) {
    let api = cluster.api(by);
    eventually("the status shows the path", GENEROUS, async || {
        let status = api.status().await?;
        let blocked = status.gossip.unwrap_or_default().udp_blocked;
        same("listed", &blocked.contains(&id(about)), &listed)
    })
    .await;
}

/// Nothing fails, because the third node forwards the probes.
#[tokio::test]
#[ignore = "needs root"]
async fn udp_cut_between_two_nodes_is_in_their_status() {
    let mut cluster = Cluster::in_namespaces(3, &DEFAULT_PROBES).await;
    cluster.network().cut(0, 1, Traffic::Udp);
    lists_udp(&cluster, 0, 1, true).await;
    lists_udp(&cluster, 1, 0, true).await;
    lists_udp(&cluster, 2, 0, false).await;
    no_suspicions(&cluster).await;
    cluster.network().heal();
    lists_udp(&cluster, 0, 1, false).await;
}
