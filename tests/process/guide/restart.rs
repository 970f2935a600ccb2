//! "Clean Restart Procedure" by hand: stop all nodes, then repeat the bootstrap sequence.

use serde_json::json;
use test_support::{
    cluster::Cluster,
    wait::{GENEROUS, eventually, same},
};

#[tokio::test]
async fn all_data_survives_a_stop_of_all_nodes() {
    let mut cluster = Cluster::start(3).await;
    cluster.seed_keys(30).await;
    let before = cluster.api(0).status().await.expect("response");
    let mut lengths = Vec::new();
    for i in 0..3 {
        lengths.push(cluster.nodes[i].log().len());
        let status = cluster.nodes[i].stop().await;
        assert!(status.success(), "{status}");
    }
    for (node, length) in cluster.nodes.iter().zip(&lengths) {
        let log = node.log()[*length..].to_lowercase();
        assert!(log.contains("stop"), "no message about the shutdown: {log}");
        assert!(!log.contains("panicked"), "{log}");
    }

    cluster.run(0, &[]).await;
    // alone it responds, and reports the missing quorum
    cluster.sees_alive(0, 1).await;
    cluster.sees_quorum(0, false).await;
    let refused = cluster.api(0).put("kept-0", &json!(0)).await;
    assert_eq!(refused.expect("response").error().code.http_status(), 503);
    eventually("the status names the others", GENEROUS, async || {
        let status = cluster.api(0).status().await?;
        let waiting_for = status.node.waiting_for.unwrap_or_default();
        let names = waiting_for.starts_with("node-2 and node-3");
        same(&format!("named in {waiting_for:?}"), &names, &true)
    })
    .await;
    let logged = eventually("the log names the others", GENEROUS, async || {
        let log = cluster.nodes[0].log()[lengths[0]..].to_owned();
        let names =
            log.contains("no quorum for 256 of 256 partitions, waiting for node-2 and node-3");
        same("named", &names, &true).map(|()| log)
    })
    .await;
    assert!(!logged.contains("is serving"), "{logged}");
    let seeds = cluster.seed(0);
    cluster.nodes[1].start(&seeds);
    cluster.agree().await;
    cluster.sees_quorum(0, true).await;
    cluster.nodes[2].start(&seeds);
    cluster.agree().await;

    let mut digests = Vec::new();
    for i in 0..3 {
        let members = cluster.api(i).members().await.expect("response");
        assert_eq!((members.alive_members, members.total_members), (3, 3));
        let status = cluster.api(i).status().await.expect("response");
        assert_eq!(status.cluster.cluster_id, before.cluster.cluster_id);
        assert!(status.cluster.ring_epoch >= before.cluster.ring_epoch);
        digests.push(members.membership_digest);
        cluster.reads_seeded_keys(i).await;
    }
    assert!(digests.windows(2).all(|w| w[0] == w[1]), "{digests:?}");
}

#[tokio::test]
async fn a_stopped_node_is_not_marked_dead() {
    let mut cluster = Cluster::start(3).await;
    assert!(cluster.nodes[2].stop().await.success());
    cluster.sees_alive(0, 2).await;
    let members = cluster.api(0).members().await.expect("response");
    let third = members
        .cluster_members
        .iter()
        .find(|(id, _)| id.as_str() == "node-3")
        .map(|(_, member)| member.status.as_str());
    assert_eq!(third, Some("stopped"), "neither dead nor left");
    let seeds = cluster.seed(1);
    cluster.nodes[2].start(&seeds);
    cluster.agree().await;
}
