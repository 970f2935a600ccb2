//! Keys, values, conditions, TTLs, updates and listings.

use futures_util::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};

use super::Scene;

super::cases![
    values_come_back_as_they_were_written,
    any_text_is_a_key,
    a_value_over_the_limit_is_refused,
    one_conditional_write_wins,
    a_large_conditional_write_succeeds,
    a_read_exposes_siblings,
    a_ttl_is_set_renewed_and_kept,
    concurrent_updates_all_count,
    an_update_keeps_the_deadline,
    an_update_changes_no_number,
    an_update_changes_no_redis_type,
    a_listing_has_all_pages,
];

async fn get(scene: &Scene) -> Value {
    scene.client.ok("get", json!({"key": scene.key})).await
}

async fn values_come_back_as_they_were_written(scene: &Scene) {
    let (client, key) = (&scene.client, scene.key);
    assert_eq!(get(scene).await, Value::Null);
    for value in [
        Value::Null,
        json!(false),
        json!(0),
        json!(""),
        json!("\u{0}\"\\\u{2028} größe 😀 12345678901234567890"),
        json!({"base64": "AP8="}),
        json!({"__proto__": [1.5, -2, {"a": null}], "raw": true}),
    ] {
        client.ok("put", json!({"key": key, "value": value})).await;
        assert_eq!(scene.stored().await.as_ref(), Some(&value));
        assert_eq!(get(scene).await.get("value"), Some(&value));
    }
    for bytes in [json!([]), json!([0, 255, 128]), json!([49])] {
        client.ok("put", json!({"key": key, "bytes": bytes})).await;
        assert_eq!(get(scene).await["bytes"], bytes);
    }
    client.ok("delete", json!({"key": key})).await;
    assert_eq!(get(scene).await, Value::Null);
}

async fn any_text_is_a_key(scene: &Scene) {
    let keys = [
        ".",
        "..",
        "/",
        "a/../b",
        "a/renew",
        "a b+c%2F?d#e&f",
        "ü😀\n",
    ];
    for key in keys {
        let entry = json!({"key": key, "value": key});
        scene.client.ok("put", entry.clone()).await;
        assert_eq!(scene.client.ok("get", entry).await["value"], key);
    }
    // the keys of a batch are in no path
    let stored = scene.api.values(&keys.map(str::to_owned)).await;
    assert_eq!(stored.expect("a batch"), keys.map(|key| Some(json!(key))));
    let listed = scene.client.ok("list", json!({"key": "a b+c%"})).await;
    assert_eq!(listed, json!(["a b+c%2F?d#e&f"]));
    for key in [String::new(), "k".repeat(1025)] {
        let failure = scene.client.fails("put", json!({"key": key})).await;
        assert_eq!(failure.outcome, "none", "{failure:?}");
    }
}

async fn a_value_over_the_limit_is_refused(scene: &Scene) {
    let client = scene.open(json!({"endpoints": scene.nodes})).await;
    let put = json!({"key": scene.key, "value": "v".repeat(1 << 20)});
    let failure = client.fails("put", put).await;
    assert!(failure.is("TOO_LARGE"), "{failure:?}");
    assert!(failure.outcome == "none" && failure.request_id.is_some());
}

async fn one_conditional_write_wins(scene: &Scene) {
    let (client, key) = (&scene.client, scene.key);
    let create = json!({"key": key, "value": 1, "if_absent": true});
    let first = client.ok("put", create.clone()).await;
    let change = json!({"key": key, "value": 2, "if_match": get(scene).await["context"]});
    let second = client.ok("put", change.clone()).await;
    assert!(second["fence"].as_u64() > Some(first["fence"].as_u64().expect("a token")));
    let delete = |after: &Value| json!({"key": key, "if_match": after["context"]});
    for (op, late) in [("put", create), ("put", change), ("delete", delete(&first))] {
        let failure = client.fails(op, late).await;
        assert!(failure.is("PRECONDITION_FAILED"), "{failure:?}");
    }
    assert_eq!(scene.stored().await, Some(json!(2)));
    client.ok("delete", delete(&second)).await;
    assert_eq!(scene.stored().await, None);
}

async fn a_large_conditional_write_succeeds(scene: &Scene) {
    let client = scene.open(json!({"endpoints": scene.nodes})).await;
    let create = json!({"key": scene.key, "value": "v".repeat(1_000_000), "if_absent": true});
    assert!(client.ok("put", create).await["fence"].is_u64());
}

