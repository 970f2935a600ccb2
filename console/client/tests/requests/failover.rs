use std::{io::Read, net::TcpListener, time::Duration};

use fake_node::{FakeNode, Reply, nobody, refused};
use ringmaster_client::{Client, ErrorCode, Outcome};
use serde_json::json;
use tokio::time::timeout;

use crate::{client, patient, read, written};

/// Far longer than a hedge, far shorter than the timeout of [`patient`].
const LIMIT: Duration = Duration::from_secs(60);

/// A frozen node: the system takes its connections, and nothing answers.
fn frozen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    (listener, address)
}

/// The first line of each request that a frozen node got from clients that have ended.
async fn received(listener: TcpListener) -> Vec<String> {
    listener.set_nonblocking(true).expect("it can be set");
    let first_lines = move || {
        let streams = listener.incoming().map_while(Result::ok);
        let line = |mut stream: std::net::TcpStream| {
            let mut text = String::new();
            stream.read_to_string(&mut text).expect("readable");
            text.lines().next().unwrap_or_default().to_owned()
        };
        streams.map(line).collect()
    };
    tokio::task::spawn_blocking(first_lines)
        .await
        .expect("read")
}

#[tokio::test]
async fn a_silent_endpoint_delays_only_the_first_read_and_only_by_a_hedge() {
    let (listener, silent) = frozen();
    let node = FakeNode::start(|_, _| read(&json!(7))).await;
    let client = patient(&[&silent, &nobody(), &node.address]);
    for _ in 0..3 {
        let entry = timeout(LIMIT, client.get::<u8>("k")).await.expect("hedged");
        assert_eq!(entry.expect("read").expect("a value").value, 7);
    }
    drop(client);
    // a busy machine may take longer than a hedge, but not each time
    assert!(received(listener).await.len() < 3);
}

#[tokio::test]
async fn a_write_is_sent_to_one_responding_endpoint_only() {
    let (listener, silent) = frozen();
    let draining = FakeNode::prepared(vec![refused(ErrorCode::NotServing, "draining")]).await;
    let node = FakeNode::prepared(vec![written()]).await;
    let client = patient(&[&silent, &draining.address, &node.address]);
    let context = timeout(LIMIT, client.put("k", &1)).await.expect("hedged");
    assert_eq!(context.expect("written").as_str(), "written");
    drop(client);
    assert_eq!(received(listener).await, ["GET /healthz HTTP/1.1"; 2]);
}

#[tokio::test]
async fn without_a_responding_endpoint_nothing_is_sent() {
    let (_listener, silent) = frozen();
    let client = client(&[&silent]).with_timeout(Duration::from_millis(50));
    let error = client.put("k", &1).await.expect_err("silence");
    assert!(error.was_not_sent() && error.is_timeout(), "{error:?}");
    assert_eq!(error.why(), "no answer in time");
    let none = client.with_endpoints(&[]);
    assert!(
        none.put("k", &1)
            .await
            .expect_err("no endpoint")
            .was_not_sent()
    );
}

/// Failures that may pass, and whether a write may be stored after them.
fn temporary() -> Vec<(Reply, bool)> {
    let late = |outcome| Reply::refusal(504, "DEADLINE_EXCEEDED", &json!({"outcome": outcome}));
    vec![
        (refused(ErrorCode::TooBusy, "busy"), false),
        (refused(ErrorCode::NotServing, "starting"), false),
        (refused(ErrorCode::QuorumNotMet, "alone"), false),
        (refused(ErrorCode::StorageUnavailable, "broken"), false),
        (late("none"), false),
        (late("unknown"), true),
        (refused(ErrorCode::Internal, "a bug"), true),
        (Reply::text(502, "<html>"), true),
        (Reply::Dies, true),
    ]
}

