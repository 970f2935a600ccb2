use serde_json::{Value, json};

use super::*;
use crate::fixture::{
    self, id,
    recorded::{self, CURRENT, RELEASED},
};

fn event(code: &str, message: &str) -> Event {
    recorded::parse(1, &format!("0 node-1 info {code} - - {message}"))
}

fn fields(code: &str, message: &str) -> Value {
    details(&event(code, message)).expect(message).to_fields().1
}

#[test]
fn all_recorded_sentences_are_converted_and_survive_as_fields() {
    use EventCode as C;
    let typed = [
        C::NodeStarted,
        C::LifecycleChanged,
        C::OrderReceived,
        C::RingChangeStarted,
        C::RingChanged,
        C::QuorumLost,
        C::HintsReplayed,
    ];
    let recorded = [RELEASED, CURRENT].map(|recording| recorded::events(recording, &[]));
    for mut event in recorded.concat() {
        let converted = details(&event);
        assert_eq!(
            converted.is_some(),
            typed.contains(&event.code),
            "{event:?}"
        );
        let Some(converted) = converted else { continue };
        let (code, fields) = converted.to_fields();
        assert_eq!(code, event.code);
        assert_ne!(fields["command"], "unknown", "{event:?}");
        (event.details, event.message) = (fields, "another wording".to_owned());
        assert_eq!(details(&event), Some(converted));
    }
}

#[test]
fn ring_messages_name_their_kind_and_members() {
    let started = [
        ("a, b and c join", "join", "a b c", ""),
        ("joiner joins", "join", "joiner", ""),
        ("a is leaving", "leave", "", "a"),
        ("a and b are being removed", "remove", "", "a b"),
        ("a replaces b", "replace", "a", "b"),
        ("a takes the place of b", "replace", "a", "b"),
        ("the ring is being rebalanced", "rebalance", "", ""),
    ];
    let completed = [
        ("a and b joined, c left", "join", "a b", "c"),
        ("a and left-2 left", "leave", "", "a left-2"),
        ("a was removed", "remove", "", "a"),
        ("a replaced b", "replace", "a", "b"),
        ("the ring was rebalanced", "rebalance", "", ""),
    ];
    let aborted = [
        ("the join of a, b and c was aborted", "join", "a b c", ""),
        ("the leave of a was called off", "leave", "", "a"),
        ("the removal of a was aborted", "remove", "", "a"),
        ("the replacement of b by a was aborted", "replace", "a", "b"),
        ("the rebalancing was aborted", "rebalance", "", ""),
    ];
    let check = |code, rest, partitions: Option<usize>, cases: &[(&str, &str, &str, &str)]| {
        for (summary, kind, joining, leaving) in cases {
            let expected = RingUpdate {
                epoch: 7,
                kind: serde_json::from_value(json!(kind)).expect("a kind"),
                summary: (*summary).to_owned(),
                joining: joining.split_whitespace().map(id).collect(),
                leaving: leaving.split_whitespace().map(id).collect(),
                updated: Vec::new(),
                partitions,
                replicas: None,
            };
            let message = format!("epoch 7: {summary}, {rest}");
            assert_eq!(fields(code, &message), json!(expected));
        }
    };
    let again = "12 partitions are being handed over; the change restarts";
    check("RING_CHANGE_STARTED", again, Some(12), &started);
    check(
        "RING_CHANGED",
        "1 partition moved in 0.3 s",
        Some(1),
        &completed,
    );
    let why = "by an operator or because a node that gains partitions was down too long";
    check("RING_CHANGE_ABORTED", why, None, &aborted);
}

#[test]
fn sentences_that_the_recordings_lack_are_converted() {
    let cases = [
        (
            "RING_CHANGED",
            "epoch 4: b and c have new addresses, a is in a new zone; no data moves",
            json!({"epoch": 4, "summary": "b and c have new addresses, a is in a new zone", "updated": ["b", "c", "a"]}),
        ),
        (
            "QUORUM_LOST",
            "no quorum for 4 of 256 partitions, waiting for a, b, c, d and 2 others",
            json!({"unavailable": 4, "partitions": 256, "waiting_for": ["a", "b", "c", "d"], "others": 2}),
        ),
        (
            "ORDER_RECEIVED",
            "requested by admin at ::1: drain (why: a gossip key leaked)",
            json!({"command": "drain", "summary": "drain (why: a gossip key leaked)", "operator": "admin"}),
        ),
        (
            "ORDER_RECEIVED",
            "ordered by an operator: drain joins: 9 partitions change replicas, then",
            json!({"command": "change_ring", "summary": "drain joins: 9 partitions change replicas, then"}),
        ),
        (
            "KEYRING_CHANGED",
            "gossip key 0a1b was made the primary, as requested through removed-1",
            json!({"operation": "use", "key": "0a1b"}),
        ),
        (
            "CERTIFICATE_LOADED",
            "new certificates are in use, valid until 2027-01-01T00:00:00Z",
            json!({"expires": "2027-01-01T00:00:00Z"}),
        ),
        (
            "HINTS_REPLAYED",
            "replayed 1,200 hints to 7",
            json!({"hints": 1200}),
        ),
        (
            "FOREIGN_MESSAGES",
            r#"refused | {"source": "a at 10.0.0.9:1"}"#,
            json!({"sender": {"node_id": "a", "address": "10.0.0.9:1"}}),
        ),
    ];
    for (code, message, expected) in cases {
        assert_eq!(fields(code, message), expected);
    }
}

#[test]
fn a_command_of_a_later_release_keeps_its_summary() {
    let later = r#"any text | {"command": "fly", "summary": "fly away", "height": 3}"#;
    let expected = json!({"command": "unknown", "summary": "fly away"});
    assert_eq!(fields("ORDER_RECEIVED", later), expected);
}

#[test]
fn the_cause_of_a_wait_overrides_its_text() {
    let status = fixture::healthy().cluster.status.expect("a status");
    let mut node = status.value.node;
    assert_eq!(waiting_cause(&node), None);
    node.waiting_for = Some("its clock to be corrected: 2 years".to_owned());
    assert_eq!(waiting_cause(&node), Some(WaitingCause::WrongClock));
    node.waiting_cause = Some(WaitingCause::Stopping);
    assert_eq!(waiting_cause(&node), Some(WaitingCause::Stopping));
}

#[test]
fn the_causes_that_released_nodes_send_as_other_are_read_from_their_text() {
    let status = fixture::healthy().cluster.status.expect("a status");
    let mut node = status.value.node;
    node.waiting_cause = Some(WaitingCause::Other);
    for (text, cause) in [
        ("a seed to answer: b:8081", WaitingCause::Seed),
        ("pushing: 7 of about 9 records", WaitingCause::Merging),
        (HAS_LEFT[0], WaitingCause::Left),
        (IS_NO_MEMBER, WaitingCause::NoMember),
        ("the store to open", WaitingCause::Other),
    ] {
        node.waiting_for = Some(text.to_owned());
        assert_eq!(waiting_cause(&node), Some(cause), "{text}");
    }
}

#[test]
fn a_refusal_to_move_gets_the_node_and_its_endpoint_in_its_command() {
    let refusal = "[::1]:8081: b keeps running: its address would change; restart it alone first";
    assert_eq!(
        with_restart_command(format!("{refusal}{RESTART_ALONE}")),
        format!("{refusal}, with `ringmaster restart b --endpoint [::1]:8081`")
    );
    for other in [refusal, "a:8081: connection refused"] {
        assert_eq!(with_restart_command(other.to_owned()), other);
    }
}
