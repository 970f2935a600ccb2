//! Silence is a fact about a node: all calls of a client add to it, and all of them leave that node.

use std::time::Duration;

use serde_json::{Value, json};
use test_support::wait::{GENEROUS, eventually, holds};
use tokio::sync::watch;

use super::{
    LONG, Scene, open,
    watches::{reset, synced},
};
use crate::{
    driver::Handle,
    relay::{Action, Relays, Request, Then, error, lines},
};

super::cases![
    // synchronous calls cannot be cancelled
    cancelled_calls_leave_a_silent_node except Python,
    a_map_leaves_a_silent_node_with_the_calls,
    a_read_without_retries_leaves_a_silent_node,
    a_waiter_leaves_a_silent_node_within_its_timeout,
    a_second_attempt_does_not_end_the_first,
    a_slow_node_that_refuses_a_write_hides_no_other,
];

/// Shorter than the time after which any client sends a second request.
const DEADLINE: Duration = Duration::from_millis(200);

/// A client of three relays, which all lead to the first node.
async fn of_three_relays(scene: &Scene, settings: Value) -> (Handle, Relays) {
    let relays = Relays::start(&vec![scene.nodes[0].clone(); 3]).await;
    let client = open(&scene.driver, &relays.endpoints, settings).await;
    (client, relays)
}

fn silence(relays: &Relays, node: usize) {
    relays.rule(move |request| {
        if request.node == node {
            return Action::Silence;
        }
        Action::Pass
    });
}

async fn cancelled_calls_leave_a_silent_node(scene: &Scene) {
    for op in ["get", "put"] {
        let (client, relays) = of_three_relays(scene, json!({"timeout": LONG})).await;
        relays.always(|to| to.node == 0, Action::Silence);
        eventually("a call goes to another node", GENEROUS, async || {
            let call = client.send(op, json!({"key": scene.key}));
            let _ = call.within(DEADLINE).await;
            holds(!relays.seen(|to| to.node != 0).is_empty(), op)
        })
        .await;
    }
}

async fn a_map_leaves_a_silent_node_with_the_calls(scene: &Scene) {
    // The first client makes no call, so its map leaves only after its own timeout.
    let mut scenes = Vec::new();
    for _ in 0..2 {
        let (client, relays) = of_three_relays(scene, json!({})).await;
        let stream = Action::Stream(lines(&json!([reset(), synced("1")])), Then::Silence);
        relays.script(Request::is_watch, [stream]);
        let map = client.create("live_map", json!({"key": scene.key})).await;
        scenes.push((client, relays, map));
    }
    let ((_, idle, _), (client, relays, _)) = (&scenes[0], &scenes[1]);
    let silent = relays.seen(Request::is_watch)[0].node;
    silence(relays, silent);
    client.ok("get", json!({"key": scene.key})).await;
    assert_ne!(relays.sees(1, Request::is_watch).await[0].node, silent);
    assert_eq!(idle.seen(Request::is_watch).len(), 1);
}

async fn a_read_without_retries_leaves_a_silent_node(scene: &Scene) {
    let settings = json!({"timeout": LONG, "retry_for": 0});
    let (client, relays) = of_three_relays(scene, settings).await;
    relays.always(|to| to.node == 0, Action::Silence);
    client.ok("get", json!({"key": scene.key})).await;
}

async fn a_waiter_leaves_a_silent_node_within_its_timeout(scene: &Scene) {
    let lock = json!({"key": scene.key, "ttl": LONG, "timeout": 5});
    let held = scene.client.create("lock", lock.clone()).await;
    let (client, relays) = of_three_relays(scene, json!({})).await;
    let is_waiting = |request: &Request| request.head.contains("wait=");
    relays.script(is_waiting, [Action::Silence]);
    let waiter = client.send("lock", lock);
    let silent = relays.sees(1, is_waiting).await[0].node;
    silence(&relays, silent);
    held.ask("release").await;
    waiter.created().await.expect("the lock");
}

async fn a_second_attempt_does_not_end_the_first(scene: &Scene) {
    scene.store(json!({"value": 1, "ttl": LONG})).await;
    let settings = json!({"endpoints": [scene.relays.endpoints[0]], "timeout": LONG});
    let client = scene.open(settings).await;
    let renewal = json!({"key": scene.key, "ttl": LONG});
    for (op, arguments) in [("get", json!({"key": scene.key})), ("renew", renewal)] {
        let (respond, gate) = watch::channel(false);
        let mut first = Some(Action::Hold(gate));
        scene
            .relays
            .rule(move |_| first.take().unwrap_or(Action::Silence));
        let call = client.send(op, arguments);
        let attempts = scene.relays.sees(2, |_| true).await;
        respond.send_replace(true);
        assert!(call.reply().await.is_ok(), "{op}");
        scene.relays.sees_closed(&attempts[1]).await;
    }
}

async fn a_slow_node_that_refuses_a_write_hides_no_other(scene: &Scene) {
    let (client, relays) = of_three_relays(scene, json!({"retry_for": 0})).await;
    let ((respond, gate), mut is_first_check) = (watch::channel(false), true);
    // the first node responds to its health check while the second one has its own
    relays.rule(move |request| match request.node {
        1 if std::mem::take(&mut is_first_check) => {
            respond.send_replace(true);
            Action::Silence
        }
        1 => Action::Pass,
        _ if request.is_write() => Action::Respond(error(503, "NOT_SERVING", "")),
        _ => Action::Hold(gate.clone()),
    });
    client.ok("put", json!({"key": scene.key})).await;
}
