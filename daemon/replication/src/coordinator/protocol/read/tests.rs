use ringmaster_shared::quorum::{QuorumRequirement, ReplicaGroup};

use super::*;
use crate::testing::{self, fails, id, majorities, off};

fn settled() -> Needs {
    let need = majorities(&[&["a", "b", "c"]]);
    Needs {
        read: need.clone(),
        write: need,
    }
}

/// During a ring change: reads from a, b, c; writes to d, e, c as well.
fn changing() -> Needs {
    Needs {
        read: settled().read,
        write: majorities(&[&["a", "b", "c"], &["d", "e", "c"]]),
    }
}

fn record(counter: u64) -> Record {
    testing::record("z", counter, counter)
}

fn response(counter: u64) -> ReplicaResponse {
    ReplicaResponse::Record((counter > 0).then(|| record(counter)))
}

fn start(consistency: Consistency, needs: Needs, unreachable: &[&str]) -> ReadMachine {
    ReadMachine::start(consistency, needs, &off(unreachable)).0
}

fn stores(step: &MachineStep<ReadDone>) -> Vec<NodeId> {
    match step {
        MachineStep::Ask(asks) => {
            assert!(
                asks.iter()
                    .all(|(_, ask)| matches!(ask, ReplicaRequest::Store(_)))
            );
            let mut ids: Vec<NodeId> = asks.iter().map(|(id, _)| id.clone()).collect();
            ids.sort();
            ids
        }
        other => panic!("a write-back was expected, not {other:?}"),
    }
}

#[test]
fn replicas_that_agree_need_no_write_back() {
    for version in [0, 7] {
        let mut read = start(Consistency::Quorum, settled(), &[]);
        assert_eq!(
            read.on_response(&id("a"), response(version)),
            MachineStep::Wait
        );
        let MachineStep::Done(done) = read.on_response(&id("c"), response(version)) else {
            panic!("a quorum agrees");
        };
        assert_eq!(done.record.siblings.len(), usize::from(version > 0));
        assert!(done.repaired.is_empty() && done.quorum_achieved);
        assert_eq!(done.responded, [id("a"), id("c")]);
    }
}

#[test]
fn a_replica_behind_is_repaired_before_the_read_returns() {
    let mut read = start(Consistency::Quorum, settled(), &["c"]);
    read.on_response(&id("a"), response(7));
    let step = read.on_response(&id("b"), response(6));
    assert_eq!(stores(&step), [id("b")]);
    let MachineStep::Done(done) = read.on_response(&id("b"), ReplicaResponse::Stored) else {
        panic!("two replicas have it");
    };
    assert_eq!(*done.record, record(7));
    assert_eq!(done.repaired, [id("b")]);
}

#[test]
fn a_third_replica_can_stand_in_for_a_stuck_write_back() {
    let mut read = start(Consistency::Quorum, settled(), &[]);
    read.on_response(&id("a"), response(7));
    read.on_response(&id("b"), response(6));
    let step = read.on_response(&id("c"), response(7));
    assert!(matches!(step, MachineStep::Done(done) if done.repaired.is_empty()));

    let mut read = start(Consistency::Quorum, settled(), &[]);
    read.on_response(&id("a"), response(7));
    read.on_response(&id("b"), response(6));
    let step = read.on_response(&id("c"), response(0));
    assert_eq!(stores(&step), [id("c")]);
    let step = read.on_response(&id("c"), ReplicaResponse::Stored);
    assert!(matches!(step, MachineStep::Done(done) if done.repaired == [id("c")]));
}

#[test]
fn during_a_ring_change_the_new_replicas_must_hold_the_record_too() {
    let mut read = start(Consistency::Quorum, changing(), &[]);
    read.on_response(&id("a"), response(7));
    let step = read.on_response(&id("b"), response(7));
    assert_eq!(
        step,
        MachineStep::Wait,
        "the old replicas alone are not enough"
    );
    let step = read.on_response(&id("d"), response(0));
    assert_eq!(stores(&step), [id("d")]);
    assert_eq!(
        read.on_response(&id("d"), ReplicaResponse::Stored),
        MachineStep::Wait
    );
    let step = read.on_response(&id("c"), response(7));
    assert!(
        matches!(step, MachineStep::Done(_)),
        "c and d of the new, all of the old"
    );
}

