//! The sequential round trips and syncs of each operation, which decide its time across zones.

use std::sync::Arc;

use ringd_base::time::unix_ms;
use ringd_rpc::frames::Request;
use ringmaster_shared::clock::Now;
use ringmaster_shared::version::Value;
use tokio::time::Instant;

use crate::{
    coordinator::{Condition, Coordinator, ReplicationError, Scope, Update, WriteRequest},
    rounds,
    testing::{
        key,
        lab::{PATIENCE, TestCluster, Wire, settled, until},
        number,
    },
};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: i64 = 24 * 3_600_000;

/// Both replicas take part in every round, so no request is hedged or left behind.
fn two() -> TestCluster {
    let lab = TestCluster::start(&settled(1, &["a", "b"]), &["a", "b"]);
    lab.wire("b", Wire::Far);
    lab
}

/// The round trips of an operation through this node, and the syncs of the other one.
async fn steps<T>(
    lab: &TestCluster,
    at: &str,
    operation: impl AsyncFnOnce(&Coordinator) -> T,
) -> ((usize, u64), T) {
    let other = &lab.node(if at == "a" { "b" } else { "a" }).replica.store;
    let before = (lab.round_trips(), other.stats().log_syncs);
    let result = operation(&lab.node(at).coordinator).await;
    let steps = (
        lab.round_trips() - before.0,
        other.stats().log_syncs - before.1,
    );
    (steps, result)
}

fn put(name: &str, condition: Condition, ttl: Option<u64>) -> WriteRequest {
    WriteRequest {
        condition,
        ttl,
        ..WriteRequest::plain(key(name), Some(number(1)), PATIENCE)
    }
}

#[derive(Debug)]
struct ExpireInAnHour;

impl Update for ExpireInAnHour {
    fn apply(&self, held: Option<&Value>, now: Now) -> (Option<Value>, bool) {
        (held.map(|value| value.until(now.ms + HOUR_MS)), true)
    }

    fn scope(&self) -> Scope {
        Scope::Store
    }

    fn may_set_deadline(&self) -> bool {
        true
    }
}

async fn expire(coordinator: &Coordinator, name: &str) -> Result<u64, ReplicationError> {
    let updating = coordinator.update(
        key(name),
        Arc::new(ExpireInAnHour),
        crate::coordinator::Abandonment::default(),
        Instant::now(),
        PATIENCE,
    );
    Ok(updating.await?.now.ms)
}

#[tokio::test]
async fn a_ttl_adds_no_step_to_a_write() {
    let lab = two();
    for (name, condition, ttl, expected) in [
        ("plain", Condition::Always, None, (2, 1)),
        ("plain-ttl", Condition::Always, Some(HOUR_MS), (2, 1)),
        ("create", Condition::Absent, None, (2, 2)),
        ("create-ttl", Condition::Absent, Some(HOUR_MS), (2, 2)),
    ] {
        let write = async |node: &Coordinator| node.write(put(name, condition, ttl)).await;
        let (steps, written) = steps(&lab, "a", write).await;
        let deadline = written.expect("written").record.presence().deadline();
        assert_eq!(
            (steps, deadline.is_some()),
            (expected, ttl.is_some()),
            "{name}"
        );
    }
    let read = steps(&lab, "a", async |_| lab.get("a", "plain").await.is_ok());
    assert_eq!(read.await, ((1, 0), true));
    let update = steps(&lab, "a", async |node| expire(node, "plain").await.is_ok());
    assert_eq!(update.await, ((2, 2), true));
    let batch = ["x", "y", "z"].map(|name| put(name, Condition::Always, Some(HOUR_MS)));
    let write = async |node: &Coordinator| {
        node.write_batch_then(batch.into(), Instant::now(), |_| {})
            .await
    };
    let ((round_trips, _), results) = steps(&lab, "a", write).await;
    assert!(results.expect("admitted").iter().all(Result::is_ok));
    assert_eq!(round_trips, 2);
}

#[tokio::test]
async fn a_batch_takes_one_sync_with_more_nodes_than_replicas() {
    let names = ["a", "b", "c", "d", "e"];
    let lab = TestCluster::with_jobs(&settled(1, &names), &names, &[]);
    let mut messages = Vec::new();
    for run in 0..20 {
        let before = lab.held();
        lab.hold(|_, request| matches!(request, Request::WriteBatch { .. }));
        let batch = (0..64).map(|n| put(&format!("{run}/{n}"), Condition::Always, None));
        let writing =
            lab.node("a")
                .coordinator
                .write_batch_then(batch.collect(), Instant::now(), |_| {});
        let counting = async {
            until("records are sent", || lab.held() >= before + 4).await;
            messages.push(lab.held() - before);
            lab.hold(|_, _| false);
        };
        tokio::join!(writing, counting).0.expect("admitted");
    }
    // on a busy machine, the hedge timer may divide a batch
    assert_eq!(messages.iter().min(), Some(&4), "{messages:?}");
}

