//! Python's HTTP clients and Chromium receive the values of watches and blocking reads unchanged.

use std::path::Path;

use reqwest::Method;
use ringmaster_shared::api::data::BatchResponse;
use serde_json::{Map, Value, json};
use test_support::{
    cluster::Cluster,
    process::{self, require},
    wait::{GENEROUS, eventually},
};

use super::browser::Browser;

/// A node with keys and values that some client decodes or splits wrongly.
async fn node_with_values() -> (Cluster, Map<String, Value>) {
    let texts = [
        "Zürich 東京 🦀",
        "a\u{85}b",
        "a\u{2028}b\u{2029}",
        "a\r\n\ndata: b\u{b}\u{1c}",
        "\u{feff}\\\u{2028}",
    ];
    let mut values: Map<_, _> = texts
        .iter()
        .map(|t| ((*t).to_owned(), json!({*t: t})))
        .collect();
    values.extend([("no", json!(false)), ("null", json!(null))].map(|(k, v)| (k.to_owned(), v)));
    let entry = |(key, value)| json!({"key": key, "value": value});
    let batch = json!({"entries": values.iter().map(entry).collect::<Vec<_>>()});
    let cluster = Cluster::start(1).await;
    let api = cluster.api(0);
    let reply = api
        .send(Method::POST, "/api/v1/batch/put", Some(&batch))
        .await;
    let written: BatchResponse = reply.expect("a response").json().expect("results");
    assert_eq!(written.succeeded, values.len());
    (cluster, values)
}

fn assert_all_received(results: &str, ways: usize, values: &Map<String, Value>) {
    let results: Map<String, Value> = serde_json::from_str(results).expect(results);
    assert_eq!(results.len(), ways, "{results:?}");
    for (way, received) in results {
        assert_eq!(received.as_object(), Some(values), "{way}");
    }
}

#[tokio::test]
#[ignore = "needs the Python packages of `.ci/openapi --install`"]
async fn requests_and_httpx_receive_every_value() {
    let python = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/openapi/bin/python");
    let (cluster, values) = node_with_values().await;
    let keys = json!(values.keys().collect::<Vec<_>>()).to_string();
    let address = format!("127.0.0.1:{}", cluster.nodes[0].port);
    let script = include_str!("real_clients/receive.py");
    let ran = process::command(python)
        .args(["-c", script, &address, &keys])
        .output();
    let ran = ran.expect("`.ci/openapi --install` has run");
    assert!(
        ran.status.success(),
        "{}",
        String::from_utf8_lossy(&ran.stderr)
    );
    assert_all_received(&String::from_utf8_lossy(&ran.stdout), 6, &values);
}

/// The second blocking read of a key would wait for a change if the browser had cached the first.
const RECEIVE: &str = r#"(async () => {
  const found = {events: {}, lines: {}, first: {}, second: {}};
  await new Promise(synced => {
    const source = new EventSource("/api/v1/watch?prefix=");
    source.onmessage = message => {
      const event = JSON.parse(message.data);
      if (event.type === "put") found.events[event.key] = event.value;
      if (event.type === "synced") { source.close(); synced(); }
    };
  });
  const text = await (await fetch("/api/v1/watch?prefix=&once=true")).text();
  for (const event of text.trim().split("\n").map(line => JSON.parse(line)))
    if (event.type === "put") found.lines[event.key] = event.value;
  for (const way of ["first", "second"])
    for (const key of Object.keys(found.events))
      found[way][key] = (await (await fetch(`/api/v1/data/${encodeURIComponent(key)}?wait=300`)).json()).value;
  return JSON.stringify(found);
})().catch(String).then(result => { window.received = result; })"#;

#[tokio::test]
#[ignore = "needs chromium"]
async fn chromium_receives_every_value() {
    require("chromium");
    let (cluster, values) = node_with_values().await;
    let url = format!("http://127.0.0.1:{}/healthz", cluster.nodes[0].port);
    let mut page = Browser::open(&url).await;
    eventually("the page is loaded", GENEROUS, async || {
        page.evaluate("document.body.textContent.match(/^ok/)[0]")
            .await
    })
    .await;
    page.evaluate(RECEIVE).await.expect("started");
    let results = eventually("the page has all values", GENEROUS, async || {
        page.evaluate("received").await
    })
    .await;
    assert_all_received(&results, 4, &values);
}
