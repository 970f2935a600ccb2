//! The rules of `docs/using/watches.md`, for watches and live maps.

use serde_json::{Value, json};
use test_support::wait::{GENEROUS, eventually, holds, same};

use super::Scene;
use crate::{
    driver::{Handle, Reply},
    relay::{Action, Request, Then, error, lines},
};

super::cases![
    a_watch_has_the_state_and_then_each_change,
    a_watch_resumes_only_with_the_id_of_its_state,
    a_watch_leaves_a_silent_node,
    a_watch_leaves_a_node_that_stays_stale,
    a_watch_outlasts_an_outage,
    a_watch_ends_with_an_error_that_cannot_pass,
    a_map_changes_only_at_synced_and_ages,
];

pub(super) fn put(key: &str, value: &str) -> Value {
    json!({"type": "put", "key": key, "value": value, "context": value})
}

pub(super) fn reset() -> Value {
    json!({"type": "reset"})
}

pub(super) fn synced(id: &str) -> Value {
    json!({"type": "synced", "id": id, "age_ms": 0})
}

async fn watch(scene: &Scene) -> Handle {
    let prefix = json!({"key": scene.key});
    scene.client.create("watch", prefix).await
}

/// The next `reset`, `put` or `delete`. The other events come at any time.
pub(super) async fn next_change(watch: &Handle) -> Reply {
    let change = async {
        loop {
            let event = watch.call("next", json!({})).await?;
            if event[0] != "stale" && event[0] != "synced" {
                return Ok(event);
            }
        }
    };
    let change = tokio::time::timeout(GENEROUS, change).await;
    change.expect("a change in time")
}

async fn expect(watch: &Handle, events: Value) {
    for event in events.as_array().expect("a list") {
        assert_eq!(next_change(watch).await.as_ref(), Ok(event));
    }
}

async fn a_watch_has_the_state_and_then_each_change(scene: &Scene) {
    let key = scene.key;
    // only the watch of the prefix has this one
    let longer = format!("{key}-longer");
    scene.api.put(&longer, &json!(0)).await.expect("a response");
    let of_prefix = watch(scene).await;
    expect(&of_prefix, json!([["reset"], ["put", longer, 0]])).await;
    let of_key = scene.client.create("watch_key", json!({"key": key})).await;
    expect(&of_key, json!([["reset"], ["delete", key]])).await;
    scene.store(json!({"value": null})).await;
    for watch in [&of_prefix, &of_key] {
        expect(watch, json!([["put", key, null]])).await;
    }
    scene.remove().await;
    // an event may come twice
    while next_change(&of_key).await.expect("an event") != json!(["delete", key]) {}
}

async fn a_watch_resumes_only_with_the_id_of_its_state(scene: &Scene) {
    let stopping = json!({"type": "error", "code": "NOT_SERVING", "error": "stopping"});
    let unknown = json!({"type": "of a later release"});
    let first = lines(&json!([
        reset(),
        put("a", "größe 😀"),
        unknown,
        synced("1")
    ]));
    let unterminated = put("a", "unterminated").to_string();
    let streams = [
        Action::Stream(first + &unterminated, Then::Close),
        Action::Stream(lines(&json!([synced("2"), stopping])), Then::Silence),
        Action::Stream(lines(&json!([synced("2"), put("a", "b")])), Then::Close),
    ];
    scene.relays.script(Request::is_watch, streams);
    let events = json!([
        ["reset"],
        ["put", "a", "größe 😀"],
        ["put", "a", "b"],
        ["reset"]
    ]);
    expect(&watch(scene).await, events).await;
    let requests = scene.relays.seen(Request::is_watch);
    let ids: Vec<_> = requests.iter().map(|r| r.header("last-event-id")).collect();
    assert_eq!(ids[..4], [None, Some("1"), Some("2"), None]);
}

async fn leaves(scene: &Scene, then: Then) {
    let stream = Action::Stream(lines(&json!([reset()])), then);
    scene.relays.script(Request::is_watch, [stream]);
    expect(&watch(scene).await, json!([["reset"], ["reset"]])).await;
    let requests = scene.relays.seen(Request::is_watch);
    scene.relays.sees_closed(&requests[0]).await;
}

async fn a_watch_leaves_a_silent_node(scene: &Scene) {
    leaves(scene, Then::Silence).await;
}

async fn a_watch_leaves_a_node_that_stays_stale(scene: &Scene) {
    leaves(scene, Then::StayStale).await;
}

async fn a_watch_outlasts_an_outage(scene: &Scene) {
    let mut actions = vec![Action::Stream(lines(&json!([reset()])), Then::Close)];
    actions.resize(11, Action::Respond(error(503, "NOT_SERVING", "")));
    scene.relays.script(Request::is_watch, actions);
    let client = scene.open(json!({"retry_for": 0})).await;
    let watch = client.create("watch", json!({"key": scene.key})).await;
    assert_eq!(watch.ask("next").await, json!(["reset"]));
    assert_eq!(watch.ask("next").await, json!(["stale"]));
    expect(&watch, json!([["reset"]])).await;
}

async fn a_watch_ends_with_an_error_that_cannot_pass(scene: &Scene) {
    let too_large = json!({"type": "error", "code": "TOO_LARGE", "error": "too many keys"});
    let stream = Action::Stream(lines(&json!([too_large])), Then::Close);
    scene.relays.script(Request::is_watch, [stream]);
    let failure = next_change(&watch(scene).await).await;
    assert!(failure.is_err_and(|failure| failure.is("TOO_LARGE")));

    let rejection = Action::Respond(error(403, "NOT_ALLOWED", ""));
    scene.relays.always(Request::is_watch, rejection);
    let map = scene.client.fails("live_map", json!({"key": scene.key}));
    assert!(map.await.is("NOT_ALLOWED"));
}

async fn a_map_changes_only_at_synced_and_ages(scene: &Scene) {
    let old = json!({"type": "synced", "age_ms": 600_000});
    let whole = lines(&json!([reset(), put("a", "1"), old, put("b", "2")]));
    let mut actions = vec![
        Action::Stream(whole, Then::Close),
        Action::Stream(lines(&json!([reset(), put("c", "3")])), Then::Close),
    ];
    actions.resize(10_000, Action::Respond(error(503, "NOT_SERVING", "")));
    scene.relays.script(Request::is_watch, actions);
    let map = scene.client.create("live_map", json!({"key": scene.key}));
    let map = map.await;
    // the third request shows that the client has read both streams
    scene.relays.sees(3, Request::is_watch).await;
    let first = map.ask("state").await;
    assert_eq!(first["values"], json!({"a": "1"}));
    assert!(first["age"].as_f64() >= Some(600.0));
    eventually("the map ages", GENEROUS, async || {
        let age = map.ask("state").await["age"].as_f64();
        holds(age > first["age"].as_f64(), "not yet")
    })
    .await;

    scene.store(json!({"value": 4})).await;
    scene.relays.always(|_| true, Action::Pass);
    eventually("the map has only the new state", GENEROUS, async || {
        let state = map.ask("state").await;
        same("the map", &state["values"], &json!({scene.key: 4}))?;
        holds(state["age"].as_f64() < Some(600.0), "it is old")
    })
    .await;
}
