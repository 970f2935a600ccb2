use std::{collections::BTreeMap, time::Duration};

use fake_node::{FakeNode, Reply, ok, refused};
use ringmaster_client::{Client, Consistency, ErrorCode, ErrorKind, Outcome};
use serde_json::{Value, json};

use crate::{client, patient, read, written};

fn absent() -> Reply {
    Reply::refusal(404, "KEY_NOT_FOUND", &json!({"context": "none"}))
}

#[tokio::test]
async fn every_key_reaches_the_node_unchanged() {
    for (key, encoded) in [
        ("test:cluster", "test:cluster"),
        ("a/b c?ä", "a%2Fb%20c%3F%C3%A4"),
        ("#%", "%23%25"),
        (".", "%2E"),
        ("..", "%2E%2E"),
        ("...", "..."),
        ("a..", "a.."),
        ("a/..", "a%2F.."),
        ("%2E%2E", "%252E%252E"),
    ] {
        let node =
            FakeNode::prepared(vec![read(&json!(1)), written(), absent(), Reply::Dies]).await;
        let client = client(&[&node.address]);
        assert_eq!(
            client
                .get::<u8>(key)
                .await
                .expect("read")
                .expect("a value")
                .value,
            1
        );
        let all = client.with_consistency(Consistency::All);
        all.put(key, &7).if_absent().await.expect("written");
        assert_eq!(client.get::<u8>(key).await, Ok(None));
        let died = client.delete(key).await.expect_err("died");
        assert_eq!(
            (died.kind(), died.outcome()),
            (ErrorKind::Unreachable, Outcome::Unknown)
        );
        let asked = node.asked().await;
        let path = format!("/api/v1/data/{encoded}");
        assert!(
            asked[0].starts_with(&format!("GET {path} HTTP/1.1\r\n")),
            "{asked:?}"
        );
        assert!(
            asked[1].starts_with(&format!("POST {path}/put?consistency=all HTTP/1.1\r\n")),
            "{asked:?}"
        );
        assert!(asked[1].contains("if-none-match: *\r\n"), "{asked:?}");
        assert!(asked[1].ends_with(r#"{"value":7}"#), "{asked:?}");
    }
}

#[tokio::test]
async fn a_value_of_another_type_is_an_error_that_names_the_key() {
    let node = FakeNode::prepared(vec![read(&json!("text"))]).await;
    let error = patient(&[&node.address])
        .update("visits", |_: Option<u64>| 1)
        .await
        .expect_err("text");
    assert_eq!(
        (error.kind(), error.outcome()),
        (ErrorKind::WrongType, Outcome::NotStored)
    );
    assert!(error.to_string().contains("\"visits\""), "{error}");
}

#[tokio::test]
async fn an_update_begins_again_after_a_lost_race_but_not_after_an_unknown_outcome() {
    let lost = || refused(ErrorCode::PreconditionFailed, "changed");
    let increment = |n: Option<u64>| n.unwrap_or(0) + 1;
    let node = FakeNode::prepared(vec![absent(), lost(), read(&json!(5)), written()]).await;
    assert_eq!(
        patient(&[&node.address]).update("k", increment).await,
        Ok(6)
    );
    let asked = node.asked().await;
    assert!(
        asked[1].contains("if-none-match: *\r\n") && asked[1].ends_with(":1}"),
        "{asked:?}"
    );
    assert!(
        asked[3].contains("if-match: \"read\"\r\n") && asked[3].ends_with(":6}"),
        "{asked:?}"
    );

    let node = FakeNode::prepared(vec![absent(), Reply::Dies, absent(), written()]).await;
    let error = patient(&[&node.address])
        .update("k", increment)
        .await
        .expect_err("died");
    assert_eq!(error.outcome(), Outcome::Unknown);

    let node = FakeNode::prepared(vec![absent(), lost(), absent(), written()]).await;
    let error = client(&[&node.address])
        .update("k", increment)
        .await
        .expect_err("no time");
    assert!(error.is(ErrorCode::PreconditionFailed), "{error:?}");
}

#[tokio::test]
async fn a_listing_passes_empty_pages_and_continues_at_another_node() {
    let page = |keys: &[&str], cursor: Option<&str>| ok(&json!({"keys": keys, "cursor": cursor}));
    let first = FakeNode::prepared(vec![
        page(&["a/1"], Some("c1")),
        page(&[], Some("c2")),
        Reply::Dies,
    ])
    .await;
    let second = FakeNode::prepared(vec![page(&["a/2", "a/3"], None)]).await;
    let client = client(&[&first.address, &second.address]).without_hedging();
    let (mut keys, mut all) = (client.list("a/"), Vec::new());
    while let Some(key) = keys.next().await {
        all.push(key.expect("listed"));
    }
    assert_eq!(all, ["a/1", "a/2", "a/3"]);
    assert!(
        second.asked().await[0].starts_with("GET /api/v1/data?prefix=a%2F&limit=5000&cursor=c2 ")
    );
}

/// A program spawns tasks with these, which needs futures that are `Send`.
#[tokio::test]
async fn requests_can_be_spawned() {
    let node = FakeNode::start(|_, _| refused(ErrorCode::BadKey, "no")).await;
    let client = client(&[&node.address]);
    let requests = tokio::spawn(async move {
        [
            client.get::<Value>("k").await.err(),
            client.get_bytes("k").await.err(),
            client.put("k", "v").await.err(),
            client.update("k", |_| 1).await.err(),
            client.get_many::<Value>(["k"]).await.remove(0).err(),
            client.put_many([("k", 1)]).await.remove(0).err(),
            client.list("").next().await.and_then(Result::err),
        ]
    });
    for error in requests.await.expect("no panic") {
        assert!(error.is_some_and(|error| error.is(ErrorCode::BadKey)));
    }
}

#[tokio::test]
async fn a_slow_request_does_not_use_up_the_time_for_lost_races() {
    let mut replies = vec![
        absent(),
        refused(ErrorCode::PreconditionFailed, "changed"),
        absent(),
        written(),
    ]
    .into_iter();
    let node = FakeNode::start(move |_, _| {
        // the node's delay, which is longer than the time for retries
        std::thread::sleep(Duration::from_millis(60));
        replies.next().expect("a reply")
    })
    .await;
    let client = Client::builder([&node.address]).retry_for(Duration::from_millis(50));
    assert_eq!(
        client.build().expect("a client").update("k", |_| 1).await,
        Ok(1)
    );
}

#[tokio::test]
async fn bytes_are_no_json_value() {
    let bytes = ok(&json!({"value": {"base64": "AP8="}, "raw": true, "context": "c"}));
    let node = FakeNode::prepared(vec![bytes]).await;
    let error = client(&[&node.address])
        .get::<Value>("k")
        .await
        .expect_err("bytes");
    assert_eq!(error.kind(), ErrorKind::WrongType);
}

#[tokio::test]
async fn a_declined_update_writes_nothing() {
    let node = FakeNode::prepared(vec![read(&json!(3))]).await;
    let debit = |balance: Option<u64>| {
        balance
            .and_then(|n| n.checked_sub(5))
            .ok_or("too little".into())
    };
    let debited: Result<u64, Box<dyn std::error::Error>> =
        client(&[&node.address]).try_update("k", debit).await;
    assert_eq!(debited.expect_err("declined").to_string(), "too little");
}

#[tokio::test]
async fn a_float_that_json_lacks_is_refused() {
    #[derive(serde::Serialize)]
    enum Reading {
        Of { celsius: Option<f32> },
    }
    let node = FakeNode::prepared(vec![written()]).await;
    let client = client(&[&node.address]);
    let readings = |celsius| BTreeMap::from([("roof", [(7, Reading::Of { celsius })])]);
    let (nan, infinite) = (readings(Some(f32::NAN)), f64::INFINITY);
    for write in [client.put("k", &nan), client.put("k", &infinite)] {
        let error = write.await.expect_err("refused");
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
    }
    client.put("k", &readings(None)).await.expect("written");
}