async fn a_read_exposes_siblings(scene: &Scene) {
    let (client, key) = (&scene.client, scene.key);
    let put = |value: &str, after: &Value| json!({"key": key, "value": value, "context": after["context"]});
    let base = client.ok("put", json!({"key": key, "value": "base"})).await;
    client.ok("put", put("tea", &base)).await;
    client.ok("put", put("milk", &base)).await;
    let both = get(scene).await;
    let values = json!([both["value"], both["siblings"]]);
    let expected = [json!(["milk", ["tea"]]), json!(["tea", ["milk"]])];
    assert!(expected.contains(&values), "{both}");
    client.ok("put", put("merged", &both)).await;
    assert_eq!(get(scene).await["siblings"], json!([]));
}

async fn a_ttl_is_set_renewed_and_kept(scene: &Scene) {
    let (client, key) = (&scene.client, scene.key);
    let ttl = async || get(scene).await["ttl"].as_f64();
    let put = |ttl: Option<f64>| json!({"key": key, "value": 1, "ttl": ttl});
    // first, because a slow renewal is sent twice, and the late one could extend this value
    client.ok("put", put(Some(1.0))).await;
    scene.becomes(None).await;
    let failure = client.fails("renew", json!({"key": key, "ttl": 9})).await;
    assert!(failure.is("KEY_NOT_FOUND"), "{failure:?}");
    client.ok("put", put(Some(600.5))).await;
    assert!((300.0..602.0).contains(&ttl().await.expect("a TTL")));
    client.ok("renew", json!({"key": key, "ttl": 9000})).await;
    let keeping = json!({"key": key, "value": 2, "keep_ttl": true});
    client.ok("put", keeping).await;
    assert!(ttl().await > Some(8000.0));
    client.ok("put", put(None)).await;
    assert_eq!(ttl().await, None);
}

async fn concurrent_updates_all_count(scene: &Scene) {
    let append = |n| json!({"key": scene.key, "value": n});
    let lengths = join_all((0..8).map(|n| scene.client.ok("append", append(n)))).await;
    let sorted = |list: Value| {
        let mut numbers: Vec<u64> = serde_json::from_value(list).expect("numbers");
        numbers.sort_unstable();
        numbers
    };
    assert_eq!(sorted(json!(lengths)), [1, 2, 3, 4, 5, 6, 7, 8]);
    let stored = scene.stored().await.expect("a list");
    assert_eq!(sorted(stored), [0, 1, 2, 3, 4, 5, 6, 7]);
}

async fn an_update_keeps_the_deadline(scene: &Scene) {
    let deadline = async || {
        let read: Value = scene.api.get(&scene.path()).await.expect("a value");
        read["expires_at"].as_str().expect("a deadline").to_owned()
    };
    let append = |ttl: Option<u64>| json!({"key": scene.key, "value": 1, "ttl": ttl});
    scene.client.ok("append", append(Some(600))).await;
    let first = deadline().await;
    for ttl in [None, Some(9000)] {
        scene.client.ok("append", append(ttl)).await;
        assert_eq!(deadline().await, first);
    }
}

async fn an_update_changes_no_number(scene: &Scene) {
    for (numbers, may_refuse) in [
        ("9007199254740993,-123456789012345678901234567890", false),
        ("0.1,0.30000000000000004,-2.5", false),
        ("0.10000000000000000000001", true),
        ("1e-400", true),
    ] {
        scene.store(format!(r#"{{"value": [{numbers}]}}"#)).await;
        let append = json!({"key": scene.key, "value": 7});
        let expected = match scene.client.call("append", append).await {
            Ok(_) => format!("[{numbers},7]"),
            Err(failure) => {
                assert!(may_refuse && failure.outcome == "none", "{failure:?}");
                format!("[{numbers}]")
            }
        };
        let read = scene.api.read(scene.key).await.expect("a response").text();
        assert!(read.contains(&expected), "{read}");
    }
}

async fn an_update_changes_no_redis_type(scene: &Scene) {
    let hash = json!({"value": {"field": "text"}, "raw": "hash"});
    scene.store(hash).await;
    let append = json!({"key": scene.key, "value": 7});
    let failure = scene.client.fails("append", append).await;
    assert!(failure.message.contains("hash"), "{failure:?}");
}

async fn a_listing_has_all_pages(scene: &Scene) {
    let prefix = format!("{}/", scene.key);
    let keys: Vec<_> = (0..1003).map(|n| format!("{prefix}{n:04}")).collect();
    for keys in keys.chunks(256) {
        let entries = keys.iter().map(|key| json!({"key": key, "value": 0}));
        let body = json!({"entries": entries.collect::<Vec<_>>()});
        let batch = scene
            .api
            .send(Method::POST, "/api/v1/batch/put", Some(&body));
        let batch: Value = batch.await.expect("a response").json().expect("JSON");
        assert_eq!(batch["failed"], 0);
    }
    let listed = scene.client.ok("list", json!({"key": prefix})).await;
    assert_eq!(listed, json!(keys));
}
