//! Conditional writes with the real driver and real stores: what depends on time, clocks and background work.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use ringd_base::{jobs::Job, time::unix_ms};
use ringd_rpc::frames::{Request, Response, TombstoneState};
use ringmaster_shared::{
    api::data::Consistency, clock::MAX_DRIFT_MS, proposal::WriteBallot, version::Record,
};
use tokio::task::JoinHandle;

use crate::{
    coordinator::{Condition, ReplicationError, WriteOutcome, WriteRequest},
    testing::{
        found, key,
        lab::{PATIENCE, TestCluster, Wire, settled, until},
        number, record,
    },
};

const THREE: [&str; 3] = ["a", "b", "c"];
const TWO_YEARS_MS: u64 = 2 * MAX_DRIFT_MS;
/// For a write that can only time out.
const SHORT: Duration = Duration::from_secs(2);

type Written = Result<WriteOutcome, ReplicationError>;

fn three(jobs: &'static [Job]) -> TestCluster {
    TestCluster::with_jobs(&settled(1, &THREE), &THREE, jobs)
}

fn write(
    lab: &TestCluster,
    at: &str,
    k: &str,
    value: Option<u64>,
    condition: Condition,
    timeout: Duration,
) -> JoinHandle<Written> {
    let request = WriteRequest {
        key: key(k),
        value: value.map(number),
        context: None,
        condition,
        consistency: Consistency::Quorum,
        timeout,
        time: None,
        authors: Vec::new(),
        abandonment: crate::coordinator::Abandonment::default(),
        keeps_deadline: false,
        ttl: None,
    };
    let coordinator = lab.node(at).coordinator.clone();
    tokio::spawn(async move { coordinator.write(request).await })
}

async fn create(lab: &TestCluster, at: &str, k: &str, value: u64) -> Written {
    let writing = write(lab, at, k, Some(value), Condition::Absent, PATIENCE);
    writing.await.expect("no panic")
}

async fn read(lab: &TestCluster, at: &str, k: &str) -> Record {
    Record::clone(&lab.get(at, k).await.expect("a quorum").record)
}

/// Another coordinator gets a promise from this replica, and is not heard of again.
async fn outbid_at(lab: &TestCluster, at: &str, k: &str) {
    let ballot = WriteBallot {
        round: unix_ms() + 30_000,
        tie: 1,
    };
    let request = Request::Prepare {
        key: key(k),
        ballot,
        whole: false,
    };
    let answer = lab.node(at).replica.serve(1, request).await;
    assert!(matches!(answer, Response::Promised { .. }), "{answer:?}");
}

fn is_proposal(request: &Request) -> bool {
    matches!(request, Request::Propose { .. })
}

#[tokio::test]
async fn a_ballot_that_is_outbid_does_not_wait_for_a_silent_replica() {
    let lab = three(&[]);
    lab.wire("c", Wire::Stalled);
    outbid_at(&lab, "b", "k").await;
    create(&lab, "a", "k", 1)
        .await
        .expect("outbid before its proposal");

    lab.hold(|to, request| to == "b" && is_proposal(request));
    let writing = write(&lab, "a", "other", Some(1), Condition::Absent, PATIENCE);
    until("the write is proposed", || lab.held() > 0).await;
    outbid_at(&lab, "b", "other").await;
    lab.hold(|_, _| false);
    writing
        .await
        .expect("no panic")
        .expect("outbid during its proposal");
}

