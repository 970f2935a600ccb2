//! The JSON and raw representations of a value: content negotiation, `ETag`, and caching.

use ringmaster_shared::{api::data::ReadResponse, error::ErrorCode};
use serde_json::json;
use test_support::{client::Reply, cluster::Cluster, raw, wait::GENEROUS};

const PATH: &str = "/api/v1/data/k";
const RAW: &str = "content-type: application/octet-stream\r\n";
const JSON: &str = "content-type: application/json\r\n";
const WANTS_RAW: &str = "accept: application/octet-stream\r\n";

fn header<'a>(reply: &'a Reply, name: &str) -> &'a str {
    let value = reply.headers.get(name);
    value.map_or("", |v| v.to_str().expect("text"))
}

/// Starts a node and writes a raw value. Returns the context of a read.
async fn start_with_raw_value() -> (Cluster, u16, String) {
    let cluster = Cluster::start(1).await;
    cluster.write(0, "j", &json!(1), GENEROUS).await;
    let port = cluster.nodes[0].port;
    let put = raw::request(port, "PUT", PATH, RAW, b"\x00\xff").await;
    assert_eq!(put.status, 200, "{}", put.text());
    let read = raw::request(port, "GET", PATH, "", b"").await;
    let context = read.json::<ReadResponse>().expect("a read").context;
    (cluster, port, context)
}

#[tokio::test]
async fn each_representation_has_its_own_etag_for_the_same_version() {
    let (_cluster, port, context) = start_with_raw_value().await;
    let (json_tag, raw_tag) = (format!("\"{context}\""), format!("\"{context}.raw\""));
    for (accept, tag) in [("", &json_tag), (WANTS_RAW, &raw_tag)] {
        let read = raw::request(port, "GET", PATH, accept, b"").await;
        let known = format!("{accept}if-none-match: {tag}\r\n");
        let known = raw::request(port, "GET", PATH, &known, b"").await;
        assert_eq!((read.status, known.status), (200, 304), "{accept}");
        let headers = format!("{accept}if-none-match: {tag}\r\n");
        let head = raw::request(port, "HEAD", PATH, &headers, b"").await;
        assert_eq!(head.status, 304);
        for reply in [&known, &head] {
            // a cache would use it as the length of the value
            assert!(!reply.headers.contains_key("content-length"));
        }
        for reply in [&read, &known] {
            assert_eq!(header(reply, "etag"), tag);
            assert_eq!(header(reply, "vary"), "accept");
            assert_eq!(header(reply, "cache-control"), "no-cache");
        }
    }
    // clients may use the content of an ETag as a context
    let (mut tag, mut context) = (raw_tag, format!("{context}.raw"));
    for way in ["if-match", "x-ring-context", "body", "batch", "delete"] {
        let reply = match way {
            "if-match" => {
                let headers = format!("{RAW}if-match: {tag}\r\n");
                raw::request(port, "PUT", PATH, &headers, b"1").await
            }
            "x-ring-context" => {
                let headers = format!("{RAW}x-ring-context: {context}\r\n");
                raw::request(port, "PUT", PATH, &headers, b"2").await
            }
            "body" => {
                let body = json!({"value": 3, "context": context}).to_string();
                raw::request(port, "PUT", PATH, JSON, body.as_bytes()).await
            }
            "batch" => {
                let body = json!({"entries": [{"key": "k", "value": 4, "context": context}]});
                let path = "/api/v1/batch/put";
                raw::request(port, "POST", path, JSON, body.to_string().as_bytes()).await
            }
            _ => {
                let body = json!({"context": context}).to_string();
                raw::request(port, "DELETE", PATH, JSON, body.as_bytes()).await
            }
        };
        assert_eq!(reply.status, 200, "{way}: {}", reply.text());
        assert!(!reply.text().contains("BAD_CONTEXT"), "{}", reply.text());
        if way != "delete" {
            let read = raw::request(port, "GET", PATH, "", b"").await;
            let read: ReadResponse = read.json().expect("a read");
            assert_eq!(
                read.siblings, None,
                "{way} must supersede the version that it read"
            );
            tag = format!("\"{}.raw\"", read.context);
            context = format!("{}.raw", read.context);
        }
    }
}

