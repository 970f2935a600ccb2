//! The load of a node over time.

use ringmaster_shared::api::history::HistoryResponse;
use serde_json::json;
use test_support::{
    cluster::{Cluster, id},
    wait::{GENEROUS, eventually, holds},
};

#[tokio::test]
async fn writes_are_in_the_history() {
    let cluster = Cluster::start(1).await;
    let api = cluster.api(0);
    cluster.write(0, "k", &json!(1), GENEROUS).await;
    eventually("a sample with writes", GENEROUS, async || {
        let history = api.get::<HistoryResponse>("/api/v1/history").await?;
        let mut samples = history.samples.iter().flatten();
        let has_writes = samples.any(|sample| sample.puts_per_s > 0);
        holds(has_writes, format!("{history:?}"))
    })
    .await;
}

#[tokio::test]
async fn the_history_outlives_the_process_with_its_seconds_and_hints() {
    let mut cluster = Cluster::start(3).await;
    let api = cluster.api(0);
    cluster.nodes[2].kill9();
    cluster.write(0, "k", &json!(1), GENEROUS).await;
    let has_all = |history: &HistoryResponse| {
        let mut seconds = history
            .seconds
            .iter()
            .flat_map(|s| s.samples.iter().flatten());
        seconds.any(|sample| sample.puts_per_s > 0 && sample.memory_kib > Some(0))
            && history.hints_by_target.at(&id(2), u64::MAX) > 0
    };
    let before = eventually("the write and its hint", GENEROUS, async || {
        let history = api.get::<HistoryResponse>("/api/v1/history").await?;
        holds(has_all(&history), format!("{history:?}")).map(|()| history)
    })
    .await;
    api.restart().await;
    let after: HistoryResponse = api.get("/api/v1/history").await.expect("a history");
    assert!(has_all(&after), "{after:?}");
    assert_eq!(after.since, before.since);
    assert!(after.samples.starts_with(&before.samples));
}
