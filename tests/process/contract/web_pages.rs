//! Requests of foreign web pages are rejected; those of programs, proxies and nodes are not.

use reqwest::Method;
use ringmaster_shared::error::ErrorCode;
use serde_json::Value;
use test_support::{cluster::Cluster, raw};

const FOREIGN: &str = "origin: http://example.org\r\n";
const UPGRADE: &str = "connection: upgrade\r\nupgrade: ringmaster-peer/1\r\n\
    x-ring-node: node-9\r\nx-ring-generation: 5\r\nx-ring-version: 1.0.0\r\n\
    x-ring-directory: 0123456789abcdef\r\n";

/// Sends a request with exactly these headers. Returns the status and the error code.
async fn request(port: u16, method: &str, path: &str, headers: &str) -> (u16, Option<ErrorCode>) {
    let bytes = format!(
        "{method} {path} HTTP/1.1\r\nconnection: close\r\ncontent-length: 0\r\n{headers}\r\n"
    );
    let answer = raw::exchange(port, bytes.as_bytes(), false).await;
    let reply = raw::parse(&answer).expect("response");
    let code = (reply.status >= 400).then(|| reply.error().code);
    (reply.status, code)
}

/// All methods and paths, from the document of the node and some internal ones.
async fn routes(cluster: &Cluster) -> Vec<(String, String)> {
    let document: Value = cluster
        .api(0)
        .get("/api/v1/openapi.json")
        .await
        .expect("the document");
    let paths = document["paths"].as_object().expect("paths");
    let listed = paths.iter().flat_map(|(path, methods)| {
        let path = path.replace("{key}", "k");
        let methods = methods.as_object().expect("methods").keys();
        let methods = methods.filter(|name| Method::from_bytes(name.as_bytes()).is_ok());
        methods.map(move |method| (method.to_uppercase(), path.clone()))
    });
    let others = ["/ws", "/internal/peer", "/nothing"];
    let others = others.map(|path| ("GET".to_owned(), path.to_owned()));
    listed.chain(others).collect()
}

#[tokio::test]
async fn foreign_pages_are_rejected_on_all_paths() {
    let mut cluster = Cluster::start(1).await;
    let port = cluster.nodes[0].port;
    let routes = routes(&cluster).await;
    assert!(routes.len() > 30, "{routes:?}");
    let refused = (403, Some(ErrorCode::NotAllowed));
    for (method, path) in &routes {
        for headers in [
            format!("host: localhost:{port}\r\n{FOREIGN}"),
            format!("host: localhost:{port}\r\norigin: null\r\n"),
            format!("host: rebound.example:{port}\r\norigin: http://rebound.example:{port}\r\n"),
            format!("host: rebound.example:{port}\r\n"),
        ] {
            let answer = request(port, method, path, &headers).await;
            assert_eq!(answer, refused, "{method} {path} with {headers}");
        }
    }
    assert!(cluster.nodes[0].is_running());
    let status = cluster.api(0).status().await.expect("it responds");
    assert_eq!(status.node.lifecycle.as_str(), "serving");
}

#[tokio::test]
async fn programs_proxies_and_nodes_are_accepted() {
    let configured = [("RINGD_ALLOWED_HOSTS", "ring.example.net,other.example")];
    let cluster = Cluster::start_with(1, &configured).await;
    let port = cluster.nodes[0].port;
    for headers in [
        format!("host: localhost:{port}\r\n"),
        format!("host: 127.0.0.1:{port}\r\n"),
        format!("host: localhost:{port}\r\norigin: http://localhost:{port}\r\n"),
        "host: ring.example.net\r\norigin: https://ring.example.net\r\n".to_owned(),
        "host: other.example\r\n".to_owned(),
        "host: any.example\r\nsec-ringmaster-console: 1\r\n".to_owned(),
    ] {
        let answer = request(port, "GET", "/api/v1/status", &headers).await;
        assert_eq!(answer, (200, None), "{headers}");
    }
    // nodes send the configured seed address as `Host`
    let node = format!("host: seed.any.example:{port}\r\n{UPGRADE}");
    let target = format!("{node}x-ring-target: node-8\r\n");
    let answer = request(port, "GET", "/internal/peer", &target).await;
    assert_eq!(
        answer.1,
        Some(ErrorCode::WrongCluster),
        "accepted by the origin check"
    );
    let page = format!("{node}{FOREIGN}");
    let answer = request(port, "GET", "/internal/peer", &page).await;
    assert_eq!(answer.1, Some(ErrorCode::NotAllowed));
}
