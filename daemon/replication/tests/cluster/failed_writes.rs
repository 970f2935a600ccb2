//! Cutoffs and deadlines with the real driver and real stores.

use std::{pin::pin, time::Duration};

use futures_util::poll;
use ringd_base::{jobs::Job, time::unix_ms};
use ringd_rpc::frames::{Request, Response};
use ringmaster_shared::{
    api::data::Consistency, clock::Hlc, member::MemberStatus, proposal::WriteBallot,
    version::Record,
};
use tokio::time::Instant;

use crate::{
    coordinator::{Condition, ReplicationError, WriteRequest},
    promises::Vote,
    testing::{
        alone, dot, found, key,
        lab::{PATIENCE, TestCluster, Wire, is_write, plain, settled, until},
        number, sibling,
    },
};

const THREE: [&str; 3] = ["a", "b", "c"];
const HOUR_MS: u64 = 3_600_000;

fn three(jobs: &'static [Job]) -> TestCluster {
    TestCluster::with_jobs(&settled(1, &THREE), &THREE, jobs)
}

/// Written by another coordinator so many milliseconds ago.
fn written_ago(ms: u64) -> Record {
    alone(sibling(
        dot("x", 1),
        Hlc::from_parts(unix_ms() - ms, 0).0,
        99,
    ))
}

/// As a coordinator whose clock is an hour ahead.
fn promise_far_ahead(lab: &TestCluster, name: &str, k: &str) {
    let (round, tie) = (unix_ms() + HOUR_MS, 0);
    lab.node(name)
        .replica
        .identity
        .store_ballot_bound(round)
        .expect("saved");
    let promises = &lab.node(name).replica.promises;
    let vote = promises.promise(&key(k), WriteBallot { round, tie }, Vote::Promise);
    assert_eq!(vote, Ok(()));
}

fn is_overtaken(error: &ReplicationError) -> bool {
    matches!(
        error,
        ReplicationError::Deadline {
            may_have_written: true,
            ..
        }
    ) && error.to_string().contains("stored it too late")
}

#[tokio::test]
async fn an_election_hides_a_failed_write() {
    let lab = three(&[]);
    let create = WriteRequest {
        condition: Condition::Absent,
        ..plain("k", Some(number(1)))
    };
    lab.node("a").coordinator.write(create).await.expect("won");
    let returning = Request::Write {
        key: key("k"),
        record: written_ago(60_000),
        issued: Hlc(u64::MAX),
    };
    let answer = lab.node("a").replica.serve(1, returning).await;
    assert_eq!(answer, Response::Overtaken);
    let read = lab.get("a", "k").await.expect("read");
    assert_eq!(found(&read.record), Some(1));
}

#[tokio::test]
async fn a_promise_during_the_sync_overtakes_a_write() {
    let lab = three(&[]);
    for k in (0..).map(|n| format!("k{n}")) {
        let write = Request::Write {
            key: key(&k),
            record: written_ago(0),
            issued: Hlc(u64::MAX),
        };
        let mut storing = pin!(lab.node("a").replica.serve(1, write));
        if poll!(&mut storing).is_pending() {
            promise_far_ahead(&lab, "a", &k);
            return assert_eq!(storing.await, Response::Overtaken);
        }
    }
}

#[tokio::test]
async fn a_write_needs_a_quorum_that_has_stored_it_in_time() {
    let lab = three(&[]);
    let cases = [
        ("one", Consistency::Quorum, &["b"][..], true),
        ("all", Consistency::All, &["b"], true),
        ("two", Consistency::Quorum, &["b", "c"], false),
    ];
    for (k, consistency, overtaken, succeeds) in cases {
        let before = lab.held();
        lab.hold(|_, request| is_write(request));
        let between = async {
            until("its record is under way", || lab.held() == before + 2).await;
            for name in overtaken {
                promise_far_ahead(&lab, name, k);
            }
            lab.hold(|_, _| false);
        };
        let request = WriteRequest {
            consistency,
            ..plain(k, Some(number(1)))
        };
        let (result, ()) = tokio::join!(lab.node("a").coordinator.write(request), between);
        assert_eq!(result.is_ok(), succeeds, "{k}: {result:?}");
        assert!(result.as_ref().err().is_none_or(is_overtaken), "{result:?}");
    }
    lab.put("a", "two", 2)
        .await
        .expect("its query reports the round");
}

#[tokio::test]
async fn a_replica_that_lost_its_data_counts_once_it_has_the_promises_of_the_others() {
    let lab = three(&[Job::PromiseRepair]);
    promise_far_ahead(&lab, "c", "other");
    lab.hold(|_, request| matches!(request, Request::Proposals { .. }));
    let a = &lab.node("a").replica;
    a.identity.mark_data_lost().expect("noted");
    lab.wire("c", Wire::WritesStalled);
    let brief = WriteRequest {
        timeout: Duration::from_millis(300),
        ..plain("k", Some(number(1)))
    };
    lab.node("b")
        .coordinator
        .write(brief)
        .await
        .expect_err("only b counts");

    lab.hold(|_, _| false);
    until("the promises are restored", || !a.promises.may_be_lost()).await;
    assert!(a.identity.needs_refill() && a.promises.round_of(&key("k")) > unix_ms());
    promise_far_ahead(&lab, "b", "k");
    lab.put("b", "k", 2).await.expect("a and b count");
}

#[tokio::test]
async fn a_write_gets_no_timestamp_after_the_deadline_of_its_request() {
    let lab = three(&[]);
    lab.gossip("c", MemberStatus::Dead);
    // the local replica answers at once, so that no timer is looked at
    let request = WriteRequest {
        consistency: Consistency::One,
        timeout: Duration::ZERO,
        ..plain("k", Some(number(1)))
    };
    let writing = lab
        .node("a")
        .coordinator
        .write_then(request, Instant::now(), |_| {});
    let error = writing.await.expect_err("too late");
    assert_eq!(
        error.to_string(),
        "the request timed out on this node; nothing was changed; retry"
    );
    let read = lab
        .node("a")
        .coordinator
        .read(key("k"), Consistency::One, PATIENCE);
    assert_eq!(found(&read.await.expect("read").record), None);
}
