use bytes::Bytes;
use ringmaster_shared::{
    api::data::Consistency,
    version::{Value, VersionVector},
};

use super::*;
use crate::coordinator::{Condition, SIBLINGS_MAX};
use crate::testing::{dot, fails, id, majorities, number, off, record};

fn needs() -> Needs {
    Needs {
        read: majorities(&[&["a", "b", "c"]]),
        write: majorities(&[&["a", "b", "c"]]),
    }
}

fn intent() -> WriteRequest {
    WriteRequest {
        value: Some(number(1)),
        context: None,
        condition: Condition::Always,
        consistency: Consistency::Quorum,
        key: crate::testing::key("k"),
        timeout: std::time::Duration::ZERO,
        time: None,
        authors: Vec::new(),
        abandonment: crate::coordinator::Abandonment::default(),
        keeps_deadline: false,
        ttl: None,
    }
}

fn version(node: &str, counter: u64, hlc: u64) -> ReplicaResponse {
    ReplicaResponse::Version(Some(record(node, counter, hlc).version()))
}

fn versions(pairs: &[(&str, u64)]) -> VersionVector {
    let mut seen = VersionVector::default();
    for (node, n) in pairs {
        seen.add(&dot(node, *n));
    }
    seen
}

/// A write that is being stored on `a` and `b`; `c` is unreachable.
fn storing(intent: WriteRequest) -> WriteMachine {
    let (mut machine, step) = WriteMachine::start(intent, needs(), &off(&["c"]));
    assert!(matches!(step, MachineStep::Ask(asks) if asks.len() == 2));
    machine.on_response(&id("a"), ReplicaResponse::Version(None));
    assert_eq!(
        machine.on_response(&id("b"), ReplicaResponse::Record(Some(record("z", 4, 70)))),
        MachineStep::Stamp { seen: Hlc(70) }
    );
    let step = machine.stamp(dot("me", 1), Hlc(71), &off(&["c"]));
    assert!(matches!(step, MachineStep::Ask(asks) if asks.len() == 2));
    machine
}

#[test]
fn a_write_supersedes_all_versions_of_a_quorum() {
    let mut machine = storing(intent());
    assert_eq!(
        machine.on_response(&id("a"), ReplicaResponse::Stored),
        MachineStep::Wait
    );
    let MachineStep::Done(written) = machine.on_response(&id("b"), ReplicaResponse::Stored) else {
        panic!("two of three are a quorum");
    };
    assert!(written.record.clock.covers(&dot("z", 4)) && written.record.siblings.len() == 1);
    assert_eq!(written.successful, [id("a"), id("b")]);
    assert_eq!(written.failed, [id("c")]);
    assert!(written.quorum_achieved);
    let (_, missing) = machine.replicas_without_record().expect("stored");
    assert_eq!(missing, [id("c")], "c needs a hint");
}

#[test]
fn a_context_supersedes_only_what_it_covers() {
    let with_context = WriteRequest {
        context: Some(record("z", 4, 70).clock),
        ..intent()
    };
    let (mut machine, step) = WriteMachine::start(with_context, needs(), &off(&[]));
    assert!(
        matches!(step, MachineStep::Ask(asks) if asks.iter().all(|(_, ask)| *ask == ReplicaRequest::Record))
    );
    machine.on_response(&id("a"), ReplicaResponse::Record(Some(record("z", 4, 70))));
    let step = machine.on_response(&id("b"), ReplicaResponse::Record(Some(record("y", 1, 90))));
    assert_eq!(step, MachineStep::Stamp { seen: Hlc(90) });
    let MachineStep::Ask(asks) = machine.stamp(dot("me", 1), Hlc(91), &off(&[])) else {
        panic!("the record is sent");
    };
    let ReplicaRequest::Store(stored) = &asks[0].1 else {
        panic!("stored");
    };
    let dots: Vec<&Dot> = stored.siblings.iter().map(|s| &s.dot).collect();
    assert_eq!(dots, [&dot("me", 1), &dot("y", 1)]);
}

