//! Common command lines form one cluster, and nodes that lost their data found no second one.

use std::collections::BTreeSet;

use anyhow::Context;
use ringmaster_shared::event::EventCode;
use serde_json::json;
use test_support::{
    cluster::Cluster,
    command::ringmaster,
    port::free_port,
    proxy::CuttableProxy,
    wait::{GENEROUS, eventually, same},
};

const KEYS: usize = 20;

async fn cluster_id(cluster: &Cluster, node: usize) -> String {
    let status = cluster.api(node).status().await.expect("response");
    status.cluster.cluster_id
}

#[tokio::test]
async fn the_same_seed_list_on_all_nodes_forms_one_cluster() {
    for count in [1, 2, 3, 5, 7] {
        let mut cluster = Cluster::empty();
        cluster.prepare(count);
        let all: Vec<usize> = (0..count).collect();
        let list = cluster.seeds(&all);
        for node in &mut cluster.nodes {
            node.start(&list);
        }
        cluster.agree().await;

        assert_eq!(cluster.founders(), 1, "{count} nodes");
    }
}

#[tokio::test]
async fn nodes_wait_for_missing_seeds_and_report_them() {
    let mut cluster = Cluster::empty();
    cluster.prepare(3);
    let list = cluster.seeds(&[0, 1, 2]);
    for started in 0..2 {
        cluster.nodes[started].start(&list);
        let missing = cluster.nodes[2].address();
        cluster.api(started).waits_for(&missing).await;
        assert_eq!(cluster_id(&cluster, started).await, "");
    }
    // a restart in between changes nothing
    cluster.nodes[0].kill9();
    cluster.nodes[0].start(&list);
    cluster.api(0).waits_for(&cluster.nodes[2].address()).await;
    cluster.nodes[2].start(&list);
    cluster.agree().await;
}

/// A load balancer may lead a new node to itself first, and to the cluster later.
#[tokio::test]
async fn a_node_behind_a_load_balancer_founds_no_second_cluster() {
    let mut cluster = Cluster::empty();
    cluster.add(&[]).await;
    cluster.prepare(1);
    let balancer = CuttableProxy::to(cluster.nodes[1].port).await;
    let seed = format!("--seed-node=127.0.0.1:{}", balancer.port);
    cluster.nodes[1].start(&[seed]);
    cluster.api(1).waits_for("[ONLY_ITSELF]").await;
    assert_eq!(cluster_id(&cluster, 1).await, "");
    balancer.lead_to(&[cluster.nodes[0].port]);
    cluster.agree().await;
}

/// Each connection to a load balancer can lead to another node, so what two of them learn need not overlap.
#[tokio::test]
async fn new_nodes_behind_a_load_balancer_wait_for_one_without_a_seed() {
    let mut cluster = Cluster::empty();
    cluster.prepare(5);
    let ports: Vec<u16> = cluster.nodes.iter().map(|node| node.port).collect();
    let balancer = CuttableProxy::to(ports[0]).await;
    balancer.lead_to(&ports[..4]);
    let seed = format!("--seed-node=127.0.0.1:{}", balancer.port);
    for node in &mut cluster.nodes[..4] {
        node.start(std::slice::from_ref(&seed));
    }
    cluster.api(0).waits_for("[NOT_NAMED]").await;
    cluster.nodes[4].start(&[]);
    balancer.lead_to(&ports);
    cluster.agree().await;

    assert_eq!(cluster.founders(), 1);
}

#[tokio::test]
async fn overlapping_seed_lists_form_one_cluster() {
    // no list contains all nodes
    let cases: [&[&[usize]]; 3] = [
        &[&[1], &[2], &[3], &[0]],
        &[&[2], &[2], &[0, 1]],
        &[&[1], &[0], &[0], &[2]],
    ];
    for lists in cases {
        let mut cluster = Cluster::empty();
        cluster.prepare(lists.len());
        for (node, list) in lists.iter().enumerate() {
            let list = cluster.seeds(list);
            cluster.nodes[node].start(&list);
        }
        cluster.agree().await;
    }
}

