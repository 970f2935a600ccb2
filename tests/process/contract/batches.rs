//! Batch requests.

use reqwest::Method;
use ringmaster_shared::{
    api::data::{BATCH_MAX, BatchResponse, BatchResult, ListResponse, ReadResponse, WriteResponse},
    error::{ErrorBody, ErrorCode},
};
use serde_json::{Value, json};
use test_support::{client::Api, cluster::Cluster};

async fn batch(api: &Api, what: &str, body: &Value) -> BatchResponse {
    let path = format!("/api/v1/batch/{what}");
    let reply = api.send(Method::POST, &path, Some(body)).await;
    let reply = reply.expect("response");
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json().expect("a batch response")
}

#[tokio::test]
async fn each_result_equals_that_of_a_single_request() {
    let cluster = Cluster::start(3).await;
    let entries: Vec<Value> = (0..40)
        .map(|n| json!({"key": format!("key/{n}"), "value": {"n": n}}))
        .chain([
            json!({"key": "", "value": 1}),
            json!({"key": "key/0", "value": 2, "context": "AAAA"}),
        ])
        .collect();
    let put = batch(&cluster.api(0), "put", &json!({ "entries": entries })).await;
    assert_eq!((put.succeeded, put.failed, put.results.len()), (40, 2, 42));
    for (n, result) in put.results.iter().take(40).enumerate() {
        assert_eq!(
            (result.key.as_str(), result.status),
            (&*format!("key/{n}"), 200)
        );
        let written: WriteResponse = serde_json::from_str(result.answer.as_str()).expect("a write");
        assert!(written.replication_result.quorum_achieved);
    }
    for (n, code) in [(40, ErrorCode::BadKey), (41, ErrorCode::BadContext)] {
        let result = &put.results[n];
        let error: ErrorBody = serde_json::from_str(result.answer.as_str()).expect("an error");
        assert_eq!((result.status, error.code), (400, code));
        assert!(!error.request_id.is_empty());
    }

    let keys = ["key/7", "missing", "key/3", "key/7"];
    let got = batch(&cluster.api(1), "get", &json!({ "keys": keys })).await;
    assert_eq!((got.succeeded, got.failed), (3, 1));
    let status: Vec<(&str, u16)> = got.results.iter().map(|r| (&*r.key, r.status)).collect();
    assert_eq!(
        status,
        [
            ("key/7", 200),
            ("missing", 404),
            ("key/3", 200),
            ("key/7", 200)
        ]
    );
    let read: ReadResponse = serde_json::from_str(got.results[2].answer.as_str()).expect("a read");
    assert_eq!(read.value, json!({"n": 3}));
}

#[tokio::test]
async fn entries_of_one_key_are_applied_in_order() {
    let cluster = Cluster::start(3).await;
    let entries: Vec<Value> = (0..60)
        .map(|n| json!({"key": format!("k{}", n % 3), "value": n}))
        .collect();
    let put = batch(&cluster.api(2), "put", &json!({ "entries": entries })).await;
    assert_eq!(put.succeeded, 60);
    for (key, last) in [("k0", 57), ("k1", 58), ("k2", 59)] {
        cluster.reads(0, key, &json!(last)).await;
    }
}

