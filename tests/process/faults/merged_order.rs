//! A merge of two clusters keeps the order of each key's writes: renewals, winners and fencing tokens.

use jiff::Timestamp;
use reqwest::Method;
use ringmaster_shared::api::data::{ReadResponse, ReplicasResponse, WriteResponse};
use serde_json::{Value, json};
use test_support::{
    client::{Api, Reply},
    cluster::Cluster,
    wait::{GENEROUS, eventually, holds, same},
};

const CREATE: (&str, &str) = ("if-none-match", "*");
const REPLACE: (&str, &str) = ("if-match", "*");

async fn send(
    api: &Api,
    method: Method,
    key: &str,
    headers: &[(&str, &str)],
    body: Option<Value>,
) -> Reply {
    let path = format!("/api/v1/data/{key}");
    let reply = api.send_with(method, &path, headers, body.as_ref()).await;
    let reply = reply.expect("response");
    assert_eq!(reply.status, 200, "{key}: {}", reply.text());
    reply
}

async fn put(api: &Api, key: &str, headers: &[(&str, &str)], value: &str) -> WriteResponse {
    let body = Some(json!({"value": value}));
    let reply = send(api, Method::PUT, key, headers, body).await;
    reply.json().expect("written")
}

/// A node that has just started issues timestamps that are some milliseconds ahead.
async fn wait_past_timestamp(api: &Api, key: &str) {
    let path = format!("/api/v1/data/{key}/replicas");
    eventually("the clock passes the write", GENEROUS, async || {
        let found: ReplicasResponse = api.get(&path).await?;
        let written = found.replicas[0].written_at.expect("a record");
        let is_past = Timestamp::now().as_millisecond() > written.as_millisecond();
        holds(is_past, written.to_string())
    })
    .await;
}

/// Merges a node into the cluster of node 0.
async fn adopt(cluster: &mut Cluster, index: usize) {
    let flags = [cluster.seed(0), vec!["--adopt".to_owned()]].concat();
    assert!(cluster.nodes[index].stop().await.success());
    cluster.nodes[index].start(&flags);
}

#[tokio::test]
async fn a_renewal_outlasts_the_expiry_of_its_old_deadline_in_the_other_cluster() {
    let mut cluster = Cluster::empty();
    cluster.prepare(1);
    cluster.nodes[0].allow_wrong_clock();
    cluster.run(0, &[]).await;
    let founder = cluster.add(&[]).await;
    let seed = cluster.seed(founder);
    let others = [founder, cluster.add(&seed).await, cluster.add(&seed).await];
    cluster.agree_among(&others).await;
    let (kept, merged) = (cluster.api(0), cluster.api(others[1]));
    let session = Some(json!({"value": 1, "ttl": 3600}));
    send(
        &merged,
        Method::PUT,
        "session?consistency=all",
        &[],
        session,
    )
    .await;

    // only the kept cluster's clocks pass the old deadline
    cluster.nodes[founder].allow_wrong_clock();
    adopt(&mut cluster, founder).await;
    cluster.agree_among(&[0, founder]).await;
    send(&merged, Method::POST, "session/renew?ttl=86400", &[], None).await;
    for index in [0, founder] {
        cluster.nodes[index].set_clock(2 * 3_600_000);
    }
    eventually("the session expires there", GENEROUS, async || {
        same("value", &kept.value("session").await?, &None)
    })
    .await;

    for index in &others[1..] {
        adopt(&mut cluster, *index).await;
    }
    cluster.agree().await;
    cluster.reads(0, "session", &json!(1)).await;
}

#[tokio::test]
async fn the_later_write_wins_whatever_its_kind_and_both_values_stay() {
    let mut cluster = Cluster::start(1).await;
    let other = cluster.add(&[]).await;
    let (kept, merged) = (cluster.api(0), cluster.api(other));
    let sides = [("kept", &kept, &merged), ("merged", &merged, &kept)];
    for (side, later, earlier) in sides {
        // a chain of conditional writes that began before the other cluster's write
        let [updated, held, deleted] =
            ["updated", "held", "deleted"].map(|k| format!("{k}-{side}"));
        for key in [&updated, &held] {
            put(later, key, &[CREATE], "first").await;
        }
        put(earlier, &updated, &[], "earlier").await;
        send(earlier, Method::DELETE, &held, &[], None).await;
        wait_past_timestamp(earlier, &held).await;
        for key in [&updated, &held] {
            put(later, key, &[REPLACE], "later").await;
        }
        put(earlier, &deleted, &[CREATE], "earlier").await;
        wait_past_timestamp(earlier, &deleted).await;
        send(later, Method::DELETE, &deleted, &[], None).await;
    }
    adopt(&mut cluster, other).await;
    cluster.agree().await;

    for (side, ..) in sides {
        for key in ["updated", "held"] {
            let path = format!("/api/v1/data/{key}-{side}");
            let read: ReadResponse = kept.get(&path).await.expect("found");
            let siblings = read.siblings.map(|all| all.len());
            assert_eq!(
                (read.value.to_value(), siblings),
                (json!("later"), Some(2)),
                "{path}"
            );
        }
        let deleted = kept.read(&format!("deleted-{side}")).await;
        let details = deleted.expect("response").error().details;
        assert_eq!(details["siblings"][1]["value"], "earlier", "{side}");
    }
}

#[tokio::test]
async fn fencing_tokens_grow_although_their_key_is_collected() {
    let mut cluster = Cluster::start(3).await;
    let other = cluster.prepare(1);
    cluster.nodes[other].set_env("RINGD_CLOCK_SKEW_MS", "3600000");
    cluster.run(other, &[]).await;
    let before = put(&cluster.api(other), "lock", &[CREATE], "holder").await;
    cluster.nodes[other].set_env("RINGD_CLOCK_SKEW_MS", "0");
    adopt(&mut cluster, other).await;
    cluster.agree().await;
    // a key without a record stands for the lock after tombstone GC
    for (n, api) in cluster.apis().iter().enumerate() {
        let after = put(api, &format!("collected-{n}"), &[CREATE], "next").await;
        assert!(after.fence > before.fence, "{after:?}");
    }
}
