//! Reading, writing and deleting values.

use ringmaster_client::admin::Content;
use ringmaster_data::lifetime::Lifetime;
use ringmaster_shared::version::ValueType;

use super::*;
use crate::tui::{fixture::operation, message::Request};

type Spoil = fn(&mut App);

#[test]
fn writes_are_refused_on_stale_data_and_say_why() {
    let stale = |app: &mut App| later(app, 60_000);
    let read_only = |app: &mut App| app.read_only = true;
    let frozen = |app: &mut App| app.toggle_freeze();
    let gone = |app: &mut App| app.link.state = LinkState::Disconnected;
    let cases: [(Spoil, &str); 4] = [
        (stale, "s old"),
        (read_only, "--read-only"),
        (frozen, "frozen"),
        (gone, "disconnected"),
    ];
    for (spoil, why) in cases {
        for line in [":put k 1\n", ":del k\n"] {
            let mut app = app();
            spoil(&mut app);
            assert_eq!(typed(&mut app, line), [], "{line}");
            assert!(toast(&app).contains(why), "{line}: {}", toast(&app));
            assert!(app.confirm.is_none() && app.screens.data.in_flight.is_none());
        }
        let mut app = app();
        spoil(&mut app);
        app.screens.procedures.preview = Some(plan(&app));
        app.screen = ScreenId::Procedures;
        press(&mut app, KeyCode::Enter);
        assert!(app.confirm.is_none(), "{why}");
        assert!(toast(&app).contains(why), "{}", toast(&app));
    }
}

#[test]
fn a_read_goes_to_the_current_endpoint_and_late_answers_are_dropped() {
    let mut app = app();
    let effects = typed(&mut app, ":get user:42\n");
    let request = operation(&effects);
    let endpoint = &request.endpoint;
    assert_eq!(Some(endpoint), app.link.endpoint.as_ref());
    assert_eq!(app.screen, ScreenId::Data);
    let answer = |id| {
        Msg::Answer(Box::new(DataAnswer {
            id,
            op: request.data_op().clone(),
            endpoint: endpoint.clone(),
            took_ms: 3,
            result: Err(DataFailure {
                one_copy: None,
                status: Some(404),
                code: None,
                message: "key not found".into(),
                details: json!({}),
                left: Outcome::NotStored,
            }),
            replicas: None,
        }))
    };
    update(&mut app, answer(request.id + 1));
    assert!(app.screens.data.answer.is_none() && app.screens.data.in_flight.is_some());
    assert!(typed(&mut app, ":get other\n").is_empty(), "one at a time");
    press(&mut app, KeyCode::Esc);
    update(&mut app, answer(request.id));
    assert!(app.screens.data.in_flight.is_none());
    assert_eq!(app.screens.data.log.back().map(|l| l.tone), Some(Tone::Bad));
}

/// Answers the operation in flight and returns the next effects.
fn answer(app: &mut App, result: Result<DataOutcome, DataFailure>) -> Vec<Effect> {
    let flight = app.screens.data.in_flight.clone().expect("in flight");
    let answer = DataAnswer {
        id: flight.id,
        op: flight.op,
        endpoint: "localhost:8081".into(),
        took_ms: 4,
        result,
        replicas: None,
    };
    update(app, Msg::Answer(Box::new(answer)))
}

fn read(value: serde_json::Value, context: &str) -> DataOutcome {
    DataOutcome::Read(ReadResponse {
        key: "k".into(),
        raw: value.get("base64").map(|_| ValueType::Bytes),
        value: value.into(),
        siblings: None,
        context: context.into(),
        responsible_node: id("node-1"),
        replication_nodes: vec![id("node-1")],
        read_result: ReadResult {
            nodes_responded: vec![id("node-1")],
            quorum_achieved: true,
            repaired: vec![],
        },
        timestamp: 0,
        ttl: None,
        expires_at: None,
    })
}

fn failure(code: ErrorCode) -> DataFailure {
    DataFailure {
        one_copy: None,
        status: Some(code.http_status()),
        code: Some(code),
        message: "no".into(),
        details: json!({}),
        left: Outcome::NotStored,
    }
}

/// The condition of the only write among the effects.
fn condition(effects: &[Effect]) -> Option<Condition> {
    match operation(effects).data_op() {
        DataOp::Put { expects, .. } | DataOp::Delete { expects, .. } => expects.clone(),
        DataOp::Get { .. } | DataOp::SetTtl { .. } => panic!("{effects:?}"),
    }
}

