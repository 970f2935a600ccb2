//! A time is read as meant or refused, in every field, parameter, header and flag.

use serde_json::{Value, json};
use test_support::{
    client::Reply,
    cluster::Cluster,
    command::{endpoints, ringmaster},
    raw,
};

const RAW: &str = "content-type: application/octet-stream\r\n";

/// `request` is a method and a path below `/api/v1/`.
async fn send(cluster: &Cluster, request: &str, headers: &str, body: &str) -> Reply {
    let (method, path) = request.split_once(' ').expect("two words");
    let (port, path) = (cluster.nodes[0].port, format!("/api/v1/{path}"));
    raw::request(port, method, &path, headers, body.as_bytes()).await
}

async fn read(cluster: &Cluster) -> Value {
    let reply = send(cluster, "GET data/k", "", "").await;
    reply.json().expect("JSON")
}

async fn hours_left(cluster: &Cluster) -> Option<f64> {
    let seconds = read(cluster).await["ttl"].as_f64()?;
    Some((seconds / 3600.0).round())
}

#[tokio::test]
async fn every_duration_takes_a_unit() {
    let cluster = Cluster::start(1).await;
    for (request, headers, body, hours) in [
        ("PUT data/k", "", r#"{"value": 1, "ttl": "1h"}"#, 1.0),
        ("PUT data/k", "", r#"{"value": 1, "ttl": "7200"}"#, 2.0),
        ("PUT data/k?ttl=2h60m", RAW, "1", 3.0),
        ("PUT data/k", "x-ring-ttl: 4h\r\n", r#"{"value": 1}"#, 4.0),
        (
            "POST batch/put",
            "",
            r#"{"entries": [{"key": "k", "value": 1, "ttl": "5h"}]}"#,
            5.0,
        ),
        ("POST data/k/renew?ttl=0.25d", "", "", 6.0),
        ("POST data/k/renew", "", r#"{"ttl": "7 hours"}"#, 7.0),
        (
            "POST batch/renew",
            "",
            r#"{"entries": [{"key": "k", "ttl": "1.5d"}]}"#,
            36.0,
        ),
        ("GET data/k?wait=5s", "", "", 36.0),
        ("GET data/k?wait=1.5", "", "", 36.0),
    ] {
        let reply = send(&cluster, request, headers, body).await;
        assert_eq!(reply.status, 200, "{request} {body}: {}", reply.text());
        assert_eq!(hours_left(&cluster).await, Some(hours), "{request} {body}");
    }
    let all = endpoints(&cluster);
    for line in [
        "wait --timeout 2m",
        "lock l --timeout 1.5m -- true",
        "events --since 1.5d",
        "put k 1 --ttl 2.5d",
    ] {
        let ended = ringmaster(&all, &line.split(' ').collect::<Vec<_>>()).await;
        assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
    }
    assert_eq!(hours_left(&cluster).await, Some(60.0));
}

#[tokio::test]
async fn a_refusal_names_the_field_and_the_forms_and_keeps_the_value() {
    let cluster = Cluster::start(1).await;
    send(&cluster, "PUT data/k", "", r#"{"value": "old"}"#).await;
    let with = |field: &str, text: Value| json!({"value": 1, field: text}).to_string();
    let in_batch = |field: &str, text: Value| {
        json!({"entries": [{"key": "k", "value": 1, field: text}]}).to_string()
    };
    let (units, rfc, unset) = ("15m", "RFC 3339", "before 2020");
    for (request, headers, body, words) in [
        ("PUT data/k", "", with("ttl", json!("1M")), ["ttl", units]),
        ("PUT data/k", "", with("ttl", json!(true)), ["ttl", units]),
        (
            "PUT data/k",
            "",
            with("ttl", json!("x".repeat(60_000))),
            ["ttl", units],
        ),
        (
            "PUT data/k",
            "",
            with("expires_at", json!(1_799_145_000)),
            ["expires_at", rfc],
        ),
        (
            "PUT data/k",
            "",
            with("expires_at", json!("0001-01-01T00:00:00Z")),
            ["expires_at", unset],
        ),
        (
            "PUT data/k?expires_at=1970-01-21T19:45:45Z",
            RAW,
            String::new(),
            ["expires_at", unset],
        ),
        (
            "PUT data/k?expires_at=1799145000",
            RAW,
            String::new(),
            ["expires_at", rfc],
        ),
        (
            "PUT data/k",
            "x-ring-ttl: soon\r\n",
            with("ttl", Value::Null),
            ["x-ring-ttl", units],
        ),
        ("GET data/k?wait=1y", "", String::new(), ["wait", units]),
        (
            "POST batch/put",
            "",
            in_batch("ttl", json!("soon")),
            ["entries[0].ttl", units],
        ),
        (
            "POST batch/put",
            "",
            in_batch("ttl", json!("x".repeat(1 << 20))),
            ["ttl", "1048576 bytes"],
        ),
        (
            "POST batch/put",
            "",
            in_batch("expires_at", json!("0001-01-01T00:00:00Z")),
            ["\"status\":400", unset],
        ),
        (
            "POST batch/put",
            "x-ring-ttl: 60\r\n",
            in_batch("ttl", Value::Null),
            ["X-Ring-TTL", "each entry"],
        ),
        (
            "POST admin/standby",
            "",
            json!({"hold_seconds": "1.5s"}).to_string(),
            ["hold_seconds", units],
        ),
    ] {
        let text = send(&cluster, request, headers, &body).await.text();
        assert!(text.len() < 500, "{request}: {} bytes", text.len());
        assert!(
            words.iter().all(|word| text.contains(word)),
            "{request}: {text}"
        );
    }
    assert_eq!(read(&cluster).await["value"], "old");
}

#[tokio::test]
async fn a_write_that_repeats_the_headers_of_its_read_keeps_the_deadline() {
    let cluster = Cluster::start(1).await;
    send(&cluster, "PUT data/k?ttl=3600", RAW, "1").await;
    let deadline = read(&cluster).await["expires_at"].take();
    let found = send(
        &cluster,
        "GET data/k",
        "accept: application/octet-stream\r\n",
        "",
    )
    .await;
    let line = |name: &str| {
        format!(
            "{name}: {}\r\n",
            found.headers[name].to_str().expect("text")
        )
    };
    let headers = ["content-type", "x-ring-ttl", "x-ring-expires-at"]
        .map(line)
        .concat();
    assert_eq!(
        send(&cluster, "PUT data/k", &headers, "2").await.status,
        200
    );
    assert_eq!(read(&cluster).await["expires_at"], deadline);
    send(&cluster, "PUT data/k?ttl=2h", &headers, "3").await;
    assert_eq!(hours_left(&cluster).await, Some(2.0));
}

#[tokio::test]
async fn the_console_reports_a_deadline_that_has_passed() {
    let cluster = Cluster::start(1).await;
    let (all, past) = (endpoints(&cluster), "2026-01-01T00:00:00Z");
    let file = tempfile::NamedTempFile::new().expect("a file");
    let batch = json!([{"key": "k", "value": 1, "expires_at": past}]);
    std::fs::write(&file, batch.to_string()).expect("written");
    let path = file.path().to_str().expect("text");
    for args in [
        &["put", "k", "1", "--expires-at", past][..],
        &["put", "--batch", path],
    ] {
        let ended = ringmaster(&all, args).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
        assert!(ended.err.contains("has passed"), "{ended:?}");
    }
}
