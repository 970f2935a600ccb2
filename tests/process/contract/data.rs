//! Reads, writes, deletes and lists of keys.

use reqwest::Method;
use ringmaster_shared::{
    api::data::{ListResponse, ReadResponse, ReplicasResponse, WriteResponse},
    error::ErrorCode,
};
use serde_json::{Value, json};
use test_support::{
    cluster::Cluster,
    raw,
    wait::{GENEROUS, eventually},
};

#[tokio::test]
async fn json_values_are_preserved() {
    let cluster = Cluster::start(1).await;
    let api = cluster.api(0);
    let values = [
        json!(null),
        json!(false),
        json!(0),
        json!("cluster operational"),
        json!("\u{0} \u{1f98a} \" \\"),
        json!([1, [2.5, {"a": []}]]),
        json!({"b": 1, "a": {"": null}}),
    ];
    for (n, value) in values.iter().enumerate() {
        let key = format!("form-{n}");
        let reply = api.put(&key, value).await.expect("response");
        assert_eq!(reply.status, 200, "{}", reply.text());
        assert_eq!(
            api.value(&key).await.expect("response").as_ref(),
            Some(value)
        );
    }
    let long = "{\"value\": 123456789012345678901234567890.10}";
    let port = cluster.nodes[0].port;
    let headers = "content-type: application/json\r\n";
    let put = raw::request(port, "PUT", "/api/v1/data/n", headers, long.as_bytes()).await;
    assert_eq!(put.status, 200, "{}", put.text());
    let read = api.read("n").await.expect("response").text();
    assert!(
        read.contains("123456789012345678901234567890.10"),
        "all digits are preserved: {read}"
    );
}

#[tokio::test]
async fn url_encoded_keys_may_contain_any_character() {
    let cluster = Cluster::start(1).await;
    let (api, port) = (cluster.api(0), cluster.nodes[0].port);
    let keys = [
        "a%2Fb",
        "%C3%A4",
        "%20",
        "a%00b",
        "%25",
        "test:cluster",
        "...",
    ];
    let decoded = ["a/b", "ä", " ", "a\0b", "%", "test:cluster", "..."];
    let headers = "content-type: application/json\r\n";
    for key in keys {
        let path = format!("/api/v1/data/{key}");
        let put = raw::request(port, "PUT", &path, headers, b"{\"value\": 7}").await;
        assert_eq!(put.status, 200, "{key}: {}", put.text());
        let read = raw::request(port, "GET", &path, "", b"").await;
        let read: ReadResponse = read.json().expect("there");
        assert_eq!(read.value, json!(7), "{key}");
    }
    let list: ListResponse = api.get("/api/v1/data").await.expect("response");
    let mut want: Vec<&str> = decoded.to_vec();
    want.sort_unstable();
    assert_eq!(list.keys, want, "in byte order");
}

#[tokio::test]
async fn lists_are_paginated() {
    let cluster = Cluster::start(1).await;
    let api = cluster.api(0);
    let mut want = Vec::new();
    for n in 0..25 {
        let key = format!("page-{n:02}");
        cluster.write(0, &key, &json!(n), GENEROUS).await;
        want.push(key);
    }
    cluster.write(0, "unlisted", &json!(0), GENEROUS).await;
    let (mut found, mut cursor) = (Vec::new(), None);
    loop {
        let after: Option<String> = cursor.take();
        let after = after.map(|c| format!("&cursor={c}")).unwrap_or_default();
        let path = format!("/api/v1/data?prefix=page-&limit=10{after}");
        let page: ListResponse = api.get(&path).await.expect("response");
        assert!(page.keys.len() <= 10);
        found.extend(page.keys);
        assert!(found.len() <= want.len(), "pages overlap");
        match page.cursor {
            Some(next) => cursor = Some(next),
            None => break,
        }
    }
    assert_eq!(found, want);
}

