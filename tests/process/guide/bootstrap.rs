//! "Cluster Bootstrap Process": the first node starts alone, the others join in any order.

use ringmaster_shared::quorum::ClusterHealth;
use serde_json::json;
use test_support::{
    cluster::Cluster,
    node::Node,
    port::free_port,
    wait::{GENEROUS, eventually, same},
};

#[tokio::test]
async fn three_nodes_in_sequence() {
    let mut cluster = Cluster::empty();
    for count in 1..=3 {
        let seeds = cluster.first_seed();
        cluster.add(&seeds).await;
        cluster.agree().await;
        for i in 0..count {
            let members = cluster.api(i).members().await.expect("response");
            assert_eq!(
                (members.alive_members, members.total_members),
                (count, count)
            );
            assert_eq!(members.current_node.as_str(), format!("node-{}", i + 1));
            let ring = cluster.api(i).ring().await.expect("response");
            assert_eq!(ring.ring.physical_nodes, count, "the ring rebalances");
            let status = cluster.api(i).status().await.expect("response");
            assert!(status.replication.quorum_available);
            assert_eq!(status.replication.quorum_size, count.min(3) / 2 + 1);
            assert_eq!(status.cluster.health, ClusterHealth::Healthy);
        }
    }
    // all agree on the address and generation of every member
    let mut digests = Vec::new();
    for i in 0..3 {
        let members = cluster.api(i).members().await.expect("response");
        let addresses: Vec<_> = members
            .cluster_members
            .values()
            .map(|m| &m.address)
            .collect();
        let own: Vec<_> = cluster.nodes.iter().map(Node::address).collect();
        assert_eq!(addresses, own.iter().collect::<Vec<_>>());
        digests.push(members.membership_digest);
    }
    assert!(digests.windows(2).all(|w| w[0] == w[1]), "{digests:?}");
}

#[tokio::test]
async fn data_is_replicated_to_later_members() {
    let mut cluster = Cluster::start(1).await;
    cluster.seed_keys(50).await;
    for _ in 0..2 {
        let seeds = cluster.seed(0);
        cluster.add(&seeds).await;
        cluster.agree().await;
    }
    cluster.reads_seeded_keys(2).await;
    // nodes 2 and 3 have all data
    cluster.nodes[0].kill9();
    cluster.reads_seeded_keys(1).await;
}

#[tokio::test]
async fn a_node_waits_for_its_seed_and_reports_it() {
    let mut cluster = Cluster::empty();
    let seed_port = free_port();
    let waiting = cluster
        .add(&[format!("--seed-node=localhost:{seed_port}")])
        .await;
    let api = cluster.api(waiting);
    // the node responds already, and reports what it waits for
    let status = api.waits_for(&seed_port.to_string()).await;
    assert_eq!(status.node.lifecycle.as_str(), "joining");
    assert_eq!(
        status.cluster.cluster_id, "",
        "it founds no cluster of its own"
    );
    let members = api.members().await.expect("response");
    assert_eq!(members.total_members, 1);
    let put = api.put("k", &json!(1)).await.expect("response");
    assert_eq!(put.error().code.http_status(), 503);

    // the seed comes up late
    let root = cluster.nodes[waiting].data_dir();
    let root = root.parent().and_then(|p| p.parent()).expect("a directory");
    let mut late = Node::new("late-seed", root);
    late.port = seed_port;
    late.start(&[]);
    cluster.nodes.push(late);
    assert!(cluster.nodes[1].responds().await);
    cluster.agree().await;
    let ids: Vec<_> = [cluster.api(0), cluster.api(1)].into();
    let mut clusters = Vec::new();
    for api in ids {
        clusters.push(api.members().await.expect("response").cluster_id);
    }
    assert_eq!(clusters[0], clusters[1]);
}

#[tokio::test]
async fn seed_lists_may_contain_dead_nodes_and_the_node_itself() {
    let mut cluster = Cluster::start(1).await;
    let (dead, alive) = (free_port(), cluster.nodes[0].port);
    let list = format!("--seed-nodes=localhost:{dead},localhost:{alive}");
    let second = cluster.add(&[list]).await;
    cluster.agree().await;
    // a list with its own address, as a separate argument
    let own = cluster.nodes[second].address();
    assert!(cluster.nodes[second].stop().await.success());
    let list = format!("{own},localhost:{dead},localhost:{alive}");
    cluster.nodes[second].start(&["--seed-nodes".into(), list]);
    cluster.agree().await;
}

#[tokio::test]
async fn all_at_once() {
    let mut cluster = Cluster::empty();
    cluster.add(&[]).await;
    let seeds = cluster.seed(0);
    for _ in 0..3 {
        cluster.add(&seeds).await;
    }
    cluster.agree().await;
    let api = cluster.api(3);
    eventually("the ring has four nodes", GENEROUS, async || {
        let ring = api.ring().await?;
        same("physical_nodes", &ring.ring.physical_nodes, &4)
    })
    .await;
}
