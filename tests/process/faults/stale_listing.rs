//! A stale listing works as soon as replicas fail, before gossip knows of that.

use serde_json::{Value, json};
use test_support::{cluster::Cluster, wait::GENEROUS};

#[tokio::test]
async fn the_last_replica_lists_its_keys_while_the_others_seem_alive() {
    let mut cluster = Cluster::start(3).await;
    cluster.write(0, "greeting", &json!(1), GENEROUS).await;
    for node in &mut cluster.nodes[1..] {
        node.pause();
    }
    let listing: Value = cluster
        .api(0)
        .get("/api/v1/data?stale=true")
        .await
        .expect("a listing");
    assert_eq!(
        (&listing["keys"], &listing["partial"]),
        (&json!(["greeting"]), &json!(true))
    );
}