#[tokio::test]
async fn a_listing_with_values_shows_what_reads_show() {
    let cluster = Cluster::start(3).await;
    let api = cluster.api(0);
    let values = [json!(null), json!("text"), json!({"a": [1.5]})];
    for (n, value) in values.iter().enumerate() {
        cluster.write(0, &format!("c:{n}"), value, GENEROUS).await;
    }
    cluster.write(0, "d", &json!(0), GENEROUS).await;
    api.put_expiring("c:3", 3600).await.expect("response");

    let (mut listed, mut cursor) = (Vec::new(), Some(String::new()));
    while let Some(after) = cursor {
        let path = format!("/api/v1/data?prefix=c:&values=true&limit=3{after}");
        let page: Value = cluster.api(1).get(&path).await.expect("response");
        listed.extend(page["values"].as_array().expect("values").clone());
        cursor = page["cursor"].as_str().map(|at| format!("&cursor={at}"));
    }
    assert_eq!(listed.len(), 4, "{listed:?}");
    for (n, entry) in listed.iter().enumerate() {
        let path = format!("/api/v1/data/c:{n}");
        let read: Value = api.get(&path).await.expect("response");
        for field in ["key", "value", "context", "expires_at"] {
            assert_eq!(entry.get(field), read.get(field), "{field}");
        }
    }
    // a stale replica cannot give the result of a quorum read
    let path = "/api/v1/data?values=true&stale=true";
    let refused = api.send(Method::GET, path, None).await.expect("response");
    assert_eq!(refused.status, 400);
}

#[tokio::test]
async fn a_cursor_works_after_the_loss_of_its_node() {
    let mut cluster = Cluster::start(3).await;
    let mut want = Vec::new();
    for n in 0..30 {
        let key = format!("page-{n:02}");
        cluster.write(n % 3, &key, &json!(n), GENEROUS).await;
        want.push(key);
    }
    let first: ListResponse = cluster
        .api(2)
        .get("/api/v1/data?limit=10")
        .await
        .expect("response");
    assert_eq!(first.keys, want[..10]);
    cluster.nodes[2].kill9();

    // at once, before the others detect the failure
    let (mut found, mut cursor) = (first.keys, first.cursor);
    let mut through = 0;
    while let Some(after) = cursor.take() {
        let path = format!("/api/v1/data?limit=10&cursor={after}");
        let api = cluster.api(through % 2);
        through += 1;
        let page: ListResponse =
            eventually("the next page", GENEROUS, async || api.get(&path).await).await;
        found.extend(page.keys);
        assert!(found.len() <= want.len(), "pages overlap");
        cursor = page.cursor;
    }
    assert_eq!(found, want);
}

#[tokio::test]
async fn a_write_with_context_supersedes_only_what_was_read() {
    let cluster = Cluster::start(3).await;
    let put = async |node: usize, value: u64, context: Option<&str>| {
        let body = match context {
            Some(context) => json!({"value": value, "context": context}),
            None => json!({ "value": value }),
        };
        let path = "/api/v1/data/siblings";
        let reply = cluster.api(node).send(Method::PUT, path, Some(&body)).await;
        let reply = reply.expect("response");
        assert_eq!(reply.status, 200, "{}", reply.text());
        reply.json::<WriteResponse>().expect("written").context
    };
    let read = async |node: usize| {
        let reply = cluster.api(node).read("siblings").await.expect("response");
        reply.json::<ReadResponse>().expect("there")
    };
    let first = put(0, 1, None).await;
    put(1, 2, Some(&first)).await;
    // another client that has read only the first write
    put(2, 3, Some(&first)).await;
    let both = read(0).await;
    let siblings = both.siblings.expect("both versions");
    let mut values: Vec<_> = siblings.iter().filter_map(|s| s.value.clone()).collect();
    assert_eq!(
        values.first(),
        Some(&both.value),
        "the winning value comes first"
    );
    values.sort_by_key(|v| v.to_value().as_u64());
    assert_eq!(values, [json!(2), json!(3)]);
    // a context that covers both supersedes both
    put(1, 4, Some(&both.context)).await;
    let one = read(2).await;
    assert_eq!((one.value.to_value(), one.siblings), (json!(4), None));
    // a write without context supersedes everything
    put(0, 5, Some(&first)).await;
    put(2, 6, None).await;
    let one = read(1).await;
    assert_eq!((one.value.to_value(), one.siblings), (json!(6), None));
}

