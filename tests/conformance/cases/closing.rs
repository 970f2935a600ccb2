//! What ends when the application stops: its calls, watches and maps, and its registrations beside those of a successor.

use serde_json::{Value, json};
use test_support::wait::{GENEROUS, eventually, holds};

use super::{LONG, Scene, reaches, watches::next_change};
use crate::{
    driver::Handle,
    relay::{Action, Request},
};

super::cases![
    a_registration_renews_but_does_not_delete_its_successor,
    a_guest_that_rewrites_the_key_becomes_its_owner,
    a_guest_replaces_no_other_value,
    a_write_with_an_unknown_outcome_makes_no_owner,
    a_cancelled_registration_expires except Python,
    // Rust has no `close`
    close_ends_each_call_with_an_error except Rust,
    close_deletes_a_registration_and_freezes_a_map except Rust,
    // Node.js cannot cancel `next`, and Rust has its own test
    a_timeout_around_the_next_event_loses_none except Rust & Python & Node,
];

async fn register(scene: &Scene, ttl: u64) -> Handle {
    let register = json!({"key": scene.key, "value": "own", "ttl": ttl});
    scene.client.create("register", register).await
}

/// Waits until the client has renewed the stored version, and has begun its next heartbeat.
async fn follows(scene: &Scene) -> String {
    let context = scene.context().await;
    eventually("two renewals of this version", GENEROUS, async || {
        let renewals = scene.relays.seen(Request::is_renewal);
        let count = renewals.iter().filter(|r| names(r, &context)).count();
        holds(count >= 2, count)
    })
    .await;
    context
}

fn names(request: &Request, context: &str) -> bool {
    request
        .header("if-match")
        .is_some_and(|tag| tag.contains(context))
}

/// A registration whose key a successor has written again.
async fn guest(scene: &Scene, ttl: u64) -> Handle {
    let registration = register(scene, ttl).await;
    scene.store(json!({"value": "own", "ttl": LONG})).await;
    follows(scene).await;
    registration
}

async fn a_registration_renews_but_does_not_delete_its_successor(scene: &Scene) {
    let registration = guest(scene, 6).await;
    let context = scene.context().await;
    registration.ask("release").await;
    let deletes = scene.relays.seen(Request::is_delete);
    assert!(!deletes.iter().any(|delete| names(delete, &context)));
    assert_eq!(scene.stored().await, Some(json!("own")));
}

async fn a_guest_that_rewrites_the_key_becomes_its_owner(scene: &Scene) {
    let registration = guest(scene, 9).await;
    scene.remove().await;
    scene.becomes(Some(json!("own"))).await;
    let context = scene.context().await;
    // the next heartbeat shows that the client has the response
    scene.relays.always(|_| true, Action::Pass);
    scene.relays.sees(1, Request::is_renewal).await;
    registration.ask("release").await;
    assert!(names(&scene.relays.seen(Request::is_delete)[0], &context));
}

async fn a_guest_replaces_no_other_value(scene: &Scene) {
    let registration = guest(scene, 6).await;
    scene.store(json!({"value": "other", "ttl": LONG})).await;
    reaches(&registration, "failing", true).await;
    registration.ask("release").await;
    assert_eq!(scene.stored().await, Some(json!("other")));
}

async fn a_write_with_an_unknown_outcome_makes_no_owner(scene: &Scene) {
    let registration = register(scene, 9).await;
    let is_put = |request: &Request| request.is_write() && !request.is_delete();
    scene.relays.always(is_put, Action::DropResponse);
    scene.remove().await;
    scene.becomes(Some(json!("own"))).await;
    let context = follows(scene).await;
    registration.ask("release").await;
    let deletes = scene.relays.seen(Request::is_delete);
    assert!(!deletes.iter().any(|delete| names(delete, &context)));
}

async fn a_cancelled_registration_expires(scene: &Scene) {
    scene.relays.script(Request::is_write, [Action::Swallow]);
    let register = json!({"key": scene.key, "value": "own", "ttl": 2});
    let free = scene.context().await;
    let pending = scene.client.send("register", register);
    eventually("it is stored", GENEROUS, async || {
        holds(scene.context().await != free, "not yet")
    })
    .await;
    pending.cancel().await;
    scene.becomes(None).await;
    assert!(scene.relays.seen(Request::is_delete).is_empty());
}

async fn close_ends_each_call_with_an_error(scene: &Scene) {
    let client = scene.open(json!({"timeout": LONG})).await;
    let key = json!({"key": scene.key});
    scene.store(json!({"value": 1})).await;
    let watch = client.create("watch_key", key.clone()).await;
    while watch.ask("next").await[0] != "synced" {}
    let waiter = client.send("lock", json!({"key": scene.key, "ttl": LONG}));
    scene
        .relays
        .sees(1, |read| read.head.contains("wait="))
        .await;
    scene.relays.always(
        |request| request.is_read() || request.is_write(),
        Action::Silence,
    );
    let (read, write) = (
        client.send("get", key.clone()),
        client.send("put", key.clone()),
    );
    scene.relays.sees(1, Request::is_write).await;

    let (event, _) = tokio::join!(next_change(&watch), client.ask("close"));
    assert_eq!(write.reply().await.expect_err("closed").outcome, "unknown");
    for ended in [event, read.reply().await, waiter.reply().await] {
        assert!(
            ended.as_ref().is_err_and(|error| error.is("closed")),
            "{ended:?}"
        );
    }
    let expiring = json!({"key": scene.key, "ttl": LONG});
    for (ops, arguments) in [
        (
            &["get", "put", "delete", "append", "list", "live_map"][..],
            key,
        ),
        (&["renew", "lock", "with_lock", "register"], expiring),
    ] {
        for op in ops {
            let error = client.fails(op, arguments.clone()).await;
            assert!(
                error.is("closed") && error.outcome == "none",
                "{op}: {error:?}"
            );
        }
    }
    client.ask("close").await;
}

async fn close_deletes_a_registration_and_freezes_a_map(scene: &Scene) {
    register(scene, LONG).await;
    let map = scene
        .client
        .create("live_map", json!({"key": scene.key}))
        .await;
    let watch = scene.relays.seen(Request::is_watch).pop().expect("a watch");
    scene.client.ask("close").await;
    assert_eq!(scene.stored().await, None::<Value>);
    scene.relays.sees_closed(&watch).await;
    assert_eq!(map.ask("state").await["values"], json!({scene.key: "own"}));
}

async fn a_timeout_around_the_next_event_loses_none(scene: &Scene) {
    let (open, gate) = tokio::sync::watch::channel(false);
    scene.relays.always(Request::is_watch, Action::Hold(gate));
    let watch = scene
        .client
        .create("watch_key", json!({"key": scene.key}))
        .await;
    for _ in 0..2 {
        let next = watch.send("next", json!({}));
        scene.relays.sees(1, Request::is_watch).await;
        next.cancel().await;
    }
    open.send_replace(true);
    assert_eq!(next_change(&watch).await, Ok(json!(["reset"])));
}
