//! `GET /api/v1/data/{key}?wait=` on real nodes.

use reqwest::Method;
use ringmaster_shared::{error::ErrorCode, member::Lifecycle};
use serde_json::{Value, json};
use test_support::{
    client::{Api, Reply},
    cluster::Cluster,
    raw,
    wait::GENEROUS,
};

const PATH: &str = "/api/v1/data/k";

async fn wait(api: &Api, seconds: u32, if_none_match: Option<&str>) -> Reply {
    let path = format!("{PATH}?wait={seconds}");
    let mut request = api.request(Method::GET, &path).timeout(GENEROUS);
    if let Some(tag) = if_none_match {
        request = request.header("if-none-match", tag);
    }
    Reply::read(request.send().await.expect("response"))
        .await
        .expect("a body")
}

/// The answer to a blocking read that is waiting when `then` begins.
async fn waiting(api: &Api, if_none_match: Option<&str>, then: impl Future<Output = ()>) -> Reply {
    let later = async {
        api.counts_watchers(1).await;
        then.await;
    };
    tokio::join!(wait(api, 300, if_none_match), later).0
}

fn etag(reply: &Reply) -> String {
    reply.headers["etag"].to_str().expect("text").to_owned()
}

fn value(reply: &Reply) -> Value {
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json::<Value>().expect("JSON")["value"].take()
}

#[tokio::test]
async fn a_read_waits_for_a_value_a_new_version_or_a_delete() {
    let cluster = Cluster::start(3).await;
    let api = cluster.api(0);
    let put = async |n: u32| cluster.write(1, "k", &json!(n), GENEROUS).await;
    let timed_out = wait(&api, 1, None).await.error();
    assert_eq!(timed_out.code, ErrorCode::KeyNotFound);
    let absent = timed_out.details["context"].to_string();
    assert_eq!(wait(&api, 300, Some("*")).await.status, 404);

    let created = async { tokio::join!(wait(&api, 300, None), wait(&api, 300, Some(&absent))) };
    let create = async {
        api.counts_watchers(2).await;
        put(1).await;
    };
    let ((created, by_context), ()) = tokio::join!(created, create);
    assert_eq!(value(&by_context), 1);
    assert_eq!(value(&created), 1);
    assert_eq!(value(&wait(&api, 300, None).await), 1);
    let first = etag(&created);
    assert_eq!(first, etag(&api.read("k").await.expect("response")));
    let unchanged = wait(&api, 1, Some(&first)).await;
    assert_eq!((unchanged.status, etag(&unchanged)), (304, first.clone()));
    assert_eq!(value(&waiting(&api, Some(&first), put(2)).await), 2);
    // an acknowledged write is never behind the cache that the last read has left
    for n in 3..30 {
        put(n).await;
        assert_eq!(value(&wait(&api, 300, Some(&first)).await), n);
    }

    let replace_then_delete = async {
        put(30).await;
        let deleted = cluster.api(2).send(Method::DELETE, PATH, None).await;
        assert_eq!(deleted.expect("response").status, 200);
    };
    assert_eq!(
        waiting(&api, Some("*"), replace_then_delete).await.status,
        404
    );

    // the client closes its sending half, and gets the answer at once
    let request = format!("GET {PATH}?wait=300 HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let answer = raw::exchange(cluster.nodes[0].port, request.as_bytes(), true).await;
    assert_eq!(raw::parse(&answer).expect("an answer").status, 404);

    for query in ["wait=0", "wait=301", "wait=6m", "wait=1&consistency=one"] {
        let reply = api
            .send(Method::GET, &format!("{PATH}?{query}"), None)
            .await;
        assert_eq!(
            reply.expect("response").error().code,
            ErrorCode::BadRequest,
            "{query}"
        );
    }
    let path = format!("{PATH}?wait=1");
    let write = api
        .send(Method::PUT, &path, Some(&json!({"value": 0})))
        .await;
    assert_eq!(write.expect("response").status, 400);
}

#[tokio::test]
async fn a_drain_ends_the_wait_and_a_lost_quorum_is_never_reported_as_unchanged() {
    let mut cluster = Cluster::start(3).await;
    cluster.write(0, "k", &json!(1), GENEROUS).await;
    let (drained, api) = (cluster.api(1), cluster.api(0));
    let ended = waiting(
        &drained,
        Some("*"),
        drained.order("drain", Lifecycle::Draining),
    )
    .await;
    assert_eq!(ended.error().code, ErrorCode::NotServing);
    let forwarded = wait(&drained, 300, Some("*")).await;
    assert_eq!(forwarded.status, 304);
    assert!(forwarded.headers.contains_key("x-ring-coordinator"));

    let kill_two = async {
        api.counts_watchers(1).await;
        cluster.nodes[1].kill9();
        cluster.nodes[2].kill9();
    };
    let (answer, ()) = tokio::join!(wait(&api, 5, Some("*")), kill_two);
    assert_eq!(answer.error().code, ErrorCode::QuorumNotMet);
}
