//! Single writes of different keys that arrive together. These tests have one thread, so all writes of a `join_all` do.

use std::time::Duration;

use futures_util::{FutureExt, StreamExt, future::join_all, stream::FuturesUnordered};
use ringd_base::{large::LARGE_BYTES, time::unix_ms};
use ringd_rpc::frames::Request;
use ringmaster_shared::{
    api::data::Consistency,
    proposal::WriteBallot,
    version::{Value, VersionVector},
};

use crate::{
    coordinator::{Condition, ReplicationError, SINGLES_AT_ONCE, WriteRequest, WriteResult},
    replica::BATCH_ANSWER_BYTES,
    testing::{
        found, id, key,
        lab::{PATIENCE, TestCluster, Wire, plain, settled, until},
        number,
    },
    traffic::wire_bytes,
};

const THREE: [&str; 3] = ["a", "b", "c"];

fn three() -> TestCluster {
    TestCluster::start(&settled(1, &THREE), &THREE)
}

fn put(n: u64) -> WriteRequest {
    WriteRequest {
        timeout: PATIENCE,
        ..plain(&format!("k{n}"), Some(number(n)))
    }
}

fn create(n: u64) -> WriteRequest {
    WriteRequest {
        condition: Condition::Absent,
        ..put(n)
    }
}

async fn together(
    lab: &TestCluster,
    requests: impl IntoIterator<Item = WriteRequest>,
) -> Vec<WriteResult> {
    let write = |request| lab.node("a").coordinator.write(request);
    join_all(requests.into_iter().map(write)).await
}

async fn expect_written(lab: &TestCluster, results: Vec<WriteResult>) {
    for (n, result) in (0..).zip(results) {
        assert_eq!(found(&result.expect("written").record), Some(n));
        let read = lab.get("b", &format!("k{n}")).await.expect("read");
        assert_eq!(found(&read.record), Some(n));
    }
}

#[tokio::test]
async fn the_messages_of_plain_and_conditional_writes_do_not_grow_with_their_number() {
    for request in [put, create] {
        let lab = three();
        let results = together(&lab, (0..25).map(request)).await;
        // a query of each other node, and the records
        assert!(lab.carried() <= 4, "{}", lab.carried());
        expect_written(&lab, results).await;
    }
}

#[tokio::test]
async fn each_write_has_its_own_condition_consistency_and_caller() {
    let lab = three();
    lab.put("b", "k1", 7).await.expect("written");
    lab.wire("c", Wire::Cut);
    let coordinator = &lab.node("a").coordinator;
    assert!(coordinator.write(create(3)).now_or_never().is_none());
    let everywhere = WriteRequest {
        consistency: Consistency::All,
        ..create(2)
    };
    let results = together(&lab, [create(0), create(1), everywhere]).await;
    let is_expected = matches!(
        results[..],
        [
            Ok(_),
            Err(ReplicationError::Precondition { .. }),
            Err(ReplicationError::Deadline { .. })
        ]
    );
    assert!(is_expected, "{results:?}");
    until("all have ended", || coordinator.in_flight() == 0).await;
    let abandoned = lab.get("b", "k3").await.expect("read");
    assert_eq!(found(&abandoned.record), Some(3));
}

#[tokio::test]
async fn a_contended_key_and_a_large_value_hold_up_no_other_write() {
    let lab = three();
    let ballot = WriteBallot {
        round: unix_ms() + 5_000,
        tie: 1,
    };
    let outbid = Request::Prepare {
        key: key("k0"),
        ballot,
        whole: false,
    };
    lab.node("a").replica.serve(1, outbid).await;
    let large = WriteRequest {
        value: Some(Value::Raw(vec![0; LARGE_BYTES].into())),
        ..create(9)
    };
    // only those two need single requests
    lab.hold(|_, request| request.batch_len().is_none());
    let others = async {
        for result in together(&lab, (1..9).map(create)).await {
            result.expect("written");
        }
        assert_eq!(lab.node("a").coordinator.in_flight(), 2);
        lab.hold(|_, _| false);
    };
    let (slow, ()) = tokio::join!(together(&lab, [create(0), large]), others);
    assert!(slow.iter().all(Result::is_ok), "{slow:?}");
}

#[tokio::test]
async fn a_small_write_that_keeps_a_large_value_holds_up_no_other_write() {
    for condition in [Condition::Always, Condition::Present] {
        let lab = three();
        let large = WriteRequest {
            value: Some(Value::Raw(vec![0; 2 * LARGE_BYTES].into())),
            ..put(0)
        };
        let written = together(&lab, [large, put(1), put(2)]).await;
        assert!(written.iter().all(Result::is_ok));
        lab.converge(&["k0", "k1", "k2"]).await;
        let sibling = |n| WriteRequest {
            context: Some(VersionVector::default()),
            condition: condition.clone(),
            ..put(n)
        };
        lab.hold(|_, request| wire_bytes(request) > LARGE_BYTES as u64);
        let others = async {
            for result in together(&lab, (1..3).map(sibling)).await {
                result.expect("written");
            }
            lab.hold(|_, _| false);
        };
        let (slow, ()) = tokio::join!(together(&lab, [sibling(0)]), others);
        assert!(slow.iter().all(Result::is_ok), "{slow:?}");
    }
}

