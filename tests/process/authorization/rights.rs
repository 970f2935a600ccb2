//! Every route, with every kind of token.

use reqwest::{Client, Method};
use serde_json::{Value, json};
use test_support::{access::AccessFiles, client::Api, cluster::Cluster};

/// Each route with the right that the `OpenAPI` document names.
fn routes(document: &Value) -> Vec<(Method, String, Option<String>)> {
    let paths = document["paths"].as_object().expect("paths");
    let operations = paths.iter().flat_map(|(path, item)| {
        let item = item.as_object().expect("operations");
        item.iter()
            .map(move |(method, operation)| (path, method, operation))
    });
    let route = |(path, method, operation): (&String, &String, &Value)| {
        let method = method.to_uppercase().parse().expect("a method");
        let right = operation["security"][0]["token"][0]
            .as_str()
            .map(str::to_owned);
        let path = path.replace("{key}", "ours:1");
        (
            method,
            path.replace("/watch", "/watch?once=true&key=ours:1"),
            right,
        )
    };
    operations.map(route).collect()
}

#[tokio::test]
async fn every_route_requires_the_right_that_it_documents() {
    let files = AccessFiles::create(1);
    files.add_token("observer", &[]);
    files.add_token("reader", &["--read", "ours:"]);
    files.add_token("writer", &["--write", "ours:"]);
    let cluster = Cluster::start_secure(1, &files).await;
    let document: Value = cluster
        .api(0)
        .get("/api/v1/openapi.json")
        .await
        .expect("a document");
    let routes = routes(&document);
    assert!(routes.len() > 30, "{routes:?}");

    let api = Api::secure(files.client(None), cluster.nodes[0].port);
    let unknown = [("authorization", "Bearer unknown")];
    let reply = api.send_with(Method::GET, "/api/v1/status", &unknown, None);
    assert_eq!(
        reply.await.expect("response").headers["www-authenticate"],
        r#"Bearer realm="ringd", error="invalid_token""#
    );

    // a mistake in the URL must not look like a missing permission
    for (method, path, status) in [
        (Method::GET, "/api/v1/data/ours:db/port", 400),
        (Method::POST, "/api/v1/data/ours:db", 405),
    ] {
        for (token, expected) in [(Some("reader"), status), (None, 401)] {
            let api = Api::secure(files.client(token), cluster.nodes[0].port);
            let reply = api.send(method.clone(), path, None).await;
            assert_eq!(reply.expect("response").status, expected, "{path}");
        }
    }

    let tokens = [None, Some("observer"), Some("reader"), Some("writer")];
    let rights = [
        &[][..],
        &["observe"],
        &["observe", "read"],
        &["observe", "read", "write"],
    ];
    for (token, has) in tokens.into_iter().zip(rights) {
        let api = Api::secure(files.client(token), cluster.nodes[0].port);
        for (method, path, right) in &routes {
            let reply = api
                .send(method.clone(), path, None)
                .await
                .expect("response");
            let refused = match right {
                None => None,
                Some(_) if token.is_none() => Some(401),
                Some(right) if has.contains(&right.as_str()) => None,
                Some(_) => Some(403),
            };
            let status = Some(reply.status).filter(|status| matches!(status, 401 | 403));
            let challenge = status.map(|status| match status {
                401 => r#"Bearer realm="ringd""#,
                _ => r#"Bearer realm="ringd", error="insufficient_scope""#,
            });
            let given = reply.headers.get("www-authenticate");
            assert_eq!(
                given.and_then(|value| value.to_str().ok()),
                challenge,
                "{method} {path}"
            );
            // of several keys in one request, each counts
            let by_key = ["/api/v1/data", "/api/v1/records", "/api/v1/versions"]
                .contains(&path.as_str())
                || path.starts_with("/api/v1/batch")
                || path.starts_with("/api/v1/change-sets");
            if !by_key || token.is_none() {
                assert_eq!(
                    status,
                    refused,
                    "{token:?} {method} {path}: {}",
                    reply.text()
                );
            }
        }
    }
}

async fn send(http: &Client, port: u16, method: Method, path: &str, body: Option<Value>) -> Value {
    let api = Api::secure(http.clone(), port);
    let reply = api
        .send(method, path, body.as_ref())
        .await
        .expect("response");
    let body: Value = reply.json().expect("JSON");
    json!({"status": reply.status, "body": body})
}

#[tokio::test]
async fn keys_outside_the_path_are_checked_one_by_one() {
    let files = AccessFiles::create(1);
    files.add_token("shop", &["--write", "shop:", "--read", "config:"]);
    let cluster = Cluster::start_secure(1, &files).await;
    for key in ["replicas", "a%2Freplicas"] {
        let api = Api::secure(files.client(Some("shop")), cluster.nodes[0].port);
        let path = format!("/api/v1/data/{key}");
        let reply = api.send(Method::GET, &path, None).await.expect("response");
        assert_eq!(reply.status, 403, "{key}: {}", reply.text());
    }
    let (shop, port) = (files.client(Some("shop")), cluster.nodes[0].port);
    let entry = |key: &str| json!({"key": key, "value": 1});
    let body = json!({"entries": [entry("shop:1"), entry("config:1"), entry("other")]});
    let put = send(&shop, port, Method::POST, "/api/v1/batch/put", Some(body)).await;
    let statuses = |answer: &Value| -> Vec<u64> {
        let results = answer["body"]["results"].as_array().expect("results");
        results
            .iter()
            .filter_map(|r| r["status"].as_u64())
            .collect()
    };
    assert_eq!(statuses(&put), [200, 403, 403], "{put}");
    let body = json!({"entries": [{"key": "shop:2"}, {"key": "config:1"}, {"key": "other"}]});
    let deleted = send(
        &shop,
        port,
        Method::POST,
        "/api/v1/batch/delete",
        Some(body),
    )
    .await;
    assert_eq!(statuses(&deleted), [200, 403, 403], "{deleted}");
    let body = json!({"keys": ["shop:1", "config:1", "other"]});
    let got = send(&shop, port, Method::POST, "/api/v1/batch/get", Some(body)).await;
    assert_eq!(statuses(&got), [200, 404, 403], "{got}");
    for (prefix, status) in [("shop:", 200), ("config:x", 200), ("sho", 403), ("", 403)] {
        for folders in ["", "&delimiter=:&counts=true&sizes=true", "&values=true"] {
            let path = format!("/api/v1/data?prefix={prefix}{folders}");
            let list = send(&shop, port, Method::GET, &path, None).await;
            assert_eq!(list["status"], status, "{path}: {list}");
        }
    }
    let api = Api::secure(shop.clone(), port);
    for (query, status) in [
        ("prefix=shop:", 200),
        ("key=config:1", 200),
        ("prefix=sho", 403),
        ("prefix=", 403),
        ("key=other", 403),
    ] {
        let path = format!("/api/v1/watch?once=true&{query}");
        let reply = api.send(Method::GET, &path, None).await.expect("response");
        assert_eq!(reply.status, status, "{query}: {}", reply.text());
    }
    let path = "/api/v1/records?partition=0";
    let whole = send(&shop, port, Method::GET, path, None).await;
    assert_eq!(whole["status"], 403, "{whole}");
}
