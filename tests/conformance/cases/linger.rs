//! A registry through an outage: `linger`, the `error` of an old map, and a cluster that was replaced.

use serde_json::{Value, json};
use test_support::wait::{GENEROUS, eventually, holds, same};

use super::{
    LONG, Scene, reaches,
    watches::{put, reset, synced},
};
use crate::{
    driver::Handle,
    relay::{Action, Request, Then, error, lines},
};

super::cases![
    a_deleted_key_lingers_and_may_return,
    a_key_that_stays_absent_is_dropped,
    a_key_that_has_returned_is_not_dropped,
    an_outage_does_not_count_as_absence,
    time_that_a_node_does_not_confirm_does_not_count,
    regular_reconnects_keep_no_absent_key,
    a_registration_returns_in_a_new_cluster,
    // the map of the Rust client has only its age
    an_old_map_has_an_error except Rust,
];

async fn map(scene: &Scene, linger: u64) -> Handle {
    let map = json!({"key": scene.key, "linger": linger});
    scene.client.create("live_map", map).await
}

/// The first state with the key `last`.
async fn at_last(map: &Handle) -> Value {
    eventually("the map has the last event", GENEROUS, async || {
        let values = map.ask("state").await["values"].take();
        same("last", &values["last"], &json!("1")).map(|()| values)
    })
    .await
}

/// A stream in which `a` is deleted, and which continues with these events.
fn after_a_delete(events: &[Value], then: Then) -> Action {
    let delete = json!({"type": "delete", "key": "a"});
    let start = [reset(), put("a", "1"), synced("1"), delete, synced("2")];
    Action::Stream(lines(&json!([&start, events].concat())), then)
}

fn refusal() -> Action {
    Action::Respond(error(503, "NOT_SERVING", ""))
}

async fn a_registration_returns_in_a_new_cluster(scene: &Scene) {
    let register = json!({"key": scene.key, "value": 1, "ttl": 3});
    let registration = scene.client.create("register", register).await;
    let refusal = Action::Respond(error(400, "BAD_CONTEXT", "none"));
    scene.relays.always(Request::is_renewal, refusal);
    scene.remove().await;
    scene.relays.sees(1, Request::is_write).await;
    scene.relays.rule(|_| Action::Pass);
    scene.becomes(Some(json!(1))).await;
    reaches(&registration, "failing", false).await;
}

async fn a_deleted_key_lingers_and_may_return(scene: &Scene) {
    scene.store(json!({"value": 1})).await;
    let (lingering, plain) = (map(scene, LONG).await, map(scene, 0).await);
    scene.remove().await;
    let later = format!("{}-later", scene.key);
    scene
        .client
        .ok("put", json!({"key": later, "value": 0}))
        .await;
    reaches(&plain, "values", json!({&later: 0})).await;
    reaches(&lingering, "values", json!({scene.key: 1, &later: 0})).await;
    scene.store(json!({"value": 2})).await;
    reaches(&lingering, "values", json!({scene.key: 2, &later: 0})).await;
}

async fn a_key_that_stays_absent_is_dropped(scene: &Scene) {
    scene.store(json!({"value": 1})).await;
    let map = map(scene, 1).await;
    scene.remove().await;
    reaches(&map, "values", json!({})).await;
}

async fn a_key_that_has_returned_is_not_dropped(scene: &Scene) {
    let mut events = vec![put("a", "2"), synced("3")];
    events.resize(6, Value::Null);
    events.extend([put("last", "1"), synced("4")]);
    scene
        .relays
        .always(Request::is_watch, after_a_delete(&events, Then::Silence));
    assert_eq!(at_last(&map(scene, 1).await).await["a"], "2");
}

async fn an_outage_does_not_count_as_absence(scene: &Scene) {
    let mut actions = vec![after_a_delete(&[], Then::Close)];
    actions.resize(10_000, refusal());
    scene.relays.script(Request::is_watch, actions);
    let map = map(scene, 3).await;
    eventually("the outage is longer than linger", GENEROUS, async || {
        holds(
            map.ask("state").await["age"].as_f64() > Some(4.0),
            "not yet",
        )
    })
    .await;
    let state = lines(&json!([reset(), put("last", "1"), synced("3")]));
    scene
        .relays
        .always(Request::is_watch, Action::Stream(state, Then::Silence));
    assert_eq!(at_last(&map).await["a"], "1");
}

/// A node without a quorum sends `synced` with a growing age, before it sends `stale`.
async fn time_that_a_node_does_not_confirm_does_not_count(scene: &Scene) {
    let mut events = vec![Value::Null; 4];
    events.extend([
        put("last", "1"),
        json!({"type": "synced", "age_ms": 600_000}),
    ]);
    scene
        .relays
        .always(Request::is_watch, after_a_delete(&events, Then::Silence));
    assert_eq!(at_last(&map(scene, 1).await).await["a"], "1");
}

async fn regular_reconnects_keep_no_absent_key(scene: &Scene) {
    let second = lines(&json!([synced("2"), null, null, synced("2")]));
    let mut actions = vec![after_a_delete(&[], Then::Close)];
    actions.resize(1000, Action::Stream(second, Then::Close));
    scene.relays.script(Request::is_watch, actions);
    reaches(&map(scene, 3).await, "values", json!({})).await;
}

async fn an_old_map_has_an_error(scene: &Scene) {
    let old = json!([reset(), put("a", "1"), {"type": "synced", "age_ms": 9000}]);
    let mut actions = vec![Action::Stream(lines(&old), Then::Close)];
    actions.resize(10_000, refusal());
    scene.relays.script(Request::is_watch, actions);
    let map = scene
        .client
        .create("live_map", json!({"key": scene.key}))
        .await;
    reaches(&map, "failing", true).await;
    assert_eq!(map.ask("state").await["values"], json!({"a": "1"}));
    scene.relays.always(|_| true, Action::Pass);
    reaches(&map, "failing", false).await;
}