#[test]
fn a_write_does_not_replace_what_the_operator_has_not_seen() {
    let mut app = app();
    typed(&mut app, ":get k\n");
    answer(&mut app, Ok(read(json!({"n": 1}), "first")));
    let sent = typed(&mut app, ":put k 2\n");
    assert_eq!(condition(&sent), Some(Condition::Match("first".into())));

    // another client has written the key: it is read again, and both values are there
    let again = answer(&mut app, Err(failure(ErrorCode::PreconditionFailed)));
    assert_eq!(operation(&again).data_op().verb(), "get");
    answer(&mut app, Ok(read(json!({"n": 7}), "second")));
    let failed = app.screens.data.failed().expect("kept");
    assert!(matches!(&failed.op, DataOp::Put { value, .. } if value.clone().into_bytes() == b"2"));

    // the operator's own value is edited, and replaces the version that is displayed
    typed(&mut app, "e");
    let prompt = app.prompt.as_ref().expect("a prompt");
    assert_eq!(
        (prompt.kind, prompt.input.value()),
        (PromptKind::Value, "2")
    );
    let sent = typed(&mut app, "1\n");
    assert_eq!(condition(&sent), Some(Condition::Match("second".into())));
    assert!(matches!(operation(&sent).data_op(),
        DataOp::Put { value, .. } if value.clone().into_bytes() == b"21"));

    // any other failure keeps the value, too
    answer(&mut app, Err(failure(ErrorCode::QuorumNotMet)));
    assert_eq!(typed(&mut app, "e"), []);
    assert_eq!(app.prompt.as_ref().map(|p| p.input.value()), Some("21"));
    // the key may have changed since, unseen
    let sent = press(&mut app, KeyCode::Enter);
    assert_eq!(condition(&sent), Some(Condition::Match("second".into())));
    answer(&mut app, Err(failure(ErrorCode::QuorumNotMet)));
    let sent = typed(&mut app, ":put k 22\n");
    assert_eq!(condition(&sent), Some(Condition::Match("second".into())));
    answer(&mut app, Err(failure(ErrorCode::QuorumNotMet)));
    // a read shows both versions; the edit replaces the displayed one
    press(&mut app, KeyCode::Enter);
    answer(&mut app, Ok(read(json!({"n": 8}), "third")));
    typed(&mut app, "e");
    let sent = press(&mut app, KeyCode::Enter);
    assert_eq!(condition(&sent), Some(Condition::Match("third".into())));
    answer(&mut app, Err(failure(ErrorCode::QuorumNotMet)));

    // the value of one key is never offered for another
    typed(&mut app, ":put k 3\n");
    let mut store = fixture::store::Store::of(["k", "other"]);
    store.serve(&mut app, Msg::Key(KeyCode::Char('r').into()));
    press(&mut app, KeyCode::Down);
    assert_eq!(app.screens.data.key, "other");
    answer(&mut app, Err(failure(ErrorCode::PreconditionFailed)));
    assert_eq!(app.screens.data.failed(), None);
    press(&mut app, KeyCode::Up);
    assert!(
        app.screens.data.failed().is_some(),
        "it is still there for its key"
    );

    // an unread key and an absent one are written only while they are absent
    let mut app = super::app();
    assert_eq!(
        condition(&typed(&mut app, ":put other 1\n")),
        Some(Condition::Absent)
    );
    let mut app = super::app();
    typed(&mut app, ":get k\n");
    answer(&mut app, Err(failure(ErrorCode::KeyNotFound)));
    let sent = typed(&mut app, ":put k 1\n");
    assert_eq!(condition(&sent), Some(Condition::Absent));
}

#[test]
fn an_edited_value_has_to_be_json_and_an_absent_key_is_not_deleted() {
    let mut app = app();
    typed(&mut app, ":get k\n");
    answer(&mut app, Ok(read(json!({"n": 1}), "first")));
    typed(&mut app, "e");
    press(&mut app, KeyCode::Backspace);
    assert_eq!(press(&mut app, KeyCode::Enter), []);
    assert!(toast(&app).contains("not valid JSON"), "{}", toast(&app));
    let text = "x".repeat(20_000);
    update(&mut app, Msg::Paste(text));
    let kept = app.prompt.as_ref().map(|p| p.input.value());
    assert_eq!(
        kept,
        Some("{\n  \"n\": 1\n"),
        "a part of a value is no value"
    );
    assert!(toast(&app).contains("too long"), "{}", toast(&app));
    press(&mut app, KeyCode::Esc);

    typed(&mut app, ":get k\n");
    answer(&mut app, Err(failure(ErrorCode::KeyNotFound)));
    assert_eq!(typed(&mut app, "x"), []);
    assert!(
        app.confirm.is_none() && toast(&app).contains("had no value"),
        "{}",
        toast(&app)
    );
}