#[test]
fn a_write_without_a_quorum_is_refused_before_the_query() {
    let (_, step) = WriteMachine::start(intent(), needs(), &off(&["b", "c"]));
    let MachineStep::Failed(OperationFailure::Quorum {
        needed,
        available,
        missing,
    }) = step
    else {
        panic!("no quorum");
    };
    assert_eq!((needed, available, missing.len()), (2, 1, 2));

    let all = WriteRequest {
        consistency: Consistency::All,
        ..intent()
    };
    let (_, step) = WriteMachine::start(all, needs(), &off(&["c"]));
    assert!(matches!(
        step,
        MachineStep::Failed(OperationFailure::Quorum { .. })
    ));

    let one = WriteRequest {
        consistency: Consistency::One,
        ..intent()
    };
    let (mut machine, _) = WriteMachine::start(one, needs(), &off(&["b", "c"]));
    machine.on_response(&id("a"), ReplicaResponse::Version(None));
    machine.stamp(dot("me", 1), Hlc(1), &off(&["b", "c"]));
    let step = machine.on_response(&id("a"), ReplicaResponse::Stored);
    assert!(matches!(step, MachineStep::Done(w) if !w.quorum_achieved));
}

#[test]
fn a_failed_write_reports_whether_it_may_have_been_stored() {
    // failures of a and b; whether the outcome is unknown
    let cases = [
        (FailureKind::NotDone, FailureKind::NotDone, false),
        (FailureKind::NotDone, FailureKind::Unknown, true),
        (FailureKind::Unknown, FailureKind::NotDone, true),
    ];
    for (a, b, unknown) in cases {
        let mut machine = storing(intent());
        let first = machine.on_failure(&id("a"), fails(a));
        // with c unreachable one failure decides; b has not answered and may have the record
        assert!(
            matches!(
                first,
                MachineStep::Failed(OperationFailure::Unanswered {
                    may_have_written: true,
                    ..
                })
            ),
            "{a:?} {b:?}"
        );
        machine.on_failure(&id("b"), fails(b));
        let OperationFailure::Unanswered {
            may_have_written, ..
        } = machine.on_deadline()
        else {
            panic!("deadline");
        };
        assert_eq!(may_have_written, unknown, "{a:?} {b:?}");
    }
    let (machine, _) = WriteMachine::start(intent(), needs(), &off(&[]));
    assert!(matches!(
        machine.on_deadline(),
        OperationFailure::Unanswered {
            may_have_written: false,
            ..
        }
    ));
}

#[test]
fn a_topology_change_never_creates_a_second_record() {
    let mut machine = storing(intent());
    machine.on_response(&id("a"), ReplicaResponse::Stored);
    let moved = Needs {
        read: majorities(&[&["a", "b", "c"]]),
        write: majorities(&[&["a", "b", "c"], &["b", "d", "e"]]),
    };
    let MachineStep::Ask(asks) =
        machine.on_topology_change(Some(&id("b")), moved.clone(), &off(&["c"]))
    else {
        panic!("the record is sent again");
    };
    assert_eq!(asks.len(), 4);
    for (_, ask) in &asks {
        let ReplicaRequest::Store(record) = ask else {
            panic!("no second version query");
        };
        assert!(record.clock.covers(&dot("me", 1)));
    }
    for name in ["a", "b"] {
        assert_eq!(
            machine.on_response(&id(name), ReplicaResponse::Stored),
            MachineStep::Wait
        );
    }
    let step = machine.on_response(&id("e"), ReplicaResponse::Stored);
    assert!(matches!(step, MachineStep::Done(_)));

    // if that fails, a may still have the record from before
    let mut machine = storing(intent());
    machine.on_response(&id("a"), ReplicaResponse::Stored);
    let step = machine.on_topology_change(Some(&id("b")), moved, &off(&["a", "c"]));
    assert!(matches!(
        step,
        MachineStep::Failed(OperationFailure::Unanswered {
            may_have_written: true,
            ..
        })
    ));
}

#[test]
fn a_topology_change_restarts_the_query() {
    let (mut machine, _) = WriteMachine::start(intent(), needs(), &off(&[]));
    machine.on_response(&id("a"), version("z", 4, 70));
    let MachineStep::Ask(asks) = machine.on_topology_change(Some(&id("b")), needs(), &off(&[]))
    else {
        panic!("asked again");
    };
    assert!(asks.len() == 2 && asks.iter().all(|(_, ask)| *ask == ReplicaRequest::Version));
    assert_eq!(
        machine.on_response(&id("a"), ReplicaResponse::Version(None)),
        MachineStep::Wait
    );
}

