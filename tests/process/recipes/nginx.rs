//! The load balancer of the manual, while nodes are down, paused, drained and restarted.

use std::{fs, time::Duration};

use futures_util::future::join_all;
use reqwest::Method;
use ringmaster_shared::error::ErrorCode;
use serde_json::{Value, json};
use test_support::{
    balancer::Balanced,
    binaries::binaries,
    client::{Api, Reply},
    command::{endpoints, spawn, succeeds, wait},
    dashboard::{COLUMNS, ROWS, connected_to, quits},
    pty::Terminal,
    wait::GENEROUS,
};

/// Longer than the read timeout of other requests for keys. `RINGD_TEST_WAIT_SECONDS` replaces it.
const WAIT_SECONDS: u64 = 11;

/// The keys that can be read, whether they exist or not.
async fn readable(api: &Api) -> Vec<usize> {
    let mut keys = Vec::new();
    for key in 0..60 {
        let reply = api.read(&format!("key-{key}")).await.expect("response");
        keys.extend((reply.status == 404).then_some(key));
    }
    keys
}

#[tokio::test]
#[ignore = "needs nginx"]
async fn two_nodes_down_cost_no_more_keys_than_without_nginx() {
    let mut site = Balanced::start(5).await;
    for down in [3, 4] {
        site.cluster.nodes[down].kill9();
    }
    for (up, down) in (0..3).flat_map(|up| [(up, "node-4"), (up, "node-5")]) {
        site.cluster.sees_dead(up, down).await;
    }
    let direct = readable(&site.cluster.api(0)).await;
    assert!((1..60).contains(&direct.len()), "some keys have a quorum");
    assert_eq!(readable(&site.api).await, direct);
}

#[tokio::test]
#[ignore = "needs nginx"]
async fn a_paused_node_delays_requests_but_no_write_is_repeated() {
    let mut site = Balanced::start(3).await;
    // so that nginx keeps a connection to each node
    readable(&site.api).await;
    site.cluster.nodes[2].pause();
    let (keys, value): (Vec<_>, _) = ((0..12).map(|n| format!("key-{n}")).collect(), json!(1));
    // the client times out long before the default of nginx
    let replies = join_all(keys.iter().map(|key| site.api.put(key, &value))).await;
    let statuses = replies.into_iter().map(|r| r.expect("response").status);
    let failed: Vec<u16> = statuses.filter(|status| *status != 200).collect();
    // nginx closes that connection after a second without a request
    let is_expected = matches!(failed[..], [] | [504]);
    assert!(
        is_expected,
        "only the write on an open connection: {failed:?}"
    );
    let tries = fs::read_to_string(site.files.path("tries.log")).expect("the log");
    let writes: Vec<&str> = tries
        .lines()
        .filter_map(|l| l.strip_prefix("PUT "))
        .collect();
    assert!(writes.iter().any(|w| w.starts_with("-, ")), "{writes:?}");
    for write in writes {
        let connections = write.split(", ").filter(|time| *time != "-");
        assert_eq!(connections.count(), 1, "sent to several nodes: {write}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs nginx"]
async fn clients_and_a_console_work_while_nodes_drain_and_restart() {
    let site = Balanced::start(3).await;
    let path = |name| site.files.path(name).display().to_string();
    let (ca, token) = (path("certs/ca.crt"), path("admin.token"));
    let login = ["--ca-file", &ca, "--token-file", &token];
    let balancer = format!("localhost:{}", site.port);
    let flags = [&login[..], &["--endpoint", &balancer]].concat();
    let mut console = Terminal::spawn(&binaries().ringmaster, &flags, ROWS, COLUMNS);
    console.wait_for("the feed through nginx", GENEROUS, |screen| {
        connected_to(screen).as_ref() == Some(&balancer)
    });
    quits(&mut console);

    let mut written = 0;
    let mut write = async || {
        written += 1;
        let reply = site.api.put("key", &json!(written)).await;
        let reply = reply.expect("response");
        assert_eq!(reply.status, 200, "{}", reply.text());
        let reply = conditional_write(&site.api).await;
        assert_eq!(reply.status, 200, "{}", reply.text());
    };
    // through nginx, the console learns the addresses of the nodes, and sends its orders there
    let balancer = [balancer];
    succeeds(&balancer, &[&["drain", "node-2"], &login[..]].concat()).await;
    for _ in &site.cluster.nodes {
        write().await;
    }
    succeeds(&balancer, &[&["resume", "node-2"], &login[..]].concat()).await;
    let restart = [&["restart", "--rolling", "--yes"], &login[..]].concat();
    let mut restart = spawn(&endpoints(&site.cluster), &restart);
    while restart.try_wait().expect("its status").is_none() {
        write().await;
    }
    let ended = wait(restart).await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
}

/// In the form that nginx does not repeat by default.
async fn conditional_write(api: &Api) -> Reply {
    let (path, body) = ("/api/v1/data/key/put", json!({"value": 0}));
    let reply = api.send_with(Method::POST, path, &[("if-match", "*")], Some(&body));
    reply.await.expect("response")
}

#[tokio::test]
#[ignore = "needs nginx"]
async fn a_conditional_write_passes_a_node_in_standby_or_stopped() {
    let mut site = Balanced::start(3).await;
    site.cluster.write(0, "key", &json!(0), GENEROUS).await;
    let path = |name| site.files.path(name).display().to_string();
    let (ca, token) = (path("certs/ca.crt"), path("admin.token"));
    let standby = [
        "standby",
        "node-3",
        "--yes",
        "--ca-file",
        &ca,
        "--token-file",
        &token,
    ];
    succeeds(&endpoints(&site.cluster), &standby).await;
    for is_stopped in [false, true] {
        if is_stopped {
            site.cluster.nodes[2].kill9();
        }
        for _ in 0..6 {
            let reply = conditional_write(&site.api).await;
            assert_eq!(reply.status, 200, "{}", reply.text());
        }
    }
}

#[tokio::test]
#[ignore = "needs nginx"]
async fn streams_and_blocking_reads_pass() {
    let site = Balanced::start(1).await;
    let seconds = std::env::var("RINGD_TEST_WAIT_SECONDS");
    let seconds = seconds.map_or(WAIT_SECONDS, |text| text.parse().expect("a number"));
    let blocking_read = async |key: &str, seconds: u64| {
        let path = format!("/api/v1/data/{key}?wait={seconds}");
        let request = site.api.request(Method::GET, &path);
        let response = request
            .timeout(Duration::from_secs(seconds) + GENEROUS)
            .send();
        let reply = Reply::read(response.await.expect("a response")).await;
        reply.expect("its body")
    };
    let mut stream = site.api.synced_stream("prefix=a/").await;
    let timed_out = blocking_read("absent", seconds).await;
    assert_eq!(timed_out.error().code, ErrorCode::KeyNotFound);
    let (answered, ()) = tokio::join!(blocking_read("a%2Fb", 300), async {
        site.cluster.api(0).counts_watchers(2).await;
        site.cluster.write(0, "a%2Fb", &json!(1), GENEROUS).await;
    });
    assert_eq!(answered.json::<Value>().expect("JSON")["value"], 1);
    stream.until_value(&json!(1)).await;
}
