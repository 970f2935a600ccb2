//! Limits hold before memory is spent: a node with little memory refuses oversized requests, and serves on.

use futures_util::future::join_all;
use ringmaster_shared::api::feature::DOCUMENT_PATH;
use serde_json::{Value, json};
use test_support::{cluster::Cluster, raw, wait::GENEROUS};

const AT_ONCE: usize = 16;
/// Just within the limit of a batch.
const BYTES: usize = 15 << 20;
/// An allocation beyond 1 GiB fails, which aborts the node.
const CAPPED: [&str; 4] = ["sh", "-c", r#"ulimit -d 1048576 && exec "$@""#, "sh"];

/// Each stays within the size of a batch, and would take a multiple of that once it is parsed.
fn batches(list: &str, entry: &str) -> [String; 3] {
    let entries = format!("{entry},").repeat(BYTES / (entry.len() + 1));
    // an error message would show this character as six
    let string = "\x7f".repeat(BYTES);
    [
        format!(r#"{{"{list}":[{entries}{entry}]}}"#),
        format!(r#"{{"{list}":"{string}"}}"#),
        format!(r#"{{"{string}":1}}"#),
    ]
}

#[tokio::test]
async fn sixteen_oversized_requests_at_once_are_refused_on_every_route() {
    let mut cluster = Cluster::empty();
    let threads = [("RINGD_LIMITS_THREADS", "8")];
    let capped = CAPPED.map(str::to_owned).to_vec();
    cluster.add_wrapped(&[], capped, &threads).await;
    cluster.write(0, "k", &json!(1), GENEROUS).await;
    let (api, port) = (cluster.api(0), cluster.nodes[0].port);
    let document: Value = api.get(DOCUMENT_PATH).await.expect("served");
    let mut routes = 0;
    for (path, methods) in document["paths"].as_object().expect("paths") {
        let methods = methods.as_object().expect("operations").iter();
        for (method, _) in methods.filter(|(_, operation)| operation["requestBody"].is_object()) {
            let bodies = match path.strip_prefix("/api/v1/batch/") {
                Some("get") => batches("keys", r#""""#).to_vec(),
                Some("put") => batches("entries", r#"{"key":"","value":0}"#).to_vec(),
                Some("renew") => batches("entries", r#"{"key":"","ttl":1}"#).to_vec(),
                Some(_) => batches("entries", r#"{"key":""}"#).to_vec(),
                None if path.ends_with("{part}") => {
                    batches("entries", r#"{"key":"","context":""}"#).to_vec()
                }
                // the node reads this much before it refuses, so that no reset hides the response
                None => vec![format!(r#"{{"value":"{}"}}"#, "x".repeat(2 << 20))],
            };
            let is_conditional = path.ends_with("}/put") || path.ends_with("}/delete");
            let headers = if is_conditional {
                "If-Match: *\r\n"
            } else {
                ""
            };
            let (method, path) = (
                method.to_uppercase(),
                path.replace("{key}", "k").replace("{part}", "0"),
            );
            for (n, body) in bodies.iter().enumerate() {
                let send = |_| raw::request(port, &method, &path, headers, body.as_bytes());
                for reply in join_all((0..AT_ONCE).map(send)).await {
                    assert!(reply.body.len() < 1000, "{method} {path}: a long response");
                    let status = if n == 0 { 413 } else { 400 };
                    assert_eq!(reply.status, status, "{method} {path}: {}", reply.text());
                }
            }
            routes += 1;
        }
    }
    assert!(routes > 15, "only {routes} routes take a body");
    assert_eq!(api.value("k").await.expect("read"), Some(json!(1)));
}