#[test]
fn a_recovering_replica_gets_writes_but_does_not_count_for_reads() {
    let mut read = start(Consistency::Quorum, settled(), &[]);
    read.on_failure(&id("c"), fails(FailureKind::Recovering));
    read.on_response(&id("a"), response(7));
    let step = read.on_response(&id("b"), response(6));
    assert_eq!(stores(&step), [id("b"), id("c")]);
    let step = read.on_response(&id("c"), ReplicaResponse::Stored);
    assert!(matches!(step, MachineStep::Done(_)));

    let mut read = start(Consistency::Quorum, settled(), &["b"]);
    read.on_response(&id("a"), response(7));
    let step = read.on_failure(&id("c"), fails(FailureKind::Recovering));
    assert!(matches!(
        step,
        MachineStep::Failed(OperationFailure::Quorum { .. })
    ));
}

/// Endless retries would keep the read's task from yielding.
#[test]
fn a_recovering_replica_that_refuses_the_write_back_is_not_asked_again() {
    let mut read = start(Consistency::Quorum, settled(), &[]);
    read.on_failure(&id("c"), fails(FailureKind::Recovering));
    read.on_response(&id("a"), response(7));
    let step = read.on_response(&id("b"), response(6));
    assert_eq!(stores(&step), [id("b"), id("c")]);
    let step = read.on_failure(&id("c"), fails(FailureKind::Recovering));
    assert_eq!(step, MachineStep::Wait, "b may still take it");
    let step = read.on_failure(&id("b"), fails(FailureKind::NotDone));
    assert!(matches!(
        step,
        MachineStep::Failed(OperationFailure::Quorum { .. })
    ));
}

#[test]
fn consistency_one_returns_after_one_response_without_quorum() {
    let mut read = start(Consistency::One, settled(), &["b", "c"]);
    let step = read.on_response(&id("a"), response(7));
    assert!(matches!(step, MachineStep::Done(done) if !done.quorum_achieved));
    let mut read = start(Consistency::All, settled(), &[]);
    read.on_response(&id("a"), response(7));
    read.on_response(&id("b"), response(7));
    assert_eq!(stores(&read.on_response(&id("c"), response(6))), [id("c")]);
    let step = read.on_response(&id("c"), ReplicaResponse::Stored);
    assert!(matches!(step, MachineStep::Done(done) if done.repaired == [id("c")]));
    let (_, step) = ReadMachine::start(Consistency::All, settled(), &off(&["c"]));
    assert!(matches!(
        step,
        MachineStep::Failed(OperationFailure::Quorum { .. })
    ));
}

#[test]
fn late_replicas_are_repaired_and_failures_counted() {
    let mut read = start(Consistency::Quorum, settled(), &[]);
    read.on_response(&id("a"), response(7));
    read.on_response(&id("b"), response(7));
    assert_eq!(
        stores(&read.on_response(&id("c"), response(3))),
        [id("c")],
        "after the answer"
    );
    let mut read = start(Consistency::Quorum, settled(), &[]);
    read.on_response(&id("a"), response(7));
    read.on_response(&id("b"), response(7));
    assert_eq!(
        read.on_response(&id("c"), response(9)),
        MachineStep::Wait,
        "a newer replica needs no repair"
    );

    let mut read = start(Consistency::Quorum, settled(), &["c"]);
    read.on_response(&id("a"), response(7));
    read.on_response(&id("b"), response(6));
    let step = read.on_failure(&id("b"), fails(FailureKind::Unknown));
    assert!(matches!(
        step,
        MachineStep::Failed(OperationFailure::Quorum { .. })
    ));
}

/// The replicas that are asked for the record.
fn asked(step: &MachineStep<ReadDone>) -> Vec<NodeId> {
    match step {
        MachineStep::Wait => Vec::new(),
        MachineStep::Ask(asks) => {
            assert!(asks.iter().all(|(_, ask)| *ask == ReplicaRequest::Record));
            asks.iter().map(|(id, _)| id.clone()).collect()
        }
        other => panic!("a request was expected, not {other:?}"),
    }
}