#[tokio::test]
async fn raw_responses_have_an_etag_and_the_number_of_siblings() {
    let (_cluster, port, context) = start_with_raw_value().await;
    let seen = format!("{RAW}x-ring-context: {context}\r\n");
    let left = raw::request(port, "PUT", PATH, &seen, b"left").await;
    let read = raw::request(port, "GET", PATH, WANTS_RAW, b"").await;
    assert_eq!(header(&left, "etag"), header(&read, "etag"));
    assert!(!read.headers.contains_key("x-ring-siblings"));
    let right = raw::request(port, "PUT", PATH, &seen, b"right").await;
    assert_eq!(right.status, 200, "{}", right.text());
    let read = raw::request(port, "GET", PATH, WANTS_RAW, b"").await;
    assert_eq!(read.text(), "right");
    assert_eq!(header(&read, "x-ring-siblings"), "2");
}

#[tokio::test]
async fn if_none_match_accepts_lists_and_weak_tags() {
    let (_cluster, port, context) = start_with_raw_value().await;
    let ours = format!("\"{context}\"");
    let cases = [
        (ours.clone(), 304),
        (format!("W/{ours}"), 304),
        (format!("\"other\", W/\"more, with a comma\",, {ours}"), 304),
        (format!("\"other\"\r\nif-none-match: {ours}"), 304),
        ("*".to_owned(), 304),
        (context.clone(), 304),
        (format!("{context}.raw"), 200),
        ("\"other\", W/\"more\"".to_owned(), 200),
        ("\"*\"".to_owned(), 200),
        // the other representation of the same version
        (format!("\"{context}.raw\""), 200),
    ];
    for (value, status) in cases {
        let headers = format!("if-none-match: {value}\r\n");
        let reply = raw::request(port, "GET", PATH, &headers, b"").await;
        assert_eq!(reply.status, status, "{value}: {}", reply.text());
    }
    let broken = raw::request(port, "GET", PATH, "if-none-match: \"a\r\n", b"").await;
    assert_eq!(broken.error().code, ErrorCode::BadRequest);
}

#[tokio::test]
async fn if_match_refuses_a_read_of_another_version() {
    let (_cluster, port, context) = start_with_raw_value().await;
    let cases = [
        (format!("\"{context}\""), 200),
        (format!("\"{context}.raw\""), 200),
        (format!("\"other\", \"{context}\""), 200),
        ("*".to_owned(), 200),
        ("\"other\"".to_owned(), 412),
        // a proxy has changed the value
        (format!("W/\"{context}\""), 412),
    ];
    for (value, status) in cases {
        let headers = format!("if-match: {value}\r\n");
        let reply = raw::request(port, "GET", PATH, &headers, b"").await;
        assert_eq!(reply.status, status, "{value}: {}", reply.text());
        if status == 412 {
            assert_eq!(reply.error().details["context"], context);
        }
        let absent = raw::request(port, "GET", "/api/v1/data/none", &headers, b"").await;
        assert_eq!(absent.status, 404);
    }
}

#[tokio::test]
async fn the_preferred_representation_is_returned() {
    let (_cluster, port, _) = start_with_raw_value().await;
    let (bytes, json) = ("application/octet-stream", "application/json");
    let cases = [
        ("application/octet-stream", bytes),
        ("Application/Octet-Stream", bytes),
        ("application/octet-stream, */*", bytes),
        ("application/json, application/octet-stream", bytes),
        ("application/json;q=0.5, application/octet-stream", bytes),
        ("application/json;q=0, */*", bytes),
        ("*/*", json),
        ("application/*", json),
        ("text/html", json),
        ("application/json, application/octet-stream;q=0.1", json),
        ("application/octet-stream; q=0.9, */*", json),
        ("application/octet-stream;q=0, */*", json),
    ];
    for (accept, want) in cases {
        let headers = format!("accept: {accept}\r\n");
        let reply = raw::request(port, "GET", PATH, &headers, b"").await;
        assert_eq!(header(&reply, "content-type"), want, "{accept}");
        // JSON values have only one representation
        let reply = raw::request(port, "GET", "/api/v1/data/j", &headers, b"").await;
        assert_eq!(header(&reply, "content-type"), json, "{accept}");
    }
}

