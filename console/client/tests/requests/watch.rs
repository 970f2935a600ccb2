use std::time::Duration;

use fake_node::{FakeNode, Reply, nobody, ok, refused, stream};
use futures_util::FutureExt;
use ringmaster_client::{Context, Error, ErrorCode, ErrorKind, Event, LiveMap, Watch};
use ringmaster_shared::api::watch::{HEARTBEAT, SILENCE_MAX};
use serde_json::{Value, json};
use tokio::{task::yield_now, time};

use crate::{client, patient};

fn reset() -> Value {
    json!({"type": "reset"})
}

fn put(key: &str, value: u64) -> Value {
    json!({"type": "put", "key": key, "value": value, "context": format!("c{value}")})
}

fn synced(id: &str) -> Value {
    json!({"type": "synced", "id": id, "age_ms": 0})
}

fn stale() -> Value {
    json!({"type": "stale", "error": "no quorum"})
}

fn error(code: &str) -> Value {
    json!({"type": "error", "code": code, "error": "no."})
}

/// A stream that the node closes after these events.
fn ends(events: &[Value]) -> Reply {
    stream(events).0
}

/// Expects one event for each word.
async fn gets(watch: &mut Watch, words: &str) {
    for word in words.split(' ') {
        let got = match watch.next().await.expect("no end").expect("no error") {
            Event::Reset => "reset".to_owned(),
            Event::Put(put) => format!(
                "{}={}",
                put.key,
                put.entry::<u64>().expect("a number").value
            ),
            Event::Synced { .. } => "synced".to_owned(),
            Event::Stale { .. } => "stale".to_owned(),
            other => format!("{other:?}"),
        };
        assert_eq!(got, word, "in {words}");
    }
}

/// The `Last-Event-ID` of each request.
async fn ids(node: FakeNode) -> Vec<Option<String>> {
    let id = |asked: &String| {
        let id = asked
            .lines()
            .find_map(|l| l.strip_prefix("last-event-id: "));
        id.map(str::to_owned)
    };
    node.asked().await.iter().map(id).collect()
}

async fn skip(time: Duration) {
    time::pause();
    time::advance(time).await;
    time::resume();
}

#[tokio::test]
async fn a_watch_resumes_only_with_an_id_that_no_change_has_followed() {
    let delete = json!({"type": "delete", "key": "a"});
    let node = FakeNode::prepared(vec![
        ends(&[synced("1"), stale(), json!({"type": "later"})]),
        ends(&[synced("2"), put("a", 1)]),
        ends(&[synced("3"), reset()]),
        ends(&[synced("4"), delete]),
        refused(ErrorCode::BadRequest, "no"),
    ])
    .await;
    let request = client(&[&node.address]).watch_prefix("").resume("0");
    let mut watch = request.await.expect("connected");
    while watch.next().await.is_some() {}
    let expected = [Some("0".to_owned()), Some("1".to_owned()), None, None, None];
    assert_eq!(ids(node).await[..5], expected);
}

