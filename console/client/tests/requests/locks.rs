use std::{cell::Cell, time::Duration};

use fake_node::{FakeNode, Reply, ok, refused};
use ringmaster_client::{
    Claim, ErrorCode, Lock, Lost,
    admin::{Attempt, LockKey, Retry, is_lock_value},
};
use serde_json::{Value, json};

use crate::{client, patient, written};

const HOUR: Duration = Duration::from_secs(3600);

thread_local! {
    /// The clock of the locks, so that only a test makes a renewal due.
    static NOW: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// All claims have the same holder and process.
fn claim(id: &str) -> Claim {
    let mut claim = Claim::new("me".to_owned(), "true".to_owned());
    id.clone_into(&mut claim.id);
    claim
}

fn free() -> Reply {
    Reply::refusal(404, "KEY_NOT_FOUND", &json!({"context": "free"}))
}

fn won() -> Reply {
    ok(&json!({"context": "first", "fence": 7}))
}

fn changed() -> Reply {
    refused(ErrorCode::PreconditionFailed, "changed")
}

fn renewed() -> Reply {
    let deadline = "2027-01-05T10:30:00Z";
    ok(&json!({"key": "k", "ttl": 3600, "expires_at": deadline, "context": "second", "fence": 8}))
}

/// A read of this value, with an old tombstone as its sibling.
fn has(value: &Value) -> Reply {
    let siblings = json!([{ "value": value }, {}]);
    ok(&json!({"value": value, "siblings": siblings, "context": "second", "ttl": 5}))
}

fn has_claim(id: &str) -> Reply {
    has(&json!(claim(id)))
}

fn key_at(node: &FakeNode) -> LockKey {
    let key = LockKey::new(&patient(&[&node.address]), "k", claim("own"));
    key.expiring(HOUR, || NOW.get(), Retry::new(HOUR))
}

async fn acquire(node: &FakeNode) -> Lock {
    NOW.set(Duration::ZERO);
    match key_at(node).attempt().await {
        Ok(Attempt::Won(Some(lock))) => lock,
        other => panic!("{other:?}"),
    }
}

/// A lock that is held, and its node, which has these replies left.
async fn held(replies: &[Reply]) -> (Lock, FakeNode) {
    let node = FakeNode::prepared([&[free(), won()], replies].concat()).await;
    (acquire(&node).await, node)
}

/// Call it before the lock's task has first run.
async fn next_renewal(lock: &Lock) -> Result<(), Lost> {
    NOW.set(HOUR / 6);
    tokio::select! {
        () = lock.renewed_since(Duration::ZERO) => Ok(()),
        lost = lock.lost() => Err(lost),
    }
}

#[track_caller]
fn assert_last(asked: &[String], action: &str, context: &str) {
    let last = asked.last().expect("a request");
    let condition = format!("if-match: \"{context}\"\r\n");
    assert!(
        last.starts_with(&format!("POST /api/v1/data/k{action} ")) && last.contains(&condition),
        "{last}"
    );
}

#[tokio::test]
async fn a_renewal_continues_with_the_new_context_of_its_claim() {
    // a read that fails decides nothing
    let replies = [
        changed(),
        Reply::Dies,
        changed(),
        has_claim("own"),
        renewed(),
    ];
    let (lock, node) = held(&replies).await;
    assert_eq!(next_renewal(&lock).await, Ok(()));
    assert_eq!(lock.fence(), 7);
    assert_last(&node.asked().await, "/renew", "second");
}

#[tokio::test]
async fn a_lock_is_lost_when_the_key_lacks_its_claim() {
    for replies in [
        &[changed(), has_claim("other")][..],
        &[changed(), has(&json!(7))],
        &[changed(), free()],
        &[free()],
    ] {
        let (lock, _node) = held(replies).await;
        assert_eq!(next_renewal(&lock).await, Err(Lost::Taken), "{replies:?}");
        let (lock, _node) = held(replies).await;
        assert_eq!(lock.release().await, Ok(false), "{replies:?}");
    }
}

#[tokio::test]
async fn a_release_deletes_its_claim_under_a_new_context() {
    let own = || has_claim("own");
    for replies in [
        &[changed(), own(), written()][..],
        // this 412 does not show that the first delete took effect
        &[Reply::Dies, changed(), own(), written()],
        &[changed(), Reply::Dies, changed(), own(), written()],
        &[changed(), own(), changed(), own(), written()],
    ] {
        let (lock, node) = held(replies).await;
        assert_eq!(lock.release().await, Ok(true), "{replies:?}");
        assert_last(&node.asked().await, "/delete", "second");
    }
}

#[tokio::test]
async fn an_attempt_without_a_response_finds_its_claim() {
    let node = FakeNode::prepared(vec![free(), Reply::Dies, has_claim("own"), renewed()]).await;
    assert_eq!(acquire(&node).await.fence(), 8);
    assert_last(&node.asked().await, "/renew", "second");
}

#[tokio::test]
async fn an_abandoned_attempt_is_cancelled_by_replacing_its_version() {
    let node = FakeNode::prepared(vec![free(), Reply::Dies, free(), free(), written()]).await;
    let mut key = key_at(&node);
    key.attempt().await.expect_err("no response");
    assert!(key.is_involved());
    let state = key.read().await.expect("read");
    key.leave(&state).await.expect("written");
    let asked = node.asked().await;
    assert_last(&asked[..2], "/put", "free");
    assert_last(&asked, "/put", "free");
    assert!(asked[4].ends_with(r#"{"value":{"released_locks":[]},"ttl":3600.0}"#));
}

#[tokio::test]
async fn a_step_of_a_killed_console_locks_nothing() {
    let step = has(&json!({"released_locks": []}));
    let node = FakeNode::prepared(vec![has_claim("other"), step, won()]).await;
    let client = client(&[&node.address]);
    for fence in [None, Some(7)] {
        let lock = client.try_lock("k", "me", HOUR).await.expect("served");
        assert_eq!(lock.map(|lock| lock.fence()), fence);
    }
    assert_last(&node.asked().await, "/put", "second");
}

#[test]
fn a_claim_is_recognised_however_its_time_is_written() {
    let mut value = json!(claim("0123456789abcdef"));
    for (since, is_claim) in [
        ("2027-01-05T10:30:00Z", true),
        ("2027-01-05T10:30:00.890Z", true),
        ("2027-01-05T10:30:00.123456+00:00", true),
        ("yesterday", false),
    ] {
        value["since"] = json!(since);
        assert_eq!(is_lock_value(&(&value).into()), is_claim, "{since}");
    }
    (value["since"], value["more"]) = (json!("2027-01-05T10:30:00Z"), json!(1));
    assert!(!is_lock_value(&(&value).into()));
}

#[test]
fn a_registration_reports_that_its_task_has_ended() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let registration = runtime.block_on(async {
        let node = FakeNode::prepared(vec![written()]).await;
        let client = client(&[&node.address]);
        client.register("k", &1, HOUR).await.expect("written")
    });
    assert_eq!(registration.error(), None);
    drop(runtime);
    assert!(registration.error().is_some());
}
