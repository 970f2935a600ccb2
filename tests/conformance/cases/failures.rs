//! The two tables of `docs/using/clients.md`, and the traps of HTTP libraries.

use serde_json::{Value, json};
use test_support::port::free_port;
use tokio::net::TcpListener;

use super::Scene;
use crate::relay::{Action, REQUEST_ID, Request, error, response};

super::cases![
    a_write_that_may_be_stored_or_cannot_succeed_is_sent_once,
    a_write_that_stored_nothing_goes_to_the_next_node,
    a_read_goes_to_the_next_node,
    a_failed_read_has_no_effect_and_is_no_absent_key,
    a_lost_response_is_reported_and_not_repeated,
    a_silent_write_is_unknown_and_its_connection_is_closed,
    a_silent_node_gets_no_write,
    a_write_without_a_connection_stored_nothing,
    a_token_that_every_node_rejects_fails_at_once,
    retries_end_with_the_error_of_a_node,
    a_renewal_is_repeated_after_an_unknown_outcome,
    // synchronous calls cannot be cancelled
    a_cancelled_write_closes_its_connection except Python,
    a_node_is_left_alone_for_its_retry_after,
    // the Rust client follows redirects, and leaves idle connections to hyper
    a_redirect_is_not_followed except Rust,
    a_connection_is_kept_until_the_node_closes_it except Rust,
    a_node_that_forwards_is_left except Rust,
];

fn put(scene: &Scene) -> Value {
    json!({"key": scene.key, "value": 1})
}

fn page(status: u16) -> String {
    response(status, "", "<h1>a page of a proxy</h1>")
}

/// The errors after which the next node may do better.
fn temporary_errors() -> [String; 9] {
    [
        error(408, "REQUEST_TIMEOUT", ""),
        error(504, "DEADLINE_EXCEEDED", "none"),
        error(503, "NOT_SERVING", ""),
        error(503, "QUORUM_NOT_MET", ""),
        error(503, "TOO_BUSY", ""),
        error(503, "STORAGE_UNAVAILABLE", ""),
        error(429, "TOO_BUSY", ""),
        error(401, "NOT_AUTHENTICATED", ""),
        error(403, "NOT_ALLOWED", ""),
    ]
}

/// The first node that gets a request of this kind treats all of them so.
fn break_one_node(scene: &Scene, kind: fn(&Request) -> bool, action: Action) {
    let mut broken = None;
    scene.relays.rule(move |request| {
        if kind(request) && *broken.get_or_insert(request.node) == request.node {
            return action.clone();
        }
        Action::Pass
    });
}

