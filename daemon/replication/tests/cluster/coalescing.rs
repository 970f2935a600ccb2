//! Plain writes that wait for one key.

use std::{pin::Pin, time::Duration};

use futures_util::{FutureExt, future::join_all};

use crate::{
    coordinator::{Condition, ReplicationError, WriteRequest, WriteResult},
    testing::{
        head, key,
        lab::{TestCluster, Wire, is_write, plain, settled, until},
        number,
    },
};

const THREE: [&str; 3] = ["a", "b", "c"];

fn three() -> TestCluster {
    TestCluster::start(&settled(1, &THREE), &THREE)
}

type Writing<'a> = Pin<Box<dyn Future<Output = WriteResult> + 'a>>;

/// The write has arrived at node `a` when this returns.
fn begin(lab: &TestCluster, request: WriteRequest) -> Writing<'_> {
    let mut writing = Box::pin(lab.node("a").coordinator.write(request));
    assert!((&mut writing).now_or_never().is_none());
    writing
}

/// Lets these writes wait for the key, and then run.
async fn after_waiting(lab: &TestCluster, requests: Vec<WriteRequest>) -> Vec<WriteResult> {
    let lock = lab.node("a").replica.own_writes.try_lock(&key("k"));
    let waiting: Vec<_> = requests.into_iter().map(|r| begin(lab, r)).collect();
    drop(lock.expect("free"));
    join_all(waiting).await
}

fn put(n: u64) -> WriteRequest {
    plain("k", Some(number(n)))
}

#[tokio::test]
async fn only_the_last_is_stored_and_only_its_context_matches() {
    let lab = three();
    let results = after_waiting(&lab, (1..=300).map(put).collect()).await;
    lab.converge(&["k"]).await;
    assert!(lab.carried() <= 4, "one query, and one record for each");
    let contexts = results.into_iter().map(|r| r.expect("written").context);
    let contexts: Vec<_> = contexts.collect();
    for pair in contexts.windows(2) {
        assert!(pair[1].dominates(&pair[0]) && !pair[0].dominates(&pair[1]));
    }
    assert_eq!(head(&lab.get("b", "k").await.expect("read").record), 300);

    let replace = |n: usize| {
        let condition = Condition::Exactly(contexts[n].clone());
        let request = WriteRequest {
            condition,
            ..put(301)
        };
        lab.node("b").coordinator.write(request)
    };
    let refused = replace(298).await;
    assert!(matches!(
        refused,
        Err(ReplicationError::Precondition { .. })
    ));
    replace(299).await.expect("it saw the stored value");
}

#[tokio::test]
async fn a_write_with_an_earlier_context_keeps_the_last_value_as_a_sibling() {
    let lab = three();
    let first = after_waiting(&lab, vec![put(1), put(2)]).await.remove(0);
    let context = Some(first.expect("written").context);
    let written = lab.write("b", "k", Some(number(3)), context).await;
    assert_eq!(written.expect("written").record.siblings.len(), 2);
}

#[tokio::test]
async fn a_failure_is_the_outcome_of_all() {
    let lab = three();
    lab.wire("b", Wire::WritesStalled);
    lab.wire("c", Wire::WritesStalled);
    let timeout = Duration::from_secs(1);
    let requests = (1..=3).map(|n| WriteRequest { timeout, ..put(n) });
    for result in after_waiting(&lab, requests.collect()).await {
        let Err(ReplicationError::Deadline {
            may_have_written, ..
        }) = result
        else {
            panic!("{result:?}");
        };
        assert!(may_have_written);
    }
}

#[tokio::test]
async fn writes_whose_leader_does_not_get_the_lock_are_refused() {
    let lab = three();
    let _lock = lab.node("a").replica.own_writes.try_lock(&key("k"));
    let timeout = Duration::from_millis(200);
    let waiting: Vec<_> = (1..=3)
        .map(|n| begin(&lab, WriteRequest { timeout, ..put(n) }))
        .collect();
    for result in join_all(waiting).await {
        assert!(matches!(result, Err(ReplicationError::TooBusy)));
    }
    assert_eq!(lab.node("a").coordinator.in_flight(), 0);
}

#[tokio::test]
async fn a_write_joins_no_place_that_has_begun() {
    let lab = three();
    let lock = lab.node("a").replica.own_writes.try_lock(&key("k"));
    let leader = begin(&lab, put(1));
    lab.hold(|_, request| is_write(request));
    drop(lock);
    until("its record is under way", || lab.held() > 0).await;
    let late = begin(&lab, put(2));
    lab.hold(|_, _| false);
    let (leader, late) = tokio::join!(leader, late);
    assert_eq!(head(&leader.expect("written").record), 1);
    assert_eq!(head(&late.expect("written").record), 2);
}
