use fake_node::{FakeNode, ok};
use ringmaster_shared::api::top::{ROWS_MAX, TopQuery, WatchKind, Watchers};
use serde_json::json;

use super::*;
use crate::fixture::{self, id, usage};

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

#[tokio::test]
async fn waiters_beyond_the_limit_are_counted() {
    let node = FakeNode::start(|request, _| {
        if request.contains("/locks?") {
            return ok(&json!({"locks": [usage::lock("leader")]}));
        }
        let watchers = |kind, count| Watchers {
            key: Some("leader".to_owned()),
            kind,
            client: usage::client("web"),
            count,
        };
        let mut top = usage::top(&[]);
        top.watches.push(watchers(WatchKind::Key, 9));
        if request.ends_with(&format!("limit={ROWS_MAX}")) {
            top.watches.push(watchers(WatchKind::Wait, 2));
        }
        ok(&top)
    })
    .await;
    let query = TopQuery {
        limit: Some(1),
        ..TopQuery::default()
    };
    let client = fixture::client(std::slice::from_ref(&node.address));
    let report = Report::take(&client, &query).await.expect("a report");
    let locks = report.locks.expect("asked").expect("listed");
    let (lock, waiters) = &locks.held[0];
    assert_eq!((lock.ttl, *waiters), (Some(8.0), 2));
}