async fn a_write_that_may_be_stored_or_cannot_succeed_is_sent_once(scene: &Scene) {
    for (response, outcome) in [
        (error(504, "DEADLINE_EXCEEDED", "unknown"), "unknown"),
        (error(503, "QUORUM_NOT_MET", "unknown"), "unknown"),
        (error(409, "CONFLICT", "stored"), "stored"),
        (error(409, "CONFLICT", "of a later release"), "unknown"),
        (error(500, "INTERNAL", ""), "unknown"),
        (error(503, "READ_ONLY", ""), "none"),
        (error(409, "CONFLICT", ""), "none"),
        (error(412, "PRECONDITION_FAILED", ""), "none"),
        (error(421, "WRONG_CLUSTER", ""), "none"),
        (error(400, "BAD_BODY", ""), "none"),
        (page(404), "none"),
        (page(502), "unknown"),
        (page(503), "unknown"),
        (page(504), "unknown"),
        (page(200), "unknown"),
        (response(200, "", "{}"), "unknown"),
        (response(503, "", r#"{"code": 14}"#), "unknown"),
    ] {
        for op in ["put", "delete"] {
            let action = Action::Respond(response.clone());
            scene.relays.script(Request::is_write, [action]);
            let failure = scene.client.fails(op, json!({"key": scene.key})).await;
            let sent = scene.relays.seen(Request::is_write).len();
            assert_eq!((&*failure.outcome, sent), (outcome, 1), "{response}");
        }
    }
}

async fn a_write_that_stored_nothing_goes_to_the_next_node(scene: &Scene) {
    for error in temporary_errors() {
        break_one_node(scene, Request::is_write, Action::Respond(error.clone()));
        let written = scene.client.call("put", put(scene)).await;
        assert!(written.is_ok(), "{error}: {written:?}");
    }
}

async fn a_read_goes_to_the_next_node(scene: &Scene) {
    scene.store(json!({"value": 1})).await;
    let more = [
        error(500, "INTERNAL", ""),
        error(504, "DEADLINE_EXCEEDED", "unknown"),
        page(502),
    ];
    let errors = temporary_errors().into_iter().chain(more);
    let actions = errors.map(Action::Respond);
    for action in actions.chain([Action::DropResponse, Action::Silence]) {
        break_one_node(scene, Request::is_read, action.clone());
        let read = scene.client.ok("get", json!({"key": scene.key})).await;
        assert_eq!(read["value"], 1, "{action:?}");
    }
}

async fn a_failed_read_has_no_effect_and_is_no_absent_key(scene: &Scene) {
    let client = scene.open(json!({"retry_for": 0})).await;
    let responses = [error(404, "NOT_FOUND", ""), page(404), page(200), page(502)];
    for action in responses.map(Action::Respond) {
        scene.relays.always(Request::is_read, action.clone());
        let failure = client.fails("get", json!({"key": scene.key})).await;
        assert_eq!(failure.outcome, "none", "{action:?}");
    }
}

async fn a_lost_response_is_reported_and_not_repeated(scene: &Scene) {
    for (op, value, stored) in [
        ("put", json!([1]), Some(json!([1]))),
        ("append", json!(2), Some(json!([1, 2]))),
        ("delete", Value::Null, None),
    ] {
        let lost = [Action::DropResponse];
        scene.relays.script(Request::is_write, lost);
        let write = json!({"key": scene.key, "value": value});
        assert_eq!(scene.client.fails(op, write).await.outcome, "unknown");
        assert_eq!(scene.relays.seen(Request::is_write).len(), 1, "{op}");
        assert_eq!(scene.stored().await, stored);
    }
}

async fn a_silent_write_is_unknown_and_its_connection_is_closed(scene: &Scene) {
    let client = scene.open(json!({"timeout": 2})).await;
    scene.relays.always(Request::is_write, Action::Silence);
    assert_eq!(client.fails("put", put(scene)).await.outcome, "unknown");
    let writes = scene.relays.sees(1, Request::is_write).await;
    assert_eq!(writes.len(), 1);
    scene.relays.sees_closed(&writes[0]).await;
}

async fn a_silent_node_gets_no_write(scene: &Scene) {
    scene.relays.always(|to| to.node == 0, Action::Silence);
    scene.client.ok("put", put(scene)).await;
    assert!(scene.relays.seen(Request::is_write)[0].node != 0);
}

async fn a_write_without_a_connection_stored_nothing(scene: &Scene) {
    // the kernel accepts its connections, so the TLS handshake stalls
    let stalled = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    for endpoint in [
        format!("127.0.0.1:{}", free_port()),
        format!("https://{}", stalled.local_addr().expect("bound")),
        format!("https://{}", scene.nodes[0]),
    ] {
        let settings = json!({"endpoints": [endpoint], "timeout": 1, "retry_for": 0});
        let failure = scene.open(settings).await.fails("put", put(scene)).await;
        assert_eq!(failure.outcome, "none", "{failure:?}");
        let address = endpoint.trim_start_matches("https://");
        assert!(failure.message.contains(address), "{failure:?}");
    }
}

async fn a_token_that_every_node_rejects_fails_at_once(scene: &Scene) {
    for (status, code) in [(401, "NOT_AUTHENTICATED"), (403, "NOT_ALLOWED")] {
        let rejection = Action::Respond(error(status, code, ""));
        scene.relays.always(Request::is_write, rejection);
        // retries would outlast the test
        let client = scene.open(json!({"retry_for": 600})).await;
        let failure = client.fails("put", put(scene)).await;
        assert!(failure.is(code) && failure.outcome == "none", "{failure:?}");
        let writes = scene.relays.seen(Request::is_write);
        assert!((0..3).all(|node| writes.iter().any(|write| write.node == node)));
    }
}

async fn retries_end_with_the_error_of_a_node(scene: &Scene) {
    let refusal = error(503, "QUORUM_NOT_MET", "");
    scene.relays.always(|_| true, Action::Respond(refusal));
    let closed = format!("127.0.0.1:{}", free_port());
    let endpoints = [&scene.relays.endpoints[0], &closed];
    let settings = json!({"endpoints": endpoints, "retry_for": 3});
    let read = json!({"key": scene.key});
    let failure = scene.open(settings).await.fails("get", read).await;
    assert!(failure.is("QUORUM_NOT_MET"), "{failure:?}");
    assert_eq!(failure.request_id.as_deref(), Some(REQUEST_ID));

    // with enough time, a call outlasts several failures of every node
    let refusals = vec![Action::Respond(error(503, "QUORUM_NOT_MET", "")); 10];
    scene.relays.script(Request::is_write, refusals);
    scene.client.ok("put", put(scene)).await;
}

async fn a_renewal_is_repeated_after_an_unknown_outcome(scene: &Scene) {
    scene.store(json!({"value": 1, "ttl": 600})).await;
    let renewal = json!({"key": scene.key, "ttl": 900});
    let lost = Action::DropResponse;
    scene.relays.script(Request::is_renewal, [lost.clone()]);
    scene.client.ok("renew", renewal.clone()).await;

    scene.relays.always(Request::is_renewal, lost);
    let client = scene.open(json!({"retry_for": 0})).await;
    assert_eq!(client.fails("renew", renewal).await.outcome, "unknown");
}

async fn a_cancelled_write_closes_its_connection(scene: &Scene) {
    let client = scene.open(json!({"timeout": 600})).await;
    scene.relays.script(Request::is_write, [Action::Silence]);
    let pending = client.send("put", put(scene));
    let writes = scene.relays.sees(1, Request::is_write).await;
    pending.cancel().await;
    scene.relays.sees_closed(&writes[0]).await;
    let next = json!({"key": scene.key, "value": 2, "if_absent": true});
    client.ok("put", next).await;
    assert_eq!(scene.relays.seen(Request::is_write).len(), 2);
}

async fn a_redirect_is_not_followed(scene: &Scene) {
    let location = format!("Location: http://{}{}\r\n", scene.nodes[0], scene.path());
    let redirect = Action::Respond(response(307, &location, ""));
    scene.relays.script(Request::is_write, [redirect]);
    let failure = scene.client.fails("put", put(scene)).await;
    assert_eq!((&*failure.outcome, scene.stored().await), ("unknown", None));
}

async fn a_node_is_left_alone_for_its_retry_after(scene: &Scene) {
    let busy = Action::Respond(error(429, "TOO_BUSY", ""));
    let for_long = error(429, "TOO_BUSY", "").replacen("\r\n", "\r\nRetry-After: 120\r\n", 1);
    let actions = [vec![Action::Respond(for_long)], vec![busy; 8]].concat();
    scene.relays.script(Request::is_write, actions);
    scene.client.ok("put", put(scene)).await;
    let writes = scene.relays.seen(Request::is_write);
    assert!(writes[1..].iter().all(|later| later.node != writes[0].node));
}

async fn a_connection_is_kept_until_the_node_closes_it(scene: &Scene) {
    // with retries, a slow read would be sent again on a new connection
    let settings = json!({"endpoints": [scene.relays.endpoints[0]], "retry_for": 0});
    let client = scene.open(settings).await;
    for _ in 0..3 {
        client.ok("get", json!({"key": scene.key})).await;
    }
    let reads = scene.relays.seen(Request::is_read);
    assert_eq!(reads[1].connection, reads[2].connection);
    scene.relays.disconnect();
    scene.relays.sees_closed(&reads[2]).await;
    client.ok("put", put(scene)).await;
}

async fn a_node_that_forwards_is_left(scene: &Scene) {
    let header = "X-Ring-Coordinator: node-2\r\n";
    let forwarded = response(200, header, r#"{"context": "c"}"#);
    let writes = [Action::Respond(forwarded)];
    scene.relays.script(Request::is_write, writes);
    scene.client.ok("put", put(scene)).await;
    let left = scene.relays.seen(Request::is_write)[0].node;
    scene.relays.always(|_| true, Action::Pass);
    scene.client.ok("get", json!({"key": scene.key})).await;
    assert!(scene.relays.seen(Request::is_read)[0].node != left);
}
