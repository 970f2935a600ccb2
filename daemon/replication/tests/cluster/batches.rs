//! Several keys in one operation.

use futures_util::future::join_all;
use ringd_base::time::unix_ms;
use ringd_rpc::frames::Request;
use ringmaster_shared::{
    api::data::Consistency,
    clock::Hlc,
    member::MemberStatus,
    version::{Value, VersionVector},
};
use tokio::time::Instant;

use crate::{
    coordinator::{Condition, ReadResult, ReplicationError, WriteRequest, WriteResult},
    replica::BATCH_ANSWER_BYTES,
    testing::{
        head, id, key,
        lab::{PATIENCE, TestCluster, Wire, is_read, is_write, plain, settled, until},
        number,
    },
};

const THREE: [&str; 3] = ["a", "b", "c"];

fn three() -> TestCluster {
    TestCluster::start(&settled(1, &THREE), &THREE)
}

fn names(count: u64) -> Vec<String> {
    (1..=count).map(|n| format!("k{n}")).collect()
}

/// The n-th key gets the value `base + n`.
fn puts(keys: &[String], base: u64) -> Vec<WriteRequest> {
    let put = |(n, k): (u64, &String)| plain(k, Some(number(base + n)));
    (1..).zip(keys).map(put).collect()
}

async fn write(lab: &TestCluster, at: &str, requests: Vec<WriteRequest>) -> Vec<WriteResult> {
    let writing = lab
        .node(at)
        .coordinator
        .write_batch_then(requests, Instant::now(), |_| {});
    writing.await.expect("admitted")
}

async fn write_all(lab: &TestCluster, at: &str, requests: Vec<WriteRequest>) {
    let count = requests.len();
    let results = write(lab, at, requests).await;
    let written = results.into_iter().map(|result| result.expect("written"));
    assert_eq!(written.filter(|w| w.quorum_achieved).count(), count);
}

async fn read(lab: &TestCluster, at: &str, keys: &[String]) -> Vec<Option<ReadResult>> {
    let keys = &keys.iter().map(|k| key(k)).collect::<Vec<_>>();
    let coordinator = &lab.node(at).coordinator;
    let reading = coordinator.read_batch(keys, Consistency::Quorum, PATIENCE);
    reading.await.expect("admitted")
}

async fn expect_values(lab: &TestCluster, at: &str, keys: &[String], base: u64) {
    let value = |read: Option<ReadResult>| head(&read.expect("not skipped").expect("read").record);
    let values: Vec<u64> = read(lab, at, keys).await.into_iter().map(value).collect();
    let expected: Vec<u64> = (1..=keys.len() as u64).map(|n| base + n).collect();
    assert_eq!(values, expected);
}

async fn converge(lab: &TestCluster, keys: &[String]) {
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    lab.converge(&keys).await;
}

#[tokio::test]
async fn the_messages_of_a_batch_do_not_grow_with_its_keys() {
    let five = ["a", "b", "c", "d", "e"];
    let (lab, keys) = (TestCluster::start(&settled(1, &five), &five), names(200));
    write_all(&lab, "a", puts(&keys, 0)).await;
    converge(&lab, &keys).await;
    // at most a query of each other node, and records for each after each answer to a query
    let written = lab.carried();
    assert!(written <= 8 + 4 * 9, "{written}");
    expect_values(&lab, "b", &keys, 0).await;
    assert!(lab.carried() - written <= 8);
}

#[tokio::test]
async fn beside_single_writes_a_batch_goes_in_turns_and_a_stalled_one_holds_up_no_other() {
    let (lab, keys) = (three(), names(140));
    let (stalled, other) = keys.split_at(100);
    lab.hold(|_, request| matches!(request, Request::WriteBatch { entries, .. } if entries[0].0 == key("k1")));
    let clients = lab.node("a").replica.jobs.clients();
    clients.single_write_arrived(tokio::time::Instant::now());
    let beside = async {
        until("its records are under way", || lab.held() > 0).await;
        write_all(&lab, "a", puts(other, 0)).await;
        let own_writes = &lab.node("a").replica.own_writes;
        let begun = stalled.iter().filter(|k| own_writes.is_locked(&key(k)));
        assert_eq!(begun.count(), 32);
        lab.hold(|_, _| false);
    };
    tokio::join!(write_all(&lab, "a", puts(stalled, 0)), beside);
    expect_values(&lab, "b", stalled, 0).await;
}

