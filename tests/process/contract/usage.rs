//! `/api/v1/top`, `/sizes` and `/locks`: any node reports for the whole cluster.

use std::time::Duration;

use reqwest::Method;
use ringmaster_shared::{
    api::{
        contents::{LocksResponse, SizesResponse},
        top::{Absence, Operation, TopResponse, WatchKind},
    },
    error::ErrorCode,
    member::Lifecycle,
};
use serde_json::{Value, json};
use test_support::{
    client::Api,
    cluster::{Cluster, id},
    wait::{GENEROUS, eventually, holds, same},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

async fn send(api: &Api, agent: &str, method: Method, path: &str, body: Option<Value>) -> u16 {
    let (path, headers) = (format!("/api/v1/{path}"), [("user-agent", agent)]);
    let reply = api.send_with(method, &path, &headers, body.as_ref()).await;
    reply.expect("a response").status
}

async fn top(api: &Api, query: &str) -> TopResponse {
    let report = api.get(&format!("/api/v1/top?{query}")).await;
    report.expect("a report")
}

fn lock(holder: &str) -> Value {
    json!({"holder": holder, "pid": 1, "command": "x".repeat(if holder == "lock:c" { 5000 } else { 1 }), "since": "2026-01-01T00:00:00Z", "id": "0123456789abcdef"})
}

#[tokio::test]
async fn requests_at_all_nodes_are_counted_by_key_prefix_and_client() {
    let cluster = Cluster::start(3).await;
    let apis = cluster.apis();
    apis[2].order("drain", Lifecycle::Draining).await;
    let entries: Vec<_> = (0..8)
        .map(|n| json!({"key": format!("user:{n}"), "value": n}))
        .collect();
    eventually("each client has its keys", GENEROUS, async || {
        send(
            &apis[0],
            "web/1.0",
            Method::GET,
            "data/config%2Fflags",
            None,
        )
        .await;
        let batch = Some(json!({"entries": entries}));
        send(&apis[1], "worker", Method::POST, "batch/put", batch).await;
        // the drained node forwards it
        let proxied = [("user-agent", "cron"), ("x-forwarded-for", "10.0.3.9")];
        let listing = apis[2].send_with(Method::GET, "/api/v1/data?prefix=user:", &proxied, None);
        listing.await?;

        let web = top(&apis[1], "agent=web").await;
        let keys: Vec<_> = web.keys.iter().map(|row| row.key.as_str()).collect();
        same("keys of web", &keys, &vec!["config/flags"])?;
        // a missing key is no refusal
        holds(web.total.refused == 0.0, format!("{web:?}"))?;

        let users = top(&apis[0], "prefix=user:").await;
        let clients = users
            .clients
            .iter()
            .map(|c| (c.client.name(), c.client.address.as_str()));
        let mut clients: Vec<_> = clients.collect();
        clients.sort_unstable();
        same(
            "clients",
            &clients,
            &vec![("cron", "10.0.3.9"), ("worker", "127.0.0.1")],
        )?;
        let heaviest = (
            users.keys[0].key.as_str(),
            users.keys[0].listing,
            users.keys.len(),
        );
        same("the heaviest of the keys", &heaviest, &("user:", true, 9))?;
        for client in &users.clients {
            let keys_of_a_request = client.load.keys() / client.load.requests;
            holds(
                (keys_of_a_request - 8.0).abs() < 0.01,
                format!("{client:?}"),
            )?;
        }
        holds(
            users.missing.is_empty() && !users.estimated,
            format!("{users:?}"),
        )
    })
    .await;
    let metrics = apis[0].send(Method::GET, "/metrics", None).await;
    assert!(!metrics.expect("a response").text().contains("flags"));
}

#[tokio::test]
async fn slow_and_refused_requests_have_their_cause() {
    let mut cluster = Cluster::start_with(3, &[("RINGD_LIMITS_VALUE_BYTES", "2048")]).await;
    let (api, other) = (cluster.api(0), cluster.api(1));
    let large = Some(json!({"value": "x".repeat(3000)}));
    assert_eq!(
        send(&api, "worker", Method::PUT, "data/thumb:1", large).await,
        413
    );
    let batch =
        json!({"entries": [{"key": "a", "value": 1}, {"key": "b", "value": "x".repeat(3000)}]});
    assert_eq!(
        send(&api, "worker", Method::POST, "batch/put", Some(batch)).await,
        200
    );
    let requests = eventually("all members report", GENEROUS, async || {
        let report = top(&other, "agent=worker").await;
        holds(report.missing.is_empty(), "one is late").map(|()| report.requests)
    })
    .await;
    let refused = requests
        .iter()
        .map(|r| (r.operation, r.key.as_deref(), r.error, &r.node));
    assert_eq!(
        refused.collect::<Vec<_>>(),
        [
            (
                Operation::BatchPut,
                Some("b"),
                Some(ErrorCode::TooLarge),
                &id(0)
            ),
            (
                Operation::Put,
                Some("thumb:1"),
                Some(ErrorCode::TooLarge),
                &id(0)
            ),
        ]
    );

    for (method, operation) in [(Method::GET, Operation::Get), (Method::PUT, Operation::Put)] {
        eventually("the slow replica is named", GENEROUS, async || {
            cluster.nodes[2].pause();
            let body = (method == Method::PUT).then(|| json!({"value": 1}));
            let request = send(&api, "web", method.clone(), "data/a?consistency=all", body);
            let stall = async {
                tokio::time::sleep(Duration::from_millis(300)).await;
                cluster.nodes[2].resume();
            };
            tokio::join!(request, stall);
            let requests = top(&other, "agent=web").await.requests;
            let is_named = requests
                .iter()
                .any(|r| (r.operation, r.status) == (operation, 200) && r.waited_for == [id(2)]);
            holds(is_named, format!("{requests:?}"))
        })
        .await;
    }
}

#[tokio::test]
async fn watchers_are_counted_while_they_are_open() {
    let cluster = Cluster::start(1).await;
    let api = cluster.api(0);
    let watchers = async |expected: Vec<(WatchKind, String)>| {
        eventually("the watchers", GENEROUS, async || {
            let report = top(&api, "").await;
            let of_clients: u64 = report.clients.iter().map(|client| client.watches).sum();
            same("watches of clients", &of_clients, &(expected.len() as u64))?;
            let open = report
                .watches
                .into_iter()
                .filter_map(|w| Some((w.kind, w.key?)));
            same("watchers", &open.collect(), &expected)
        })
        .await;
    };
    let watch = api.request(Method::GET, "/api/v1/watch?prefix=config/");
    let watch = watch.send().await.expect("a stream");
    let waiting = api.request(Method::GET, "/api/v1/data/lock?wait=300");
    let waiting = tokio::spawn(waiting.send());
    watchers(vec![
        (WatchKind::Prefix, "config/".into()),
        (WatchKind::Wait, "lock".into()),
    ])
    .await;
    api.put("lock", &json!(1)).await.expect("a response");
    waiting.await.expect("no panic").expect("a response");
    drop(watch);
    watchers(Vec::new()).await;
}

#[tokio::test]
async fn sizes_and_locks_are_complete_without_one_node_and_after_a_restart() {
    let mut cluster = Cluster::start(3).await;
    let api = cluster.api(0);
    let mut entries: Vec<_> = (10..60)
        .map(|n| json!({"key": format!("user:{n}"), "value": 100}))
        .collect();
    entries
        .extend(["lock:a", "lock:b", "lock:c"].map(|key| json!({"key": key, "value": lock(key)})));
    entries.push(json!({"key": "lock:columns", "value": {"names": ["holder", "pid"]}}));
    let path = "batch/put?consistency=all";
    assert_eq!(
        send(
            &api,
            "",
            Method::POST,
            path,
            Some(json!({"entries": entries}))
        )
        .await,
        200
    );
    assert_eq!(
        send(
            &api,
            "",
            Method::DELETE,
            "data/lock:b?consistency=all",
            None
        )
        .await,
        200
    );
    cluster.nodes[0].kill9();
    cluster.run(0, &cluster.seed(1)).await;
    cluster.agree().await;
    cluster.nodes[2].kill9();

    let missing = [(id(2), Absence::Unreachable)].into();
    eventually("both reports", GENEROUS, async || {
        let sizes: SizesResponse = api.get("/api/v1/sizes").await?;
        let rows = sizes
            .prefixes
            .iter()
            .map(|row| (row.prefix.as_str(), row.size.keys));
        same(
            "folders",
            &rows.collect(),
            &vec![("lock:", 3), ("user:", 50)],
        )?;
        same("bytes", &sizes.prefixes[1].size.bytes, &500)?;
        same(
            "missing",
            &(&sizes.missing, sizes.total.estimated),
            &(&missing, false),
        )?;

        let (mut after, mut keys) = (Some(String::new()), Vec::new());
        while let Some(key) = after {
            let page: LocksResponse = api
                .get(&format!("/api/v1/locks?limit=1&after={key}"))
                .await?;
            holds(!page.partial, format!("{page:?}"))?;
            keys.extend(page.locks.into_iter().map(|lock| lock.key));
            after = page.next;
        }
        same(
            "locks",
            &keys,
            &vec!["lock:a".to_owned(), "lock:c".to_owned()],
        )?;
        same("missing", &top(&api, "").await.missing, &missing)
    })
    .await;

    cluster.nodes[1].kill9();
    let page: LocksResponse = api.get("/api/v1/locks").await.expect("a page");
    assert!(page.partial && page.locks.is_empty(), "{page:?}");
}

#[tokio::test]
async fn a_body_that_was_only_announced_is_no_traffic() {
    let cluster = Cluster::start(1).await;
    let request =
        b"GET /api/v1/data/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000000000\r\n\r\n";
    let total = eventually("the request is counted", GENEROUS, async || {
        let mut stream = TcpStream::connect(("127.0.0.1", cluster.nodes[0].port)).await?;
        stream.write_all(request).await?;
        stream.read_u8().await?;
        let total = top(&cluster.api(0), "").await.total;
        holds(total.requests > 0.0, "not yet").map(|()| total)
    })
    .await;
    assert!(total.bytes / total.requests < 10_000.0, "{total:?}");
}

#[tokio::test]
async fn invalid_parameters_are_refused() {
    let cluster = Cluster::start(1).await;
    let long = format!("sizes?prefix={}", "x".repeat(1025));
    for path in [
        "top?address=web",
        "top?limit=0",
        "top?client=web",
        "locks?limit=1001",
        &long,
    ] {
        assert_eq!(
            send(&cluster.api(0), "", Method::GET, path, None).await,
            400,
            "{path}"
        );
    }
}
