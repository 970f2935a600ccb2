//! Expiry with the real driver and real stores: clocks, the sweep, and every kind of request that meets a due value.

use std::sync::Arc;

use futures_util::future::join_all;
use ringd_base::{jobs::Job, time::unix_ms};
use ringd_rpc::frames::{KeyFilter, Request};
use ringmaster_shared::{
    api::data::Consistency, event::EventCode, member::MemberStatus, version::Presence,
};
use tokio::time::Instant;

use crate::{
    coordinator::{Condition, ReplicationError, WriteRequest},
    testing::{
        found, id, key,
        lab::{PATIENCE, TestCluster, Wire, is_group, plain, settled, until},
        number, page_of,
    },
};

const THREE: [&str; 3] = ["a", "b", "c"];
const HOUR_MS: u64 = 3_600_000;
const DAY_MS: i64 = 24 * 3_600_000;
/// A deadline that has passed.
const PAST: u64 = 1;

fn three(jobs: &'static [Job]) -> TestCluster {
    TestCluster::with_jobs(&settled(1, &THREE), &THREE, jobs)
}

async fn put_until(lab: &TestCluster, k: &str, deadline: u64) {
    let written = lab
        .write("a", k, Some(number(1).until(deadline)), None)
        .await;
    written.expect("written");
}

fn expiring_keys(lab: &TestCluster, name: &str) -> u64 {
    lab.node(name).replica.store.stats().expiring_keys
}

#[tokio::test]
async fn no_request_finds_a_due_value() {
    let lab = three(&[]);
    let coordinator = &lab.node("b").coordinator;
    put_until(&lab, "live", unix_ms() + HOUR_MS).await;

    put_until(&lab, "read", PAST).await;
    let read = lab.get("b", "read").await.expect("read");
    assert_eq!(found(&read.record), None);
    let stored = lab.stored("read").into_values();
    assert!(
        stored.filter(|f| *f == read.record.fingerprint()).count() >= 2,
        "the tombstone is on a quorum"
    );

    put_until(&lab, "one", PAST).await;
    let read = coordinator
        .read(key("one"), Consistency::One, PATIENCE)
        .await;
    assert_eq!(found(&read.expect("read").record), None);

    put_until(&lab, "batch", PAST).await;
    let keys = vec![key("batch"), key("live")];
    let reads = coordinator
        .read_batch(&keys, Consistency::Quorum, PATIENCE)
        .await;
    let reads = reads.expect("read").into_iter().flatten().flatten();
    assert_eq!(
        reads.map(|read| found(&read.record)).collect::<Vec<_>>(),
        [None, Some(1)]
    );

    put_until(&lab, "listed", PAST).await;
    let listing = coordinator
        .list(&page_of("", None, 10), PATIENCE)
        .await
        .expect("listed");
    assert_eq!(listing.keys, [key("live")]);
    assert!(listing.deadlines[0] > Some(unix_ms()));

    put_until(&lab, "renewed", PAST).await;
    let renewed = coordinator
        .renew(
            key("renewed"),
            Condition::Present,
            HOUR_MS,
            Instant::now() + PATIENCE,
        )
        .await;
    assert!(
        matches!(
            renewed,
            Err(ReplicationError::Precondition { present: false, .. })
        ),
        "{renewed:?}"
    );

    let conditional = |k, condition| WriteRequest {
        condition,
        ..plain(k, Some(number(2)))
    };
    for (condition, holds) in [(Condition::Absent, true), (Condition::Present, false)] {
        put_until(&lab, "written", PAST).await;
        let written = coordinator.write(conditional("written", condition)).await;
        assert_eq!(written.is_ok(), holds, "{written:?}");
    }
    put_until(&lab, "restored", PAST).await;
    let batch = ["restored", "live"].map(|k| conditional(k, Condition::Absent));
    let results = coordinator
        .write_batch_then(batch.into(), Instant::now(), |_| {})
        .await
        .expect("admitted");
    assert!(
        matches!(
            results[..],
            [Ok(_), Err(ReplicationError::Precondition { .. })]
        ),
        "{results:?}"
    );
}

