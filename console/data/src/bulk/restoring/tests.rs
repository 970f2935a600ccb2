use std::sync::{Arc, Mutex};

use fake_node::{FakeNode, ok};
use serde_json::{Value, json};

use super::*;

/// Writes "new" and its sibling "old": see [`restore_values`].
async fn restore(
    saved: &Saved,
    put: impl Fn(usize) -> Value + Send + 'static,
    get: impl Fn(usize) -> Value + Send + 'static,
) -> (Tally, Vec<Value>) {
    restore_values(&["new", "old"], saved, put, get).await
}

/// Writes one key into a fake cluster. `put` answers the n-th write, and `get` reads after n writes. Returns the
/// entries of each write.
async fn restore_values(
    values: &[&str],
    saved: &Saved,
    put: impl Fn(usize) -> Value + Send + 'static,
    get: impl Fn(usize) -> Value + Send + 'static,
) -> (Tally, Vec<Value>) {
    let siblings: Vec<Value> = values.iter().map(|value| json!({"value": value})).collect();
    let entry = entry(&json!({"key": "k", "siblings": siblings}));
    run(put, get, async |cluster| {
        let clock = Clock::at(Timestamp::MIN);
        cluster.restore(vec![entry], saved, clock).await
    })
    .await
}

fn entry(line: &Value) -> Entry {
    Entry::parse(&line.to_string()).expect("valid")
}

async fn run(
    put: impl Fn(usize) -> Value + Send + 'static,
    get: impl Fn(usize) -> Value + Send + 'static,
    restore: impl AsyncFnOnce(&Cluster) -> anyhow::Result<Tally>,
) -> (Tally, Vec<Value>) {
    let written = Arc::new(Mutex::new(Vec::new()));
    let log = written.clone();
    let node = FakeNode::start(move |request, body| {
        let mut writes = log.lock().expect("no panic");
        let results = if request.contains("/put") {
            writes.push(body["entries"].clone());
            put(writes.len())
        } else {
            json!([get(writes.len())])
        };
        ok(&json!({"results": results, "succeeded": 1, "failed": 1}))
    })
    .await;
    let client = crate::fixture::client(std::slice::from_ref(&node.address));
    let cluster = Cluster::new(&client, |_| {});
    let tally = restore(&cluster).await;
    let writes = written.lock().expect("no panic").clone();
    (tally.expect("written"), writes)
}

fn stored() -> Value {
    json!({"key": "k", "status": 200, "answer": {}})
}

fn late() -> Value {
    let answer =
        json!({"error": "late", "code": "DEADLINE_EXCEEDED", "details": {"outcome": "unknown"}});
    json!({"key": "k", "status": 504, "answer": answer})
}

/// The write of both siblings after a read of [`found`], the newest last.
fn both() -> Value {
    json!([
        {"key": "k", "value": "old", "context": "c"},
        {"key": "k", "value": "new", "context": "c"},
    ])
}

fn found(values: &[&str]) -> Value {
    let siblings: Vec<Value> = values.iter().map(|value| json!({"value": value})).collect();
    let answer = json!({"value": values[0], "siblings": siblings, "context": "c"});
    json!({"key": "k", "status": 200, "answer": answer})
}

fn absent() -> Value {
    let answer =
        json!({"error": "key not found", "code": "KEY_NOT_FOUND", "details": {"context": "none"}});
    json!({"key": "k", "status": 404, "answer": answer})
}

#[tokio::test]
async fn a_repeated_write_replaces_the_siblings_that_were_stored() {
    let put = |write| match write {
        // the older value is stored, the newer one is not
        1 => json!([stored(), late()]),
        _ => json!([stored(), stored()]),
    };
    let get = |writes| match writes {
        0 => absent(),
        1 => found(&["old"]),
        _ => found(&["new", "old"]),
    };
    let (tally, writes) = restore(&Saved::default(), put, get).await;
    assert_eq!((tally.added, tally.kept), (1, 0), "{tally:?}");
    assert_eq!(writes[1..], [both()]);
}

