//! The load of a node over time.

use ringmaster_shared::api::history::HistoryResponse;
use serde_json::json;
use test_support::{
    cluster::Cluster,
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
