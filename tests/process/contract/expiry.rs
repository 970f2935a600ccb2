//! `ttl`, `expires_at` and `renew` on real nodes.

use jiff::{SignedDuration, Timestamp};
use reqwest::Method;
use ringmaster_shared::{
    api::{
        data::{BatchResponse, ListResponse, ReadResponse, RecordsResponse, WriteResponse},
        expiry::RenewResponse,
        ring::LocateResponse,
        watch::WatchEvent,
    },
    error::ErrorCode,
};
use serde_json::{Value, json};
use test_support::{
    client::{Api, Reply},
    cluster::Cluster,
    wait::{GENEROUS, eventually},
};

const PAST: &str = "2020-01-01T00:00:00Z";

async fn send(
    api: &Api,
    method: Method,
    path: &str,
    headers: &[(&str, &str)],
    body: Option<Value>,
) -> Reply {
    let path = format!("/api/v1/{path}");
    let reply = api.send_with(method, &path, headers, body.as_ref()).await;
    reply.expect("response")
}

async fn put(api: &Api, path: &str, body: Value) -> Reply {
    send(api, Method::PUT, &format!("data/{path}"), &[], Some(body)).await
}

async fn read(api: &Api, key: &str) -> ReadResponse {
    api.get(&format!("/api/v1/data/{key}"))
        .await
        .expect("found")
}

async fn renew(api: &Api, key: &str, ttl: u32, headers: &[(&str, &str)]) -> Reply {
    send(
        api,
        Method::POST,
        &format!("data/{key}/renew?ttl={ttl}"),
        headers,
        None,
    )
    .await
}

#[tokio::test]
async fn answers_show_the_deadline_and_a_renewal_moves_it() {
    let cluster = Cluster::start(3).await;
    let apis = cluster.apis();
    let (hour, sent) = (SignedDuration::from_hours(1), Timestamp::now());
    let take = [("if-none-match", "*")];
    let taken = send(
        &apis[0],
        Method::PUT,
        "data/k",
        &take,
        Some(json!({"value": 1, "ttl": 3600})),
    )
    .await;
    let taken: WriteResponse = taken.json().expect("written");
    let deadline = taken.expires_at.expect("it expires");
    let slack = SignedDuration::from_millis(1);
    assert!(sent + hour - slack <= deadline && deadline <= Timestamp::now() + hour);
    let found = read(&apis[1], "k").await;
    assert_eq!(found.expires_at, Some(deadline));
    assert!(
        found.ttl.is_some_and(|ttl| 0.0 < ttl && ttl <= 3600.002),
        "{:?}",
        found.ttl
    );

    let same = [("if-match", taken.context.as_str())];
    let renewed: RenewResponse = renew(&apis[2], "k", 7200, &same)
        .await
        .json()
        .expect("renewed");
    assert!(renewed.expires_at > deadline && Some(renewed.fence) > taken.fence);
    assert_eq!(renewed.context, taken.context);
    let shorter = send(
        &apis[0],
        Method::POST,
        "data/k/renew",
        &[],
        Some(json!({"ttl": 1})),
    )
    .await;
    assert_eq!(
        shorter.json::<RenewResponse>().expect("renewed").expires_at,
        renewed.expires_at
    );
    let known = [("if-none-match", taken.context.as_str())];
    let unchanged = send(&apis[1], Method::GET, "data/k", &known, None).await;
    let header = unchanged.headers["x-ring-expires-at"]
        .to_str()
        .expect("text");
    assert_eq!(
        (unchanged.status, header.parse().ok()),
        (304, Some(renewed.expires_at))
    );

    // an edit keeps the deadline only if it says so
    put(
        &apis[0],
        "k",
        json!({"value": 2, "expires_at": renewed.expires_at}),
    )
    .await;
    assert_eq!(
        read(&apis[1], "k").await.expires_at,
        Some(renewed.expires_at)
    );
    assert_eq!(
        renew(&apis[1], "k", 60, &same).await.error().code,
        ErrorCode::PreconditionFailed
    );
    let plain: WriteResponse = put(&apis[0], "k", json!({"value": 3}))
        .await
        .json()
        .expect("written");
    assert_eq!(
        (plain.ttl, plain.fence, read(&apis[1], "k").await.ttl),
        (None, None, None)
    );
    assert_eq!(
        renew(&apis[1], "k", 60, &[]).await.error().details["reason"],
        "no_deadline"
    );
    assert_eq!(
        renew(&apis[1], "never", 60, &[]).await.error().code,
        ErrorCode::KeyNotFound
    );

    let raw = "application/octet-stream";
    let written = apis[0]
        .request(Method::PUT, "/api/v1/data/raw?ttl=60.5")
        .header("content-type", raw);
    assert_eq!(
        written
            .body("bytes")
            .send()
            .await
            .expect("response")
            .status(),
        200
    );
    let bytes = send(&apis[2], Method::GET, "data/raw", &[("accept", raw)], None).await;
    assert_eq!(bytes.text(), "bytes");
    assert!(bytes.headers.contains_key("x-ring-ttl"));
    let listed: ListResponse = apis[1].get("/api/v1/data").await.expect("listed");
    assert_eq!(listed.keys, ["k", "raw"]);
    assert!(matches!(listed.ttls[..], [None, Some(_)]));
}