/// The cluster has "old" from before, which the write replaces.
#[tokio::test]
async fn all_siblings_are_written_again_if_nothing_was_stored() {
    let put = |write| match write {
        1 => json!([late(), late()]),
        _ => json!([stored(), stored()]),
    };
    let mut saved = Saved::default();
    saved.add("k", "c");
    let get = |writes| match writes {
        2 => found(&["new", "old"]),
        _ => found(&["old"]),
    };
    let (tally, writes) = restore(&saved, put, get).await;
    assert_eq!(tally.replaced, 1, "{tally:?}");
    assert_eq!(writes, [both(), both()]);
}

#[tokio::test]
async fn what_a_client_writes_at_the_same_moment_replaces_the_restored_value() {
    let put = |write| match write {
        1 => json!([stored(), stored()]),
        _ => json!([stored()]),
    };
    let get = |writes| match writes {
        0 => absent(),
        1 => found(&["new", "client", "old"]),
        _ => found(&["client"]),
    };
    let (tally, writes) = restore(&Saved::default(), put, get).await;
    assert_eq!((tally.added, tally.changed), (0, 1), "{tally:?}");
    let client = json!([{"key": "k", "value": "client", "context": "c"}]);
    assert_eq!(writes[1..], [client]);
}

#[tokio::test]
async fn a_key_that_a_client_deletes_stays_deleted() {
    let put = |_| json!([stored(), stored()]);
    let (tally, writes) = restore(&Saved::default(), put, |_| absent()).await;
    assert_eq!((tally.changed, writes.len()), (1, 1), "{tally:?}");
}

#[tokio::test]
async fn an_absent_key_with_one_value_needs_no_read() {
    let (put, get) = (|_| json!([stored()]), |_| found(&["never read"]));
    let (tally, writes) = restore_values(&["new"], &Saved::default(), put, get).await;
    assert_eq!((tally.added, writes.len()), (1, 1), "{tally:?}");
}

/// The key may have had both siblings before.
#[tokio::test]
async fn after_an_unknown_outcome_of_the_shortcut_siblings_are_left_alone() {
    let (put, get) = (|_| json!([late()]), |_| found(&["new", "other"]));
    let (tally, writes) = restore_values(&["new"], &Saved::default(), put, get).await;
    assert_eq!((tally.kept, writes.len()), (1, 1), "{tally:?}");
}

const DEADLINE: &str = "2027-01-05T10:30:00Z";

/// The entry was live when the restore admitted it, and is due at the next read.
async fn restore_due(tried: Option<Tried>, present: Value) -> (Tally, Vec<Value>) {
    let entry = entry(&json!({"key": "k", "value": "new", "expires_at": DEADLINE}));
    let mut saved = Saved::default();
    saved.add("k", "c");
    let clock = Clock::at(DEADLINE.parse().expect("a time"));
    let (put, get) = (|_| json!([stored()]), move |_| present.clone());
    run(put, get, async |cluster| {
        let restore = cluster.read_and_write(vec![(entry, tried)], &saved, clock);
        restore.await
    })
    .await
}

#[tokio::test]
async fn a_value_that_becomes_due_before_its_write_replaces_nothing() {
    let (tally, writes) = restore_due(None, found(&["saved"])).await;
    assert_eq!((tally.expired, writes.len()), (1, 0), "{tally:?}");
}

#[tokio::test]
async fn a_value_that_expires_after_its_write_was_restored() {
    let stored = Tried {
        is_stored: true,
        ..Tried::default()
    };
    let (tally, writes) = restore_due(Some(stored), absent()).await;
    let counts = (tally.added, tally.changed, writes.len());
    assert_eq!(counts, (1, 0, 0), "{tally:?}");
}

#[tokio::test]
async fn the_value_of_a_client_keeps_its_deadline_when_the_restore_yields() {
    let put = |write| match write {
        1 => json!([stored(), stored()]),
        _ => json!([stored()]),
    };
    let get = |writes| {
        let (mut read, client) = match writes {
            0 => return absent(),
            1 => (found(&["new", "client", "old"]), 1),
            _ => (found(&["client"]), 0),
        };
        read["answer"]["siblings"][client]["expires_at"] = json!(DEADLINE);
        read
    };
    let (tally, writes) = restore(&Saved::default(), put, get).await;
    assert_eq!(tally.changed, 1, "{tally:?}");
    let client = json!([{"key": "k", "value": "client", "context": "c", "expires_at": DEADLINE}]);
    assert_eq!(writes[1..], [client]);
}
