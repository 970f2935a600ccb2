//! Compares the `OpenAPI` document of a node with its behaviour.

use std::collections::HashSet;

use serde_json::Value;
use test_support::{cluster::Cluster, raw};

#[tokio::test]
async fn the_document_lists_the_methods_of_the_router() {
    let cluster = Cluster::start(1).await;
    let port = cluster.nodes[0].port;
    let document: Value = cluster
        .api(0)
        .get("/api/v1/openapi.json")
        .await
        .expect("response");
    let paths = document["paths"].as_object().expect("paths");
    let mut ids = HashSet::new();
    for (path, item) in paths {
        let item = item.as_object().expect("operations");
        let mut documented: Vec<String> = item.keys().map(|m| m.to_uppercase()).collect();
        for operation in item.values() {
            let id = operation["operationId"].as_str().expect("an id");
            assert!(ids.insert(id), "{id} names two operations");
            assert!(operation["responses"]["default"].is_object(), "{path}");
        }
        if item.contains_key("get") {
            documented.push("HEAD".to_owned());
        }
        documented.sort();
        let concrete = path.replace("{key}", "k");
        let refused = raw::request(port, "OPTIONS", &concrete, "", b"").await;
        assert_eq!(refused.status, 405, "{path}");
        let allow = refused.headers.get("allow").expect("an Allow header");
        let mut allowed: Vec<&str> = allow.to_str().expect("text").split(',').collect();
        allowed.sort_unstable();
        assert_eq!(allowed, documented, "{path}");
    }
    for path in ["/ws", "/api/v1/admin/refill", "/api/v1/openapi.json"] {
        assert!(paths.contains_key(path), "{path}");
    }
    assert!(!paths.contains_key("/internal/peer"), "not for clients");
}

#[tokio::test]
async fn the_document_describes_both_representations_and_their_headers() {
    let cluster = Cluster::start(1).await;
    let api = cluster.api(0);
    let document: Value = api.get("/api/v1/openapi.json").await.expect("response");
    let data = &document["paths"]["/api/v1/data/{key}"];
    for content in [
        &data["put"]["requestBody"]["content"],
        &data["get"]["responses"]["200"]["content"],
    ] {
        let bytes = &content["application/octet-stream"]["schema"];
        assert_eq!(bytes["format"], "binary", "{content}");
        assert!(content["application/json"].is_object());
    }
    let headers = &data["get"]["responses"]["200"]["headers"];
    for name in ["etag", "x-ring-context", "x-request-id", "x-ring-epoch"] {
        assert!(headers[name].is_object(), "{name}: {headers}");
    }
    let parameters = data["put"]["parameters"].as_array().expect("a list");
    for name in ["If-Match", "If-None-Match", "X-Ring-Context"] {
        assert!(parameters.iter().any(|p| p["name"] == name), "{name}");
    }
    // optional, but not null
    let body = &data["delete"]["requestBody"];
    assert_eq!(body["required"], false);
    let schema = &body["content"]["application/json"]["schema"];
    assert_eq!(schema["$ref"], "#/components/schemas/DeleteRequest");
    assert_eq!(document["security"], serde_json::json!([]));
}