/// The procedure of the guide for nodes that founded separate clusters.
#[tokio::test]
async fn separately_founded_nodes_form_one_cluster_after_a_restart() {
    let mut cluster = Cluster::empty();
    for _ in 0..3 {
        cluster.add(&[]).await;
    }
    let mut ids = BTreeSet::new();
    for node in 0..3 {
        cluster.sees_quorum(node, true).await;
        ids.insert(cluster_id(&cluster, node).await);
    }
    assert_eq!(ids.len(), 3, "three clusters");
    cluster
        .write(0, "kept", &json!("by node-1"), GENEROUS)
        .await;
    let before = cluster_id(&cluster, 0).await;
    for node in &mut cluster.nodes {
        assert!(node.stop().await.success());
    }
    cluster.run(0, &[]).await;
    let seed = cluster.seed(0);
    for node in [1, 2] {
        cluster.nodes[node].start(&seed);
    }
    cluster.agree().await;
    assert_eq!(cluster_id(&cluster, 2).await, before);
    cluster.reads(2, "kept", &json!("by node-1")).await;
}

#[tokio::test]
async fn a_bootstrap_node_that_lost_its_data_directory_returns_to_its_cluster() {
    let mut cluster = Cluster::start(3).await;
    cluster.seed_keys(KEYS).await;
    let before = cluster_id(&cluster, 1).await;
    cluster.nodes[0].kill9();
    cluster.nodes[0].delete_data("");
    // its usual command, which names no seed
    cluster.nodes[0].start(&[]);
    let api = cluster.api(0);
    eventually("it is back in its cluster", GENEROUS, async || {
        let status = api.status().await?;
        same("cluster", &status.cluster.cluster_id, &before)
    })
    .await;
    cluster.agree().await;
    cluster.reads_seeded_keys(0).await;
}

/// Three nodes with data were stopped, and the first one has started without its data. Returns their cluster, too.
async fn with_a_seed_founded_anew() -> (Cluster, String) {
    let mut cluster = Cluster::start(3).await;
    cluster.seed_keys(KEYS).await;
    let before = cluster_id(&cluster, 1).await;
    for node in &mut cluster.nodes {
        assert!(node.stop().await.success());
    }
    cluster.nodes[0].delete_data("");
    cluster.nodes[0].start(&[]);
    (cluster, before)
}

/// All nodes were stopped, and the nodes with data have the node without data as their seed.
#[tokio::test]
async fn nodes_with_data_keep_their_cluster_when_their_seed_lost_its_data() {
    let (mut cluster, before) = with_a_seed_founded_anew().await;
    assert!(cluster.nodes[0].responds().await);
    let seed = cluster.seed(0);
    for node in [1, 2] {
        cluster.nodes[node].start(&seed);
    }
    cluster.agree().await;
    assert_eq!(cluster_id(&cluster, 0).await, before);
    cluster.reads_seeded_keys(0).await;
}

/// As above, but a client wrote to the seed before the others started.
#[tokio::test]
async fn members_serve_although_their_only_seed_founded_another_cluster() {
    let (mut cluster, before) = with_a_seed_founded_anew().await;
    cluster.write(0, "early", &json!(1), GENEROUS).await;
    let seed = cluster.seed(0);
    for node in [1, 2] {
        cluster.nodes[node].start(&seed);
    }
    for node in [1, 2] {
        cluster.nodes[node].logs(EventCode::SeedRefused).await;
        assert_eq!(cluster_id(&cluster, node).await, before);
    }
    cluster.write(1, "later", &json!(2), GENEROUS).await;

    let (from, into) = (cluster.nodes[0].address(), cluster.nodes[1].address());
    let endpoints = [from.clone(), into.clone()];
    let read = ringmaster(&endpoints, &["get", "kept-1"]).await;
    assert!(read.err.contains("belong to 2 clusters"), "{read:?}");
    let export = ringmaster(&endpoints, &["export"]).await;
    assert_eq!((export.code, &*export.out), (Some(1), ""), "{export:?}");
    let adopt = ["adopt", "--endpoints", &from, "--into", &into, "--yes"];
    let merged = ringmaster(&[], &adopt).await;
    assert_eq!(merged.code, Some(0), "{merged:?}");
    cluster.agree().await;
    cluster.reads_seeded_keys(0).await;
    cluster.reads(0, "early", &json!(1)).await;
    cluster.reads(0, "later", &json!(2)).await;
}

