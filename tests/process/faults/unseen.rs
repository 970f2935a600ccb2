//! A write with a context must not supersede versions that its client has not read.

use reqwest::Method;
use ringmaster_shared::{
    api::data::{ReadResponse, WriteResponse},
    context,
    id::ClusterId,
    key::Key,
};
use serde_json::json;
use test_support::{client::Api, cluster::Cluster};

/// Writes with a context and returns the new one.
async fn put(api: &Api, key: &str, value: u64, token: Option<&str>) -> String {
    let mut body = json!({ "value": value });
    if let Some(token) = token {
        body["context"] = token.into();
    }
    let path = format!("/api/v1/data/{key}");
    let reply = api.send(Method::PUT, &path, Some(&body)).await;
    let answer: WriteResponse = reply.expect("response").json().expect("written");
    answer.context
}

async fn read(api: &Api, key: &str) -> (String, Vec<u64>) {
    let reply = api.read(key).await.expect("response");
    let read: ReadResponse = reply.json().expect("there");
    let siblings = read.siblings.unwrap_or_default();
    let values = siblings.iter().filter_map(|s| s.value.as_ref());
    let mut values: Vec<u64> = values.filter_map(|v| v.to_value().as_u64()).collect();
    if values.is_empty() {
        values.extend(read.value.to_value().as_u64());
    }
    values.sort_unstable();
    (read.context, values)
}

#[tokio::test]
async fn chained_writes_keep_unread_siblings() {
    let cluster = Cluster::start(3).await;
    // the other client writes through the same node, or through another
    for (key, other) in [("apart", 1), ("together", 0)] {
        let (ours, theirs) = (cluster.api(0), cluster.api(other));
        put(&ours, key, 1, None).await;
        let (token, _) = read(&ours, key).await;
        // a concurrent write, which the first client does not read
        put(&theirs, key, 2, None).await;
        let token = put(&ours, key, 3, Some(&token)).await;
        put(&ours, key, 4, Some(&token)).await;
        let (token, values) = read(&theirs, key).await;
        assert!(
            values.contains(&2),
            "{key}: 2 was superseded unread: {values:?}"
        );
        assert!(
            values.contains(&4) && !values.contains(&1),
            "{key}: {values:?}"
        );
        if other != 0 {
            assert_eq!(
                values,
                [2, 4],
                "{key}: each chained write supersedes the previous one"
            );
        }
        // a context that covers all siblings resolves them
        put(&ours, key, 5, Some(&token)).await;
        let (_, values) = read(&theirs, key).await;
        assert_eq!(values, [5], "{key}");
    }
}

/// Writes the key again with its context, and returns the number of actors that have written it.
async fn actors_after_a_write(api: &Api, key: &str) -> usize {
    let (token, _) = read(api, key).await;
    let token = put(api, key, 1, Some(&token)).await;
    let cluster = api.status().await.expect("a status").cluster.cluster_id;
    let (cluster, key) = (ClusterId::new(&cluster), Key::new(key));
    let version = context::decode(&cluster.expect("valid"), &key.expect("valid"), &token);
    version.expect("a context").0.len()
}

/// A process that was killed may have left a write on one replica, which a dot of its actor would cover.
#[tokio::test]
async fn a_node_takes_a_new_actor_only_after_a_crash_and_only_when_it_needs_one() {
    let mut cluster = Cluster::start(1).await;
    put(&cluster.api(0), "k", 1, None).await;
    let mut restart = async |kills: bool| {
        if kills {
            cluster.nodes[0].kill9();
        } else {
            cluster.nodes[0].stop().await;
        }
        cluster.nodes[0].start(&[]);
        cluster.agree().await;
        cluster.api(0)
    };
    let api = restart(false).await;
    assert_eq!(actors_after_a_write(&api, "k").await, 1);
    let api = restart(true).await;
    // neither a plain write nor a clean stop resolves what the killed process left
    put(&api, "k", 1, None).await;
    let api = restart(false).await;
    assert_eq!(actors_after_a_write(&api, "k").await, 2);
    assert_eq!(actors_after_a_write(&api, "k").await, 2);
    let api = restart(false).await;
    assert_eq!(actors_after_a_write(&api, "k").await, 2);
}

#[tokio::test]
async fn a_write_with_a_context_needs_no_quorum_at_consistency_one() {
    let mut cluster = Cluster::start(3).await;
    let api = cluster.api(0);
    let token = put(&api, "k", 1, None).await;
    let write = async |body| {
        let reply = api.send(Method::PUT, "/api/v1/data/k?consistency=one", Some(&body));
        reply.await.expect("a response").status
    };
    assert_eq!(write(json!({ "value": 2, "context": token })).await, 200);
    cluster.replicas_converge(0, &["k".to_owned()]).await;
    for node in [1, 2] {
        cluster.nodes[node].kill9();
    }
    cluster.sees_quorum(0, false).await;
    assert_eq!(write(json!({ "value": 3, "context": token })).await, 200);
    let read: ReadResponse = api
        .get("/api/v1/data/k?consistency=one")
        .await
        .expect("one replica");
    assert_eq!(
        read.siblings.map(|all| all.len()),
        Some(2),
        "it has not seen 2"
    );
    assert_eq!(write(json!({ "value": 4 })).await, 200);
}
