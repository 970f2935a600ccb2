use ringmaster_shared::{
    api::data::Consistency,
    clock::Hlc,
    version::{Record, VersionVector},
};

use super::*;
use crate::{
    coordinator::protocol::{
        messages::{ReplicaRequest, ReplicaResponse},
        read::ReadMachine,
        request::{Needs, WriteRequest},
        step::MachineStep,
        write::{WriteMachine, Written},
    },
    testing::{alone, dot_of, id, key, majorities, number, off, record, sibling},
};

fn at_risk(unresolved: &UnresolvedDots, epoch: u64, k: &str, seen: &VersionVector) -> bool {
    let actor = dot_of("me", epoch, 1).actor;
    unresolved.is_at_risk(&actor, &key(k), |dot| !seen.covers(dot))
}

#[test]
fn only_unresolved_and_unseen_dots_are_at_risk() {
    let mut unresolved = UnresolvedDots::default();
    let nothing = VersionVector::default();
    let clock = |counter| alone(sibling(dot_of("me", 5, counter), 1, 1)).clock;
    unresolved.note(&key("k"), &dot_of("me", 5, 7), false);
    unresolved.note(&key("k"), &dot_of("me", 5, 9), false);
    unresolved.note(&key("k"), &dot_of("me", 5, 8), false);
    let cases = [
        (5, "k", nothing.clone(), true),
        (5, "k", clock(8), true),
        (5, "k", clock(9), false),
        (5, "other", nothing.clone(), false),
        // a new actor
        (6, "k", nothing.clone(), false),
    ];
    for (epoch, k, seen, wants) in cases {
        assert_eq!(at_risk(&unresolved, epoch, k, &seen), wants, "{epoch} {k}");
    }
    unresolved.settle(&key("k"), &dot_of("me", 5, 8));
    assert!(
        at_risk(&unresolved, 5, "k", &nothing),
        "9 is still unresolved"
    );
    unresolved.settle(&key("k"), &dot_of("me", 5, 9));
    assert!(!at_risk(&unresolved, 5, "k", &nothing));
}

#[test]
fn a_new_actor_has_no_unresolved_writes() {
    let mut unresolved = UnresolvedDots::default();
    let nothing = VersionVector::default();
    unresolved.note(&key("a"), &dot_of("me", 5, 7), false);
    unresolved.note(&key("b"), &dot_of("me", 6, 1), false);
    // took its dot before the change and ended after it
    unresolved.note(&key("c"), &dot_of("me", 5, 8), false);
    let risks = ["a", "b", "c"].map(|k| at_risk(&unresolved, 6, k, &nothing));
    assert_eq!(risks, [false, true, false]);
    unresolved.settle(&key("b"), &dot_of("me", 5, 9));
    assert!(at_risk(&unresolved, 6, "b", &nothing));
}

#[test]
fn with_too_many_unresolved_writes_every_key_is_at_risk() {
    let mut unresolved = UnresolvedDots::default();
    let clock = alone(sibling(dot_of("me", 5, u64::MAX), 1, 1)).clock;
    for n in 0..KEYS_MAX as u64 {
        unresolved.note(&key(&n.to_string()), &dot_of("me", 5, n + 1), false);
    }
    assert!(!at_risk(&unresolved, 5, "more", &VersionVector::default()));
    unresolved.note(&key("more"), &dot_of("me", 5, 1 << 40), false);
    for k in ["more", "7", "never"] {
        assert!(at_risk(&unresolved, 5, k, &clock), "{k}");
    }
    unresolved.note(&key("k"), &dot_of("me", 6, 1), false);
    assert!(!at_risk(&unresolved, 6, "7", &VersionVector::default()));
}

fn needs() -> Needs {
    Needs {
        read: majorities(&[&["a", "b", "c"]]),
        write: majorities(&[&["a", "b", "c"]]),
    }
}

