//! The log lines of a node over HTTP.

use anyhow::bail;
use reqwest::Method;
use ringmaster_shared::api::log::LogResponse;
use serde_json::json;
use test_support::{
    cluster::Cluster,
    wait::{GENEROUS, eventually},
};

#[tokio::test]
async fn a_node_in_standby_shows_its_log_with_numbers_from_1() {
    // the format of the log does not matter
    let cluster = Cluster::start_with(1, &[("RINGD_LOG_FORMAT", "json")]).await;
    // a node serves a moment before it logs its start
    cluster.nodes[0].prints("NODE_STARTED").await;
    let api = cluster.api(0);
    let before: LogResponse = api.get("/api/v1/log?limit=1000").await.expect("its log");
    assert_eq!(before.lines[0].number, 1);
    let started = before
        .lines
        .iter()
        .find(|line| line.text.ends_with(" code=NODE_STARTED"));
    let started = started.unwrap_or_else(|| panic!("{before:?}"));
    let path = format!("/api/v1/log?after={}&limit=1", started.number - 1);
    let same: LogResponse = api.get(&path).await.expect("its log");
    assert_eq!(same.lines, std::slice::from_ref(started));

    let order = json!({"hold_seconds": 300, "reason": "a test"});
    let reply = api
        .send(Method::POST, "/api/v1/admin/standby", Some(&order))
        .await;
    assert_eq!(reply.expect("response").status, 202);
    let after = eventually("the log of the next process", GENEROUS, async || {
        let log = api.get::<LogResponse>("/api/v1/log").await?;
        let is_next = log
            .lines
            .iter()
            .any(|line| line.text.starts_with("in standby: "));
        if is_next { Ok(log) } else { bail!("{log:?}") }
    })
    .await;
    assert!(after.generation > before.generation);
    assert_eq!(after.lines[0].number, 1);
}
