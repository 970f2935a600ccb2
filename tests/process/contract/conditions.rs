//! Contexts and conditional requests.

use reqwest::Method;
use ringmaster_shared::{
    api::data::{ReadResponse, WriteResponse},
    context,
    error::ErrorCode,
    id::ClusterId,
    key::Key,
};
use serde_json::{Value, json};
use test_support::{
    client::{Api, Reply},
    cluster::Cluster,
    wait::GENEROUS,
};

const PATH: &str = "/api/v1/data/k";

fn etag(reply: &Reply) -> String {
    let tag = reply.headers.get("etag").expect("an ETag");
    tag.to_str().expect("text").to_owned()
}

async fn put(api: &Api, headers: &[(&str, &str)], body: Value) -> Reply {
    let sent = api.send_with(Method::PUT, PATH, headers, Some(&body)).await;
    sent.expect("response")
}

#[tokio::test]
async fn conditional_writes_need_the_current_version() {
    let cluster = Cluster::start(3).await;
    cluster.write(0, "k", &json!(1), GENEROUS).await;
    let read = cluster.api(1).read("k").await.expect("response");
    let tag = etag(&read);
    let body: ReadResponse = read.json().expect("a read");
    assert_eq!(tag, format!("\"{}\"", body.context));

    let known = [("if-none-match", tag.as_str())];
    let reader = cluster.api(2);
    let again = reader.send_with(Method::GET, PATH, &known, None).await;
    let again = again.expect("response");
    assert_eq!((again.status, again.body.len()), (304, 0));
    assert_eq!(etag(&again), tag);

    let swapped = put(&cluster.api(2), &[("if-match", &tag)], json!({"value": 2})).await;
    assert_eq!(swapped.status, 200, "{}", swapped.text());
    let written: WriteResponse = swapped.json().expect("a write");
    assert_eq!(etag(&swapped), format!("\"{}\"", written.context));

    let late = put(&cluster.api(0), &[("if-match", &tag)], json!({"value": 3})).await;
    let error = late.error();
    assert_eq!(error.code, ErrorCode::PreconditionFailed);
    assert_eq!(
        error.details["context"], written.context,
        "the current context"
    );
    assert_eq!(error.details["outcome"], "none");
    cluster.reads(0, "k", &json!(2)).await;

    // the ETag of a write works like that of a read
    let now = etag(&swapped);
    let api = cluster.api(1);
    let headers = [("if-match", now.as_str())];
    let deleted = api.send_with(Method::DELETE, PATH, &headers, None).await;
    assert_eq!(deleted.expect("response").status, 200);
    let any = put(&cluster.api(0), &[("if-match", "*")], json!({"value": 4})).await;
    let error = any.error();
    assert_eq!(error.code, ErrorCode::PreconditionFailed);
    assert_eq!(error.details["exists"], false);
    let created = put(
        &cluster.api(0),
        &[("if-none-match", "*")],
        json!({"value": 5}),
    )
    .await;
    assert_eq!(created.status, 200, "{}", created.text());
    let twice = put(
        &cluster.api(2),
        &[("if-none-match", "*")],
        json!({"value": 6}),
    )
    .await;
    assert_eq!(twice.error().details["exists"], true);
    let any = put(&cluster.api(0), &[("if-match", "*")], json!({"value": 7})).await;
    assert_eq!(any.status, 200, "{}", any.text());
}

#[tokio::test]
async fn invalid_conditions_are_rejected() {
    let cluster = Cluster::start(1).await;
    let api = cluster.api(0);
    let put_k = |headers, body| put(&api, headers, body);
    let first = put_k(&[], json!({"value": 1})).await;
    let tag = etag(&first);
    let context = tag.trim_matches('"').to_owned();
    let body = json!({"value": 2});
    let cases = [
        vec![("if-match", tag.as_str()), ("if-none-match", "*")],
        vec![("if-match", "\"a\", \"b\"")],
        vec![("if-match", "W/\"a\"")],
        vec![("if-match", "")],
        vec![("if-none-match", tag.as_str())],
        vec![("if-match", tag.as_str()), ("x-ring-context", &context)],
    ];
    for headers in &cases {
        let refused = put_k(headers, body.clone()).await;
        assert_eq!(refused.error().code, ErrorCode::BadRequest, "{headers:?}");
    }
    let both = json!({"value": 2, "context": context});
    let refused = put_k(&[("if-match", &tag)], both).await;
    assert_eq!(refused.error().code, ErrorCode::BadRequest);
    let one = format!("{PATH}?consistency=one");
    let headers = [("if-match", tag.as_str())];
    let refused = api
        .send_with(Method::PUT, &one, &headers, Some(&body))
        .await;
    assert_eq!(
        refused.expect("response").error().code,
        ErrorCode::BadRequest
    );
    let absent = [("if-none-match", "*")];
    let refused = api.send_with(Method::DELETE, PATH, &absent, None).await;
    assert_eq!(
        refused.expect("response").error().code,
        ErrorCode::BadRequest
    );
    cluster.reads(0, "k", &json!(1)).await;
}

