//! Compressed request bodies, and bodies with a byte-order mark or another encoding than UTF-8.

use ringmaster_shared::error::ErrorCode;
use serde_json::json;
use test_support::{cluster::Cluster, raw};

const PATH: &str = "/api/v1/data/k";
const JSON: &str = "content-type: application/json\r\n";
const RAW: &str = "content-type: application/octet-stream\r\n";

#[tokio::test]
async fn compressed_and_partial_bodies_are_rejected() {
    let cluster = Cluster::start(1).await;
    let (api, port) = (cluster.api(0), cluster.nodes[0].port);
    let paths = [
        ("PUT", PATH, RAW),
        ("PUT", PATH, JSON),
        ("DELETE", PATH, JSON),
        ("POST", "/api/v1/batch/put", JSON),
        ("POST", "/api/v1/admin/drain", JSON),
        ("POST", "/api/v1/ring/plan", JSON),
    ];
    for (method, path, kind) in paths {
        for coding in ["gzip", "identity, br"] {
            let headers = format!("{kind}content-encoding: {coding}\r\n");
            let reply = raw::request(port, method, path, &headers, b"\x1f\x8b").await;
            let error = reply.error();
            assert_eq!(error.code, ErrorCode::UnsupportedMediaType, "{path}");
            assert!(error.error.contains("Content-Encoding"), "{}", error.error);
            let accepted = reply.headers.get("accept-encoding");
            assert_eq!(accepted.expect("the header"), "identity");
        }
    }
    let headers = format!("{RAW}transfer-encoding: gzip, chunked\r\nconnection: close\r\n");
    let request = format!("PUT {PATH} HTTP/1.1\r\nhost: h\r\n{headers}\r\n1\r\nx\r\n0\r\n\r\n");
    let answer = raw::exchange(port, request.as_bytes(), false).await;
    let error = raw::parse(&answer).expect("an answer").error();
    assert_eq!(error.code, ErrorCode::BadRequest, "{}", error.error);
    let range = format!("{RAW}content-range: bytes 5-5/6\r\n");
    let partial = raw::request(port, "PUT", PATH, &range, b"x").await.error();
    assert!(partial.error.contains("Content-Range"), "{}", partial.error);
    assert_eq!(api.value("k").await.expect("response"), None);
    let plain = format!("{RAW}content-encoding: Identity\r\n");
    let plain = raw::request(port, "PUT", PATH, &plain, b"x").await;
    assert_eq!(plain.status, 200, "{}", plain.text());
    // other errors do not have the header
    let other = raw::request(port, "PUT", PATH, "content-type: text/plain\r\n", b"x").await;
    assert!(!other.headers.contains_key("accept-encoding"));
}

#[tokio::test]
async fn byte_order_marks_are_skipped_and_other_encodings_rejected() {
    let cluster = Cluster::start(1).await;
    let (api, port) = (cluster.api(0), cluster.nodes[0].port);
    let bodies: [(&str, &str, &str); 5] = [
        ("PUT", PATH, r#"{"value": "from Notepad"}"#),
        ("POST", "/api/v1/batch/get", r#"{"keys": ["k"]}"#),
        ("DELETE", "/api/v1/data/other", ""),
        ("POST", "/api/v1/admin/drain", r#"{"reason": "a"}"#),
        ("POST", "/api/v1/admin/resume", "\r\n"),
    ];
    for (method, path, text) in bodies {
        let marked = [b"\xef\xbb\xbf", text.as_bytes()].concat();
        let reply = raw::request(port, method, path, JSON, &marked).await;
        assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    }
    let value = api.value("k").await.expect("response");
    assert_eq!(value, Some(json!("from Notepad")));

    let text = r#"{"value": "é"}"#;
    let units: Vec<u16> = text.encode_utf16().collect();
    let little: Vec<u8> = units.iter().flat_map(|u| u.to_le_bytes()).collect();
    let big: Vec<u8> = units.iter().flat_map(|u| u.to_be_bytes()).collect();
    let cases = [
        ([b"\xff\xfe".as_slice(), &little].concat(), "UTF-16"),
        ([b"\xfe\xff".as_slice(), &big].concat(), "UTF-16"),
        (little, "UTF-16"),
        (big, "UTF-16"),
        (b"{\"value\": \"caf\xe9\"}".to_vec(), "Latin-1"),
    ];
    for (body, cause) in &cases {
        for (method, path) in [
            ("PUT", PATH),
            ("POST", "/api/v1/batch/put"),
            ("DELETE", PATH),
        ] {
            let error = raw::request(port, method, path, JSON, body).await.error();
            assert_eq!(error.code, ErrorCode::BadBody, "{path} {cause}");
            assert!(error.error.contains(cause), "{path}: {}", error.error);
        }
    }
}

#[tokio::test]
async fn values_that_some_clients_cannot_parse_are_rejected() {
    let cluster = Cluster::start(1).await;
    let port = cluster.nodes[0].port;
    let nested = |levels| "[".repeat(levels) + &"]".repeat(levels);
    let put = async |value: &str| {
        let body = format!("{{\"value\": {value}}}");
        raw::request(port, "PUT", PATH, JSON, body.as_bytes()).await
    };
    assert_eq!(put(&nested(127)).await.status, 200);
    for (value, cause) in [
        (nested(128).as_str(), "127 levels"),
        ("1e400", "1.8e308"),
        (r#""\ud800""#, "surrogate"),
        (r#""\udc00 x""#, "surrogate"),
        (r#""\ud800\u0041""#, "surrogate"),
        (r#"{"\ud800": 1}"#, "surrogate"),
    ] {
        let error = put(value).await.error();
        assert_eq!(error.code, ErrorCode::BadBody, "{value}");
        assert!(error.error.contains(cause), "{value}: {}", error.error);
        let entry = format!("{{\"entries\": [{{\"key\": \"k\", \"value\": {value}}}]}}");
        let path = "/api/v1/batch/put";
        let batch = raw::request(port, "POST", path, JSON, entry.as_bytes()).await;
        assert!(batch.text().contains(cause), "{}", batch.text());
    }
}
