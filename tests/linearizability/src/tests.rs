use proptest::prelude::*;

use super::{register::Register, *};

fn operation(action: Action, called: u64, returned: Option<u64>) -> Operation {
    Operation {
        client: String::new(),
        action,
        called,
        returned,
        timing: Timing::default(),
    }
}

fn write(value: u64, called: u64, returned: u64) -> Operation {
    operation(Action::Write(value), called, Some(returned))
}

fn unknown(value: u64, called: u64) -> Operation {
    operation(Action::Write(value), called, None)
}

fn read(value: Option<u64>, called: u64, returned: u64) -> Operation {
    operation(Action::Read(value), called, Some(returned))
}

#[test]
fn known_histories() {
    let cases: [(&str, Vec<Operation>, bool); 12] = [
        ("no operations", vec![], true),
        ("a new register is empty", vec![read(None, 0, 1)], true),
        (
            "sequential",
            vec![write(1, 0, 1), read(Some(1), 2, 3)],
            true,
        ),
        (
            "a stale read",
            vec![write(1, 0, 1), write(2, 2, 3), read(Some(1), 4, 5)],
            false,
        ),
        (
            "a lost write",
            vec![write(1, 0, 1), read(None, 2, 3)],
            false,
        ),
        (
            "a value that was never written",
            vec![write(1, 0, 1), read(Some(9), 2, 3)],
            false,
        ),
        (
            "concurrent writes in either order",
            vec![write(1, 0, 10), write(2, 0, 10), read(Some(1), 11, 12)],
            true,
        ),
        (
            "readers disagree about the order of writes",
            vec![
                write(1, 0, 10),
                write(2, 0, 10),
                read(Some(1), 11, 12),
                read(Some(2), 13, 14),
            ],
            false,
        ),
        (
            "new value, then old value, during a write",
            vec![
                write(1, 0, 1),
                write(2, 2, 20),
                read(Some(2), 3, 4),
                read(Some(1), 5, 6),
            ],
            false,
        ),
        (
            "a write with unknown outcome takes effect late",
            vec![
                write(1, 0, 1),
                unknown(2, 2),
                read(Some(1), 50, 51),
                read(Some(2), 60, 61),
            ],
            true,
        ),
        (
            "a write with unknown outcome never takes effect",
            vec![write(1, 0, 1), unknown(2, 2), read(Some(1), 60, 61)],
            true,
        ),
        (
            "a write with unknown outcome disappears again",
            vec![
                write(1, 0, 1),
                unknown(2, 2),
                read(Some(2), 50, 51),
                read(Some(1), 60, 61),
            ],
            false,
        ),
    ];
    for (what, history, want) in cases {
        assert_eq!(check(&history).is_ok(), want, "{what}");
    }
}

#[test]
fn the_explanation_names_the_invalid_read() {
    let history = [write(1, 0, 1), write(2, 2, 3), read(Some(1), 4, 5)];
    let explanation = check(&history).expect_err("stale").explanation;
    assert!(explanation.contains("read 1"), "{explanation}");
}

/// The history of a correct register: each operation takes effect at a point within its
/// interval.
fn true_history(steps: &[(bool, u64, u64, bool)]) -> Vec<Operation> {
    let mut register = None;
    let mut history = Vec::new();
    for (i, (writes, before, after, answered)) in steps.iter().enumerate() {
        let (point, value) = (i as u64 * 10 + 1000, i as u64);
        let action = if *writes {
            register = Some(value);
            Action::Write(value)
        } else {
            Action::Read(register)
        };
        let returned = (*answered).then_some(point + after);
        history.push(operation(action, point - before, returned));
    }
    history
}

fn steps() -> impl Strategy<Value = Vec<(bool, u64, u64, bool)>> {
    let step = (
        any::<bool>(),
        0..60_u64,
        0..60_u64,
        prop::bool::weighted(0.9),
    );
    prop::collection::vec(step, 1..60)
}

