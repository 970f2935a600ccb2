//! Most nodes are lost with their disks: what the survivors have moves into a new cluster, as the runbook
//! says.

use serde_json::json;
use test_support::{cluster::Cluster, wait::GENEROUS};

const KEYS: usize = 60;

#[tokio::test]
async fn survivors_of_a_lost_majority_bring_their_data_into_a_new_cluster() {
    let mut cluster = Cluster::start(3).await;
    for n in 0..KEYS {
        let key = format!("kept-{n}?consistency=all");
        cluster.write(n % 3, &key, &json!(n), GENEROUS).await;
    }
    for lost in [0, 1] {
        cluster.nodes[lost].kill9();
        cluster.nodes[lost].delete_data("");
    }
    // it cannot tell whether the others come back
    let refused = cluster.api(2).put("kept-0", &json!("new")).await;
    assert_eq!(refused.expect("response").status, 503);
    assert!(cluster.nodes[2].stop().await.success());

    let first = cluster.add(&[]).await;
    let seed = cluster.seed(first);
    let second = cluster.add(&seed).await;
    let third = cluster.add(&seed).await;
    cluster.agree_among(&[first, second, third]).await;
    let merge = [seed, vec!["--adopt".to_owned()]].concat();
    cluster.nodes[2].start(&merge);
    cluster.agree_among(&[2, first, second, third]).await;
    for at in [2, first] {
        for n in 0..KEYS {
            cluster.reads(at, &format!("kept-{n}"), &json!(n)).await;
        }
    }
    cluster.write(2, "kept-0", &json!("new"), GENEROUS).await;
}