#[test]
fn only_a_saved_text_of_the_editor_is_written() {
    let mut app = app();
    let edited =
        |app: &mut App, saved: Option<&str>| update(app, Msg::Edited(Ok(saved.map(str::to_owned))));
    typed(&mut app, ":get k\n");
    answer(&mut app, Ok(read(json!({"n": 1}), "first")));
    let opened = typed(&mut app, "E");
    assert_eq!(opened, [Effect::Editor("{\n  \"n\": 1\n}\n".into())]);
    assert_eq!(edited(&mut app, None), []);
    typed(&mut app, "E");
    // the feed stood still while the editor was open
    later(&mut app, 60_000);
    assert_eq!(edited(&mut app, Some("{\"n\": 2")), []);
    assert!(toast(&app).contains("not valid JSON"), "{}", toast(&app));
    app.cluster = fixture::healthy().ctx.cluster;
    app.now_ms -= 60_000;
    let opened = typed(&mut app, "E");
    assert_eq!(opened, [Effect::Editor("{\"n\": 2".into())], "the draft");
    later(&mut app, 60_000);
    let sent = edited(&mut app, Some("{\n \"n\": 2 }\n"));
    assert_eq!(condition(&sent), Some(Condition::Match("first".into())));
    assert!(matches!(operation(&sent).data_op(),
        DataOp::Put { value, .. } if value.clone().into_bytes() == b"{\"n\":2}"));

    let mut app = super::app();
    typed(&mut app, ":get photo\n");
    answer(&mut app, Ok(read(json!({"base64": "AAEC"}), "raw")));
    assert_eq!(typed(&mut app, "E"), []);
    assert!(toast(&app).contains("binary data"), "{}", toast(&app));
}

#[test]
fn a_version_seen_after_a_conflict_may_be_replaced_later() {
    let mut app = app();
    typed(&mut app, ":get k\n");
    answer(&mut app, Ok(read(json!(1), "first")));
    typed(&mut app, ":put k 2\n");
    answer(&mut app, Err(failure(ErrorCode::PreconditionFailed)));
    answer(&mut app, Ok(read(json!(7), "second")));
    typed(&mut app, ":get other\n");
    answer(&mut app, Err(failure(ErrorCode::KeyNotFound)));
    let sent = typed(&mut app, ":del k\ny\n");
    assert_eq!(condition(&sent), Some(Condition::Match("second".into())));
}

#[test]
fn after_a_failed_delete_the_key_is_read_before_it_is_edited() {
    let mut app = app();
    typed(&mut app, ":get k\n");
    answer(&mut app, Ok(read(json!({"n": 1}), "first")));
    let sent = typed(&mut app, "xy\n");
    assert_eq!(condition(&sent), Some(Condition::Match("first".into())));
    answer(&mut app, Err(failure(ErrorCode::QuorumNotMet)));
    let reads = typed(&mut app, "e");
    assert_eq!(operation(&reads).data_op().verb(), "get");
    assert!(app.prompt.is_none());
}

#[test]
fn invisible_characters_are_pasted_as_escapes_or_not_at_all() {
    let mut app = app();
    typed(&mut app, ":");
    update(&mut app, Msg::Paste("put k a\u{200f}b".into()));
    assert!(toast(&app).contains("U+200F"), "{}", toast(&app));
    press(&mut app, KeyCode::Esc);
    typed(&mut app, ":get k\n");
    answer(&mut app, Err(failure(ErrorCode::KeyNotFound)));
    typed(&mut app, "e");
    update(&mut app, Msg::Paste("[\n\"a\u{200f}b\"]".into()));
    let text = app.prompt.as_ref().map(|p| p.input.value());
    assert_eq!(text, Some("[\n\"a\\u200fb\"]"));
}

#[test]
fn a_listed_key_is_read_before_it_is_edited() {
    let mut app = app();
    let effects = update(
        &mut app,
        Msg::Key(KeyEvent::new(KeyCode::Char('5'), KeyModifiers::NONE)),
    );
    let [
        Effect::Request(Request {
            id,
            op: Op::Keys(_),
            ..
        }),
    ] = &effects[..]
    else {
        panic!("{effects:?}");
    };
    let page = ListResponse {
        keys: vec!["a b".into(), "k".into()],
        ..ListResponse::default()
    };
    update(&mut app, Msg::Keys(*id, Ok(page)));
    assert_eq!(app.screens.data.key, "a b");
    let sent = typed(&mut app, "\ne");
    assert_eq!(operation(&sent).data_op().key(), "a b");
    answer(&mut app, Ok(read(json!("x\u{202e}"), "c")));
    let text = app.prompt.as_ref().map(|p| p.input.value().to_owned());
    assert_eq!(text.as_deref(), Some("\"x\\u202e\""));
    assert_eq!(
        press(&mut app, KeyCode::Enter),
        [],
        "an escape is no change"
    );
    typed(&mut app, "e");
    press(&mut app, KeyCode::Left);
    let sent = typed(&mut app, "y\n");
    assert_eq!(condition(&sent), Some(Condition::Match("c".into())));
    assert_eq!(operation(&sent).data_op().key(), "a b");
}

