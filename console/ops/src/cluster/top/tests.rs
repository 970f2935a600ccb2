use super::*;
use crate::fixture::{id, usage};

#[test]
fn the_cause_follows_from_the_fields() {
    type Change = fn(&mut LoggedRequest);
    let cases: [(Change, &str); 8] = [
        (|_| {}, "slow on node-1"),
        (|r| r.keys = 1000, "1,000 keys"),
        (|r| r.waited_for = vec![id("node-4")], "waited for node-4"),
        (|r| r.queued_ms = 300, "waited for other writes of the key"),
        (|r| r.error = Some(ErrorCode::TooBusy), "overloaded"),
        (|r| r.error = Some(ErrorCode::NotAllowed), "no read access"),
        (
            |r| (r.operation, r.error) = (Operation::Put, Some(ErrorCode::TooLarge)),
            "value too large",
        ),
        (|r| r.status = 418, "refused"),
    ];
    for (change, want) in cases {
        let mut request = usage::request("web", "k");
        change(&mut request);
        assert_eq!(cause(&request), want);
    }
}

#[test]
fn missing_nodes_are_grouped_by_their_reason() {
    assert_eq!(missing_note(&BTreeMap::new()), None);
    let missing = [(id("a"), Absence::TooOld), (id("b"), Absence::Unreachable)];
    assert_eq!(
        missing_note(&missing.into()).as_deref(),
        Some("without b (unreachable) and a (too old)")
    );
}
