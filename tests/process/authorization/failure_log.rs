//! The log names the client of each refused request and the reason, but no key and no secret.

use std::fs;

use serde_json::json;
use test_support::{access::AccessFiles, client::http, cluster::Cluster};

use super::redis::connect;

#[tokio::test]
async fn each_kind_of_refusal_has_its_line_on_both_ports() {
    let files = AccessFiles::create(1);
    files.add_token("shop", &["--write", "ours:"]);
    let mut cluster = Cluster::empty().with_redis();
    cluster.form_secure(1, &files).await;
    let token = fs::read_to_string(files.path("shop.token")).expect("read");
    let (token, address) = (token.trim(), cluster.nodes[0].address());
    let url = |path| format!("https://{address}/api/v1/{path}");
    let (key, stranger, shop) = (
        "data/private",
        files.client(None),
        files.client(Some("shop")),
    );
    let batch = json!({"keys": ["ours:1", "private"]});
    for request in [
        stranger.get(url(key)),
        stranger.put(url(key)).bearer_auth("private"),
        shop.delete(url(key)),
        shop.post(url("batch/get")).json(&batch),
        shop.get(url("data/ours:private?consistency=private")),
        http().get(url(key).replace("https", "http")),
        shop.post(url(key)),
        shop.get(url("dta/private")),
        shop.get(url("data/")),
    ] {
        let sent = request.header("user-agent", "app/1").send().await;
        sent.expect("a response");
    }
    let admin = stranger.post(url("admin/drain"));
    let sent = admin.header("user-agent", "tool").send().await;
    sent.expect("a response");
    let mut redis = connect(&cluster, &files).await.expect("connected");
    for command in ["GET private", "AUTH private", &format!("AUTH {token}")] {
        redis.call(command).await;
    }
    redis.call("GEOADD ours:private 1 1 private").await;
    cluster.redis(0).await.call("GET private").await;
    // a missing key is a result
    shop.get(url("data/ours:1")).send().await.expect("a 404");
    cluster.nodes[0].stop().await;

    let log = cluster.nodes[0].log();
    let lines = log.lines().filter_map(|line| {
        let (_, line) = line.split_once("WARN request failed: ")?;
        Some(line.split_once(" address=127.0.0.1 ")?.0)
    });
    let unknown = "unknown or revoked token, or one that has expired";
    let (no_token, no_tls) = ("no token", "the client does not use TLS");
    let (lacks, invalid) = ("the token lacks the permission", "invalid request");
    let (s400, s401, s403) = (
        "status=400 error=BAD_REQUEST",
        "status=401 error=NOT_AUTHENTICATED",
        "status=403 error=NOT_ALLOWED",
    );
    let expected = [
        (no_token, s401, "get", "app"),
        (unknown, s401, "put", "app"),
        (lacks, s403, "delete", "shop"),
        (invalid, s400, "get", "shop"),
        (no_tls, s403, "get", "app"),
        (
            "wrong method",
            "status=405 error=METHOD_NOT_ALLOWED",
            "/api/v1/data/{key}",
            "shop",
        ),
        ("no such path", "status=404 error=NOT_FOUND", "none", "shop"),
        (invalid, "status=400 error=BAD_KEY", "/api/v1/data/", "shop"),
        (no_token, s401, "/api/v1/admin/drain", "tool"),
        (no_token, s401, "GET", "redis"),
        (unknown, s401, "AUTH", "redis"),
        ("the Redis port does not support it", s400, "OTHER", "shop"),
        (no_tls, s400, "connect", "redis"),
        // a repeat, which is logged when the node stops
        (lacks, s403, "batch_get", "shop"),
    ];
    let expected = expected.map(|(reason, status, operation, client)| {
        format!("{reason} {status} operation={operation} client={client:?}")
    });
    assert_eq!(lines.collect::<Vec<_>>(), expected);
    assert!(!log.contains("private") && !log.contains(token), "{log}");
}

#[tokio::test]
async fn a_thousand_refused_clients_log_sixty_lines_and_no_key() {
    let mut cluster = Cluster::start(1).await;
    let (client, node) = (http(), &mut cluster.nodes[0]);
    for number in 0..1000 {
        let url = format!("http://{}/api/v1/data/private?ttl=1", node.address());
        let request = client.get(url).header("user-agent", format!("c{number}"));
        assert_eq!(request.send().await.expect("a response").status(), 400);
    }
    node.stop().await;
    let log = node.log();
    let lines = log.lines().filter(|line| line.contains("request failed"));
    let count = |line: &str| {
        line.split(" count=")
            .nth(1)?
            .split(' ')
            .next()?
            .parse()
            .ok()
    };
    let counts: Vec<u32> = lines.filter_map(count).collect();
    assert_eq!(counts, [vec![1; 60], vec![940]].concat());
    assert!(!log.contains("private"), "{log}");
}