#[tokio::test]
async fn one_wrong_clock_changes_nothing_and_is_named() {
    for skew in [DAY_MS, -DAY_MS] {
        let mut lab = three(&[]);
        lab.restart("b", skew);
        let coordinator = &lab.node("b").coordinator;
        let before = unix_ms();
        let time = coordinator
            .time_for_deadlines(Instant::now() + PATIENCE)
            .await
            .expect("three clocks");
        assert!((before..=unix_ms()).contains(&time.ms));
        assert!(coordinator.expiry_stats().clock_offset_ms.abs_diff(skew) < HOUR_MS);
        let events = lab.node("b").events.newest(100);
        let named = events
            .iter()
            .filter(|event| event.code == EventCode::ClockSkew);
        assert_eq!(
            named.map(|event| event.subject.clone()).collect::<Vec<_>>(),
            [Some(id("b"))]
        );
        put_until(&lab, "live", before + HOUR_MS).await;
        put_until(&lab, "due", before - HOUR_MS).await;
        for (k, value) in [("live", Some(1)), ("due", None)] {
            assert_eq!(
                found(&lab.get("b", k).await.expect("read").record),
                value,
                "{k}, {skew}"
            );
        }

        // two clocks that disagree set no deadline, and expire nothing early
        lab.wire("c", Wire::Cut);
        let refused = coordinator
            .time_for_deadlines(Instant::now() + PATIENCE)
            .await;
        assert!(
            matches!(refused, Err(ReplicationError::NoTime(_))),
            "{refused:?}"
        );
        assert_eq!(
            found(&lab.get("b", "live").await.expect("read").record),
            Some(1)
        );
    }
}

#[tokio::test]
async fn a_silent_clock_is_not_waited_for() {
    let lab = three(&[]);
    let rules: [fn(&str, &Request) -> bool; 2] = [|to, _| to == "b", |to, _| to == "c"];
    for rule in rules {
        lab.hold(rule);
        let asking = lab
            .node("a")
            .coordinator
            .time_for_deadlines(Instant::now() + PATIENCE * 2);
        tokio::time::timeout(PATIENCE, asking)
            .await
            .expect("hedged")
            .expect("two clocks");
    }
}

#[tokio::test]
async fn the_sweep_needs_no_request_and_no_particular_replica() {
    let lab = three(Job::ALL);
    put_until(&lab, "live", unix_ms() + HOUR_MS).await;
    lab.converge(&["live"]).await;
    // the others take over for it, at first without knowing that it is down
    lab.node("c").stop.cancel();
    lab.wire("c", Wire::Cut);
    for n in 0..40 {
        put_until(&lab, &format!("k{n}"), PAST).await;
    }
    let are_swept = || expiring_keys(&lab, "a") == 1 && expiring_keys(&lab, "b") == 1;
    until("the due values have expired", are_swept).await;
    lab.gossip("c", MemberStatus::Dead);
    for n in 40..80 {
        put_until(&lab, &format!("k{n}"), PAST).await;
    }
    until("the next ones have expired", are_swept).await;
    let stats = ["a", "b"].map(|name| lab.node(name).coordinator.expiry_stats());
    assert!(
        stats
            .iter()
            .all(|stats| stats.expired_by_sweep > 0 && stats.expired_by_request == 0)
    );
    assert_eq!(
        found(&lab.get("a", "live").await.expect("read").record),
        Some(1)
    );
}

/// Due values in one partition of which `a` is the first replica, in the order of their deadlines.
async fn backlog(lab: &TestCluster, count: usize) -> Vec<String> {
    let topology = lab.node("a").replica.topology.current().expect("a ring");
    let first = (0..topology.partition_count()).find(|p| topology.replicas(*p)[0] == id("a"));
    let names = (0..).map(|n| format!("k{n}"));
    let names = names.filter(|k| Some(topology.partition_of(&key(k))) == first);
    let names: Vec<String> = names.take(count).collect();
    let due = |(deadline, k): (u64, &String)| plain(k, Some(number(1).until(deadline)));
    let requests = (PAST..).zip(&names).map(due).collect();
    let writing = lab
        .node("a")
        .coordinator
        .write_batch_then(requests, Instant::now(), |_| {});
    assert!(writing.await.expect("admitted").iter().all(Result::is_ok));
    let is_stored = |name| expiring_keys(lab, name) == count as u64;
    until("all replicas have them", || {
        THREE.into_iter().all(is_stored)
    })
    .await;
    names
}

