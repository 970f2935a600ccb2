//! The protocol of `docs/using/locks.md`, and registrations.

use std::time::Duration;

use ringmaster_client::admin::is_lock_value;
use serde_json::{Value, json};
use test_support::command::{ringmaster, succeeds};

use super::{LONG, Scene, reaches};
use crate::{
    driver::Handle,
    history::locks::ConsoleHolder,
    relay::{Action, Request, error, response},
};

super::cases![
    a_lock_passes_to_its_waiter_with_a_greater_token,
    a_lock_and_the_console_exclude_each_other,
    only_a_free_key_is_claimed,
    a_waiter_takes_over_from_a_dead_holder,
    a_claim_whose_response_is_lost_is_adopted,
    a_slow_response_grants_no_lock,
    a_412_is_no_loss_while_the_claim_is_stored,
    a_lock_without_renewals_is_lost_for_good,
    a_replaced_lock_is_lost_and_its_release_deletes_nothing,
    a_release_is_repeated_after_an_unknown_outcome,
    a_cancelled_waiter_closes_its_connection except Python,
    a_registration_returns_but_replaces_no_other_value,
];

async fn lock(scene: &Scene, ttl: u64) -> Handle {
    let lock = json!({"key": scene.key, "ttl": ttl});
    scene.client.create("lock", lock).await
}

/// Asks through a new client, which has no earlier caller to wait for.
async fn is_busy(scene: &Scene) -> bool {
    let lock = json!({"key": scene.key, "ttl": LONG, "timeout": 0});
    scene.open(json!({})).await.ok("lock", lock).await == "busy"
}

fn is_blocking_read(request: &Request) -> bool {
    request.is_read() && request.head.contains("wait=")
}

fn claim(id: &str) -> Value {
    json!({"holder": "other", "pid": 1, "command": "job", "since": "2027-01-01T00:00:00Z", "id": id})
}

async fn a_lock_passes_to_its_waiter_with_a_greater_token(scene: &Scene) {
    let first = lock(scene, LONG).await;
    let (state, claim) = (first.ask("state").await, scene.stored().await);
    assert_eq!(state["held"], true);
    assert!(is_busy(scene).await);
    let waiter = scene.open(json!({})).await.send("lock", scene.lock());
    scene.relays.sees(1, is_blocking_read).await;
    first.ask("release").await;
    let second = waiter.created().await.expect("the lock");
    assert!(second.ask("state").await["fence"].as_u64() > state["fence"].as_u64());
    let id = |claim: Option<Value>| claim.expect("a claim")["id"].take();
    assert_ne!(id(scene.stored().await), id(claim));
    second.ask("release").await;
    assert_eq!(scene.stored().await, None);
    let writes = scene.relays.seen(Request::is_write);
    assert!(writes.iter().all(|w| w.header("if-match").is_some()));
}

async fn a_lock_and_the_console_exclude_each_other(scene: &Scene) {
    let held = lock(scene, LONG).await;
    // `restore` and `revert` skip only such values
    let claim = scene.stored().await.expect("a claim");
    assert!(is_lock_value(&(&claim).into()), "{claim}");
    let listed = succeeds(&scene.nodes, &["list", "--locks"]).await;
    assert!(listed.out.contains(scene.key), "{listed:?}");
    let once = ["lock", scene.key, "--timeout", "0", "--", "true"];
    assert_eq!(ringmaster(&scene.nodes, &once).await.code, Some(4));
    held.ask("release").await;

    for flags in [&["--ttl", "600s"][..], &[]] {
        let mut console = ConsoleHolder::start(&scene.nodes, scene.key, flags);
        assert!(console.acquired().await.is_some());
        assert!(is_busy(scene).await);
        assert!(console.release().await);
    }
    assert!(!is_busy(scene).await);
}

async fn only_a_free_key_is_claimed(scene: &Scene) {
    // a delete has won over the claim of a process that may still be working
    let details = json!({"context": "c", "siblings": [{}, {"value": claim("0123456789abcdef")}]});
    let hidden =
        json!({"error": "absent", "code": "KEY_NOT_FOUND", "request_id": "r", "details": details});
    let hidden = Action::Respond(response(404, "", &hidden.to_string()));
    scene.relays.always(Request::is_read, hidden);
    assert!(is_busy(scene).await);
    scene.relays.always(|_| true, Action::Pass);

    for (value, is_free) in [
        (Value::Null, false),
        (json!("worker-1"), false),
        (claim("0123456789abcdef"), false),
        (json!({"released_locks": [], "more": 1}), false),
        (json!({"released_locks": []}), true),
        (json!({"released_locks": ["0123456789abcdef"]}), true),
    ] {
        scene.store(json!({"value": value})).await;
        assert_eq!(is_busy(scene).await, !is_free, "{value}");
    }
}