/// Linearizability by definition: tries all orders, with each expiry as an operation of its own.
fn by_definition(history: &[Operation]) -> bool {
    /// The operations so far took effect by `now`.
    fn explain(left: &[&Operation], register: Register, now: u64) -> bool {
        if left.iter().all(|o| o.returned.is_none()) {
            return true;
        }
        if register.deadline != NEVER && explain(left, Register::ABSENT, now.max(register.deadline))
        {
            return true;
        }
        (0..left.len()).any(|i| {
            let (step, now) = (left[i].action.step(), now.max(left[i].called));
            let precedes = |other: &&Operation| match (other.action.step().order, step.order) {
                (Some(a), Some(b)) => a.sequence == b.sequence && a.position < b.position,
                _ => false,
            };
            left[i].returned.is_none_or(|returned| now <= returned)
                && !left.iter().any(precedes)
                && step.apply(register).is_some_and(|after| {
                    let mut rest = left.to_vec();
                    rest.remove(i);
                    explain(&rest, after, now)
                })
        })
    }
    explain(&history.iter().collect::<Vec<_>>(), Register::ABSENT, 0)
}

fn step(step: Step, called: u64, returned: u64) -> Operation {
    operation(Action::Step(step), called, Some(returned))
}

fn put(value: u64, deadline: u64) -> Step {
    Step::new(Expect::Anything, Effect::Put { value, deadline })
}

fn delete(expects: Expect) -> Step {
    Step::new(expects, Effect::Delete)
}

fn finds(expects: Expect) -> Step {
    Step::new(expects, Effect::None)
}

#[test]
fn a_conditional_write_does_not_overrule_a_concurrent_delete() {
    let update = Step {
        expects: Expect::Value(1),
        ..put(2, NEVER)
    };
    let ends_with = |value| {
        let (delete, update) = (step(delete(Expect::Anything), 2, 9), step(update, 2, 9));
        check(&[write(1, 0, 1), delete, update, read(value, 10, 11)]).is_ok()
    };
    assert!(ends_with(None) && !ends_with(Some(2)));
}

#[test]
fn a_value_is_deleted_once() {
    let conditional = step(delete(Expect::Present), 2, 9);
    let mut history = vec![write(1, 0, 1), conditional.clone(), conditional];
    assert!(check(&history).is_err());
    // it may have come between the two
    history.push(unknown(2, 0));
    assert_eq!(check(&history), Ok(()));
}

#[test]
fn a_value_stays_until_its_renewed_deadline_which_a_write_can_keep() {
    let is_gone_at = |at, reported| {
        let renewal = Step::new(Expect::Present, Effect::Renew { deadline: 200 });
        let keep = Step {
            reported,
            ..Step::new(Expect::Anything, Effect::PutKeepingDeadline { value: 2 })
        };
        let writes = [put(1, 100), renewal, keep].into_iter().zip([0, 10, 20]);
        let mut history: Vec<_> = writes.map(|(write, at)| step(write, at, at + 1)).collect();
        history.push(read(None, at, at));
        check(&history).is_ok()
    };
    assert!(is_gone_at(200, None) && !is_gone_at(199, None));
    assert!(is_gone_at(200, Some(200)) && !is_gone_at(200, Some(100)));
    assert!(!is_gone_at(200, Some(NEVER)));
}

#[test]
fn an_increment_with_unknown_outcome_counts_at_most_once() {
    let ends_with = |value| {
        let add = Action::Step(Step::new(Expect::Anything, Effect::Add { amount: 10 }));
        check(&[
            write(1, 0, 1),
            operation(add, 2, None),
            read(Some(value), 3, 4),
        ])
        .is_ok()
    };
    assert_eq!([1, 11, 21, 10].map(ends_with), [true, true, false, false]);
}

#[test]
fn a_deadline_can_be_shortened_or_removed() {
    let is_gone_at = |at, deadline| {
        let change = Step::new(Expect::Present, Effect::SetDeadline { deadline });
        check(&[
            step(put(1, 100), 0, 1),
            step(change, 2, 3),
            read(None, at, at),
        ])
        .is_ok()
    };
    assert!(is_gone_at(50, 50) && !is_gone_at(49, 50) && !is_gone_at(200, NEVER));
}

#[test]
fn an_expiry_takes_effect_at_one_time_for_all_operations() {
    let history = [
        step(put(1, 100), 0, 1),
        // it needs the expiry, which the read is too early for
        step(
            Step {
                expects: Expect::Absent,
                ..put(2, NEVER)
            },
            2,
            200,
        ),
        read(Some(2), 50, 60),
    ];
    assert!(check(&history).is_err());
}