#[tokio::test]
async fn batches_with_the_same_keys_in_opposite_orders_all_succeed() {
    let (lab, keys) = (three(), names(40));
    let batch = |n: u64| {
        let mut requests = puts(&keys, 100 * n);
        if n % 2 == 1 {
            requests.reverse();
        }
        write_all(&lab, "a", requests)
    };
    join_all((0..6).map(batch)).await;
    for (n, read) in (1..).zip(read(&lab, "b", &keys).await) {
        let record = read.expect("not skipped").expect("read").record;
        assert_eq!((record.siblings.len(), head(&record) % 100), (1, n));
    }
}

#[tokio::test]
async fn a_locked_key_holds_up_no_other_key_of_its_batch() {
    let (lab, keys) = (three(), names(3));
    let lock = lab.node("a").replica.own_writes.try_lock(&key("k2"));
    let others = async {
        lab.converge(&["k1", "k3"]).await;
        lab.put("a", "k1", 1).await.expect("its lock is free");
        assert!(lab.stored("k2").values().all(|stored| *stored == 0));
        drop(lock);
    };
    tokio::join!(write_all(&lab, "a", puts(&keys, 0)), others);
    expect_values(&lab, "b", &keys, 0).await;
}

#[tokio::test]
async fn the_keys_of_a_lost_batch_get_single_requests() {
    for losing in [&["c"][..], &["b"], &["b", "c"]] {
        let (lab, keys) = (three(), names(20));
        for name in losing {
            lab.wire(name, Wire::BatchesLost);
        }
        write_all(&lab, "a", adds(&keys[..10], 0)).await;
        write_all(&lab, "a", puts(&keys, 0)).await;
        converge(&lab, &keys).await;
        assert!(lab.node("a").replica.store.pending_hints().is_empty());
        let read = read(&lab, "a", &keys).await;
        assert!(read.iter().flatten().all(Result::is_ok));
        assert!(losing.len() == 1 || read.iter().all(Option::is_none));
    }
}

#[tokio::test]
async fn a_stalled_replica_gets_a_hint_for_each_key() {
    let (lab, keys) = (three(), names(50));
    lab.wire("c", Wire::Stalled);
    write_all(&lab, "a", puts(&keys, 0)).await;
    expect_values(&lab, "b", &keys, 0).await;
    let store = &lab.node("a").replica.store;
    until("all hints are stored", || {
        store.pending_hints() == [(id("c"), 50)].into()
    })
    .await;
}

#[tokio::test]
async fn only_the_keys_that_are_refused_as_stale_begin_again() {
    let topology = settled(1, &THREE);
    let (lab, keys) = (
        TestCluster::start(&topology, &["a", "b", "c", "d"]),
        names(30),
    );
    let partition_of = |k: &String| topology.partition_of(&key(k));
    let (partition, ahead) = (
        partition_of(&keys[7]),
        Hlc::from_parts(unix_ms() + 600_000, 0),
    );
    for name in THREE {
        let store = &lab.node(name).replica.store;
        let raising = store.raise_gc_watermarks(vec![(partition, ahead)]);
        raising.await.expect("raised");
    }
    write_all(&lab, "d", puts(&keys, 0)).await;
    expect_values(&lab, "a", &keys, 0).await;
    let refused = keys.iter().filter(|k| partition_of(k) == partition).count();
    let dot = lab.node("d").replica.identity.next_dots(1).expect("a dot");
    assert_eq!(dot.counter, 31 + refused as u64);
}

#[tokio::test]
async fn a_batch_follows_a_later_epoch_in_each_phase() {
    for held in [|_: &str, r: &_| is_read(r), |_: &str, r: &_| is_write(r)] {
        let (lab, keys) = (three(), names(30));
        lab.hold(held);
        let change = async {
            until("a message is under way", || lab.held() > 0).await;
            lab.adopt_everywhere(&settled(2, &THREE), &["b", "c"]).await;
            lab.hold(|_, _| false);
        };
        tokio::join!(write_all(&lab, "a", puts(&keys, 0)), change);
        expect_values(&lab, "b", &keys, 0).await;
        // no key took a second dot
        let dot = lab.node("a").replica.identity.next_dots(1).expect("a dot");
        assert_eq!(dot.counter, 31);
    }
}

