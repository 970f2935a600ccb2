//! Many calls at once, and one address with a silent node behind it.

use std::time::Duration;

use serde_json::{Value, json};
use test_support::command::succeeds;
use tokio::sync::watch;

use super::{LONG, Scene};
use crate::{
    driver::{Handle, Pending},
    relay::{Action, Request, error},
};

super::cases![
    a_burst_of_reads_queues_and_holds_up_nothing_else,
    items_that_wait_for_a_deploy_hold_up_no_other_read,
    a_silent_node_holds_up_no_write_that_it_has_not_received,
    unanswered_writes_to_one_address_hold_up_no_others,
    a_queue_fails_with_the_calls_before_it,
    updates_of_one_key_take_turns,
    a_read_leaves_a_silent_connection_to_its_only_address,
    the_last_attempt_at_an_only_address_has_the_whole_timeout,
    // once is enough
    the_console_locks_through_a_silent_connection except Python & Asyncio & Node,
];

const AT_ONCE: usize = 32;

fn burst(client: &Handle, count: usize, op: &str, scene: &Scene) -> Pending {
    let command = json!({"op": op, "key": scene.key, "value": 1});
    client.send("burst", json!({"count": count, "command": command}))
}

async fn of_one_address(scene: &Scene, mut settings: Value) -> Handle {
    settings["endpoints"] = json!([scene.relays.endpoints[0]]);
    scene.open(settings).await
}

async fn a_burst_of_reads_queues_and_holds_up_nothing_else(scene: &Scene) {
    // without retries, no read is sent twice
    let client = of_one_address(scene, json!({"timeout": LONG, "retry_for": 0})).await;
    let other = format!("{}-other", scene.key);
    let lock = client
        .create("lock", json!({"key": other, "ttl": 24}))
        .await;
    let (open, gate) = watch::channel(false);
    scene.relays.always(Request::is_read, Action::Hold(gate));
    let reads = burst(&client, 200, "get", scene);
    scene.relays.sees(AT_ONCE, Request::is_read).await;
    client.ok("put", json!({"key": scene.key})).await;
    scene.relays.sees(1, Request::is_renewal).await;
    lock.ask("release").await;
    // in Rust, a call that is not polled for a second loses its place
    assert!(scene.relays.seen(Request::is_read).len() <= 4 * AT_ONCE);
    open.send_replace(true);
    assert_eq!(reads.reply().await, Ok(json!({"ok": 200})));
}

async fn items_that_wait_for_a_deploy_hold_up_no_other_read(scene: &Scene) {
    let client = of_one_address(scene, json!({"timeout": LONG, "retry_for": 0})).await;
    let is_page = |request: &Request| request.head.contains("values=true");
    let (open, gate) = watch::channel(false);
    scene.relays.always(is_page, Action::Hold(gate));
    let items = burst(&client, 2 * AT_ONCE, "items", scene);
    scene.relays.sees(AT_ONCE, is_page).await;
    client.ok("get", json!({"key": scene.key})).await;
    open.send_replace(true);
    assert_eq!(items.reply().await, Ok(json!({"ok": 2 * AT_ONCE})));
}

/// All writes reach a relay while the first are still unanswered. Returns those requests.
async fn all_writes_are_sent(
    scene: &Scene,
    client: &Handle,
    resume: watch::Sender<bool>,
) -> Vec<Request> {
    let writes = burst(client, 100, "put", scene);
    let sent = scene.relays.sees(100, Request::is_write).await;
    resume.send_replace(true);
    assert_eq!(writes.reply().await, Ok(json!({"ok": 100})));
    sent
}

async fn a_silent_node_holds_up_no_write_that_it_has_not_received(scene: &Scene) {
    let ((resume, gate), mut paused) = (watch::channel(false), None);
    scene.relays.rule(move |request| {
        paused = paused.or(request.is_write().then_some(request.node));
        if paused == Some(request.node) {
            return Action::Hold(gate.clone());
        }
        Action::Pass
    });
    let client = scene.open(json!({"timeout": LONG})).await;
    let writes = all_writes_are_sent(scene, &client, resume).await;
    let received = writes.iter().filter(|write| write.node == writes[0].node);
    assert!(received.count() <= AT_ONCE);
}

async fn unanswered_writes_to_one_address_hold_up_no_others(scene: &Scene) {
    let (resume, gate) = watch::channel(false);
    scene
        .relays
        .script(Request::is_write, vec![Action::Hold(gate); 2 * AT_ONCE]);
    let client = of_one_address(scene, json!({"timeout": LONG})).await;
    all_writes_are_sent(scene, &client, resume).await;
}

async fn a_queue_fails_with_the_calls_before_it(scene: &Scene) {
    let client = of_one_address(scene, json!({"timeout": 1, "retry_for": 0})).await;
    for op in ["get", "put", "append"] {
        scene.relays.always(|_| true, Action::Silence);
        let outcomes = burst(&client, 400, op, scene).reply().await;
        assert_eq!(outcomes, Ok(json!({"none": 400})), "{op}");
        assert!(scene.relays.seen(|_| true).len() < 400, "{op}");
    }
}

async fn updates_of_one_key_take_turns(scene: &Scene) {
    let outcomes = burst(&scene.client, 200, "append", scene).reply().await;
    let requests = scene.relays.seen(|_| true).len();
    eprintln!(
        "{}: 200 updates take {requests} requests",
        scene.driver.name()
    );
    assert_eq!(outcomes, Ok(json!({"ok": 200})));
    assert_eq!(scene.stored().await, Some(json!(vec![1; 200])));
    assert!(requests <= 1000);
}

async fn a_read_leaves_a_silent_connection_to_its_only_address(scene: &Scene) {
    let client = of_one_address(scene, json!({"timeout": LONG})).await;
    let (open, gate) = watch::channel(false);
    scene.relays.always(Request::is_read, Action::Hold(gate));
    let reads = burst(&client, 8, "get", scene);
    scene.relays.sees(8, Request::is_read).await;
    open.send_replace(true);
    assert_eq!(reads.reply().await, Ok(json!({"ok": 8})));

    // the balancer sends only new connections to a healthy node
    let seen = scene.relays.seen(|_| true);
    let old: Vec<_> = seen.iter().map(|request| request.connection).collect();
    let silent = old.clone();
    scene.relays.rule(move |request| {
        if silent.contains(&request.connection) {
            return Action::Silence;
        }
        Action::Pass
    });
    client.ok("get", json!({"key": scene.key})).await;
    let reads = scene.relays.seen(Request::is_read);
    assert!(
        reads[1..]
            .iter()
            .all(|read| !old.contains(&read.connection))
    );
}

async fn the_last_attempt_at_an_only_address_has_the_whole_timeout(scene: &Scene) {
    let client = of_one_address(scene, json!({"timeout": LONG, "retry_for": 2})).await;
    scene
        .relays
        .always(Request::is_read, Action::Delay(Duration::from_secs(3)));
    client.ok("get", json!({"key": scene.key})).await;
}

async fn the_console_locks_through_a_silent_connection(scene: &Scene) {
    let mut is_first = true;
    scene.relays.rule(move |request| {
        if request.head.starts_with("GET /gossip/members") {
            // so it learns no other address
            Action::Respond(error(404, "NOT_FOUND", ""))
        } else if request.is_read() && std::mem::take(&mut is_first) {
            Action::Silence
        } else {
            Action::Pass
        }
    });
    let lock = ["lock", scene.key, "--timeout", "0", "--", "true"];
    succeeds(&scene.relays.endpoints[..1], &lock).await;
}
