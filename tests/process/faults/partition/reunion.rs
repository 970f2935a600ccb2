//! Nodes reconnect automatically: after long partitions, after a failure of all nodes, with new
//! addresses, and after a restart that the failure detector did not notice.

use anyhow::Context;
use ringmaster_shared::{event::EventCode, member::MemberStatus};
use test_support::{
    cluster::{Cluster, id},
    network::Traffic,
    partition::{Ledger, SHORT_INTERVALS, agree, cluster_and_ring, receives, reports, sees, timed},
    wait::{GENEROUS, eventually, same},
};

/// Number of messages that takes several times longer than all timeouts, including suspicions and
/// the reconnect interval.
const LONG: u64 = 80;

#[tokio::test]
#[ignore = "needs root"]
async fn two_halves_reconnect_after_a_long_partition() {
    let mut cluster = Cluster::in_namespaces(4, &SHORT_INTERVALS).await;
    let before = cluster_and_ring(&cluster.api(0)).await;
    let mut ledger = Ledger::default();
    ledger.write(&cluster, &[0, 1, 2, 3], "before").await;
    for (a, b) in [(0, 2), (0, 3), (1, 2), (1, 3)] {
        cluster.network().cut(a, b, Traffic::All);
    }
    for (half, of) in [([0, 1], 0), ([0, 1], 1), ([2, 3], 2), ([2, 3], 3)] {
        sees(&cluster, of, &half).await;
    }
    tokio::join!(
        receives(&cluster, 0, 1, LONG),
        receives(&cluster, 2, 3, LONG)
    );
    cluster.network().heal();
    timed("until all agree again", agree(&cluster)).await;
    ledger.readable(&cluster, &[0, 1, 2, 3]).await;
    for i in 0..4 {
        assert_eq!(cluster_and_ring(&cluster.api(i)).await, before, "{}", id(i));
    }
}

/// Waits until `by` considers `about` alive at its current address.
async fn finds(cluster: &Cluster, by: usize, about: usize) {
    let api = cluster.api(by);
    let what = format!("{} finds {}", id(by), id(about));
    let want = (MemberStatus::Alive, cluster.nodes[about].address());
    eventually(&what, GENEROUS, async || {
        let members = api.members().await?;
        let member = members.cluster_members.get(&id(about));
        let member = member.context("not listed")?;
        same(
            "status and address",
            &(member.status, member.address.clone()),
            &want,
        )
    })
    .await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn nodes_reconnect_after_a_total_failure_with_new_addresses_and_without_the_seed() {
    let mut cluster = Cluster::in_namespaces(4, &SHORT_INTERVALS).await;
    let before = cluster_and_ring(&cluster.api(0)).await;
    for node in &mut cluster.nodes {
        node.kill9();
    }
    // node-1 was the seed of all others; they remember old addresses, except that of node-2
    for moved in [2, 3] {
        cluster.move_node(moved);
    }
    for i in [2, 3, 1] {
        cluster.run(i, &[]).await;
    }
    let found = async {
        for (by, about) in [(1, 2), (1, 3), (2, 3), (3, 2), (2, 1), (3, 1)] {
            finds(&cluster, by, about).await;
        }
    };
    timed("until the running nodes found each other", found).await;
    for i in [1, 2, 3] {
        let here = cluster_and_ring(&cluster.api(i)).await;
        assert_eq!(here.0, before.0, "{}", id(i));
        let members = cluster.api(i).members().await.expect("response");
        assert!(members.cluster_members.len() <= 4, "{members:?}");
    }
    // the seed returns last
    cluster.run(0, &[]).await;
    timed("until all agree", agree(&cluster)).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn an_undetected_restart_is_reported() {
    let slow = [
        SHORT_INTERVALS.as_slice(),
        &[("RINGD_GOSSIP_SUSPICION_MULT", "60")],
    ]
    .concat();
    let mut cluster = Cluster::in_namespaces(3, &slow).await;
    let generation = async |by: usize| {
        let members = cluster.api(by).members().await.expect("response");
        members.cluster_members[&id(2)].generation
    };
    let first = generation(0).await;
    // otherwise its closed port would tell the others
    cluster.network().isolate(2, Traffic::All);
    cluster.nodes[2].kill9();
    cluster.run(2, &[]).await;
    cluster.network().heal();
    for by in [0, 1] {
        let reported = reports(&cluster, by, EventCode::MemberRestarted, Some(2), 1);
        timed("until the restart is reported", reported).await;
    }
    agree(&cluster).await;
    for by in [0, 1] {
        let members = cluster.api(by).members().await.expect("response");
        assert!(members.cluster_members[&id(2)].generation > first);
        let dead = cluster.api(by).events(&[EventCode::MemberDead]).await;
        assert_eq!(dead.expect("response").len(), 0, "at {}", id(by));
    }
}
