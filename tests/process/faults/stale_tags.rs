//! The tag of a read from a single replica.

use reqwest::Method;
use serde_json::{Value, json};
use test_support::{
    cluster::Cluster,
    wait::{GENEROUS, eventually, same},
};

#[tokio::test]
async fn the_404_of_a_replica_that_missed_a_renewal_replaces_no_lock() {
    let mut cluster = Cluster::start(3).await;
    let (api, path) = (cluster.api(0), "/api/v1/data/lock");
    let taken = api.put_expiring("lock?consistency=all", 6).await;
    assert_eq!(taken.expect("a response").status, 200);
    cluster.nodes[2].kill9();
    let renewed = api
        .send(
            Method::POST,
            "/api/v1/data/lock/renew",
            Some(&json!({"ttl": 600})),
        )
        .await;
    assert_eq!(renewed.expect("a response").status, 200);
    cluster.nodes[0].kill9();
    cluster.nodes[1].kill9();
    cluster.run(2, &[]).await;
    let tag = eventually("the old deadline passes", GENEROUS, async || {
        let read = cluster.api(2).read("lock?consistency=one").await?;
        same("status", &read.status, &404)?;
        Ok(read.json::<Value>()?["details"]["context"].take())
    })
    .await;
    cluster.run(0, &[]).await;
    cluster.run(1, &[]).await;
    cluster.agree().await;

    let steal = api
        .request(Method::PUT, path)
        .header("if-match", tag.as_str().expect("a tag"));
    let stolen = steal.json(&json!({"value": "thief"})).send().await;
    assert_eq!(stolen.expect("a response").status(), 412);
    let plain = json!({"value": "next", "context": tag});
    api.send(Method::PUT, path, Some(&plain))
        .await
        .expect("a response");
    let read: Value = api.get(path).await.expect("a value");
    assert_eq!(
        (&read["value"], &read["siblings"]),
        (&json!("next"), &Value::Null)
    );
}