#[test]
fn values_are_json_when_they_are_json() {
    for (line, want) in [
        (":put k {\"a\":[1]}\n", json!({"a": [1]})),
        (":put k 'hi there'\n", json!("hi there")),
    ] {
        let mut app = app();
        let effects = typed(&mut app, line);
        let request = operation(&effects);
        let key = "k".to_owned();
        assert_eq!(
            *request.data_op(),
            DataOp::Put {
                key,
                value: Content::Json(want.into()),
                lifetime: Lifetime::Unset,
                expects: Some(Condition::Absent),
            }
        );
    }
}

#[test]
fn a_write_reports_its_synced_replicas() {
    let mut app = app();
    typed(&mut app, ":put k 1\n");
    let written = WriteResponse {
        key: "k".into(),
        value: Some(json!(1).into()),
        context: String::new(),
        responsible_node: id("node-1"),
        replication_nodes: vec![id("node-1"), id("node-2"), id("node-3")],
        replication_result: ReplicationResult {
            successful_nodes: vec![id("node-1"), id("node-2")],
            failed_nodes: vec![],
            quorum_achieved: true,
        },
        timestamp: 0,
        ttl: None,
        expires_at: None,
        fence: None,
    };
    answer(&mut app, Ok(DataOutcome::Written(written)));
    let line = app.screens.data.log.back().expect("a line");
    assert_eq!(line.summary, "synced on 2 of 3 replicas");
}

#[test]
fn a_write_with_unknown_outcome_is_not_reported_as_failed() {
    for (line, left, tone, says) in [
        (
            ":put k 1\n",
            Outcome::Unknown,
            Tone::Warn,
            "may have taken effect: no answer",
        ),
        (":put k 1\n", Outcome::NotStored, Tone::Bad, "no answer"),
        (":get k\n", Outcome::Unknown, Tone::Bad, "no answer"),
    ] {
        let mut app = app();
        typed(&mut app, line);
        let failure = DataFailure {
            one_copy: None,
            status: None,
            code: None,
            message: "no answer".into(),
            details: json!(null),
            left,
        };
        answer(&mut app, Err(failure));
        let last = app.screens.data.log.back().expect("a line");
        assert_eq!((last.tone, last.summary.as_str()), (tone, says), "{line}");
    }
}

#[test]
fn a_delete_is_confirmed_by_typing_and_keeps_its_target() {
    let mut app = app();
    assert!(typed(&mut app, ":del user:42\n").is_empty());
    assert!(typed(&mut app, "yes\n").is_empty());
    let error = app.confirm.as_ref().and_then(|c| c.error.clone());
    assert!(error.is_some_and(|e| e.contains("user:42")));
    update(&mut app, Msg::Paste("user:42".into()));
    assert!(
        press(&mut app, KeyCode::Enter).is_empty(),
        "pasting does not confirm"
    );
    // The target is fixed when the dialog opens.
    app.screens.data.key = "another".into();
    for _ in 0.."yes".len() {
        press(&mut app, KeyCode::Backspace);
    }
    let effects = typed(&mut app, "user:42\n");
    let request = operation(&effects);
    assert_eq!(request.data_op().key(), "user:42");
    assert!(app.confirm.is_none());
}

#[test]
fn another_cluster_closes_an_edit_and_gets_nothing_of_the_previous_one() {
    let mut app = app();
    typed(&mut app, ":put new 1");
    let mut view = app.link.clone();
    (view.state, view.since_ms) = (LinkState::Disconnected, app.now_ms);
    view.cluster_ids.others = [("b:1".to_owned(), "other".to_owned())].into();
    update(&mut app, Msg::Link(Box::new(view.clone())));
    assert_eq!(typed(&mut app, "\n"), []);
    later(&mut app, 2_000);
    update(&mut app, Msg::Second);
    assert!(app.prompt.is_none() && screen(&app).contains("cluster other answers at b:1"));
    assert_eq!(typed(&mut app, "\n"), []);
    press(&mut app, KeyCode::Esc);
    assert!(app.confirm.is_none());
    let accept = Effect::AcceptCluster("other".to_owned());
    assert_eq!(typed(&mut app, "rother\n"), [Effect::RetryNow, accept]);
    assert!(!app.cluster.events.is_empty());
    view.cluster_ids.accept("other".to_owned());
    update(&mut app, Msg::Link(Box::new(view)));
    assert!(app.cluster.events.is_empty() && app.cluster.nodes.is_empty());
}
