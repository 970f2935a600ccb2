//! A node of another cluster at the address of a dead member: the clusters do not merge, both
//! report the conflict, and the rate of messages stays limited.

use std::collections::BTreeSet;

use ringmaster_shared::{
    api::membership::GossipStatusResponse, event::EventCode, id::NodeId, member::MemberStatus,
};
use serde_json::json;
use test_support::{
    client::Api,
    cluster::{Cluster, id},
    partition::{SHORT_INTERVALS, agree, cluster_and_ring, receives, sees, timed},
    wait::{GENEROUS, eventually, holds},
};

/// The rate of rejected messages is measured over this many messages of a live member, of which at
/// least one comes in each probe interval.
const MESSAGES: u64 = 40;

async fn rejected(api: &Api) -> u64 {
    let status: GossipStatusResponse = api.get("/gossip/status").await.expect("response");
    status.gossip_status.rejected["other_cluster"]
}

async fn listed(api: &Api) -> BTreeSet<NodeId> {
    let members = api.members().await.expect("response");
    members.cluster_members.into_keys().collect()
}

/// Waits until the node reports messages of the other cluster.
async fn reports(api: &Api, theirs: &str) {
    eventually("an event about the other cluster", GENEROUS, async || {
        let all = api.events(&[EventCode::ForeignMessages]).await?;
        let messages: Vec<&str> = all.iter().map(|e| e.message.as_str()).collect();
        let reported = messages
            .iter()
            .any(|m| m.contains(theirs) && m.contains("Correct the seeds or addresses"));
        holds(reported, format!("{messages:?}"))
    })
    .await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_foreign_node_at_the_address_of_a_dead_member_does_not_merge() {
    does_not_merge("node-9").await;
}

/// Without data, the foreign node would join this cluster.
#[tokio::test]
#[ignore = "needs root"]
async fn a_foreign_node_with_the_id_of_a_dead_member_does_not_merge() {
    does_not_merge("node-3").await;
}

async fn does_not_merge(name: &str) {
    let mut cluster = Cluster::in_namespaces(3, &SHORT_INTERVALS).await;
    let ours = cluster_and_ring(&cluster.api(0)).await;
    let members = listed(&cluster.api(0)).await;
    let elsewhere = cluster.network().add_host();
    let mut foreign = cluster.run_foreign_node(elsewhere, name).await;
    let put = foreign.api().put("own", &json!(1)).await;
    assert_eq!(put.expect("response").status, 200);
    assert!(foreign.stop().await.success());
    cluster.nodes[2].kill9();
    let mut foreign = cluster.run_foreign_node(2, name).await;
    let theirs = cluster_and_ring(&cluster.api(2)).await;
    assert_ne!(theirs.0, ours.0);
    reports(&cluster.api(2), &ours.0).await;
    for i in [0, 1] {
        timed("until node-3 is dead", sees(&cluster, i, &[0, 1])).await;
    }
    reports(&cluster.api(0), &theirs.0).await;

    // the nodes keep trying, at a limited rate
    let before = (
        rejected(&cluster.api(0)).await,
        rejected(&cluster.api(2)).await,
    );
    receives(&cluster, 0, 1, MESSAGES).await;
    let after = (
        rejected(&cluster.api(0)).await,
        rejected(&cluster.api(2)).await,
    );
    eprintln!("rejected in {MESSAGES} messages: {before:?} -> {after:?}");
    assert!(after.0 > 0 && after.1 > 0, "both must reject messages");
    let grown = (after.0 - before.0).max(after.1 - before.1);
    assert!(grown < 2 * MESSAGES, "{grown} in {MESSAGES} messages");
    for i in [0, 1, 2] {
        let events = cluster.api(i).events(&[EventCode::ForeignMessages]).await;
        let count = events.expect("response").len();
        assert!(count <= 4, "{} reported it {count} times", id(i));
    }

    for i in [0, 1] {
        assert_eq!(cluster_and_ring(&cluster.api(i)).await, ours);
        assert_eq!(listed(&cluster.api(i)).await, members);
        let view = cluster.api(i).members().await.expect("response");
        assert_eq!(view.cluster_members[&id(2)].status, MemberStatus::Dead);
    }
    let alone = NodeId::new(name).expect("a valid name");
    assert_eq!(listed(&cluster.api(2)).await, BTreeSet::from([alone]));
    assert_eq!(cluster_and_ring(&cluster.api(2)).await.0, theirs.0);

    // the dead member returns to its address
    foreign.kill9();
    cluster.run(2, &[]).await;
    timed("until all agree again", agree(&cluster)).await;
}