#[tokio::test]
async fn foreign_contexts_are_rejected() {
    let here = Cluster::start(1).await;
    let there = Cluster::start(1).await;
    for cluster in [&here, &there] {
        cluster.write(0, "k", &json!(1), GENEROUS).await;
    }
    here.write(0, "other", &json!(1), GENEROUS).await;
    let token = async |cluster: &Cluster, key: &str| {
        let read = cluster.api(0).read(key).await.expect("response");
        read.json::<ReadResponse>().expect("a read").context
    };
    let mine = token(&here, "k").await;
    let mut edited = mine.clone().into_bytes();
    let last = edited.len() - 3;
    edited[last] = if edited[last] == b'A' { b'B' } else { b'A' };
    let edited = String::from_utf8(edited).expect("ascii");
    for (what, foreign) in [
        ("another key", token(&here, "other").await),
        ("another cluster", token(&there, "k").await),
        ("edited", edited),
        ("nonsense", "AAAA".to_owned()),
        ("too long", "A".repeat(17_000)),
    ] {
        let api = here.api(0);
        let in_body = put(&api, &[], json!({"value": 2, "context": foreign})).await;
        assert_eq!(in_body.error().code, ErrorCode::BadContext, "{what}");
        let tag = format!("\"{foreign}\"");
        let in_tag = put(&api, &[("if-match", &tag)], json!({"value": 2})).await;
        assert_eq!(in_tag.error().code, ErrorCode::BadContext, "{what}");
    }
    here.reads(0, "k", &json!(1)).await;
    let good = put(&here.api(0), &[], json!({"value": 2, "context": mine})).await;
    assert_eq!(good.status, 200);
}

/// A forged context that covers future writes must not supersede them.
#[tokio::test]
async fn a_forged_context_is_harmless() {
    let cluster = Cluster::start(3).await;
    let status = cluster.api(0).status().await.expect("it responds");
    let here = ClusterId::new(&status.cluster.cluster_id).expect("an id");
    let key = Key::new("k").expect("valid");
    // one write per node, so that every node is an actor
    for node in 0..3 {
        cluster.write(node, "k", &json!(node), GENEROUS).await;
    }
    let read: ReadResponse = cluster.api(0).get(PATH).await.expect("response");
    let before = read.context;
    let mut vector = context::decode(&here, &key, &before).expect("a token of this cluster");
    assert_eq!(vector.0.len(), 3, "three actors: {vector:?}");
    for n in vector.0.values_mut() {
        *n = u64::MAX;
    }
    let forged = context::encode(&here, &key, &vector);
    let wrong = put(
        &cluster.api(0),
        &[("if-match", &forged)],
        json!({"value": 0}),
    )
    .await;
    assert_eq!(wrong.error().code, ErrorCode::PreconditionFailed);
    let accepted = put(
        &cluster.api(0),
        &[],
        json!({"value": "forged", "context": forged}),
    )
    .await;
    assert_eq!(accepted.status, 200, "{}", accepted.text());
    for node in 0..3 {
        let beside = json!({"value": format!("beside-{node}"), "context": before});
        let beside = put(&cluster.api(node), &[], beside).await;
        assert_eq!(beside.status, 200, "{}", beside.text());
    }
    let read: ReadResponse = cluster.api(1).get(PATH).await.expect("response");
    let mut all: Vec<Value> = read
        .siblings
        .expect("four")
        .into_iter()
        .filter_map(|s| Some(s.value?.to_value()))
        .collect();
    all.sort_by_key(Value::to_string);
    assert_eq!(all, ["beside-0", "beside-1", "beside-2", "forged"]);
    for node in 0..3 {
        cluster.write(node, "k", &json!(node), GENEROUS).await;
        cluster.reads((node + 1) % 3, "k", &json!(node)).await;
    }
}

