//! `/api/v1/watch` on real nodes.

use reqwest::Method;
use ringmaster_shared::{api::watch::WatchEvent, error::ErrorCode, member::Lifecycle};
use serde_json::{Value, json};
use test_support::{
    client::Api,
    cluster::Cluster,
    raw,
    stream::Stream,
    wait::{GENEROUS, eventually},
};

/// The lines of a stream with `once=true`.
async fn once(api: &Api, query: &str, headers: &[(&str, &str)]) -> Vec<String> {
    let path = format!("/api/v1/watch?once=true&{query}");
    let reply = api.send_with(Method::GET, &path, headers, None).await;
    let reply = reply.expect("response");
    assert_eq!(reply.status, 200, "{}", reply.text());
    assert_eq!(reply.headers["x-accel-buffering"], "no");
    reply.text().lines().map(str::to_owned).collect()
}

fn field(line: &str, name: &str) -> String {
    let event: Value = serde_json::from_str(line).expect("JSON");
    event[name].as_str().unwrap_or_default().to_owned()
}

fn types(lines: &[String]) -> Vec<String> {
    lines.iter().map(|line| field(line, "type")).collect()
}

/// The next event that is no `synced`.
async fn next_news(stream: &mut Stream) -> WatchEvent {
    let is_news = |event: &WatchEvent| !matches!(event, WatchEvent::Synced { .. });
    stream.until(is_news).await.pop().expect("found")
}

async fn delete(api: &Api, key: &str) {
    let reply = api
        .send(Method::DELETE, &format!("/api/v1/data/{key}"), None)
        .await;
    assert_eq!(reply.expect("response").status, 200);
}