/// Clients that found no key add to it at the same moment, through different nodes.
#[tokio::test]
async fn first_writes_with_the_context_of_an_absent_key_are_all_kept() {
    let cluster = Cluster::start(3).await;
    let mut written = Vec::new();
    for node in 0..3 {
        let absent = cluster.api(node).read("cart").await.expect("response");
        written.push(absent.error().details["context"].clone());
    }
    let put = async |node: usize, value: &str, context: &Value| {
        let body = json!({"value": value, "context": context});
        let path = "/api/v1/data/cart";
        let reply = cluster.api(node).send(Method::PUT, path, Some(&body)).await;
        assert_eq!(reply.expect("response").status, 200);
    };
    for (node, context) in written.iter().enumerate() {
        put(node, ["tea", "milk", "bread"][node], context).await;
    }
    let read: ReadResponse = cluster.api(1).get("/api/v1/data/cart").await.expect("read");
    let siblings = read.siblings.expect("all of them").into_iter();
    let values: Vec<Value> = siblings
        .filter_map(|s| s.value)
        .map(|v| v.to_value())
        .collect();
    assert_eq!(values, ["bread", "milk", "tea"]);

    // a write that was concurrent with a delete stays visible, though the delete was later
    let body = json!({"context": read.context});
    let path = "/api/v1/data/cart";
    put(0, "jam", &json!(read.context)).await;
    let deleted = cluster.api(2).send(Method::DELETE, path, Some(&body)).await;
    assert_eq!(deleted.expect("response").status, 200);
    let gone = cluster.api(1).read("cart").await.expect("response").error();
    assert!(gone.error.contains("concurrent write"), "{gone:?}");
    assert_eq!(gone.details["siblings"][1]["value"], "jam");
}

#[tokio::test]
async fn deleted_keys_can_be_written_again() {
    let cluster = Cluster::start(3).await;
    let path = "/api/v1/data/gone";
    cluster.write(0, "gone", &json!("here"), GENEROUS).await;
    let deleted = cluster.api(1).send(Method::DELETE, path, None).await;
    let deleted = deleted.expect("response");
    assert_eq!(deleted.status, 200, "{}", deleted.text());
    for node in 0..3 {
        let reply = cluster.api(node).read("gone").await.expect("response");
        assert_eq!(reply.error().code, ErrorCode::KeyNotFound);
    }
    let list: ListResponse = cluster.api(2).get("/api/v1/data").await.expect("response");
    assert!(list.keys.is_empty(), "{:?}", list.keys);
    cluster.write(2, "gone", &json!("again"), GENEROUS).await;
    cluster.reads(0, "gone", &json!("again")).await;
}

#[tokio::test]
async fn responses_name_replicas() {
    let cluster = Cluster::start(3).await;
    let api = cluster.api(0);
    let reply = api.put("k", &json!(1)).await.expect("response");
    for header in ["x-request-id", "x-ring-epoch"] {
        assert!(reply.headers.contains_key(header), "{header}");
    }
    let written: WriteResponse = reply.json().expect("written");
    assert_eq!(written.replication_nodes.len(), 3);
    assert_eq!(written.responsible_node, written.replication_nodes[0]);
    assert!(written.replication_result.quorum_achieved);
    assert!(written.replication_result.successful_nodes.len() >= 2);
    for level in ["one", "quorum", "all"] {
        let path = format!("/api/v1/data/k?consistency={level}");
        let body = json!({"value": level});
        let put = api.send(Method::PUT, &path, Some(&body)).await;
        assert_eq!(put.expect("response").status, 200, "{level}");
        // the one replica that answers may have missed the writes so far
        let read: ReadResponse = eventually("a replica has the key", GENEROUS, async || {
            api.get(&path).await
        })
        .await;
        if level != "one" {
            assert_eq!(read.value, json!(level));
        }
        let enough = if level == "all" { 3 } else { 1 };
        assert!(read.read_result.nodes_responded.len() >= enough, "{level}");
    }
    let replicas: ReplicasResponse = api.get("/api/v1/data/k/replicas").await.expect("response");
    assert_eq!(replicas.replicas.len(), 3);
    assert!(replicas.replicas.iter().all(|r| r.present));
}
