use std::time::Duration;

use ringmaster_shared::{
    clock::Hlc,
    proposal::WriteBallot,
    version::{Anchor, Record, VersionVector},
};

use super::{Ballot, Decision, Election};
use crate::{
    coordinator::protocol::{
        messages::{Promise, ReplicaResponse},
        operation::Replicas,
        request::{Condition, Needs, WriteRequest},
        step::{MachineStep, OperationFailure},
    },
    testing::{dot, id, key, majorities, number, off, record},
};

/// The step of a ballot after the promises of two replicas that hold these records.
fn after_promises(condition: Condition, held: [Option<Record>; 2]) -> MachineStep<Decision> {
    let mut election = Election::new(Some(WriteRequest {
        condition,
        ..WriteRequest::plain(key("k"), Some(number(1)), Duration::ZERO)
    }));
    let replicas = Replicas {
        needs: Needs {
            read: majorities(&[&["a", "b", "c"]]),
            write: majorities(&[&["a", "b", "c"]]),
        },
        reach: off(&["c"]),
        commits_early_up_to: 0,
    };
    let number = WriteBallot { round: 1, tie: 0 };
    let (mut ballot, mut step) = Ballot::begin(&election, number, &replicas, &id("me"));
    for (replica, record) in ["a", "b"].into_iter().zip(held) {
        let promise = ReplicaResponse::Promised(Promise {
            record,
            proposal: None,
            gc_watermark: Hlc(0),
        });
        step = ballot.on_response(&mut election, &id(replica), promise);
    }
    step
}

#[test]
fn the_absent_condition_uses_the_winner() {
    let value = || Some(record("z", 4, 70));
    let tombstone = |hlc, anchor: Option<u64>| {
        let mut gone = record("y", 1, hlc);
        gone.siblings[0].value = None;
        gone.siblings[0].anchor = anchor.map(|at| Anchor {
            hlc: Hlc(at),
            dot: None,
        });
        Some(gone)
    };
    let cases = [
        ([value(), None], true),
        ([value(), tombstone(71, None)], false),
        ([tombstone(69, None), value()], true),
        ([value(), tombstone(71, Some(69))], true),
        ([None, None], false),
    ];
    for (n, (held, exists)) in cases.into_iter().enumerate() {
        let refused = matches!(
            after_promises(Condition::Absent, held),
            MachineStep::Failed(OperationFailure::Precondition { .. })
        );
        assert_eq!(refused, exists, "case {n}");
    }
}

#[test]
fn the_exactly_condition_needs_the_same_version() {
    let stored = record("z", 4, 70);
    let with_tag = |dots: &[(&str, u64)]| {
        let mut tag = VersionVector::default();
        for (node, counter) in dots {
            tag.add(&dot(node, *counter));
        }
        after_promises(Condition::Exactly(tag), [None, Some(stored.clone())])
    };
    assert_eq!(with_tag(&[("z", 4)]), MachineStep::Stamp { seen: Hlc(70) });
    for wrong in [
        &[][..],
        &[("z", 3)],
        &[("z", 5)],
        &[("z", 4), ("y", 1)],
        &[("y", 1)],
    ] {
        let (clock, present) = (stored.clock.clone(), true);
        let refused = MachineStep::Failed(OperationFailure::Precondition { clock, present });
        assert_eq!(with_tag(wrong), refused, "{wrong:?}");
    }
}