#[test]
fn a_sequence_orders_concurrent_operations() {
    let sees = |values: [u64; 2]| {
        let mut history = vec![write(1, 0, 1), write(2, 2, 3)];
        history.extend(values.into_iter().zip(0..).map(|(value, position)| {
            let order = Some(Order {
                sequence: 0,
                position,
            });
            step(
                Step {
                    order,
                    ..finds(Expect::Value(value))
                },
                0,
                9,
            )
        }));
        check(&history).is_ok()
    };
    assert!(sees([1, 2]) && !sees([2, 1]));
}

#[test]
fn unknown_outcomes_do_not_make_a_violation_expensive() {
    let mut history = Vec::new();
    for n in 0..6 {
        history.push(unknown(1000 + n, 0));
        history.push(operation(Action::Step(delete(Expect::Anything)), 0, None));
    }
    for n in 0..200 {
        history.push(write(n, n * 10, n * 10 + 25));
        history.push(step(finds(Expect::Present), n * 10, n * 10 + 25));
    }
    assert_eq!(check(&history), Ok(()));
    history.extend([read(None, 3000, 3001), read(Some(199), 3002, 3003)]);
    assert!(check(&history).is_err());
}

/// Any operations, most of which no register would return. The first writes the value 0, and so on.
fn mixed_history() -> impl Strategy<Value = Vec<Operation>> {
    let expects = prop_oneof![
        4 => Just(Expect::Anything),
        2 => Just(Expect::Absent),
        2 => Just(Expect::Present),
        1 => (0..3_u64).prop_map(Expect::Value),
    ];
    let deadline = || prop_oneof![Just(NEVER), 0..60_u64];
    let times = (0..40_u64, prop::option::weighted(0.7, 0..30_u64));
    let rare = (
        prop::option::weighted(0.1, deadline()),
        prop::option::weighted(0.3, 0..9_u64),
    );
    let parts = (expects, 0..9, deadline(), times, rare);
    prop::collection::vec(parts, 1..7).prop_map(|parts| {
        let operations = parts.into_iter().zip(0..).map(|(parts, value)| {
            let (expects, kind, deadline, (called, took), (reported, position)) = parts;
            let effect = match kind {
                0 => Effect::None,
                1 => Effect::Delete,
                2 => Effect::Renew {
                    deadline: deadline.min(60),
                },
                3 => Effect::PutKeepingDeadline { value },
                4 => Effect::SetDeadline { deadline },
                5 => Effect::Add { amount: 8 << value },
                _ => Effect::Put { value, deadline },
            };
            let order = position.map(|n| Order {
                sequence: 0,
                position: n * 10 + value,
            });
            // both come from a response
            let (reported, order) = (took.and(reported), took.and(order));
            let step = Step {
                expects,
                effect,
                reported,
                order,
            };
            operation(Action::Step(step), called, took.map(|took| called + took))
        });
        operations.collect()
    })
}

#[test]
fn long_histories_are_checked_quickly() {
    // about twenty concurrent operations; without good memoization this never ends
    let steps: Vec<_> = (0..20_000_u64)
        .map(|i| (i % 3 == 0, (i * 7) % 100, (i * 13) % 100, true))
        .collect();
    let mut history = true_history(&steps);
    assert_eq!(check(&history), Ok(()));
    let last = history.last_mut().expect("not empty");
    last.action = Action::Read(Some(0));
    assert!(check(&history).is_err());
}

proptest! {
    #[test]
    fn histories_of_a_correct_register_are_accepted(steps in steps()) {
        prop_assert_eq!(check(&true_history(&steps)), Ok(()));
    }

    #[test]
    fn the_search_agrees_with_the_definition(
        steps in prop::collection::vec(
            (any::<bool>(), 0..40_u64, 0..40_u64, prop::bool::weighted(0.8)), 1..7),
        lies in prop::collection::vec((0..7_usize, prop::option::of(0..7_u64)), 0..3),
    ) {
        let mut history = true_history(&steps);
        let length = history.len();
        for (at, value) in lies {
            let operation = &mut history[at % length];
            if matches!(operation.action, Action::Read(_)) {
                operation.action = Action::Read(value);
            }
        }
        prop_assert_eq!(check(&history).is_ok(), by_definition(&history));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    #[test]
    fn the_search_agrees_with_the_definition_on_all_kinds_of_operations(history in mixed_history()) {
        prop_assert_eq!(check(&history).is_ok(), by_definition(&history));
    }
}
