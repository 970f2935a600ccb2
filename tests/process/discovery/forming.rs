//! Nodes with identical command lines form one cluster through a discovery service.

use serde_json::json;
use tempfile::TempDir;
use test_support::{
    cluster::Cluster,
    registry::{self, Registry},
    wait::{GENEROUS, eventually, holds},
};

/// Starts three nodes at once, and returns their flags too.
async fn start_three(registry: &Registry) -> (Cluster, Vec<String>) {
    let mut cluster = Cluster::empty();
    cluster.prepare(3);
    let flags = vec![format!("--discovery-service={}", registry.service("ring"))];
    for node in &mut cluster.nodes {
        node.start(&flags);
    }
    cluster.agree().await;
    (cluster, flags)
}

/// After the start, kills the registry and restarts a node.
async fn form_one_cluster(mut registry: Registry) {
    let (mut cluster, flags) = start_three(&registry).await;
    assert_eq!(cluster.founders(), 1);
    cluster.write(0, "k", &json!(1), GENEROUS).await;

    // a restarted node knows its members and needs no registry
    registry.kill();
    assert!(cluster.nodes[2].stop().await.success());
    cluster.nodes[2].start(&flags);
    cluster.agree().await;
    cluster.reads(2, "k", &json!(1)).await;
}

#[tokio::test]
#[ignore = "needs consul and etcd"]
async fn three_identical_command_lines_form_one_cluster() {
    form_one_cluster(registry::consul("")).await;
    form_one_cluster(registry::etcd(None)).await;
}

#[tokio::test]
#[ignore = "needs consul"]
async fn a_node_that_lost_its_data_directory_founds_no_second_cluster() {
    let mut registry = registry::consul("");
    let (mut cluster, flags) = start_three(&registry).await;
    cluster.write(0, "k", &json!(1), GENEROUS).await;
    // the registry loses its data, and a member restores the founding record
    registry.kill();
    registry.start_empty();
    let record = format!("http://{}/v1/kv/ringd/ring/founding", registry.address());
    eventually("the founding record is back", GENEROUS, async || {
        let answer = reqwest::get(&record).await?;
        let status = answer.status();
        holds(status.is_success(), status.to_string())
    })
    .await;
    for node in &mut cluster.nodes {
        assert!(node.stop().await.success());
    }
    // without its data, the node must wait for the others
    cluster.nodes[0].delete_data("");
    cluster.nodes[0].start(&flags);
    let api = cluster.api(0);
    eventually("it waits for a member", GENEROUS, async || {
        let status = api.status().await?;
        let waiting_for = status.node.waiting_for.unwrap_or_default();
        let says_how =
            waiting_for.contains("a member of cluster") && waiting_for.contains("consul kv delete");
        holds(says_how, waiting_for)
    })
    .await;
    for node in [1, 2] {
        cluster.nodes[node].start(&flags);
    }
    cluster.agree().await;
    cluster.reads(0, "k", &json!(1)).await;
}

/// Starts a name server with these records, which only the nodes ask.
fn ask_dns(cluster: &mut Cluster, records: &[&str]) -> (Registry, TempDir) {
    let port = cluster.nodes[0].port;
    let address = format!("127.53.{}.{}", port / 256, port % 256);
    let server = registry::dns_at(&address, 53, records);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let resolver = dir.path().join("resolv.conf");
    std::fs::write(&resolver, format!("nameserver {address}\n")).expect("written");
    let script = format!(
        "mount --bind {} /etc/resolv.conf && exec \"$@\"",
        resolver.display()
    );
    for node in &mut cluster.nodes {
        node.add_wrapper(
            ["unshare", "-m", "sh", "-c", &script, "sh"]
                .map(String::from)
                .into(),
        );
    }
    (server, dir)
}

/// DNS only lists the nodes; they decide among themselves which one founds the cluster.
#[tokio::test]
#[ignore = "needs root and dnsmasq"]
async fn nodes_listed_by_dns_form_one_cluster() {
    let mut cluster = Cluster::empty();
    cluster.prepare(3);
    let records = cluster.nodes.iter().map(|node| {
        let port = node.port;
        format!("--srv-host=_ringd._tcp.ring.test,node.test,{port}")
    });
    let records: Vec<String> = records
        .chain(["--address=/node.test/127.0.0.1".to_owned()])
        .collect();
    let records: Vec<&str> = records.iter().map(String::as_str).collect();
    let (_server, _resolver) = ask_dns(&mut cluster, &records);
    // a misspelled name resolves to no node, so the node must not found a cluster
    cluster.nodes[0].start(&["--discovery-service=dns://rnig.test".to_owned()]);
    let api = cluster.api(0);
    eventually("it waits for the name", GENEROUS, async || {
        let status = api.status().await?;
        let waiting_for = status.node.waiting_for.unwrap_or_default();
        let names_it = waiting_for == "dns://rnig.test:8081 to list a node";
        holds(names_it, waiting_for)
    })
    .await;
    assert!(cluster.nodes[0].stop().await.success());

    for node in &mut cluster.nodes {
        node.start(&["--discovery-service=dns://ring.test".to_owned()]);
    }
    cluster.agree().await;
    assert_eq!(cluster.founders(), 1);
}

/// Without DNS, no name resolves in the new process.
#[tokio::test]
#[ignore = "needs root and dnsmasq"]
async fn a_member_that_restarts_without_dns_reaches_the_others() {
    let mut cluster = Cluster::empty();
    cluster.prepare(3);
    let (mut server, _resolver) = ask_dns(&mut cluster, &["--address=/node.test/127.0.0.1"]);
    let names: Vec<String> = cluster
        .nodes
        .iter()
        .map(|node| format!("node.test:{}", node.port))
        .collect();
    let flags = |node: usize| {
        vec![
            format!("--advertise={}", names[node]),
            format!("--seed-nodes={}", names.join(",")),
        ]
    };
    for node in 0..3 {
        cluster.nodes[node].start(&flags(node));
    }
    cluster.agree().await;
    let identity = cluster.data_dir(2).join("identity.json");
    eventually("it has written the addresses", GENEROUS, async || {
        let text = std::fs::read_to_string(&identity)?;
        let written = text.matches("127.0.0.1:").count();
        holds(written >= 2, text)
    })
    .await;
    server.kill();
    assert!(cluster.nodes[2].stop().await.success());
    cluster.nodes[2].start(&flags(2));
    cluster.agree().await;
    cluster.write(2, "k", &json!(1), GENEROUS).await;
    cluster.reads(2, "k", &json!(1)).await;
}