#[tokio::test]
async fn a_node_with_data_does_not_join_another_cluster_by_itself() {
    let mut cluster = Cluster::empty();
    for node in 0..2 {
        cluster.add(&[]).await;
        cluster.write(node, "mine", &json!(node), GENEROUS).await;
    }
    assert!(cluster.nodes[1].stop().await.success());
    let seed = cluster.seed(0);
    cluster.nodes[1].start(&seed);
    cluster.nodes[1].exits_with(1).await;
    let log = cluster.nodes[1].log();
    for part in ["--adopt", "1 key"] {
        assert!(log.contains(part), "the message must contain {part:?}");
    }
}

/// Two of five nodes lost their data, were started first, and founded a cluster. The others have them as first
/// seeds, and return to their own. The two are members of the ring that they merge into.
#[tokio::test]
async fn members_return_although_their_first_seeds_founded_another_cluster() {
    let mut cluster = Cluster::start(5).await;
    cluster.seed_keys(KEYS).await;
    cluster.agree().await;
    let before = cluster_id(&cluster, 4).await;
    for node in &mut cluster.nodes {
        assert!(node.stop().await.success());
    }
    for node in [0, 1] {
        cluster.nodes[node].delete_data("");
        let seed = cluster.seeds(&[0][..node]);
        cluster.nodes[node].start(if node == 0 { &[] } else { &seed });
        cluster.sees_quorum(node, true).await;
    }
    let list = cluster.seeds(&[0, 1, 2, 3, 4]);
    for node in 2..5 {
        cluster.nodes[node].start(&list);
    }
    for node in 2..5 {
        assert!(cluster.nodes[node].responds().await);
        assert_eq!(cluster_id(&cluster, node).await, before);
    }

    let addresses = |nodes: &[usize]| {
        let all = nodes.iter().map(|node| cluster.nodes[*node].address());
        all.collect::<Vec<_>>().join(",")
    };
    let (from, into) = (addresses(&[0, 1]), addresses(&[2, 3, 4]));
    let adopt = ["adopt", "--endpoints", &from, "--into", &into, "--yes"];
    let merged = ringmaster(&[], &adopt).await;
    assert_eq!(merged.code, Some(0), "{merged:?}");
    let accept = ["refill", "node-2", "--accept-loss", "--yes"];
    eventually("the loss is accepted", GENEROUS, async || {
        let ended = ringmaster(&[cluster.nodes[2].address()], &accept).await;
        same("exit code", &ended.code, &Some(0)).with_context(|| format!("{ended:?}"))
    })
    .await;
    cluster.agree().await;
    cluster.reads_seeded_keys(0).await;
}

#[tokio::test]
async fn an_unreachable_node_is_refused_and_does_not_block_others() {
    let mut cluster = Cluster::start(1).await;
    let unreachable = format!("localhost:{}", free_port());
    let mut flags = cluster.seed(0);
    flags.push(format!("--advertise={unreachable}"));
    let lost = cluster.add(&flags).await;
    cluster.api(lost).waits_for("[UNREACHABLE]").await;
    cluster.api(lost).waits_for(&unreachable).await;
    let seed = cluster.seed(0);
    let fine = cluster.add(&seed).await;
    let api = cluster.api(fine);
    eventually("the other node serves", GENEROUS, async || {
        let members = api.members().await?;
        same("total_members", &members.total_members, &2)?;
        let status = api.status().await?;
        same("lifecycle", &status.node.lifecycle.as_str(), &"serving")
    })
    .await;
}
