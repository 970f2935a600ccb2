//! Reads of many keys. The Rust client has its own tests of batches.

use reqwest::Method;
use serde_json::{Value, json};
use test_support::wait::{GENEROUS, eventually, same};

use super::Scene;
use crate::relay::{Action, Request, error, response};

super::cases![
    many_keys_are_read_in_batches except Rust,
    a_prefix_takes_one_request,
    a_key_that_fails_in_its_batch_is_read_alone except Rust,
];

/// Returns the pairs of key and value.
async fn store_many(scene: &Scene) -> Vec<Value> {
    let key = |n: u32| format!("{}/{n:03}", scene.key);
    for part in [0..150, 150..300] {
        let entries: Vec<_> = part.map(|n| json!({"key": key(n), "value": n})).collect();
        let body = json!({"entries": entries});
        eventually("all keys are written", GENEROUS, async || {
            let batch = scene
                .api
                .send(Method::POST, "/api/v1/batch/put", Some(&body));
            same(
                "failed",
                &batch.await?.json::<Value>()?["failed"],
                &json!(0),
            )
        })
        .await;
    }
    (0..300).map(|n| json!([key(n), n])).collect()
}

async fn a_prefix_takes_one_request(scene: &Scene) {
    let (all, prefix) = (json!(store_many(scene).await), json!({"key": scene.key}));
    assert_eq!(scene.client.ok("items", prefix).await, all);
    assert!(scene.relays.seen(Request::is_batch).is_empty());
}

async fn many_keys_are_read_in_batches(scene: &Scene) {
    let (mut all, key) = (store_many(scene).await, |n: u32| {
        format!("{}/{n:03}", scene.key)
    });
    // with absent and repeated keys
    let keys: Vec<_> = (0..400).rev().chain([7]).map(key).collect();
    all.reverse();
    assert_eq!(
        scene.client.ok("get_many", json!({"keys": keys})).await,
        json!(all)
    );
    assert_eq!(
        scene.client.ok("get_many", json!({"keys": []})).await,
        json!([])
    );
    assert!(!scene.relays.seen(Request::is_batch).is_empty());
}

async fn a_key_that_fails_in_its_batch_is_read_alone(scene: &Scene) {
    scene.store(json!({"value": null})).await;
    let absent = json!({"key": "absent", "status": 404, "answer": {"code": "KEY_NOT_FOUND"}});
    let keys = json!({"keys": ["absent", scene.key]});
    let client = scene.open(json!({"retry_for": 0})).await;
    for (status, code) in [
        (413, "TOO_LARGE"),
        (503, "QUORUM_NOT_MET"),
        (404, "NOT_FOUND"),
    ] {
        let failed = json!({"key": scene.key, "status": status, "answer": {"code": code}});
        let batch = response(200, "", &json!({"results": [absent, failed]}).to_string());
        scene
            .relays
            .always(Request::is_batch, Action::Respond(batch.clone()));
        let found = scene.client.ok("get_many", keys.clone()).await;
        assert_eq!(found, json!([[scene.key, null]]));
        let reads = scene.relays.seen(Request::is_read);
        assert!(reads.iter().all(|read| read.head.contains(scene.key)));

        let refusal = error(status, code, "");
        scene.relays.rule(move |request| {
            Action::Respond(if request.is_batch() { &batch } else { &refusal }.clone())
        });
        assert!(client.fails("get_many", keys.clone()).await.is(code));
    }
}