fn begin(context: VersionVector) -> WriteMachine {
    let intent = WriteRequest {
        context: Some(context),
        ..WriteRequest::plain(key("k"), Some(number(1)), std::time::Duration::ZERO)
    };
    // its query asks b and c
    let (machine, step) = WriteMachine::start(intent, needs(), &off(&["a"]));
    assert!(matches!(step, MachineStep::Ask(asks) if asks.len() == 2));
    machine
}

fn stored(step: &MachineStep<Written>) -> Record {
    let MachineStep::Ask(asks) = step else {
        panic!("it is stored: {step:?}");
    };
    let ReplicaRequest::Store(record) = &asks[0].1 else {
        panic!("it is stored: {asks:?}");
    };
    (**record).clone()
}

/// A write with an unknown outcome is stored on `a` only. The client retries it with its context through
/// the same coordinator, which asks `b` and `c`. Before the retry is stored, a reader finds the first write
/// on `a` and writes it back to `b`. Returns what `b` then holds, and how the retry ends.
///
/// `new_actor`: whether the retry takes its dot from a new actor.
fn retried(new_actor: bool) -> (Record, MachineStep<Written>) {
    let before = record("z", 4, 70);
    let lost = dot_of("me", 5, 1);
    let first = Record::after_write(&before, &before.clock, sibling(lost.clone(), 71, 1));
    let mut unresolved = UnresolvedDots::default();
    unresolved.note(&key("k"), &lost, false);

    let mut second = begin(before.clock.clone());
    for who in ["b", "c"] {
        second.on_response(&id(who), ReplicaResponse::Record(Some(before.clone())));
    }
    let at_risk = unresolved.is_at_risk(&lost.actor, &key("k"), |dot| !second.has_seen(dot));
    assert!(at_risk);
    let own = if new_actor {
        dot_of("me", 6, 1)
    } else {
        dot_of("me", 5, 2)
    };
    let step = second.stamp(own, Hlc(72), &off(&[]));
    let second_record = stored(&step);

    let (mut reader, _) = ReadMachine::start(Consistency::Quorum, needs(), &off(&["c"]));
    reader.on_response(&id("a"), ReplicaResponse::Record(Some(first.clone())));
    let step = reader.on_response(&id("b"), ReplicaResponse::Record(Some(before.clone())));
    assert!(
        matches!(step, MachineStep::Ask(_)),
        "it is written back to b: {step:?}"
    );
    let step = reader.on_response(&id("b"), ReplicaResponse::Stored);
    assert!(matches!(step, MachineStep::Done(done) if done.record.siblings[0].dot == lost));

    let at_b = before.merge(&first).merge(&second_record);
    second.on_response(&id("b"), ReplicaResponse::Stored);
    (at_b, second.on_response(&id("c"), ReplicaResponse::Stored))
}

#[test]
fn a_retry_does_not_supersede_an_unseen_write_that_was_read() {
    let lost = dot_of("me", 5, 1);
    let holds = |at: &Record| at.siblings.iter().any(|s| s.dot == lost);

    let (at_b, step) = retried(true);
    assert!(matches!(step, MachineStep::Done(_)), "{step:?}");
    assert!(holds(&at_b), "it stays as a sibling");

    // with the same actor the retry would succeed and drop what a client has read
    let (at_b, step) = retried(false);
    assert!(matches!(step, MachineStep::Done(_)) && !holds(&at_b));
}

#[test]
fn an_election_may_cover_an_unresolved_proposal_but_no_plain_write() {
    let (mut unresolved, k) = (UnresolvedDots::default(), key("k"));
    let actor = dot_of("me", 5, 1).actor;
    unresolved.record(&k, &DotState::Proposed(dot_of("me", 5, 7)));
    assert!(unresolved.is_at_risk(&actor, &k, |_| true));
    assert!(!unresolved.is_at_risk_in_election(&actor, &k, |_| true));
    unresolved.record(&k, &DotState::Unresolved(dot_of("me", 5, 8)));
    unresolved.record(&k, &DotState::Proposed(dot_of("me", 5, 9)));
    assert!(unresolved.is_at_risk_in_election(&actor, &k, |_| true));
    assert!(!unresolved.is_at_risk_in_election(&actor, &k, |dot| dot.counter > 8));
}
