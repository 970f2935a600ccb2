//! What applications do. Each test writes through one node and reads through another.

use reqwest::Method;
use ringmaster_shared::{
    api::{data::ReadResponse, watch::WatchEvent},
    error::ErrorCode,
};
use serde_json::{Value, json};
use test_support::{
    access::AccessFiles,
    client::{Api, Reply, http},
    cluster::Cluster,
    wait::{GENEROUS, eventually, same},
};

async fn put_if(api: &Api, condition: (&str, &str), value: u64) -> Reply {
    let (headers, body) = ([condition], json!({ "value": value }));
    let sent = api.send_with(Method::PUT, "/api/v1/data/k", &headers, Some(&body));
    sent.await.expect("a response")
}

async fn succeeds(api: &Api, method: Method, path: &str, body: Option<&Value>) -> Value {
    let reply = api.send(method, path, body).await.expect("a response");
    assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    reply.json().expect("JSON")
}

async fn value(api: &Api, key: &str) -> Option<Value> {
    api.value(key).await.expect("a quorum")
}

#[tokio::test]
async fn each_node_reads_the_latest_write_and_delete() {
    let cluster = Cluster::start(3).await;
    let apis = cluster.apis();
    for (n, writer) in apis.iter().enumerate() {
        let body = json!({"value": {"n": n}});
        succeeds(writer, Method::PUT, "/api/v1/data/k", Some(&body)).await;
        for reader in &apis {
            assert_eq!(value(reader, "k").await, Some(json!({"n": n})));
        }
    }
    succeeds(&apis[0], Method::DELETE, "/api/v1/data/k", None).await;
    for reader in &apis {
        assert_eq!(value(reader, "k").await, None);
    }
}

#[tokio::test]
async fn of_three_conditional_writes_on_one_version_one_wins() {
    let cluster = Cluster::start(3).await;
    let apis = cluster.apis();
    let absent = ("if-none-match", "*");
    assert_eq!(put_if(&apis[0], absent, 9).await.status, 200);
    assert_eq!(put_if(&apis[1], absent, 8).await.status, 412);

    let read: ReadResponse = apis[2].get("/api/v1/data/k").await.expect("a quorum");
    let unchanged = ("if-match", read.context.as_str());
    let (a, b, c) = tokio::join!(
        put_if(&apis[0], unchanged, 0),
        put_if(&apis[1], unchanged, 1),
        put_if(&apis[2], unchanged, 2),
    );
    let mut statuses = [a.status, b.status, c.status];
    let winner = statuses.iter().position(|status| *status == 200);
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 412, 412]);
    assert_eq!(value(&apis[0], "k").await, winner.map(|n| json!(n)));
}

#[tokio::test]
async fn a_key_expires_and_a_renewal_extends_the_ttl_of_another() {
    let cluster = Cluster::start(3).await;
    let apis = cluster.apis();
    for (key, ttl) in [("brief", 1), ("lasting", 3600)] {
        let reply = apis[0].put_expiring(key, ttl).await.expect("a response");
        assert_eq!(reply.status, 200, "{}", reply.text());
    }
    succeeds(
        &apis[1],
        Method::POST,
        "/api/v1/data/lasting/renew?ttl=7200",
        None,
    )
    .await;
    eventually("the key expires", GENEROUS, async || {
        same("its value", &apis[2].value("brief").await?, &None)
    })
    .await;
    assert_eq!(value(&apis[0], "brief").await, None);
    let lasting = succeeds(&apis[2], Method::GET, "/api/v1/data/lasting", None).await;
    assert!(lasting["ttl"].as_f64() > Some(3600.0), "{lasting}");
}

#[tokio::test]
async fn a_watch_reports_the_writes_and_deletes_of_other_nodes() {
    let cluster = Cluster::start(3).await;
    let mut stream = cluster.api(0).synced_stream("prefix=config:").await;
    cluster.write(1, "config:a", &json!("on"), GENEROUS).await;
    stream.until_value(&json!("on")).await;
    succeeds(
        &cluster.api(2),
        Method::DELETE,
        "/api/v1/data/config:a",
        None,
    )
    .await;
    let is_delete = |event: &_| matches!(event, WatchEvent::Delete { key } if key == "config:a");
    stream.until(is_delete).await;
}

#[tokio::test]
async fn batches_are_written_read_listed_and_deleted() {
    let cluster = Cluster::start(3).await;
    let apis = cluster.apis();
    let keys: Vec<String> = (0..40).map(|n| format!("k{n:02}")).collect();
    let entries: Vec<Value> = keys.iter().map(|k| json!({"key": k, "value": k})).collect();
    let body = json!({ "entries": entries });
    let written = succeeds(&apis[0], Method::POST, "/api/v1/batch/put", Some(&body)).await;
    assert_eq!(written["succeeded"], 40, "{written}");
    let expected: Vec<_> = keys.iter().map(|key| Some(json!(key))).collect();
    assert_eq!(apis[1].values(&keys).await.expect("a quorum"), expected);

    let entries: Vec<Value> = keys[10..].iter().map(|k| json!({"key": k})).collect();
    let body = json!({ "entries": entries });
    succeeds(&apis[1], Method::POST, "/api/v1/batch/delete", Some(&body)).await;
    let listed = succeeds(&apis[2], Method::GET, "/api/v1/data?prefix=k", None).await;
    assert_eq!(listed["keys"], json!(keys[..10]));
}

#[tokio::test]
async fn with_tls_a_client_needs_the_ca_and_a_token() {
    let files = AccessFiles::create(3);
    let cluster = Cluster::start_secure(3, &files).await;
    cluster.write(0, "k", &json!(1), GENEROUS).await;
    assert_eq!(value(&cluster.api(1), "k").await, Some(json!(1)));

    let port = cluster.nodes[2].port;
    let anonymous = Api::secure(files.client(None), port).read("k").await;
    let refusal = anonymous.expect("a response").error();
    assert_eq!(refusal.code, ErrorCode::NotAuthenticated, "{refusal:?}");
    let plain = Api::new(http(), port).read("k").await;
    assert!(!plain.is_ok_and(|reply| reply.status == 200));
}