#[tokio::test]
async fn tombstone_gc_waits_for_a_write_that_the_tombstone_covers() {
    let lab = three(&[]);
    lab.hold(|_, request| is_proposal(request));
    let writing = write(&lab, "a", "k", Some(1), Condition::Absent, PATIENCE);
    let a = &lab.node("a").replica;
    until("a has accepted it", || a.store.has_proposal(&key("k"))).await;
    // b finishes the write, while the proposals of a are still on their way
    let proposal = a.store.proposal(&key("k")).expect("reads").expect("open");
    for node in lab.nodes.values() {
        let stored = node.replica.store.merge_issued(
            key("k"),
            proposal.record.clone(),
            proposal.record.max_hlc(),
        );
        stored.await.expect("stored");
    }
    lab.write("b", "k", None, None).await.expect("deleted");
    lab.converge(&["k"]).await;
    let state = async || {
        let partition = a
            .topology
            .current()
            .expect("a topology")
            .partition_of(&key("k"));
        let keys = vec![(key("k"), lab.stored("k")[&a.node_id])];
        match a
            .serve(1, Request::TombstoneCheck { partition, keys })
            .await
        {
            Response::Tombstones { states, .. } => states[0],
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(state().await, TombstoneState::Hinted);
    lab.hold(|_, _| false);
    let written = writing.await.expect("no panic").expect("it had won");
    assert_eq!(
        found(&written.record),
        Some(1),
        "the answer names its own version"
    );
    assert_eq!(found(&read(&lab, "c", "k").await), None);
    assert_eq!(state().await, TombstoneState::Holds);
}

/// `a` alone accepts a write, which times out, and is then cut off.
async fn strand_a_write(lab: &TestCluster) {
    lab.hold(|_, request| is_proposal(request));
    let failed = write(lab, "a", "k", Some(1), Condition::Absent, SHORT).await;
    let failed = failed.expect("no panic");
    assert!(
        matches!(
            failed,
            Err(ReplicationError::Deadline {
                may_have_written: true,
                ..
            })
        ),
        "{failed:?}"
    );
    lab.wire("a", Wire::Cut);
    lab.hold(|_, request| matches!(request, Request::Propose { proposal, .. } if found(&proposal.record) == Some(1)));
    assert_eq!(found(&read(lab, "b", "k").await), None);
}

async fn end_the_outage(lab: &TestCluster) {
    lab.wire("a", Wire::Up);
    lab.hold(|_, _| false);
    let is_open = || {
        lab.nodes
            .values()
            .any(|node| node.replica.store.has_proposal(&key("k")))
    };
    until("no proposal is open", || !is_open()).await;
}

#[tokio::test]
async fn a_write_with_an_unknown_outcome_can_take_effect_until_another_one_succeeds() {
    let unrepeated = async {
        let lab = three(&[Job::OpenProposals]);
        strand_a_write(&lab).await;
        end_the_outage(&lab).await;
        found(&read(&lab, "b", "k").await)
    };
    let repeated = async {
        let lab = three(&[Job::OpenProposals]);
        strand_a_write(&lab).await;
        let created = create(&lab, "b", "k", 2).await.expect("the key is absent");
        let release = write(
            &lab,
            "b",
            "k",
            None,
            Condition::Exactly(created.context),
            PATIENCE,
        );
        release.await.expect("no panic").expect("deleted");
        end_the_outage(&lab).await;
        found(&read(&lab, "a", "k").await)
    };
    assert_eq!(tokio::join!(unrepeated, repeated), (Some(1), None));
}

#[tokio::test]
async fn a_node_saves_no_promise_that_the_others_refuse() {
    let mut lab = three(&[]);
    lab.restart("a", TWO_YEARS_MS.cast_signed());
    let refused = create(&lab, "a", "k", 1).await;
    assert!(
        matches!(refused, Err(ReplicationError::QuorumNotMet { .. })),
        "{refused:?}"
    );
    assert_eq!(lab.node("a").replica.identity.ballot_bound(), 0);
    lab.restart("a", 0);
    lab.wire("c", Wire::Cut);
    create(&lab, "b", "other", 1)
        .await
        .expect("a and b promise");
}

#[tokio::test]
async fn a_node_withdraws_promises_that_are_years_ahead() {
    let mut lab = three(Job::ALL);
    outbid_at(&lab, "c", "k").await;
    let legitimate = lab.node("c").replica.promises.latest();
    let a = lab.node("a").replica.identity.clone();
    a.store_ballot_bound(unix_ms() + TWO_YEARS_MS)
        .expect("saved");
    lab.restart("a", 0);
    // b can recover only from a, and has no promises to report
    let b = &lab.node("b").replica.identity;
    b.mark_data_lost().expect("saved");
    lab.adopt_everywhere(&settled(2, &THREE), &THREE).await;
    until("b has recovered", || !b.needs_refill()).await;
    let kept = lab.node("a").replica.promises.latest();
    assert!(
        (legitimate..legitimate + 3_600_000).contains(&kept),
        "{kept}"
    );
    assert!(a.ballot_bound() < legitimate + 3_600_000);
    lab.wire("c", Wire::Cut);
    create(&lab, "a", "k", 1).await.expect("a and b promise");
}

#[tokio::test]
async fn ballots_of_many_keys_do_not_outrun_the_clock() {
    let lab = three(&[]);
    let keys: Vec<String> = (0..2000).map(|n| format!("k{n}")).collect();
    let created = join_all(keys.iter().map(|k| create(&lab, "a", k, 1))).await;
    assert!(created.iter().all(Result::is_ok));
    let store = &lab.node("a").replica.store;
    let stored = keys
        .iter()
        .filter_map(|k| store.version(&key(k)).expect("reads"));
    let rounds: Vec<u64> = stored.map(|version| version.clock.decided()).collect();
    let distinct: BTreeSet<u64> = rounds.iter().copied().collect();
    assert!(
        4 * distinct.len() < rounds.len(),
        "keys share the round of a second"
    );
    assert!(distinct.last() <= Some(&unix_ms()));
}

#[tokio::test]
async fn a_ballot_that_is_far_ahead_of_the_clock_lasts_for_a_round() {
    let lab = three(&[]);
    let mut ahead = record("w", 1, 1);
    ahead.clock = ahead.clock.decided_in(unix_ms() + 3_600_000);
    for node in lab.nodes.values() {
        let stored = node
            .replica
            .store
            .merge_issued(key("k"), ahead.clone(), ahead.max_hlc());
        stored.await.expect("stored");
    }
    // the paused clock does not advance by itself while a blocking task runs
    let (frozen, thawed) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || thawed.recv());
    tokio::time::pause();
    let paced = write(
        &lab,
        "a",
        "k",
        Some(2),
        Condition::Exactly(ahead.clock),
        PATIENCE,
    );
    for n in 0..20 {
        create(&lab, "a", &format!("usual-{n}"), 1)
            .await
            .expect("it needs no time");
    }
    assert_eq!(found(&read(&lab, "a", "k").await), Some(1));
    tokio::time::resume();
    drop(frozen);
    paced.await.expect("no panic").expect("replaced");
}

/// As a cluster directly after its migration from data format 1 or 2.
#[tokio::test]
async fn a_cluster_that_lists_no_data_directories_elects_conditional_writes() {
    let lab = three(&[]);
    for node in lab.nodes.values() {
        let adopted = node.replica.topology.adopt(settled(2, &THREE)).await;
        adopted.expect("adopted");
    }
    let created = create(&lab, "a", "k", 1).await.expect("created");
    assert!(created.fence.is_some());
    assert!(read(&lab, "b", "k").await.siblings[0].anchor.is_some());
}