#[tokio::test]
async fn the_sweep_shares_the_messages_of_its_keys_and_is_no_client() {
    let lab = three(&[]);
    backlog(&lab, 100).await;
    lab.hold(|_, request| match request {
        Request::WriteGroup { is_background, .. } => !is_background,
        other => !is_group(other) && *other != Request::Clock,
    });
    let before = lab.carried();
    lab.node("a").coordinator.sweep_passes(usize::MAX).await;
    let stats = lab.node("a").coordinator.expiry_stats();
    assert_eq!((stats.expired_by_sweep, lab.held()), (100, 0));
    assert!(lab.carried() - before <= 2 * 4, "four pages for two nodes");
}

#[tokio::test]
async fn a_watched_key_expires_before_a_backlog() {
    let lab = three(&[]);
    let names = backlog(&lab, 200).await;
    let (unwatched, watched) = (key(&names[198]), key(&names[199]));
    let poll = Request::Changes {
        caller: 1,
        cursor: None,
        filter: Arc::new(KeyFilter::new([], [KeyFilter::hash(&watched)])),
        hold_ms: 0,
    };
    let node = lab.node("a");
    node.replica.serve(1, poll).await;
    node.coordinator.sweep_passes(2).await;
    let is_due = |key| {
        let record = node.replica.store.get(key).expect("readable");
        found(&record.expect("stored")).is_some()
    };
    until("the watched key has expired", || !is_due(&watched)).await;
    assert!(is_due(&unwatched));
    let status = node.replica.jobs.status();
    let progress = status.jobs["expiry"].progress.as_ref().expect("it runs");
    assert!(progress.left > Some(100), "{progress:?}");
}

#[tokio::test]
async fn renewals_keep_the_context_and_raise_the_fencing_number() {
    let lab = three(&[]);
    let deadline = unix_ms() + HOUR_MS;
    let take = WriteRequest {
        condition: Condition::Absent,
        ..plain("lock", Some(number(1).until(deadline)))
    };
    let taken = lab.node("a").coordinator.write(take).await.expect("taken");
    let (context, mut fence) = (taken.context.without_decision(), taken.fence);
    let mut kept = None;
    for (at, asked) in [("b", 2 * HOUR_MS), ("c", HOUR_MS)] {
        let renewing = lab.node(at).coordinator.renew(
            key("lock"),
            Condition::Exactly(context.clone()),
            asked,
            Instant::now() + PATIENCE,
        );
        let renewed = renewing.await.expect("renewed");
        let kept = *kept.get_or_insert(renewed.ttl_start.expect("a time") + asked);
        assert!(kept > deadline);
        assert_eq!(renewed.record.presence(), Presence::Until(kept));
        assert_eq!(renewed.context.without_decision(), context);
        assert!(fence.is_some() && renewed.fence > fence);
        fence = renewed.fence;
    }
    lab.put("a", "lock", 2).await.expect("written");
    let renewed = lab
        .node("a")
        .coordinator
        .renew(
            key("lock"),
            Condition::Present,
            HOUR_MS,
            Instant::now() + PATIENCE,
        )
        .await;
    assert!(
        matches!(renewed, Err(ReplicationError::NoDeadline)),
        "{renewed:?}"
    );
}

#[tokio::test]
async fn the_readers_of_a_due_value_share_its_expiry_and_report_their_wait() {
    let lab = three(&[]);
    put_until(&lab, "k", PAST).await;
    let promises = &lab.node("a").replica.promises;
    let reads = join_all((0..300).map(|_| lab.get("a", "k"))).await;
    let reads: Vec<_> = reads.into_iter().map(|read| read.expect("read")).collect();
    assert!(reads.iter().all(|read| read.record.is_deleted()));
    assert!(reads.iter().any(|read| !read.waited.is_zero()));
    // each further ballot takes a round, counted from the last full second
    let ballots = promises.round_of(&key("k")) % 1000;
    assert!(ballots < 30, "{ballots} ballots");
}
