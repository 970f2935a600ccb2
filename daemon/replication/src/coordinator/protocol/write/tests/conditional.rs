//! Conditional writes.

use ringmaster_shared::version::Anchor;

use super::*;

#[test]
fn the_absent_condition_uses_the_winner() {
    let found = |record| ReplicaResponse::Record(Some(record));
    let value = || found(record("z", 4, 70));
    let tombstone = |hlc, anchor: Option<u64>| {
        let mut gone = record("y", 1, hlc);
        gone.siblings[0].value = None;
        gone.siblings[0].anchor = anchor.map(|at| Anchor {
            hlc: Hlc(at),
            dot: None,
        });
        found(gone)
    };
    let nothing = || ReplicaResponse::Record(None);
    let cases = [
        (value(), nothing(), true),
        (value(), tombstone(71, None), false),
        (tombstone(69, None), value(), true),
        (value(), tombstone(71, Some(69)), true),
        (nothing(), nothing(), false),
    ];
    for (n, (a, b, exists)) in cases.into_iter().enumerate() {
        let create = WriteRequest {
            condition: Condition::Absent,
            ..intent()
        };
        let (mut machine, _) = WriteMachine::start(create, needs(), &off(&[]));
        machine.on_response(&id("a"), a);
        let step = machine.on_response(&id("b"), b);
        let refused = matches!(
            step,
            MachineStep::Failed(OperationFailure::Precondition { .. })
        );
        assert_eq!(refused, exists, "case {n}");
    }
}

fn exactly(pairs: &[(&str, u64)]) -> WriteRequest {
    WriteRequest {
        condition: Condition::Exactly(versions(pairs)),
        ..intent()
    }
}

/// A conditional write that `a` and `b` have stored, and its next step.
fn stored_where(condition: WriteRequest) -> (WriteMachine, MachineStep<Written>) {
    let mut machine = storing(condition);
    assert_eq!(
        machine.on_response(&id("a"), ReplicaResponse::Stored),
        MachineStep::Wait
    );
    let step = machine.on_response(&id("b"), ReplicaResponse::Stored);
    (machine, step)
}

/// The version on a replica that stored this write over `z`'s, and perhaps `others`.
fn now(others: &[(&str, u64)]) -> ReplicaResponse {
    let mut version = record("me", 1, 71).version();
    version.clock.join(&versions(&[("z", 4)]));
    version.clock.join(&versions(others));
    ReplicaResponse::Version(Some(version))
}

#[test]
fn the_exactly_condition_needs_the_same_version() {
    for wrong in [
        &[][..],
        &[("z", 3)],
        &[("z", 5)],
        &[("z", 4), ("y", 1)],
        &[("y", 1)],
    ] {
        let (mut machine, _) = WriteMachine::start(exactly(wrong), needs(), &off(&["c"]));
        machine.on_response(&id("a"), ReplicaResponse::Version(None));
        let step = machine.on_response(&id("b"), ReplicaResponse::Record(Some(record("z", 4, 70))));
        let clock = versions(&[("z", 4)]);
        let present = true;
        let refused = MachineStep::Failed(OperationFailure::Precondition { clock, present });
        assert_eq!(step, refused, "{wrong:?}");
        assert!(machine.replicas_without_record().is_none() && machine.record().is_none());
    }
}

#[test]
fn a_conditional_write_checks_for_concurrent_writes() {
    let (mut machine, step) = stored_where(exactly(&[("z", 4)]));
    let MachineStep::Ask(asks) = step else {
        panic!("it asks again: {step:?}");
    };
    let asked: Vec<_> = asks.iter().map(|(id, ask)| (id.as_str(), ask)).collect();
    assert_eq!(
        asked,
        [
            ("a", &ReplicaRequest::Version),
            ("b", &ReplicaRequest::Version)
        ]
    );
    assert_eq!(machine.on_response(&id("a"), now(&[])), MachineStep::Wait);
    let step = machine.on_response(&id("b"), now(&[]));
    assert!(matches!(step, MachineStep::Done(w) if w.successful == [id("a"), id("b")]));

    let (mut machine, _) = stored_where(exactly(&[("z", 4)]));
    machine.on_response(&id("a"), now(&[]));
    let step = machine.on_response(&id("b"), now(&[("y", 8)]));
    let clock = versions(&[("z", 4), ("me", 1), ("y", 8)]);
    assert_eq!(
        step,
        MachineStep::Failed(OperationFailure::NotAlone { clock })
    );
    assert!(
        machine.replicas_without_record().is_some(),
        "it is stored, so other replicas need hints"
    );

    // no replica left for the final query
    let (mut machine, _) = stored_where(exactly(&[("z", 4)]));
    let step = machine.on_failure(&id("a"), fails(FailureKind::NotDone));
    let unknown = |step: &MachineStep<Written>| {
        matches!(
            step,
            MachineStep::Failed(OperationFailure::Unanswered {
                may_have_written: true,
                ..
            })
        )
    };
    assert!(unknown(&step), "{step:?}");

    // after a ring change the record is stored first, then the final query runs
    let (mut machine, _) = stored_where(exactly(&[("z", 4)]));
    let step = machine.on_topology_change(None, needs(), &off(&[]));
    assert!(matches!(step, MachineStep::Ask(asks) if asks.len() == 3));
    machine.on_response(&id("a"), ReplicaResponse::Stored);
    let step = machine.on_response(&id("c"), ReplicaResponse::Stored);
    assert!(
        matches!(step, MachineStep::Ask(asks) if asks.iter().all(|(_, a)| *a == ReplicaRequest::Version))
    );
}

/// The replica refused the final query because it is at a later epoch; it still has the record.
#[test]
fn a_replica_that_refused_only_the_final_query_may_have_the_record() {
    let alone = Needs {
        read: majorities(&[&["a"]]),
        write: majorities(&[&["a"]]),
    };
    let create = WriteRequest {
        condition: Condition::Absent,
        ..intent()
    };
    let (mut machine, _) = WriteMachine::start(create, alone, &off(&[]));
    let step = machine.on_response(&id("a"), ReplicaResponse::Version(None));
    assert_eq!(step, MachineStep::Stamp { seen: Hlc(0) });
    machine.stamp(dot("me", 1), Hlc(1), &off(&[]));
    let step = machine.on_response(&id("a"), ReplicaResponse::Stored);
    assert!(matches!(&step, MachineStep::Ask(asks) if asks[0].1 == ReplicaRequest::Version));
    let both = Needs {
        read: majorities(&[&["a", "b"]]),
        write: majorities(&[&["a", "b"]]),
    };
    let step = machine.on_topology_change(Some(&id("a")), both, &off(&["b"]));
    let unknown = matches!(
        step,
        MachineStep::Failed(OperationFailure::Unanswered {
            may_have_written: true,
            ..
        })
    );
    assert!(unknown, "{step:?}");
}

#[test]
fn other_writes_have_no_final_query() {
    for condition in [Condition::Always, Condition::Present] {
        let (_, step) = stored_where(WriteRequest {
            condition,
            ..intent()
        });
        assert!(matches!(step, MachineStep::Done(_)));
    }
}