#[tokio::test]
async fn a_watcher_gets_the_state_then_the_changes_and_resumes_at_any_node() {
    let cluster = Cluster::start(3).await;
    let apis = cluster.apis();
    cluster.write(0, "c%2Fa", &json!(1), GENEROUS).await;
    cluster.write(0, "d", &json!(0), GENEROUS).await;
    let first = once(&apis[1], "prefix=c/", &[]).await;
    assert_eq!(types(&first), ["reset", "put", "synced"]);
    let read: Value = apis[0].get("/api/v1/data/c%2Fa").await.expect("read");
    let put = json!({"type": "put", "key": "c/a", "value": 1, "context": read["context"]});
    assert_eq!(serde_json::from_str::<Value>(&first[1]).expect("JSON"), put);

    let id = field(&first[2], "id");
    let resumed = [("last-event-id", id.as_str())];
    assert_eq!(
        types(&once(&apis[2], "prefix=c/", &resumed).await),
        ["synced"]
    );
    for query in ["prefix=c", "key=c/a", "prefix=c/&values=false"] {
        let other = once(&apis[2], query, &resumed).await;
        assert_eq!(types(&other), ["reset", "put", "synced"], "{query}");
        assert_eq!(other[1].contains(r#""value":"#), !query.contains("values"));
    }
    let unknown = once(&apis[2], "prefix=c/", &[("last-event-id", "?")]).await;
    assert_eq!(types(&unknown), ["reset", "put", "synced"]);

    let mut all = apis[2].synced_stream("prefix=c/").await;
    let mut changes = apis[1]
        .stream("prefix=c/&initial=false", None)
        .await
        .expect("a stream");
    let opening = changes.until_synced().await;
    assert!(matches!(
        opening[..],
        [WatchEvent::Reset, WatchEvent::Synced { id: None, .. }]
    ));
    cluster.write(0, "c%2Fb", &json!(2), GENEROUS).await;
    all.until_value(&json!(2)).await;
    changes.until_value(&json!(2)).await;
    delete(&apis[0], "c%2Fa").await;
    let deleted = WatchEvent::Delete { key: "c/a".into() };
    assert_eq!(next_news(&mut all).await, deleted);
    changes.until(|event| *event == deleted).await;
    let later = once(&apis[0], "prefix=c/", &resumed).await;
    assert_eq!(types(&later), ["reset", "put", "synced"]);
    assert_eq!(field(&later[1], "key"), "c/b");
    for key in ["c/a", "c/never", "c/"] {
        let absent = once(&apis[0], &format!("key={key}"), &[]).await;
        assert_eq!(types(&absent), ["reset", "delete", "synced"], "{key}");
    }

    apis[2].counts_watchers(1).await;
    drop(all);
    apis[2].counts_watchers(0).await;
}

#[tokio::test]
async fn values_keep_their_text_in_both_formats_and_bad_requests_are_refused() {
    let cluster = Cluster::start(1).await;
    let (api, port) = (cluster.api(0), cluster.nodes[0].port);
    let put = async |key: &str, media: &str, body: &[u8]| {
        let (path, headers) = (
            format!("/api/v1/data/{key}"),
            format!("Content-Type: {media}\r\n"),
        );
        assert_eq!(
            raw::request(port, "PUT", &path, &headers, body)
                .await
                .status,
            200
        );
    };
    let value = r#"[1.10,123456789012345678901234567890,"a\nb"]"#;
    let body = format!("{{\"value\":\n{}}}", value.replace(',', ",\r\n"));
    put("j%0A%0Adata:", "application/json", body.as_bytes()).await;
    put("r", "application/octet-stream", b"\0\xff").await;
    let lines = once(&api, "prefix=j%0A", &[]).await;
    let expected = format!(r#"{{"type":"put","key":"j\n\ndata:","value":{value},"context":"#);
    assert!(lines[1].starts_with(&expected), "{lines:?}");
    let bytes = once(&api, "key=r", &[]).await;
    assert!(
        bytes[1].contains(r#""value":{"base64":"AP8="},"raw":true"#),
        "{bytes:?}"
    );

    let browser = [("accept", "text/event-stream")];
    let events = once(&api, "prefix=j%0A", &browser).await;
    let [reset, put] = [0, 1].map(|at| format!("data: {}", lines[at]));
    let id = format!("id: {}", field(&lines[2], "id"));
    assert_eq!(events[..7], ["id:", &reset, "", "id:", &put, "", &id]);
    assert!(events[7].starts_with(r#"data: {"type":"synced""#) && events[8..] == [""]);

    let absent: Value = api.read("s").await.expect("response").json().expect("JSON");
    for value in [1, 2] {
        let body = json!({"value": value, "context": absent["details"]["context"]});
        let reply = api.send(Method::PUT, "/api/v1/data/s", Some(&body)).await;
        assert_eq!(reply.expect("response").status, 200);
    }
    let read: Value = api.get("/api/v1/data/s").await.expect("read");
    let event: Value = serde_json::from_str(&once(&api, "key=s", &[]).await[1]).expect("JSON");
    assert!(
        read["siblings"].is_array() && event["siblings"] == read["siblings"],
        "{event}"
    );

    let long = format!("prefix={}", "p".repeat(1025));
    for query in [
        "",
        "key=a&prefix=a",
        "prefix=&once=1",
        "prefix=Z%C3",
        "prefix=&consistency=one",
        &long,
    ] {
        assert_eq!(
            api.refused_stream(query).await.code,
            ErrorCode::BadRequest,
            "{query}"
        );
    }
    for query in ["key=", "key=Z%FCrich"] {
        assert_eq!(api.refused_stream(query).await.code, ErrorCode::BadKey);
    }
}

#[tokio::test]
async fn without_a_quorum_watches_are_stale_or_refused_and_a_drain_ends_them() {
    let mut cluster = Cluster::start(3).await;
    let api = cluster.api(0);
    // in this order, the first scan of node-2 has ended, and its next one counts as a gap
    cluster.nodes[2].kill9();
    let mut stream = api.synced_stream("prefix=").await;
    cluster.nodes[1].kill9();
    let refused = api.refused_stream("prefix=").await;
    assert_eq!(refused.code, ErrorCode::QuorumNotMet);
    assert!(
        refused
            .error
            .starts_with("no quorum for 256 partitions; missing: "),
        "{refused:?}"
    );
    let browser = once(&api, "key=k", &[("accept", "text/event-stream")]).await;
    assert!(browser[1].starts_with(r#"data: {"type":"error","code":"QUORUM_NOT_MET""#));
    let WatchEvent::Stale { error } = next_news(&mut stream).await else {
        panic!("not stale");
    };
    assert!(error.starts_with("no quorum for 256 partitions"), "{error}");

    cluster.run(1, &[]).await;
    cluster.write(1, "k", &json!("back"), GENEROUS).await;
    stream.until_value(&json!("back")).await;
    stream.until_synced().await;
    // the restarted replica has left a gap
    eventually("a scan is counted", GENEROUS, async || {
        let text = api.send(Method::GET, "/metrics", None).await?.text();
        anyhow::ensure!(
            text.contains("ringd_watch_scans_total{reason=\"gap\"} "),
            "no sample"
        );
        anyhow::ensure!(
            !text.contains("ringd_watch_scans_total{reason=\"gap\"} 0"),
            "none"
        );
        Ok(())
    })
    .await;

    api.order("drain", Lifecycle::Draining).await;
    let last = next_news(&mut stream).await;
    assert!(
        matches!(
            last,
            WatchEvent::Error {
                code: ErrorCode::NotServing,
                ..
            }
        ),
        "{last:?}"
    );
    assert_eq!(stream.next().await, None);
    assert_eq!(
        api.refused_stream("prefix=").await.code,
        ErrorCode::NotServing
    );
}