#[test]
fn a_forged_context_supersedes_only_known_versions() {
    let forged = WriteRequest {
        context: Some(versions(&[("z", 4), ("y", u64::MAX), ("ghost", 7)])),
        ..intent()
    };
    let (mut machine, _) = WriteMachine::start(forged, needs(), &off(&[]));
    machine.on_response(&id("a"), ReplicaResponse::Record(Some(record("z", 4, 70))));
    machine.on_response(&id("b"), ReplicaResponse::Record(Some(record("y", 2, 60))));
    machine.stamp(dot("me", 1), Hlc(71), &off(&[]));
    let stored = machine.record().expect("stored").clone();
    assert_eq!(stored.clock, versions(&[("z", 4), ("y", 2), ("me", 1)]));
    let later = record("y", 3, 80);
    assert_eq!(stored.merge(&later).siblings.len(), 2, "not superseded");
}

#[test]
fn too_many_siblings_are_refused_unless_the_write_resolves_them() {
    let siblings = (1..=SIBLINGS_MAX as u64).fold(Record::default(), |all, n| {
        all.merge(&record(&format!("n{n}"), 1, n))
    });
    let answer = |context: Option<VersionVector>| {
        let with = WriteRequest {
            context,
            ..intent()
        };
        let (mut machine, _) = WriteMachine::start(with, needs(), &off(&[]));
        machine.on_response(&id("a"), ReplicaResponse::Record(Some(siblings.clone())));
        machine.on_response(&id("b"), ReplicaResponse::Record(None))
    };
    let step = answer(Some(versions(&[])));
    let count = SIBLINGS_MAX;
    let clock = siblings.clock.clone();
    assert_eq!(
        step,
        MachineStep::Failed(OperationFailure::Siblings { clock, count })
    );
    let step = answer(Some(versions(&[("n1", 1)])));
    assert!(matches!(step, MachineStep::Stamp { .. }), "one fewer fits");
    let step = answer(Some(siblings.clock.clone()));
    assert!(
        matches!(step, MachineStep::Stamp { .. }),
        "it resolves them"
    );
}

#[test]
fn the_size_of_siblings_is_limited_including_the_new_value() {
    let bytes = |mib: usize| Some(Value::Raw(Bytes::from(vec![0; mib << 20])));
    let mut large = record("n1", 1, 1);
    large.siblings[0].value = bytes(14);
    let answer = |mib: usize, context: VersionVector| {
        let with = WriteRequest {
            value: bytes(mib),
            context: Some(context),
            ..intent()
        };
        let (mut machine, _) = WriteMachine::start(with, needs(), &off(&[]));
        machine.on_response(&id("a"), ReplicaResponse::Record(Some(large.clone())));
        machine.on_response(&id("b"), ReplicaResponse::Record(None))
    };
    let fits = |step: MachineStep<Written>| matches!(step, MachineStep::Stamp { .. });
    assert!(fits(answer(2, versions(&[]))));
    assert!(!fits(answer(3, versions(&[]))), "17 MiB together");
    assert!(
        fits(answer(3, large.clock.clone())),
        "it resolves the other"
    );
}

#[test]
fn the_version_query_asks_a_quorum_and_hedges() {
    let reach = Reach {
        order: ["c", "a"].into_iter().map(id).collect(),
        ..Reach::default()
    };
    let (mut machine, step) = WriteMachine::start(intent(), needs(), &reach);
    let asked = |step: &MachineStep<Written>| match step {
        MachineStep::Ask(asks) => asks.iter().map(|(id, _)| id.clone()).collect(),
        _ => Vec::new(),
    };
    assert_eq!(asked(&step), [id("c"), id("a")]);
    assert_eq!(
        machine.on_response(&id("a"), version("z", 1, 5)),
        MachineStep::Wait
    );
    assert_eq!(asked(&machine.on_late()), [id("b")]);
    assert!(!machine.can_hedge());
    let step = machine.on_response(&id("b"), version("z", 2, 9));
    assert_eq!(step, MachineStep::Stamp { seen: Hlc(9) });
    let step = machine.stamp(dot("a", 1), Hlc(10), &reach);
    assert_eq!(asked(&step).len(), 3, "the record goes to all");
    assert!(!machine.can_hedge());

    let (mut machine, _) = WriteMachine::start(intent(), needs(), &reach);
    let step = machine.on_failure(&id("c"), fails(FailureKind::NotDone));
    assert_eq!(asked(&step), [id("b")], "at once");
}