async fn a_waiter_takes_over_from_a_dead_holder(scene: &Scene) {
    let dead = json!({"value": claim("0123456789abcdef"), "ttl": 2});
    scene.store(dead).await;
    assert_eq!(lock(scene, LONG).await.ask("state").await["held"], true);
}

async fn a_claim_whose_response_is_lost_is_adopted(scene: &Scene) {
    let lost = [Action::DropResponse];
    scene.relays.script(Request::is_write, lost);
    let state = lock(scene, LONG).await.ask("state").await;
    assert!(state["held"] == true && state["fence"].is_u64(), "{state}");
    assert_eq!(scene.relays.seen(Request::is_write).len(), 1);
}

async fn a_slow_response_grants_no_lock(scene: &Scene) {
    // the claim has expired when the client has the whole response
    let slow = Action::Trickle(Duration::from_secs(8));
    scene.relays.script(Request::is_write, [slow]);
    lock(scene, 6).await;
    assert!(scene.stored().await.is_some());
}

async fn a_412_is_no_loss_while_the_claim_is_stored(scene: &Scene) {
    let changed = [Action::Respond(error(412, "PRECONDITION_FAILED", ""))];
    scene.relays.script(Request::is_renewal, changed.clone());
    let held = lock(scene, 24).await;
    scene.relays.sees(2, Request::is_renewal).await;
    assert_eq!(held.ask("state").await["held"], true);
    scene.relays.script(Request::is_write, changed);
    held.ask("release").await;
    assert_eq!(scene.stored().await, None);
}

async fn a_lock_without_renewals_is_lost_for_good(scene: &Scene) {
    let held = lock(scene, 6).await;
    scene.relays.always(Request::is_renewal, Action::Silence);
    scene.becomes(None).await;
    assert_eq!(held.ask("state").await["held"], false);
    scene.relays.always(|_| true, Action::Pass);
    lock(scene, LONG).await;
    assert_eq!(held.ask("state").await["held"], false);
}

async fn a_replaced_lock_is_lost_and_its_release_deletes_nothing(scene: &Scene) {
    let held = lock(scene, 6).await;
    let successor = claim("0123456789abcdef");
    scene.store(json!({"value": successor, "ttl": LONG})).await;
    reaches(&held, "held", false).await;
    held.ask("release").await;
    assert_eq!(scene.stored().await, Some(successor));
}

async fn a_release_is_repeated_after_an_unknown_outcome(scene: &Scene) {
    let held = lock(scene, LONG).await;
    let unknown = Action::Respond(error(504, "DEADLINE_EXCEEDED", "unknown"));
    scene.relays.script(Request::is_write, [unknown]);
    held.ask("release").await;
    assert_eq!(scene.stored().await, None);
}

async fn a_cancelled_waiter_closes_its_connection(scene: &Scene) {
    let held = scene.rival().await;
    let waiter = scene.client.send("lock", scene.lock());
    let waits = scene.relays.sees(1, is_blocking_read).await;
    waiter.cancel().await;
    scene.relays.sees_closed(&waits[0]).await;
    held.ask("release").await;
    assert!(!is_busy(scene).await);
}

async fn a_registration_returns_but_replaces_no_other_value(scene: &Scene) {
    let own = json!({"address": "10.0.0.7"});
    let register = |ttl| json!({"key": scene.key, "value": own, "ttl": ttl});
    let registration = scene.client.create("register", register(3)).await;
    scene.relays.sees(2, Request::is_renewal).await;
    scene.remove().await;
    scene.becomes(Some(own.clone())).await;

    scene.store(json!({"value": "other", "ttl": LONG})).await;
    reaches(&registration, "failing", true).await;
    registration.ask("release").await;
    assert_eq!(scene.stored().await, Some(json!("other")));

    let registration = scene.client.create("register", register(LONG)).await;
    assert_eq!(scene.stored().await, Some(own));
    registration.ask("release").await;
    assert_eq!(scene.stored().await, None);
}