#[tokio::test]
async fn a_paced_round_is_not_committed_early() {
    let lab = two();
    lab.wire("b", Wire::Up);
    let own = &lab.node("a").replica;
    own.promises
        .raise(unix_ms() + HOUR_MS)
        .await
        .expect("saved");
    lab.hold(|_, request| matches!(request, Request::Propose { .. } | Request::Commit { .. }));
    let voting = async {
        until("a has accepted it", || own.store.has_proposal(&key("k"))).await;
        drop(own.promises.lock(&key("k")).await);
        lab.hold(|_, request| matches!(request, Request::Commit { .. }));
    };
    let writing = lab
        .node("a")
        .coordinator
        .write(put("k", Condition::Absent, None));
    tokio::join!(writing, voting)
        .0
        .expect("it waits for no commit");
}

#[tokio::test]
async fn a_replica_that_votes_after_the_answer_gets_the_record() {
    // its commit overtakes the proposal, or is lost
    for wire in [Wire::Up, Wire::GroupsLost] {
        let names = ["a", "b", "c"];
        let lab = TestCluster::with_jobs(&settled(1, &names), &names, &[]);
        lab.wire("b", Wire::Far);
        lab.wire("c", wire);
        lab.hold(|to, request| to == "c" && matches!(request, Request::Propose { .. }));
        let writing = lab
            .node("a")
            .coordinator
            .write(put("k", Condition::Absent, None));
        writing.await.expect("created");
        lab.hold(|_, _| false);
        let store = &lab.node("c").replica.store;
        until("c has it", || {
            store.get(&key("k")).expect("reads").is_some()
        })
        .await;
    }
}

/// The coordinator has never asked for the time, so it cannot tell whether the lock is due.
#[tokio::test]
async fn a_lock_is_renewed_released_or_refused_without_a_round_for_the_time() {
    for (what, expected) in [("renew", (2, 2)), ("release", (2, 2)), ("refuse", (1, 0))] {
        let lab = two();
        let take = || put("lock", Condition::Absent, Some(HOUR_MS));
        let taken = lab
            .node("b")
            .coordinator
            .write(take())
            .await
            .expect("taken");
        let held = Condition::Exactly(taken.context.without_decision());
        let operation = async |node: &Coordinator| match what {
            "renew" => {
                node.renew(key("lock"), held, 2 * HOUR_MS, Instant::now() + PATIENCE)
                    .await
            }
            "release" => {
                node.write(WriteRequest {
                    value: None,
                    ..put("lock", held, None)
                })
                .await
            }
            _ => node.write(take()).await,
        };
        let (steps, result) = steps(&lab, "a", operation).await;
        let is_refused = matches!(result, Err(ReplicationError::Precondition { .. }));
        assert!(
            result.is_ok() != (what == "refuse" && is_refused),
            "{what}: {result:?}"
        );
        assert_eq!(steps, expected, "{what}");
    }
}

#[tokio::test]
async fn no_deadline_counts_from_the_estimate_of_a_wrong_clock() {
    for (skew, is_update) in [(DAY_MS, true), (-DAY_MS, true), (-DAY_MS, false)] {
        let names = ["a", "b", "c"];
        let mut lab = TestCluster::start(&settled(1, &names), &names);
        lab.put("a", "k", 1).await.expect("written");
        lab.converge(&["k"]).await;
        lab.restart("b", skew);
        let (node, before) = (&lab.node("b").coordinator, unix_ms());
        if is_update {
            expire(node, "k").await.expect("updated");
        } else {
            node.write(put("k", Condition::Always, Some(HOUR_MS)))
                .await
                .expect("written");
        }
        let deadline = lab
            .get("a", "k")
            .await
            .expect("read")
            .record
            .presence()
            .deadline();
        let start = deadline.expect("a deadline") - HOUR_MS;
        assert!((before..=unix_ms()).contains(&start), "{skew}");
    }
}

#[tokio::test]
async fn after_a_vote_the_saved_bound_follows_the_clock() {
    let lab = two();
    let bound = |name| lab.node(name).replica.identity.ballot_bound();
    let create = put("k", Condition::Absent, None);
    lab.node("a")
        .coordinator
        .write(create)
        .await
        .expect("created");
    let of_the_vote = bound("a").max(bound("b"));
    let has_moved = || bound("a").min(bound("b")) > of_the_vote;
    until("the bounds move on", has_moved).await;
    assert!(bound("a") <= unix_ms() + rounds::LEASE);
    for clock in [of_the_vote - 60_000, of_the_vote + 60_000] {
        assert_eq!(
            rounds::renewed_bound(of_the_vote, clock),
            None,
            "a wrong clock"
        );
    }
}
