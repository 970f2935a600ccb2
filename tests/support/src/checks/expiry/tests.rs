//! Each check notices its violation, and accepts the nearest history without one. Times are milliseconds.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// An acknowledged request that takes 10 ms.
fn op(at: u64, action: Action, saw: Option<Saw>) -> Op {
    Op {
        key: "k".into(),
        node: "n".into(),
        action,
        saw,
        is_acknowledged: true,
        fence: None,
        called: ms(at),
        returned: ms(at + 10),
    }
}

/// With a `ttl` of one second, like all renewals.
fn write(at: u64, value: u64) -> Op {
    op(
        at,
        Action::Write {
            value,
            ttl: Some(SECOND),
        },
        None,
    )
}

fn overwrite(at: u64, value: u64) -> Op {
    op(at, Action::Write { value, ttl: None }, None)
}

fn renew(at: u64, value: u64) -> Op {
    op(
        at,
        Action::Renew { value, ttl: SECOND },
        Some(Saw::Value(value)),
    )
}

fn delete(at: u64, value: u64) -> Op {
    op(at, Action::Delete { value }, None)
}

fn read(at: u64, saw: Saw) -> Op {
    op(at, Action::Read, Some(saw))
}

fn lock(at: u64, value: u64, fence: u64) -> Op {
    Op {
        saw: Some(Saw::Nothing),
        ..fenced(write(at, value), fence)
    }
}

fn fenced(op: Op, fence: u64) -> Op {
    Op {
        fence: Some(fence),
        ..op
    }
}

fn unknown(op: Op) -> Op {
    Op {
        is_acknowledged: false,
        saw: None,
        ..op
    }
}

/// Each history begins with the write of value 1 at time 0.
fn history(ops: &[Op]) -> History {
    History {
        ops: [&[write(0, 1)], ops].concat(),
        ..History::default()
    }
}

#[track_caller]
fn expect(check: Check, cases: &[(&[Op], bool)]) {
    for (ops, is_wrong) in cases {
        let report = run_checks(&history(ops));
        assert_eq!(report.has_violations(check), *is_wrong, "{ops:#?}");
    }
}

#[test]
fn nothing_goes_early() {
    let gone = |at| read(at, Saw::Nothing);
    expect(
        Check::NeverEarly,
        &[
            (&[gone(900)], true),
            (&[gone(1000)], false),
            // concurrent with the write
            (&[gone(5)], false),
            (&[read(900, Saw::Not(1))], true),
            (&[lock(900, 2, 7)], true),
            (&[renew(500, 1), gone(1400)], true),
            (&[renew(500, 1), gone(1500)], false),
            (&[unknown(renew(500, 1)), gone(1400)], false),
            (&[unknown(delete(500, 1)), gone(900)], false),
            (&[gone(400), delete(500, 1)], true),
            (&[overwrite(500, 2), read(600, Saw::Value(2))], false),
            // the expiry of the first value took the second one along
            (&[overwrite(995, 2), gone(5000)], true),
            (&[unknown(write(2000, 2)), gone(2100)], false),
            (
                &[
                    unknown(write(2000, 2)),
                    read(2050, Saw::Value(2)),
                    gone(2100),
                ],
                true,
            ),
        ],
    );
}

#[test]
fn nothing_is_found_late() {
    let found = |at| read(at, Saw::Value(1));
    expect(
        Check::NeverLate,
        &[
            (&[found(2000)], false),
            (&[found(2020)], true),
            (&[read(2020, Saw::Nothing)], false),
            (&[read(2020, Saw::Something)], true),
            (&[write(1900, 2), read(2020, Saw::Something)], false),
            (&[renew(2020, 1)], true),
            (&[renew(2020, 1), renew(2040, 1)], true),
            (&[renew(900, 1), found(2900)], false),
            (&[renew(900, 1), found(2920)], true),
            (&[unknown(renew(900, 1)), found(9000)], false),
        ],
    );
    for (two_clocks, is_wrong) in [(0..5, false), (100..2000, true), (100..2025, false)] {
        let mut history = history(&[found(2020)]);
        history
            .two_clocks
            .push(ms(two_clocks.start)..ms(two_clocks.end));
        let report = run_checks(&history);
        assert_eq!(
            report.has_violations(Check::NeverLate),
            is_wrong,
            "{two_clocks:?}"
        );
    }
}

#[test]
fn nothing_returns() {
    let (gone, found) = (|at| read(at, Saw::Nothing), |at| read(at, Saw::Value(1)));
    expect(
        Check::GoneForGood,
        &[
            (&[gone(1000), found(1020)], true),
            (&[gone(1000), found(1005)], false),
            (&[gone(5), found(500)], false),
            (&[gone(1000), renew(1020, 1)], true),
            (&[gone(1000), read(1020, Saw::Something)], true),
            (
                &[gone(1000), write(1015, 2), read(1020, Saw::Something)],
                false,
            ),
            (&[lock(1000, 2, 7), found(1020)], true),
            // the session returns after the logout
            (&[delete(500, 1), found(600)], true),
            (&[unknown(delete(500, 1)), found(600)], false),
            (&[read(500, Saw::Value(9))], true),
        ],
    );
}

#[test]
fn fencing_numbers_grow_from_holder_to_holder() {
    let first = || lock(2000, 2, 10);
    let renewal = |at, fence| fenced(renew(at, 2), fence);
    expect(
        Check::Fences,
        &[
            (&[first(), renewal(2500, 11), lock(4000, 3, 12)], false),
            (&[first(), lock(2005, 3, 10)], true),
            (&[first(), lock(4000, 3, 9)], true),
            (&[first(), renewal(2500, 10)], true),
            (&[first(), renewal(2500, 12), renewal(2505, 11)], false),
            (&[first(), renewal(2500, 12), renewal(2600, 11)], true),
            (&[first(), renewal(4000, 12), lock(4005, 3, 11)], true),
        ],
    );
}

#[test]
fn a_watcher_gets_the_expiry_and_no_renewal() {
    let put = |at, is_repeated| {
        let (key, value) = ("k".into(), 1);
        (
            ms(at),
            Event::Put {
                key,
                value,
                is_repeated,
            },
        )
    };
    let deleted = |at| (ms(at), Event::Delete { key: "k".into() });
    let cases = [
        (vec![put(20, false), deleted(1600)], None),
        (vec![put(20, false)], Some(Check::WatchedExpiries)),
        (
            vec![put(20, false), put(520, true), deleted(1600)],
            Some(Check::WatchedExpiries),
        ),
        (vec![put(20, false), deleted(1400)], Some(Check::NeverEarly)),
    ];
    for (events, expected) in cases {
        let history = History {
            events,
            ..history(&[renew(500, 1)])
        };
        let violated = run_checks(&history)
            .0
            .into_iter()
            .find(|v| v.violations > 0);
        assert_eq!(violated.map(|v| v.check), expected, "{history:#?}");
    }
}
