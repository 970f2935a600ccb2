//! Nodes that join, change their address, or miss ring changes during partitions.

use anyhow::Context;
use ringmaster_shared::{
    event::EventCode,
    member::{Lifecycle, MemberStatus},
};
use test_support::{
    cluster::{Cluster, FAST_PROBES, id},
    network::Traffic,
    partition::{
        Ledger, agree, cluster_and_ring, outlast_suspicions, rejects_requests, reported, sees,
        timed,
    },
    wait::{GENEROUS, eventually, same},
};

#[tokio::test]
#[ignore = "needs root"]
async fn a_joining_node_uses_the_reachable_seed() {
    let mut cluster = Cluster::in_namespaces(2, &FAST_PROBES).await;
    let before = cluster_and_ring(&cluster.api(0)).await;
    let joiner = cluster.prepare(1);
    cluster.network().cut(joiner, 0, Traffic::All);
    let seeds = cluster.seeds(&[0, 1]);
    cluster.run(joiner, &seeds).await;
    let api = cluster.api(joiner);
    let enters = async {
        eventually("it joins through the second seed", GENEROUS, async || {
            let status = api.status().await?;
            let waiting_for = status.node.waiting_for;
            same("cluster", &status.cluster.cluster_id, &before.0)
                .with_context(|| format!("it waits for {waiting_for:?}"))
        })
        .await;
    };
    timed("until it joined", enters).await;
    for i in [1, joiner] {
        timed("until seen", sees(&cluster, i, &[0, 1, 2])).await;
    }
    outlast_suspicions(&cluster, "its link to node-1 lost").await;
    let node = api.status().await.expect("response").node;
    eprintln!(
        "state during the cut: {}, {:?}",
        node.lifecycle.as_str(),
        node.waiting_for
    );
    let mut ledger = Ledger::default();
    ledger.write(&cluster, &[0, 1], "joining").await;
    ledger.readable(&cluster, &[0, 1]).await;
    cluster.network().heal();
    timed("until all agree", agree(&cluster)).await;
    let status = api.status().await.expect("response");
    assert_eq!(status.node.lifecycle, Lifecycle::Serving);
    assert_eq!(status.cluster.cluster_id, before.0);
    ledger.write(&cluster, &[0, 1, joiner], "joined").await;
    ledger.readable(&cluster, &[0, 1, joiner]).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn an_isolated_node_catches_up_with_ring_changes() {
    let mut cluster = Cluster::in_namespaces(3, &FAST_PROBES).await;
    let mut ledger = Ledger::default();
    ledger.write(&cluster, &[0, 1, 2], "before").await;
    let before = cluster_and_ring(&cluster.api(2)).await;
    cluster.network().isolate(2, Traffic::All);
    sees(&cluster, 0, &[0, 1]).await;
    let joiner = cluster.prepare(1);
    // node-3 must be isolated from the new host too
    cluster.network().cut(2, joiner, Traffic::All);
    let seeds = cluster.seeds(&[0]);
    cluster.run(joiner, &seeds).await;
    timed("until the new node serves", cluster.nodes[joiner].serves()).await;
    ledger.write(&cluster, &[0, 1, joiner], "without").await;
    let behind = cluster_and_ring(&cluster.api(2)).await;
    assert_eq!(behind, before, "an isolated node must not commit an epoch");
    rejects_requests(&cluster, 2, &[0, 1]).await;
    cluster.network().heal();
    timed("until all agree", agree(&cluster)).await;
    let after = cluster_and_ring(&cluster.api(2)).await;
    assert!(after.0 == before.0 && after.1 > before.1, "{after:?}");
    ledger.readable(&cluster, &[2, 0, 1, joiner]).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_node_with_a_new_address_is_found() {
    let mut cluster = Cluster::in_namespaces(3, &FAST_PROBES).await;
    let mut ledger = Ledger::default();
    ledger.write(&cluster, &[0, 1, 2], "before").await;
    let (old, before) = (
        cluster.nodes[2].address(),
        cluster_and_ring(&cluster.api(0)).await,
    );
    cluster.nodes[2].kill9();
    cluster.move_node(2);
    let new = cluster.nodes[2].address();
    // without seeds: it remembers the others
    cluster.run(2, &[]).await;
    for i in 0..3 {
        let api = cluster.api(i);
        let found = async {
            eventually(
                "the new address in the ring and the members",
                GENEROUS,
                async || {
                    let members = api.members().await?;
                    let member = members.cluster_members.get(&id(2));
                    let seen = member.map(|m| (m.address.clone(), m.status));
                    let want = Some((new.clone(), MemberStatus::Alive));
                    same("the member", &seen, &want)?;
                    let ring = api.ring().await?;
                    let node = ring.nodes.iter().find(|n| n.id == id(2));
                    same("the ring", &node.map(|n| n.address.as_str()), &Some(&new))
                },
            )
            .await;
        };
        timed(&format!("until {} knows of {old} -> {new}", id(i)), found).await;
    }
    agree(&cluster).await;
    let moved = reported(&cluster, &[EventCode::MemberAddressChanged]).await;
    assert!(!moved.is_empty(), "no event about the new address");
    let after = cluster_and_ring(&cluster.api(0)).await;
    assert_eq!(after.0, before.0);
    assert_eq!(
        after.1,
        before.1 + 1,
        "one new epoch, without data movement"
    );
    ledger.readable(&cluster, &[2, 0, 1]).await;
    // another node finds the others after a restart too
    cluster.nodes[0].kill9();
    cluster.run(0, &[]).await;
    agree(&cluster).await;
}