#[tokio::test]
async fn an_expiry_is_a_delete_for_watchers_and_a_renewal_is_nothing() {
    let cluster = Cluster::start(3).await;
    let apis = cluster.apis();
    let mut stream = apis[1].synced_stream("prefix=s").await;
    put(&apis[0], "s1", json!({"value": 1, "ttl": 3600})).await;
    stream.until_value(&json!(1)).await;
    let id_of = |events: Vec<WatchEvent>| match events.last() {
        Some(WatchEvent::Synced { id, .. }) => id.clone().expect("an ID"),
        other => panic!("{other:?}"),
    };
    let id = id_of(stream.until_synced().await);
    assert_eq!(renew(&apis[2], "s1", 7200, &[]).await.status, 200);
    // a new watcher passes a barrier, so its node has read the renewed record
    for api in &apis[1..] {
        let mut resumed = api.stream("prefix=s", Some(&id)).await.expect("a stream");
        assert_eq!(resumed.until_synced().await.len(), 1);
    }

    // no request meets this key, and its coordinator is killed
    put(&apis[0], "s2", json!({"value": 2, "ttl": 2})).await;
    let mut cluster = cluster;
    cluster.nodes[0].kill9();
    let gone = WatchEvent::Delete { key: "s2".into() };
    let events = stream.until(|event| *event == gone).await;
    let is_of_s1 = |event: &WatchEvent| matches!(event, WatchEvent::Put { key, .. } if key == "s1");
    assert!(!events.iter().any(is_of_s1), "{events:?}");
    assert_eq!(apis[2].value("s2").await.expect("read"), None);
    eventually("only s1 has a deadline", GENEROUS, async || {
        let count = apis[2].metric_sum("ringd_storage_expiring_keys").await?;
        anyhow::ensure!((count - 1.0).abs() < 0.5, "{count} keys");
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn deadlines_outlast_a_crash_and_reach_only_backups_that_know_them() {
    let mut cluster = Cluster::start(1).await;
    let api = cluster.api(0);
    let entries = json!([
        {"key": "live", "value": 1, "ttl": 3600},
        {"key": "due", "value": 2, "expires_at": PAST},
        {"key": "plain", "value": 3},
        {"key": "bad", "value": 4, "ttl": 0},
    ]);
    let statuses = async |path, entries| {
        let reply = send(
            &api,
            Method::POST,
            path,
            &[],
            Some(json!({"entries": entries})),
        )
        .await;
        let results = reply.json::<BatchResponse>().expect("a batch").results;
        results
            .iter()
            .map(|result| result.status)
            .collect::<Vec<_>>()
    };
    assert_eq!(statuses("batch/put", entries).await, [200, 200, 200, 400]);
    let renewals = ["live", "due", "plain", ""].map(|key| json!({"key": key, "ttl": 7200}));
    assert_eq!(
        statuses("batch/renew", json!(renewals)).await,
        [200, 404, 409, 400]
    );
    let deadline = read(&api, "live").await.expires_at;
    cluster.nodes[0].kill9();
    cluster.run(0, &[]).await;
    cluster.nodes[0].serves().await;
    assert_eq!(read(&api, "live").await.expires_at, deadline);
    assert_eq!(api.value("due").await.expect("read"), None);

    let place: LocateResponse = api
        .get("/api/v1/ring/locate?key=live")
        .await
        .expect("located");
    for (expiring, found) in [(false, None), (true, Some(deadline))] {
        let path = format!(
            "/api/v1/records?partition={}&expiring={expiring}",
            place.partition
        );
        let page: RecordsResponse = api.get(&path).await.expect("a page");
        let live = page.records.iter().find(|record| record.key == "live");
        assert_eq!(live.map(|record| record.values[0].expires_at), found);
    }
}

#[tokio::test]
async fn a_bad_time_to_live_is_refused_and_stores_nothing() {
    let cluster = Cluster::start(1).await;
    let api = cluster.api(0);
    for (query, fields) in [
        ("", json!({"ttl": 0.5})),
        ("", json!({"ttl": -1})),
        ("", json!({"ttl": 4e8})),
        ("", json!({"ttl": "1M"})),
        ("", json!({"expires_at": "tomorrow"})),
        ("", json!({"expires_at": "2999-01-01T00:00:00Z"})),
        ("", json!({"ttl": 60, "expires_at": PAST})),
        ("?ttl=60", json!({"ttl": 60})),
        ("?ttl=NaN", json!({})),
        ("?ttl=", json!({})),
        ("?ttl=1,500s", json!({})),
    ] {
        let mut body = fields.clone();
        body["value"] = json!(1);
        let reply = put(&api, &format!("k{query}"), body).await;
        assert_eq!(reply.status, 400, "{query} {fields}: {}", reply.text());
    }
    assert_eq!(api.value("k").await.expect("read"), None);
    put(&api, "k", json!({"value": 1, "ttl": 60})).await;
    assert_eq!(
        send(&api, Method::POST, "data/k/renew", &[], None)
            .await
            .status,
        400
    );
    assert_eq!(renew(&api, "k", 0, &[]).await.status, 400);
    assert_eq!(
        renew(&api, "k", 60, &[("if-none-match", "*")]).await.status,
        400
    );
    assert_eq!(
        send(&api, Method::DELETE, "data/k?ttl=60", &[], None)
            .await
            .status,
        400
    );
}

#[tokio::test]
async fn keep_ttl_keeps_a_deadline_that_was_renewed_since_the_read() {
    let cluster = Cluster::start(3).await;
    let apis = cluster.apis();
    put(&apis[0], "s", json!({"value": 1, "ttl": 600})).await;
    let tag = read(&apis[0], "s").await.context;
    let renewed: RenewResponse = renew(&apis[1], "s", 3600, &[])
        .await
        .json()
        .expect("renewed");

    let body = json!({"value": 2, "keep_ttl": true});
    let if_match = [("if-match", tag.as_str())];
    for reply in [
        send(
            &apis[2],
            Method::PUT,
            "data/s",
            &if_match,
            Some(body.clone()),
        )
        .await,
        put(&apis[0], "s", body.clone()).await,
        put(&apis[1], "s?keep_ttl=true", json!({"value": 2})).await,
    ] {
        let written: WriteResponse = reply.json().expect("written");
        assert_eq!(written.expires_at, Some(renewed.expires_at));
    }
    assert_eq!(
        read(&apis[0], "s").await.expires_at,
        Some(renewed.expires_at)
    );

    put(&apis[0], "permanent", json!({"value": 1})).await;
    put(&apis[0], "due", json!({"value": 1, "expires_at": PAST})).await;
    assert_eq!(put(&apis[0], "permanent", body.clone()).await.status, 200);
    assert_eq!(read(&apis[1], "permanent").await.expires_at, None);
    for key in ["due", "absent"] {
        assert_eq!(put(&apis[0], key, body.clone()).await.status, 412, "{key}");
        assert_eq!(apis[1].value(key).await.expect("read"), None, "{key}");
    }
    for query in ["ttl=5", "consistency=one", &format!("expires_at={PAST}")] {
        let reply = put(&apis[0], &format!("s?{query}"), body.clone()).await;
        assert_eq!(reply.status, 400, "{query}: {}", reply.text());
    }
}
