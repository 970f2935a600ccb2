//! "Node Recovery & Rejoining": a node fails, the others continue, and it returns through any of
//! them.

use serde_json::json;
use test_support::{cluster::Cluster, wait::GENEROUS};

#[tokio::test]
async fn the_bootstrap_node_returns_through_another_node() {
    let mut cluster = Cluster::start(3).await;
    cluster.write(0, "before", &json!(1), GENEROUS).await;
    cluster.nodes[0].kill9();
    for i in [1, 2] {
        cluster.sees_alive(i, 2).await;
        cluster.sees_quorum(i, true).await;
    }
    cluster.reads(1, "before", &json!(1)).await;
    cluster.write(1, "before", &json!(2), GENEROUS).await;
    for n in 0..30 {
        let key = format!("missed-{n}");
        cluster.write(2, &key, &json!(n), GENEROUS).await;
    }
    let seeds = cluster.seed(2);
    cluster.nodes[0].start(&seeds);
    cluster.agree().await;
    let members = cluster.api(1).members().await.expect("response");
    assert_eq!((members.alive_members, members.total_members), (3, 3));
    cluster.reads(0, "before", &json!(2)).await;
    let missed: Vec<String> = (0..30).map(|n| format!("missed-{n}")).collect();
    cluster.replicas_converge(0, &missed).await;
}

#[tokio::test]
async fn a_node_returns_without_any_seed() {
    let mut cluster = Cluster::start(3).await;
    cluster.nodes[1].kill9();
    cluster.sees_alive(0, 2).await;
    cluster.nodes[1].start(&[]);
    cluster.agree().await;
}

#[tokio::test]
async fn a_fourth_node_joins_through_any_member() {
    let mut cluster = Cluster::start(3).await;
    cluster.seed_keys(40).await;
    let seeds = cluster.seed(1);
    let fourth = cluster.add(&seeds).await;
    cluster.agree().await;
    for i in 0..4 {
        let members = cluster.api(i).members().await.expect("response");
        assert_eq!((members.alive_members, members.total_members), (4, 4));
        let ring = cluster.api(i).ring().await.expect("response");
        assert_eq!(ring.ring.physical_nodes, 4);
        // 256 partitions, three replicas each, over four nodes
        let shares: Vec<_> = ring.nodes.iter().map(|n| n.replicas).collect();
        assert!(
            shares.iter().all(|share| share.abs_diff(192) <= 1),
            "{shares:?}"
        );
    }
    cluster.reads_seeded_keys(fourth).await;
}

#[tokio::test]
async fn a_node_without_its_data_re_replicates() {
    let mut cluster = Cluster::start(3).await;
    cluster.seed_keys(40).await;
    cluster.nodes[2].kill9();
    std::fs::remove_dir_all(cluster.nodes[2].data_dir()).expect("removed");
    let seeds = cluster.seed(0);
    cluster.nodes[2].start(&seeds);
    cluster.agree().await;
    for (key, _) in cluster.seeded_keys() {
        cluster.replicas_converge(0, &[key]).await;
    }
}