#[tokio::test]
async fn the_context_of_a_deleted_key_allows_one_write() {
    let cluster = Cluster::start(3).await;
    cluster.write(0, "k", &json!(1), GENEROUS).await;
    let deleted = cluster.api(0).send(Method::DELETE, PATH, None).await;
    assert_eq!(deleted.expect("response").status, 200);
    let absent = cluster.api(1).read("k").await.expect("response").error();
    let tag = absent.details["context"]
        .as_str()
        .expect("a context")
        .to_owned();
    for (status, value) in [(200, 2), (412, 3)] {
        let again = put(
            &cluster.api(2),
            &[("if-match", &tag)],
            json!({ "value": value }),
        )
        .await;
        assert_eq!(again.status, status, "{}", again.text());
    }
    cluster.reads(0, "k", &json!(2)).await;
}

#[tokio::test]
async fn siblings_are_limited_and_reported() {
    let cluster = Cluster::start(1).await;
    let api = cluster.api(0);
    let start = put(&api, &[], json!({"value": 0})).await;
    let old = etag(&start).trim_matches('"').to_owned();
    // all use the context of the first write, so they do not supersede each other
    let mut refused = None;
    for n in 1..=120 {
        let reply = put(&api, &[], json!({"value": n, "context": old})).await;
        if reply.status != 200 {
            refused = Some((n, reply.error()));
            break;
        }
    }
    let (n, error) = refused.expect("a limit");
    assert_eq!((n, error.code), (101, ErrorCode::Conflict), "{error:?}");
    assert_eq!(error.details["siblings"], 100);
    let events: Value = api.get("/api/v1/events").await.expect("response");
    let events = events["events"].as_array().expect("a list");
    let reported: Vec<&Value> = events
        .iter()
        .filter(|e| e["code"] == "SIBLINGS_MANY")
        .collect();
    assert_eq!(reported.len(), 1, "at most once a minute: {reported:?}");
    assert_eq!(reported[0]["details"]["siblings"], 25);

    let read = api.read("k").await.expect("response");
    let read: ReadResponse = read.json().expect("a read");
    assert_eq!(read.siblings.expect("many").len(), 100);
    let resolved = put(&api, &[], json!({"value": "all", "context": read.context})).await;
    assert_eq!(resolved.status, 200, "{}", resolved.text());
    let read: ReadResponse = api.get(PATH).await.expect("response");
    assert_eq!((read.siblings, read.value.to_value()), (None, json!("all")));
}

#[tokio::test]
async fn the_post_form_writes_and_deletes_only_with_a_condition() {
    let cluster = Cluster::start(1).await;
    let api = cluster.api(0);
    let post = async |action: &str, headers: &[(&str, &str)], value: Option<u8>| {
        let path = format!("/api/v1/data/a%2Fput/{action}");
        let body = value.map(|value| json!({"value": value}));
        let sent = api.send_with(Method::POST, &path, headers, body.as_ref());
        sent.await.expect("response")
    };
    let created = post("put?ttl=600", &[("if-none-match", "*")], Some(1)).await;
    let written: Value = created.json().expect("a write");
    assert!(written["key"] == "a/put" && written["ttl"].is_number() && written["fence"].is_u64());

    let first = etag(&created);
    let replaced = post("put", &[("if-match", &first)], Some(2)).await;
    assert_eq!(replaced.status, 200, "{}", replaced.text());
    for (action, value) in [("put", Some(3)), ("delete", None)] {
        let late = post(action, &[("if-match", &first)], value).await;
        assert_eq!(late.error().code, ErrorCode::PreconditionFailed);
        let unconditional = post(action, &[], value).await;
        assert_eq!(unconditional.error().code, ErrorCode::BadRequest);
    }
    let deleted = post("delete", &[("if-match", &etag(&replaced))], None).await;
    assert_eq!(deleted.status, 200, "{}", deleted.text());
    assert_eq!(api.value("a%2Fput").await.expect("a quorum"), None);
}