#[tokio::test]
async fn a_write_is_repeated_only_if_nothing_was_stored() {
    for (failure, may_be_stored) in temporary() {
        for is_alone in [true, false] {
            let first = FakeNode::prepared(vec![failure.clone(), written()]).await;
            let second = FakeNode::prepared(vec![written()]).await;
            let endpoints = [first.address.as_str(), &second.address];
            let client = patient(&endpoints[..if is_alone { 1 } else { 2 }]);
            let outcome = client.put("k", &1).await.err().map(|error| error.outcome());
            assert_eq!(
                outcome,
                may_be_stored.then_some(Outcome::Unknown),
                "{failure:?}"
            );
        }
    }
}

#[tokio::test]
async fn a_read_is_repeated_after_every_temporary_failure() {
    for (failure, _) in temporary() {
        let node = FakeNode::prepared(vec![failure.clone(), failure, read(&json!(7))]).await;
        let entry = patient(&[&node.address]).get::<u8>("k").await;
        assert_eq!(entry.expect("read").expect("a value").value, 7);
    }
}

#[tokio::test]
async fn a_lasting_refusal_is_not_repeated() {
    for code in [
        ErrorCode::ReadOnly,
        ErrorCode::BadKey,
        ErrorCode::PreconditionFailed,
    ] {
        let node = FakeNode::prepared(vec![refused(code, "no"), written()]).await;
        let error = patient(&[&node.address])
            .put("k", &1)
            .await
            .expect_err("refused");
        assert!(error.is(code) && !error.is_temporary(), "{error:?}");
    }
}

#[tokio::test]
async fn a_token_that_one_node_refuses_is_tried_at_the_next() {
    for code in [ErrorCode::NotAuthenticated, ErrorCode::NotAllowed] {
        let strict = FakeNode::prepared(vec![refused(code, "no"); 2]).await;
        let reader = FakeNode::start(|_, _| read(&json!(7))).await;
        let entry = client(&[&strict.address, &reader.address])
            .get::<u8>("k")
            .await;
        assert_eq!(entry.expect("read").expect("a value").value, 7);
        let writer = FakeNode::prepared(vec![written()]).await;
        let put = patient(&[&strict.address, &writer.address])
            .put("k", &1)
            .await;
        assert_eq!(put.expect("written").as_str(), "written");
    }
}

#[tokio::test]
async fn a_token_that_all_nodes_refuse_is_the_error() {
    let refusing = || FakeNode::prepared(vec![refused(ErrorCode::NotAuthenticated, "unknown")]);
    let (a, b) = (refusing().await, refusing().await);
    let proxy = FakeNode::start(|_, _| Reply::text(502, "<html>")).await;
    let client = patient(&[&a.address, &b.address, &proxy.address, &nobody()]);
    let error = client.get::<u8>("k").await.expect_err("refused");
    assert!(error.is(ErrorCode::NotAuthenticated), "{error:?}");
    let text = error.to_string();
    assert!(
        text.contains(&a.address) && text.contains(&b.address),
        "{text}"
    );
}

#[tokio::test]
async fn a_node_that_accepts_the_token_is_waited_for() {
    let starting = vec![refused(ErrorCode::NotServing, "starting"), written()];
    let starting = FakeNode::prepared(starting).await;
    let strict = FakeNode::prepared(vec![refused(ErrorCode::NotAuthenticated, "no"); 2]).await;
    let put = patient(&[&starting.address, &strict.address])
        .put("k", &1)
        .await;
    assert_eq!(put.expect("written").as_str(), "written");
}

#[tokio::test]
async fn when_the_time_is_over_the_reason_of_a_node_is_returned() {
    // then it closes its port
    let node = FakeNode::prepared(vec![refused(ErrorCode::QuorumNotMet, "alone")]).await;
    let client = Client::builder([&node.address]).retry_for(Duration::from_millis(200));
    let error = client
        .build()
        .expect("a client")
        .get::<u8>("k")
        .await
        .expect_err("down");
    assert!(error.is(ErrorCode::QuorumNotMet), "{error:?}");
}
