//! Compare-and-set: many clients increment a counter through all nodes with conditional writes. No
//! acknowledged increment may be lost, and at most one write per version may be acknowledged.

use anyhow::bail;
use futures_util::future::join_all;
use reqwest::Method;
use ringmaster_shared::api::data::ReadResponse;
use serde_json::json;
use test_support::{
    cluster::Cluster,
    contention::{check, increments},
    wait::{GENEROUS, eventually},
};

#[tokio::test]
async fn no_increment_is_lost() {
    let cluster = Cluster::start(3).await;
    let (ledger, end) = increments(&cluster.apis(), "counter").await;
    check(&ledger, &end);
}

/// `RINGD_BREAK` has replicas accept conditional writes whatever they have promised.
#[cfg(debug_assertions)]
#[tokio::test]
async fn broken_promises_are_detected() {
    let broken = [("RINGD_BREAK", "promises,open-proposals")];
    let cluster = Cluster::start_with(3, &broken).await;
    for attempt in 1..=10 {
        let key = format!("counter-{attempt}");
        let (ledger, _) = increments(&cluster.apis(), &key).await;
        if let Some((_, won)) = ledger.won.iter().find(|(_, won)| won.len() > 1) {
            eprintln!("detected at attempt {attempt}: {won:?} replaced one version");
            return;
        }
    }
    panic!("ten campaigns did not detect the broken promises");
}

/// One node processes the writes of a key in sequence: one succeeds, the others are rejected, and
/// there are no siblings.
#[tokio::test]
async fn exactly_one_of_many_writes_through_one_node_succeeds() {
    let cluster = Cluster::start(3).await;
    for round in 0..10 {
        cluster.write(1, "one", &json!(round), GENEROUS).await;
        let read = cluster.api(1).read("one").await.expect("response");
        let read: ReadResponse = read.json().expect("a read");
        let (api, tag) = (cluster.api(1), format!("\"{}\"", read.context));
        let writes = (0..20_u64).map(|n| {
            let (headers, body) = ([("if-match", tag.as_str())], json!({"value": n}));
            let api = &api;
            async move {
                // a busy node may reject some early; they stored nothing
                eventually("a decision", GENEROUS, async || {
                    let path = "/api/v1/data/one";
                    let sent = api.send_with(Method::PUT, path, &headers, Some(&body));
                    match sent.await.expect("response").status {
                        429 => bail!("rejected early"),
                        status => Ok((n, status)),
                    }
                })
                .await
            }
        });
        let answers = join_all(writes).await;
        let won: Vec<u64> = answers.iter().filter(|a| a.1 == 200).map(|a| a.0).collect();
        let rejected = answers.iter().filter(|a| a.1 == 412).count();
        assert_eq!((won.len(), rejected), (1, 19), "{answers:?}");
        let end = cluster.api(2).read("one").await.expect("response");
        let end: ReadResponse = end.json().expect("a read");
        assert_eq!((end.value.to_value(), end.siblings), (json!(won[0]), None));
    }
}