#[tokio::test]
async fn expiries_without_a_quorum_hold_up_no_write_of_another_key() {
    let lab = three();
    // so all expiries continue alone, and the last one waits for its turn
    lab.wire("b", Wire::GroupsLost);
    lab.wire("c", Wire::GroupsLost);
    lab.hold(|_, request| matches!(request, Request::Prepare { key, .. } if key.as_str() != "k99"));
    let coordinator = &lab.node("a").coordinator;
    let keys = (10..).take(SINGLES_AT_ONCE).chain([99]);
    let sweep = join_all(keys.map(|n| coordinator.sweep_key(put(n).key)));
    let client = async {
        until("all turns are taken", || lab.held() >= SINGLES_AT_ONCE).await;
        lab.put("a", "k99", 7).await.expect("written");
        lab.hold(|_, _| false);
    };
    let (swept, ()) = tokio::join!(sweep, client);
    assert!(swept.iter().all(Result::is_ok), "{swept:?}");
}

#[tokio::test]
async fn writes_with_a_quorum_are_answered_while_others_of_their_group_time_out() {
    let five = ["a", "b", "c", "d", "e"];
    let topology = settled(1, &five);
    let lab = TestCluster::start(&topology, &five);
    lab.wire("d", Wire::Stalled);
    lab.wire("e", Wire::Stalled);
    let has_quorum = |n| {
        let replicas = topology.replicas(topology.partition_of(&put(n).key));
        !replicas.contains(&id("d")) || !replicas.contains(&id("e"))
    };
    let write = |n: u64| {
        let request = WriteRequest {
            timeout: Duration::from_secs(10),
            ..if n.is_multiple_of(2) {
                put(n)
            } else {
                create(n)
            }
        };
        let writing = lab.node("a").coordinator.write(request);
        writing.map(move |result| (has_quorum(n), result.is_ok()))
    };
    let ends: FuturesUnordered<_> = (0..60).map(write).collect();
    let mut ends: Vec<_> = ends.collect().await;
    ends.dedup();
    assert_eq!(ends, [(true, true), (false, false)]);
}

#[tokio::test]
async fn the_keys_of_a_lost_group_get_single_requests() {
    for wire in [Wire::GroupsLost, Wire::BatchesLost] {
        for losing in [&["b"][..], &["c"], &["b", "c"]] {
            let lab = three();
            for name in losing {
                lab.wire(name, wire);
            }
            let requests = (0..5).map(put).chain((5..10).map(create));
            expect_written(&lab, together(&lab, requests).await).await;
            lab.converge(&["k0", "k9"]).await;
        }
    }
}

#[tokio::test]
async fn writes_whose_records_exceed_an_answer_continue_alone() {
    for condition in [Condition::Always, Condition::Present] {
        let lab = three();
        let large = |n| WriteRequest {
            value: Some(Value::Raw(vec![0; BATCH_ANSWER_BYTES * 2 / 5].into())),
            ..put(n)
        };
        let written = together(&lab, (0..5).map(large)).await;
        assert!(written.iter().all(Result::is_ok));
        let sibling = |n| WriteRequest {
            context: Some(VersionVector::default()),
            condition: condition.clone(),
            ..put(n)
        };
        for result in together(&lab, (0..5).map(sibling)).await {
            assert_eq!(result.expect("written").record.siblings.len(), 2);
        }
    }
}

#[tokio::test]
async fn a_write_joins_no_group_that_has_begun() {
    let lab = three();
    lab.hold(|_, request| matches!(request, Request::WriteGroup { .. }));
    let late = async {
        until("their records are under way", || lab.held() > 0).await;
        lab.put("b", "k2", 7).await.expect("written");
        let written = lab.node("a").coordinator.write(put(2)).await;
        lab.hold(|_, _| false);
        written
    };
    let (mut results, late) = tokio::join!(together(&lab, (0..2).map(put)), late);
    results.push(late);
    expect_written(&lab, results).await;
}

#[tokio::test]
async fn groups_at_all_nodes_create_each_key_once() {
    let lab = three();
    let at = |name| {
        let write = |n| lab.node(name).coordinator.write(create(n));
        join_all((0..20).map(write))
    };
    let results = join_all(THREE.map(at)).await;
    for n in 0..20 {
        let refused = |r: &WriteResult| matches!(r, Err(ReplicationError::Precondition { .. }));
        let of_key = results.iter().map(|of_node| &of_node[n]);
        let (won, lost): (Vec<_>, Vec<_>) = of_key.partition(|result| result.is_ok());
        assert!(won.len() == 1 && lost.into_iter().all(refused), "{n}");
    }
}