fn first_asked(
    consistency: Consistency,
    needs: Needs,
    off: &[&str],
    order: &[&str],
) -> Vec<NodeId> {
    let mut reach: Reach = off.iter().map(|n| (id(n), "dead".to_owned())).collect();
    reach.order = order.iter().map(|n| id(n)).collect();
    asked(&ReadMachine::start(consistency, needs, &reach).1)
}

#[test]
fn as_few_replicas_as_needed_are_asked_fastest_first() {
    let quorum = Consistency::Quorum;
    assert_eq!(
        first_asked(quorum, settled(), &[], &["c", "b"]),
        [id("c"), id("b")]
    );
    assert_eq!(
        first_asked(quorum, settled(), &["c"], &["c", "b"]),
        [id("b"), id("a")]
    );
    assert_eq!(
        first_asked(Consistency::One, settled(), &[], &["b"]),
        [id("b")]
    );
    assert_eq!(first_asked(Consistency::All, settled(), &[], &[]).len(), 3);
    // a and b would do for the read; with c and d a write-back may be unnecessary
    let all = first_asked(quorum, changing(), &[], &[]);
    assert_eq!(all, [id("a"), id("b"), id("c"), id("d")]);
}

#[test]
fn late_and_failed_replicas_are_replaced_by_the_next() {
    let mut read = start(Consistency::Quorum, settled(), &[]);
    assert!(read.can_hedge());
    assert_eq!(read.on_response(&id("a"), response(7)), MachineStep::Wait);
    assert_eq!(asked(&read.on_late()), [id("c")]);
    assert!(!read.can_hedge());
    assert_eq!(read.on_late(), MachineStep::Wait, "no replica is left");
    let step = read.on_response(&id("c"), response(7));
    assert!(matches!(step, MachineStep::Done(done) if done.responded == [id("a"), id("c")]));
    // b was only slow, and is behind
    assert_eq!(stores(&read.on_response(&id("b"), response(5))), [id("b")]);

    let mut read = start(Consistency::Quorum, settled(), &[]);
    let step = read.on_failure(&id("b"), fails(FailureKind::NotDone));
    assert_eq!(asked(&step), [id("c")], "at once");
    let step = read.on_failure(&id("c"), fails(FailureKind::NotDone));
    assert!(matches!(
        step,
        MachineStep::Failed(OperationFailure::Quorum { .. })
    ));
}

#[test]
fn a_late_write_back_is_hedged_to_replicas_not_asked_before() {
    let mut read = start(Consistency::Quorum, settled(), &[]);
    read.on_response(&id("a"), response(7));
    assert_eq!(stores(&read.on_response(&id("b"), response(6))), [id("b")]);
    assert!(read.can_hedge());
    assert_eq!(stores(&read.on_late()), [id("c")]);
    let step = read.on_response(&id("c"), ReplicaResponse::Stored);
    assert!(matches!(step, MachineStep::Done(done) if done.repaired == [id("c")]));

    let mut read = start(Consistency::Quorum, settled(), &[]);
    read.on_response(&id("a"), response(7));
    read.on_response(&id("b"), response(6));
    let step = read.on_failure(&id("b"), fails(FailureKind::Unknown));
    assert_eq!(stores(&step), [id("c")], "at once");
}

#[test]
fn the_agreeing_replicas_are_updated_with_every_merge() {
    // b is newer than a, and c agrees with b: a's response no longer counts
    let three = QuorumRequirement::from_iter([ReplicaGroup {
        members: vec![id("a"), id("b"), id("c")],
        need: 3,
    }]);
    let needs = Needs {
        read: three,
        write: settled().write,
    };
    let mut read = start(Consistency::Quorum, needs, &[]);
    read.on_response(&id("a"), response(3));
    read.on_response(&id("b"), response(7));
    let step = read.on_response(&id("c"), response(7));
    assert!(matches!(step, MachineStep::Done(done) if *done.record == record(7)));
    let behind: Vec<NodeId> = read.leftovers().into_iter().map(|(id, _)| id).collect();
    assert_eq!(behind, [id("a")]);
}
