//! Without a quorum, the dashboard shows what the survivor has.

use reqwest::Method;
use serde_json::json;
use test_support::{cluster::Cluster, command::endpoints, dashboard::open, wait::GENEROUS};

#[tokio::test]
async fn the_survivors_keys_are_shown_as_possibly_stale() {
    let mut cluster = Cluster::start(3).await;
    for (method, key, body) in [
        (
            Method::PUT,
            "kept",
            Some(json!({"value": "its value", "ttl": 600})),
        ),
        (Method::PUT, "gone", Some(json!({"value": 1}))),
        (Method::DELETE, "gone", None),
    ] {
        let path = format!("/api/v1/data/{key}?consistency=all");
        let reply = cluster.api(0).send(method, &path, body.as_ref()).await;
        assert_eq!(reply.expect("a response").status, 200);
    }
    for node in [1, 2] {
        cluster.nodes[node].stop().await;
    }
    let mut console = open(&endpoints(&cluster));
    console.wait_for("the outage", GENEROUS, |s| s.contains("1 of 3 up"));
    for (keys, parts) in [
        ("5", ["kept", "Keys may be stale"]),
        (":get gone\r", ["deleted on node-1", "may be stale"]),
        (":get kept\r", ["its value", "read from a single copy"]),
    ] {
        console.press_until(keys, parts[0], GENEROUS, |s| {
            parts.iter().all(|part| s.contains(part))
        });
    }
}
