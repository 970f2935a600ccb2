use fake_node::{FakeNode, Reply, nobody, refused};
use ringmaster_client::{Client, Context, Error, ErrorCode, ErrorKind, Outcome};
use serde_json::{Value, json};

use crate::client;

/// The error of a write that gets this response.
async fn fails_with(reply: Reply) -> Error {
    let node = FakeNode::prepared(vec![reply]).await;
    let written = client(&[&node.address]).put("k", &1).await;
    node.asked().await;
    written.expect_err("refused")
}

#[tokio::test]
async fn the_outcome_of_a_failed_write_follows_from_its_error() {
    let refusal = |status, code, outcome: Option<&str>| {
        Reply::refusal(status, code, &json!({"outcome": outcome}))
    };
    let cases = [
        (Reply::Dies, Outcome::Unknown, false),
        (Reply::text(200, "<html>"), Outcome::Unknown, false),
        (Reply::text(502, "<html>"), Outcome::Unknown, false),
        (Reply::text(404, "<html>"), Outcome::NotStored, false),
        (
            refusal(409, "CONFLICT", Some("stored")),
            Outcome::Stored,
            false,
        ),
        (
            refusal(409, "CONFLICT", Some("none")),
            Outcome::NotStored,
            false,
        ),
        (
            refusal(504, "DEADLINE_EXCEEDED", Some("unknown")),
            Outcome::Unknown,
            false,
        ),
        (refusal(500, "INTERNAL", None), Outcome::Unknown, false),
        (refusal(503, "NOT_SERVING", None), Outcome::NotStored, true),
        (
            refusal(503, "QUORUM_NOT_MET", None),
            Outcome::NotStored,
            true,
        ),
        (
            refusal(503, "QUORUM_NOT_MET", Some("unknown")),
            Outcome::Unknown,
            false,
        ),
        // codes of a later release
        (
            refusal(409, "LATER", Some("stored")),
            Outcome::Stored,
            false,
        ),
        (
            refusal(409, "LATER", Some("later")),
            Outcome::Unknown,
            false,
        ),
    ];
    for (reply, outcome, elsewhere) in cases {
        let error = fails_with(reply).await;
        assert_eq!(
            (error.outcome(), error.may_try_next_node()),
            (outcome, elsewhere),
            "{error:?}"
        );
    }
}

#[tokio::test]
async fn a_failed_read_has_stored_nothing() {
    let node = FakeNode::prepared(vec![Reply::Dies]).await;
    let error = client(&[&node.address])
        .get::<Value>("k")
        .await
        .expect_err("died");
    assert_eq!(
        (error.kind(), error.outcome()),
        (ErrorKind::Unreachable, Outcome::NotStored)
    );
}

#[tokio::test]
async fn refusals_are_read_from_the_one_error_body() {
    let body =
        r#"{"error":"2 of 3 replicas are away.","code":"QUORUM_NOT_MET","details":{"missing":2}}"#;
    let error = fails_with(Reply::text(503, body)).await;
    assert!(error.is(ErrorCode::QuorumNotMet), "{error:?}");
    assert!(!error.is_unreachable() && !error.was_not_sent());
    assert_eq!(error.why(), "2 of 3 replicas are away.");
    assert_eq!(
        (error.status(), &error.details()["missing"]),
        (Some(503), &2.into())
    );
}

#[tokio::test]
async fn an_error_page_of_a_proxy_is_an_invalid_response() {
    let error = fails_with(Reply::text(502, "<html>no upstream</html>")).await;
    assert_eq!(error.kind(), ErrorKind::InvalidResponse);
    assert_eq!(
        (error.status(), error.why()),
        (Some(502), "answered HTTP 502")
    );
}

#[tokio::test]
async fn a_refused_connection_has_a_short_reason() {
    let endpoint = nobody();
    let client = client(&[&endpoint]);
    for key in ["k", ".."] {
        let error = client
            .node(&endpoint)
            .get::<Value>(key)
            .await
            .expect_err("closed");
        assert!(error.was_not_sent() && error.may_try_next_node());
        assert_eq!(
            error.to_string(),
            format!("{endpoint} does not answer: connection refused")
        );
    }
}

#[tokio::test]
async fn advice_names_the_settings_of_the_library() {
    let error = fails_with(refused(ErrorCode::NotAllowed, "TLS is required")).await;
    assert!(
        error.to_string().ends_with("with `ClientBuilder::ca_file`"),
        "{error}"
    );
}

#[tokio::test]
async fn input_that_cannot_be_used_is_refused_before_anything_is_sent() {
    let endpoint = nobody();
    let settings = [
        Client::new([""; 0]),
        Client::new(["localhost"]),
        Client::builder([&endpoint]).token("secret").build(),
        Client::builder(["https://localhost:1"])
            .token("two secrets")
            .build(),
        Client::builder([&endpoint])
            .ca_file("/nowhere/ca.crt")
            .build(),
    ];
    let mut errors = settings.map(|client| client.expect_err("invalid")).to_vec();

    let node = FakeNode::prepared(vec![Reply::Dies]).await;
    let client = client(&[&node.address]);
    let no_json = std::collections::HashMap::from([((1, 2), 3)]);
    errors.push(client.put("k", &no_json).await.expect_err("invalid"));
    errors.push(
        client
            .get::<u8>(&"k".repeat(70_000))
            .await
            .expect_err("invalid"),
    );
    let context = Context::from("a\nb".to_owned());
    errors.push(
        client
            .put("k", &1)
            .if_match(&context)
            .await
            .expect_err("invalid"),
    );
    for error in errors {
        assert_eq!(
            (error.kind(), error.outcome()),
            (ErrorKind::InvalidInput, Outcome::NotStored),
            "{error}"
        );
        assert!(!format!("{error:?}").contains("secret"), "{error}");
    }
}
