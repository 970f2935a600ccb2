//! Nodes connect, and serve small requests, although the network drops large packets.

use serde_json::json;
use test_support::{access::AccessFiles, cluster::Cluster, network::Traffic, wait::GENEROUS};

/// All nodes restart, so that no connection is older than the fault.
async fn small_requests_pass(mut cluster: Cluster) {
    let nodes = cluster.members();
    for node in &nodes {
        cluster.nodes[*node].stop().await;
        for other in 0..*node {
            cluster.network().cut(*node, other, Traffic::Large);
        }
    }
    for node in &nodes {
        cluster.run(*node, &cluster.seeds(&nodes)).await;
    }
    for node in &nodes {
        let key = format!("through-{node}");
        cluster.write(*node, &key, &json!(node), GENEROUS).await;
        cluster
            .reads((node + 1) % nodes.len(), &key, &json!(node))
            .await;
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn seven_nodes_connect_despite_a_wrong_mtu() {
    small_requests_pass(Cluster::in_namespaces(7, &[]).await).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn nodes_with_large_certificates_connect_despite_a_wrong_mtu() {
    let (mut cluster, files) = (Cluster::empty_in_namespaces(), AccessFiles::create(1));
    cluster.prepare(3);
    std::fs::remove_dir_all(files.path("certs")).expect("removed");
    let aliases: Vec<_> = (0..100).map(|n| format!("alias-{n}.example.net")).collect();
    for node in 0..3 {
        let address = cluster.network().address(node);
        let names = format!("node-{}={address},{}", node + 1, aliases.join(","));
        files.ringmaster(&["cert", "create", "--dir", "certs", &names]);
        cluster.nodes[node].enforce_access(&files, node + 1);
        cluster.run(node, &cluster.seeds(&[0, 1, 2])).await;
    }
    cluster.all_agree().await;
    small_requests_pass(cluster).await;
}