#[tokio::test]
async fn batches_are_limited_and_parsed_strictly() {
    let cluster = Cluster::start(1).await;
    let api = cluster.api(0);
    let send = async |what: &str, body: Value| {
        let path = format!("/api/v1/batch/{what}");
        let reply = api.send(Method::POST, &path, Some(&body)).await;
        reply.expect("response")
    };
    let keys: Vec<String> = (0..=BATCH_MAX).map(|n| n.to_string()).collect();
    let entries: Vec<Value> = keys.iter().map(|k| json!({"key": k, "value": 1})).collect();
    for (what, body, code) in [
        ("get", json!({ "keys": keys }), ErrorCode::TooLarge),
        ("put", json!({ "entries": entries }), ErrorCode::TooLarge),
        ("get", json!({"keys": "k"}), ErrorCode::BadBody),
        ("get", json!(["k"]), ErrorCode::BadBody),
        (
            "put",
            json!({"entries": [{"key": "k"}]}),
            ErrorCode::BadBody,
        ),
        (
            "put",
            json!({"entries": [{"key": "k", "value": 1, "x": 1}]}),
            ErrorCode::BadBody,
        ),
    ] {
        assert_eq!(send(what, body).await.error().code, code, "{what}");
    }
    let list: ListResponse = api.get("/api/v1/data").await.expect("response");
    assert!(list.keys.is_empty(), "nothing was stored: {:?}", list.keys);
    let none = batch(&api, "get", &json!({"keys": []})).await;
    assert_eq!((none.succeeded, none.failed), (0, 0));

    // a batch of large values does not exceed the limits of the node, but the size of a response is
    // limited
    let text = "x".repeat(1_000_000);
    for half in 0..2 {
        let entries: Vec<Value> = (0..12)
            .map(|n| json!({"key": format!("large-{half}-{n}"), "value": text}))
            .collect();
        let put = batch(&api, "put", &json!({ "entries": entries })).await;
        assert_eq!(put.succeeded, 12, "{:?}", put.results.last());
    }
    let keys: Vec<String> = (0..24)
        .map(|n| format!("large-{}-{}", n / 12, n % 12))
        .collect();
    let got = batch(&api, "get", &json!({ "keys": keys })).await;
    let refused: Vec<u16> = got
        .results
        .iter()
        .map(|r| r.status)
        .filter(|s| *s != 200)
        .collect();
    assert!(
        got.succeeded >= 12 && !refused.is_empty(),
        "{}",
        got.succeeded
    );
    assert!(refused.iter().all(|s| *s == 413), "{refused:?}");
}

#[tokio::test]
async fn a_batch_with_a_condition_writes_nothing() {
    let cluster = Cluster::start(1).await;
    let api = cluster.api(0);
    let body = json!({"entries": [{"key": "k", "value": 1}]});
    for header in ["If-None-Match", "If-Match", "X-Ring-Context"] {
        let headers = [(header, "*")];
        let reply = api.send_with(Method::POST, "/api/v1/batch/put", &headers, Some(&body));
        let error = reply.await.expect("response").error();
        assert_eq!(error.code, ErrorCode::BadRequest);
        assert!(error.error.contains(header), "{error:?}");
    }
    assert_eq!(api.value("k").await.expect("an answer"), None);
}

#[tokio::test]
async fn if_absent_writes_only_keys_without_a_value() {
    let cluster = Cluster::start(1).await;
    let api = cluster.api(0);
    let entries = |keys: &[&str], value: u8| {
        let entry = |key| json!({"key": key, "value": value});
        json!({"entries": keys.iter().map(entry).collect::<Vec<_>>()})
    };
    batch(&api, "put", &entries(&["kept", "deleted"], 1)).await;
    batch(&api, "delete", &json!({"entries": [{"key": "deleted"}]})).await;
    let body = entries(&["kept", "deleted", "new", "new"], 2);
    let path = "/api/v1/batch/put?if_absent=true&consistency=one";
    let refused = api.send(Method::POST, path, Some(&body)).await;
    assert_eq!(refused.expect("response").status, 400);
    let added = batch(&api, "put?if_absent=true", &body).await;
    let statuses: Vec<u16> = added.results.iter().map(|r| r.status).collect();
    assert_eq!(statuses, [412, 200, 200, 412]);
    for (key, value) in [("kept", 1), ("deleted", 2), ("new", 2)] {
        assert_eq!(api.value(key).await.expect("read"), Some(json!(value)));
    }
}

#[tokio::test]
async fn a_delete_with_a_context_keeps_what_it_has_not_seen() {
    let cluster = Cluster::start(1).await;
    let api = cluster.api(0);
    let entries = ["a", "b", "c", "c"].map(|key| json!({"key": key, "value": 1}));
    let put = batch(&api, "put", &json!({ "entries": entries })).await;
    let context = |at: usize| put.results[at].answer.to_value()["context"].clone();
    let entries = json!([
        {"key": "a"},
        {"key": "b", "context": context(1)},
        {"key": "c", "context": context(2)},
        {"key": "missing"},
        {"key": "a", "context": context(1)},
    ]);
    let deleted = batch(&api, "delete", &json!({ "entries": entries })).await;
    let statuses: Vec<u16> = deleted.results.iter().map(|r| r.status).collect();
    assert_eq!(statuses, [200, 200, 200, 200, 400]);
    let got = batch(&api, "get", &json!({"keys": ["a", "b", "c"]})).await;
    let has_siblings = |r: &BatchResult| r.answer.to_value()["details"]["siblings"].is_array();
    let found: Vec<_> = got
        .results
        .iter()
        .map(|r| (r.status, has_siblings(r)))
        .collect();
    assert_eq!(found, [(404, false), (404, false), (404, true)]);
}
