//! In an outage, a wait without a limit continues, and a wait with a limit ends.

use serde_json::json;

use super::{LONG, Scene};
use crate::relay::{Action, Request, error, response};

super::cases![
    a_lock_without_a_timeout_outlasts_an_outage,
    a_lock_without_a_timeout_fails_for_a_rejected_token,
    a_lock_keeps_its_timeout_in_an_outage,
    // Rust has no `close`
    close_has_one_budget_for_all_releases except Rust,
];

async fn a_lock_without_a_timeout_outlasts_an_outage(scene: &Scene) {
    let client = scene.open(json!({"retry_for": 0})).await;
    for (kind, failure) in [
        (
            Request::is_read as fn(&Request) -> bool,
            error(503, "QUORUM_NOT_MET", ""),
        ),
        (Request::is_write, error(503, "READ_ONLY", "")),
        (Request::is_write, response(502, "", "")),
    ] {
        scene.relays.script(kind, vec![Action::Respond(failure); 4]);
        let lock = client.create("lock", scene.lock()).await;
        assert!(scene.relays.seen(kind).len() > 4);
        lock.ask("release").await;
    }
}

async fn a_lock_without_a_timeout_fails_for_a_rejected_token(scene: &Scene) {
    let rejection = Action::Respond(error(403, "NOT_ALLOWED", ""));
    scene.relays.always(Request::is_write, rejection);
    let failure = scene.client.fails("lock", scene.lock()).await;
    assert!(failure.is("NOT_ALLOWED"), "{failure:?}");
}

async fn a_lock_keeps_its_timeout_in_an_outage(scene: &Scene) {
    let refusal = Action::Respond(error(503, "QUORUM_NOT_MET", ""));
    for (kind, action) in [
        (Request::is_read as fn(&Request) -> bool, refusal),
        (Request::is_read, Action::Silence),
        (Request::is_write, Action::Silence),
    ] {
        // without the timeout of the lock, these would outlast the test
        let client = scene.open(json!({"timeout": LONG, "retry_for": LONG}));
        let client = client.await;
        scene.relays.always(kind, action);
        let lock = json!({"key": scene.key, "ttl": LONG, "timeout": 0.5});
        let ended = client.call("lock", lock).await;
        // in Rust, the caller sets the limit, and gets no error of the client
        assert!(ended.is_err() || ended == Ok(json!("busy")), "{ended:?}");
    }
}

async fn close_has_one_budget_for_all_releases(scene: &Scene) {
    let client = scene.open(json!({"timeout": LONG, "retry_for": 3})).await;
    for number in 0..4 {
        let key = |kind| json!({"key": format!("{}/{kind}-{number}", scene.key), "ttl": LONG});
        client.create("register", key("instance")).await;
        client.create("lock", key("lock")).await;
    }
    scene.relays.always(|_| true, Action::Silence);
    client.ask("close").await;
    assert!(!scene.relays.seen(|_| true).is_empty());
}