#[test]
fn a_write_refused_by_all_replicas_has_a_known_outcome() {
    let refuse = |machine: &mut WriteMachine, replica| {
        machine.on_failure(&id(replica), fails(FailureKind::ReadOnly))
    };
    let mut machine = sent(Consistency::Quorum);
    assert_eq!(refuse(&mut machine, "a"), MachineStep::Wait);
    assert_eq!(
        refuse(&mut machine, "b"),
        MachineStep::Wait,
        "c may refuse as well"
    );
    let step = refuse(&mut machine, "c");
    assert!(
        matches!(step, MachineStep::Failed(OperationFailure::Quorum { .. })),
        "{step:?}"
    );
    assert!(machine.replicas_without_record().is_none());

    let mut machine = sent(Consistency::Quorum);
    refuse(&mut machine, "a");
    refuse(&mut machine, "b");
    let unknown = OperationFailure::Unanswered {
        needed: 2,
        answered: 1,
        missing: [(id("a"), "refused".into()), (id("b"), "refused".into())].into(),
        may_have_written: true,
    };
    let step = machine.on_response(&id("c"), ReplicaResponse::Stored);
    assert_eq!(step, MachineStep::Failed(unknown), "c has it");
}

/// A write whose record was sent to all three replicas.
fn sent(consistency: Consistency) -> WriteMachine {
    let intent = WriteRequest {
        consistency,
        ..intent()
    };
    let (mut machine, _) = WriteMachine::start(intent, needs(), &off(&[]));
    machine.on_response(&id("a"), ReplicaResponse::Version(None));
    machine.on_response(&id("b"), ReplicaResponse::Version(None));
    let step = machine.stamp(dot("me", 1), Hlc(71), &off(&[]));
    assert!(matches!(step, MachineStep::Ask(asks) if asks.len() == 3));
    machine
}

#[test]
fn a_stale_write_restarts_only_if_no_replica_can_have_it() {
    use FailureKind::{NotDone, ReadOnly, Stale, Unknown};
    // failures of a, b and c (`None`: stored); whether the write restarts
    let cases = [
        ([Some(Stale), Some(Stale), Some(Stale)], true),
        ([Some(Stale), Some(NotDone), Some(NotDone)], true),
        ([Some(Stale), Some(ReadOnly), Some(Stale)], true),
        ([Some(Stale), Some(Unknown), Some(Stale)], false),
        ([Some(Stale), Some(Stale), None], false),
        ([Some(NotDone), Some(NotDone), Some(NotDone)], false),
    ];
    for consistency in [Consistency::Quorum, Consistency::All] {
        for (answers, again) in cases {
            let mut machine = sent(consistency);
            let mut last = MachineStep::Wait;
            for (replica, answer) in ["a", "b", "c"].into_iter().zip(answers) {
                last = match answer {
                    Some(kind) => machine.on_failure(&id(replica), fails(kind)),
                    None => machine.on_response(&id(replica), ReplicaResponse::Stored),
                };
                if matches!(last, MachineStep::Failed(_)) {
                    break;
                }
            }
            assert_eq!(last == MachineStep::Again, again, "{answers:?}: {last:?}");
            assert_eq!(
                machine.replicas_without_record().is_none(),
                answers[2].is_some()
            );
        }
    }
}

#[test]
fn a_restarted_write_queries_the_version_again_and_takes_a_new_dot() {
    let mut machine = sent(Consistency::Quorum);
    for attempt in 1..=AGAIN_MAX + 1 {
        for replica in ["a", "b"] {
            let step = machine.on_failure(&id(replica), fails(FailureKind::Stale));
            assert_eq!(step, MachineStep::Wait, "c may have it");
        }
        let step = machine.on_failure(&id("c"), fails(FailureKind::Stale));
        if attempt > AGAIN_MAX {
            assert!(matches!(
                step,
                MachineStep::Failed(OperationFailure::Quorum { .. })
            ));
            return;
        }
        assert_eq!(step, MachineStep::Again);
        let MachineStep::Ask(asks) = machine.begin_again(&off(&[])) else {
            panic!("a version query");
        };
        assert!(asks.iter().all(|(_, ask)| *ask == ReplicaRequest::Version));
        // another write was stored in between
        machine.on_response(&id("a"), version("z", 9, 90));
        let step = machine.on_response(&id("b"), ReplicaResponse::Version(None));
        assert_eq!(step, MachineStep::Stamp { seen: Hlc(90) });
        let counter = u64::from(attempt) + 1;
        let step = machine.stamp(dot("me", counter), Hlc(91), &off(&[]));
        assert!(matches!(step, MachineStep::Ask(asks) if asks.len() == 3));
        let record = machine.record().expect("being stored");
        assert!(record.clock.covers(&dot("z", 9)));
        assert_eq!(record.siblings[0].dot, dot("me", counter));
    }
    panic!("the number of restarts is unlimited");
}