#[tokio::test]
async fn metrics_have_the_format_that_the_scraper_prefers() {
    let (_cluster, port, _) = start_with_raw_value().await;
    let openmetrics = (
        "application/openmetrics-text; version=1.0.0; charset=utf-8",
        "# TYPE ringd_http_requests counter\n",
    );
    let text = (
        "text/plain; version=0.0.4; charset=utf-8",
        "# TYPE ringd_http_requests_total counter\n",
    );
    let cases = [
        // Prometheus, and Prometheus that was told to prefer text
        (
            "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.5,text/plain;version=0.0.4;q=0.2,*/*;q=0.1",
            openmetrics,
        ),
        (
            "text/plain;version=0.0.4;q=0.5,application/openmetrics-text;version=1.0.0;q=0.4,*/*;q=0.1",
            text,
        ),
        ("application/openmetrics-text", openmetrics),
        ("application/openmetrics-text;q=0, */*", text),
        ("text/plain", text),
        ("*/*", text),
    ];
    for (accept, (content_type, line)) in cases {
        let headers = format!("accept: {accept}\r\n");
        let reply = raw::request(port, "GET", "/metrics", &headers, b"").await;
        assert_eq!(header(&reply, "content-type"), content_type, "{accept}");
        let body = String::from_utf8_lossy(&reply.body);
        assert!(body.contains(line), "{accept}: {body}");
    }
}

#[tokio::test]
async fn changing_resources_are_not_cached() {
    let (_cluster, port, _) = start_with_raw_value().await;
    for path in [
        "/healthz",
        "/readyz",
        "/metrics",
        "/api/v1/status",
        "/gossip/members",
        "/api/v1/ring",
        "/api/v1/data",
        "/api/v1/data/k/replicas",
        "/api/v1/data/absent",
        "/nowhere",
    ] {
        let reply = raw::request(port, "GET", path, "", b"").await;
        assert_eq!(header(&reply, "cache-control"), "no-store", "{path}");
    }
}

#[tokio::test]
async fn raw_bytes_are_written_in_the_form_that_reads_return() {
    let (_cluster, port, _) = start_with_raw_value().await;
    let largest = vec![0xfb; 1024 * 1024];
    raw::request(port, "PUT", PATH, RAW, &largest).await;
    let read: ReadResponse = raw::request(port, "GET", PATH, "", b"")
        .await
        .json()
        .expect("a read");
    let put = json!({"value": read.value, "raw": read.raw});
    let batch = json!({"entries": [{"key": "b", "value": read.value, "raw": read.raw}]});
    for (method, path, body) in [
        ("PUT", "/api/v1/data/a", put),
        ("POST", "/api/v1/batch/put", batch),
    ] {
        let reply = raw::request(port, method, path, JSON, body.to_string().as_bytes()).await;
        assert_eq!(reply.status, 200);
    }
    for path in ["/api/v1/data/a", "/api/v1/data/b"] {
        let copy = raw::request(port, "GET", path, WANTS_RAW, b"").await;
        assert!(copy.body == largest, "{path}");
    }
    for (value, is_raw, expected) in [
        (json!({"base64": "AP8="}), false, (200, "application/json")),
        (json!({"base64": "AP8"}), true, (400, "application/json")),
        (
            json!({"base64": "AP8=", "more": 1}),
            true,
            (400, "application/json"),
        ),
        (json!("AP8="), true, (400, "application/json")),
        (
            json!({"base64": ""}),
            true,
            (200, "application/octet-stream"),
        ),
    ] {
        let body = json!({"value": value, "raw": is_raw}).to_string();
        let put = raw::request(port, "PUT", PATH, JSON, body.as_bytes()).await;
        let read = raw::request(port, "GET", PATH, WANTS_RAW, b"").await;
        assert_eq!(
            (put.status, header(&read, "content-type")),
            expected,
            "{body}"
        );
    }
}