#[tokio::test]
async fn a_watch_moves_on_after_an_error_a_cut_line_and_silence() {
    let (cut, feed) = stream(&[reset(), put("a", 2)]);
    feed.text(r#"{"type": "put", "key""#);
    drop(feed);
    let (silent, _open) = stream(&[reset(), put("a", 3), synced("3")]);
    let stops = ends(&[reset(), put("a", 1), synced("1"), error("NOT_SERVING")]);
    let first = FakeNode::prepared(vec![stops, silent]).await;
    let later = ends(&[synced("3"), error("OF_A_LATER_RELEASE")]);
    let second = FakeNode::prepared(vec![cut, later]).await;
    let client = client(&[&first.address, &nobody(), &second.address]);
    let mut watch = client.watch_key("a").await.expect("connected");
    gets(
        &mut watch,
        "reset a=1 synced stale reset a=2 stale reset a=3 synced",
    )
    .await;
    assert!(watch.next().now_or_never().is_none());
    skip(SILENCE_MAX).await;
    // and it tries on when all nodes are gone
    gets(&mut watch, "stale synced stale stale").await;
    assert_eq!(ids(second).await, [Some("1".into()), Some("3".into())]);
}

#[tokio::test]
async fn a_stale_node_is_left_only_for_one_that_accepts_the_watch() {
    let (behind, feed) = stream(&[synced("1"), stale()]);
    let first = FakeNode::prepared(vec![behind]).await;
    let (loading, second_feed) = stream(&[stale()]);
    let no_quorum = refused(ErrorCode::QuorumNotMet, "no");
    let second = FakeNode::prepared(vec![no_quorum, loading]).await;
    let client = client(&[&first.address, &second.address]);
    let mut watch = client.watch_key("a").await.expect("connected");
    gets(&mut watch, "synced stale").await;
    skip(HEARTBEAT).await;
    feed.events(&[stale(), put("a", 1)]);
    gets(&mut watch, "stale a=1").await;
    skip(HEARTBEAT).await;
    feed.events(&[stale(), put("a", 2)]);
    second_feed.events(&[reset(), put("a", 3), synced("3")]);
    gets(&mut watch, "stale stale reset a=3 synced").await;
    feed.closed().await;
    assert_eq!(ids(second).await, [Some("1".into()), None]);
}

async fn ending(replies: Vec<Reply>) -> Error {
    let node = FakeNode::prepared(replies).await;
    let mut watch = match patient(&[&node.address]).watch_prefix("p").await {
        Ok(watch) => watch,
        Err(error) => return error,
    };
    loop {
        if let Err(error) = watch.next().await.expect("an error before the end") {
            assert_eq!(watch.next().await, None);
            node.asked().await;
            return error;
        }
    }
}

#[tokio::test]
async fn an_error_that_cannot_pass_ends_a_watch() {
    let large = ending(vec![ends(&[reset(), error("TOO_LARGE")])]).await;
    assert!(large.is(ErrorCode::TooLarge), "{large:?}");
    let revoked = ending(vec![
        ends(&[error("NOT_AUTHENTICATED")]),
        refused(ErrorCode::TooBusy, "no"),
        refused(ErrorCode::NotAuthenticated, "no"),
    ]);
    assert!(revoked.await.is(ErrorCode::NotAuthenticated));
    let page = ending(vec![Reply::text(200, "<html>\n")]).await;
    assert_eq!(page.kind(), ErrorKind::InvalidResponse);
    let (endless, feed) = stream(&[]);
    feed.text(&"x".repeat((64 << 20) + 1));
    assert_eq!(ending(vec![endless]).await.why(), "an event is too large");
}

fn content(map: &LiveMap<u64>) -> String {
    let snapshot = map.snapshot();
    let pairs = snapshot.iter().map(|(key, value)| format!("{key}={value}"));
    pairs.collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn a_map_shows_only_whole_states_and_keeps_the_last_one() {
    let (first, feed) = stream(&[reset(), put("a", 1), put("b", 1), synced("1")]);
    let (second, later) = stream(&[reset(), put("b", 2)]);
    let cut_off = ends(&[reset(), put("c", 1)]);
    let node = FakeNode::prepared(vec![first, cut_off, second]).await;
    let map = client(&[&node.address]).live_map::<u64>("").await;
    let mut map = map.expect("loaded");
    let held = map.snapshot();
    feed.events(&[put("a", 2)]);
    drop(feed);
    node.asked().await;
    assert_eq!(content(&map), "a=1 b=1");

    let text = json!({"type": "put", "key": "d", "value": "x", "context": "c"});
    later.events(&[text, synced("2")]);
    let changed = map.changed().await.expect("a change");
    assert_eq!((content(&map).as_str(), held.get("a")), ("b=2", Some(&1)));
    assert!(changed.errors().map(|(key, _)| key).eq(["d"]));

    let hour = Duration::from_secs(3600);
    later.events(&[
        put("b", 2),
        json!({"type": "synced", "age_ms": hour.as_millis()}),
    ]);
    while map.age() < hour {
        yield_now().await;
    }
    assert!(map.changed().now_or_never().is_none(), "nothing differs");

    later.events(&[put("b", 3), error("TOO_LARGE")]);
    for _ in 0..2 {
        assert!(
            map.changed()
                .await
                .is_err_and(|e| e.is(ErrorCode::TooLarge))
        );
    }
    assert_eq!(content(&map), "b=2");
}

#[tokio::test]
async fn the_last_clone_of_a_map_ends_its_watch() {
    let (reply, feed) = stream(&[reset(), synced("1")]);
    let node = FakeNode::prepared(vec![reply]).await;
    let map = client(&[&node.address]).live_map::<u64>("").await;
    let mut clone = map.expect("loaded").clone();
    feed.events(&[put("a", 1), synced("2")]);
    assert_eq!(clone.changed().await.expect("a change").get("a"), Some(&1));
    drop(clone);
    feed.closed().await;
}

#[tokio::test]
async fn a_blocking_read_is_repeated_until_the_key_differs() {
    let first = FakeNode::prepared(vec![Reply::text(304, ""), Reply::Dies]).await;
    let no_quorum = refused(ErrorCode::QuorumNotMet, "no");
    let changed = ok(&json!({"value": 2, "context": "new"}));
    let second = FakeNode::prepared(vec![no_quorum, changed]).await;
    // the time for retries does not limit this wait
    let client = client(&[&first.address, &second.address]);
    let known = Context::from("old".to_owned());
    let read = client.wait_for_change::<u64>("k", Some(&known)).await;
    assert_eq!(read.expect("read").expect("a value").value, 2);
    for asked in [first.asked().await, second.asked().await].concat() {
        let is_blocking = asked.starts_with("GET /api/v1/data/k?wait=10 ");
        assert!(
            is_blocking && asked.contains("if-none-match: \"old\""),
            "{asked}"
        );
    }
}