#[tokio::test]
async fn a_read_of_a_batch_repairs_the_replica_that_missed_it() {
    let (lab, keys) = (three(), names(30));
    lab.wire("c", Wire::Stalled);
    write_all(&lab, "a", puts(&keys, 0)).await;
    // neither hints nor anti-entropy reach it, and it needs its own copy for a quorum
    lab.wire("a", Wire::Stalled);
    expect_values(&lab, "c", &keys, 0).await;
    assert!(keys.iter().all(|k| lab.stored(k)[&id("c")] != 0));
}

#[tokio::test]
async fn large_records_leave_their_batch() {
    let (lab, keys) = (three(), names(6));
    let large = Value::Raw(vec![0; BATCH_ANSWER_BYTES * 2 / 5].into());
    for k in &keys {
        let writing = lab.write("a", k, Some(large.clone()), None);
        writing.await.expect("written");
    }
    converge(&lab, &keys).await;
    let answered: Vec<bool> = read(&lab, "a", &keys)
        .await
        .iter()
        .map(Option::is_some)
        .collect();
    assert_eq!(answered, [true, true, false, false, false, false]);
    // a write with a context reads the record as well
    let mut requests = puts(&keys, 0);
    for request in &mut requests {
        request.context = Some(VersionVector::default());
    }
    for result in write(&lab, "a", requests).await {
        assert_eq!(result.expect("written").record.siblings.len(), 2);
    }
}

fn adds(keys: &[String], base: u64) -> Vec<WriteRequest> {
    let mut requests = puts(keys, base);
    for request in &mut requests {
        request.condition = Condition::Absent;
    }
    requests
}

#[tokio::test]
async fn a_batch_that_only_adds_keys_and_a_create_have_one_winner() {
    let (lab, keys) = (three(), names(4));
    lab.put("b", "k1", 7).await.expect("written");
    lab.hold(|_, request| matches!(request, Request::PrepareGroup { .. }));
    let between = async {
        until("its ballots are under way", || lab.held() > 0).await;
        let create = adds(&keys, 0).remove(2);
        lab.node("b").coordinator.write(create).await.expect("won");
        lab.hold(|_, _| false);
    };
    let (results, ()) = tokio::join!(write(&lab, "a", adds(&keys, 100)), between);
    let is_refused = |result| matches!(result, &Err(ReplicationError::Precondition { .. }));
    assert!(
        results
            .iter()
            .map(is_refused)
            .eq([true, false, true, false]),
        "{results:?}"
    );
    let value = |read: Option<ReadResult>| {
        let record = read.expect("not skipped").expect("read").record;
        (head(&record), record.siblings.len())
    };
    let values = read(&lab, "c", &keys).await.into_iter().map(value);
    assert!(values.eq([(7, 1), (102, 1), (3, 1), (104, 1)]));
}

#[tokio::test]
async fn a_key_of_a_batch_that_is_outbid_after_its_proposal_learns_that_it_has_won() {
    let (lab, keys) = (three(), names(3));
    lab.hold(|_, request| matches!(request, Request::ProposeGroup { .. }));
    let between = async {
        let is_proposed = || lab.node("a").replica.store.has_proposal(&key("k2"));
        until("its own replica has accepted", is_proposed).await;
        // its ballot has the promise of a, and finishes the proposal
        lab.gossip("c", MemberStatus::Dead);
        let create = adds(&keys, 0).remove(1);
        let refused = lab.node("b").coordinator.write(create).await;
        assert!(
            matches!(refused, Err(ReplicationError::Precondition { .. })),
            "{refused:?}"
        );
        lab.hold(|_, _| false);
    };
    tokio::join!(write_all(&lab, "a", adds(&keys, 100)), between);
    expect_values(&lab, "b", &keys, 100).await;
}
