//! Each check notices its violation, and accepts the nearest history without one. Times are milliseconds.

use linearizability::NEVER;

use super::*;
use crate::checks::{made_up::KEY, record::Seen, watches::Scope};

/// An acknowledged request that takes 10 ms.
fn op(at: u64, expects: Expect, effect: Effect) -> Op {
    Op {
        client: String::new(),
        step: Step::new(expects, effect),
        called: at * NANOS_PER_MS,
        returned: Some((at + 10) * NANOS_PER_MS),
        timing: Timing::default(),
        needs_fence: false,
        fence: None,
    }
}

fn put(at: u64, value: u64) -> Op {
    let deadline = NEVER;
    op(at, Expect::Anything, Effect::Put { value, deadline })
}

fn event(value: u64) -> Event {
    let seen = Seen {
        values: vec![value],
        found: true,
        ..Seen::default()
    };
    let key = KEY.into();
    Event::Put { key, seen }
}

fn requested() -> Event {
    let node = String::new();
    Event::Requested { node }
}

fn violated(ops: Vec<Op>, events: Vec<(u64, Event)>) -> Vec<Check> {
    let received = |(at, event): (u64, Event)| Received {
        at: at * NANOS_PER_MS,
        event,
    };
    let history = History {
        keys: BTreeMap::from([(KEY.into(), ops)]),
        watches: vec![Watch {
            scope: Scope::Key(KEY.into()),
            events: events.into_iter().map(received).collect(),
        }],
    };
    let verdicts = run_checks(&history).0.into_iter();
    verdicts
        .filter(|v| v.violations > 0)
        .map(|v| v.check)
        .collect()
}

#[test]
fn two_conditional_deletes_of_one_value() {
    let delete = op(20, Expect::Present, Effect::Delete);
    assert_eq!(violated(vec![put(0, 1), delete.clone()], vec![]), []);
    let twice = vec![put(0, 1), delete.clone(), delete];
    assert_eq!(violated(twice, vec![]), [Check::MixedRequests]);
}

#[test]
fn fencing_tokens_grow_in_the_order_of_overlapping_writes() {
    let with_fences = |fences: [Option<u64>; 2]| {
        let mut ops = vec![put(0, 1), put(0, 2)];
        ops[1].step.expects = Expect::Value(1);
        for (op, fence) in ops.iter_mut().zip(fences) {
            (op.needs_fence, op.fence) = (true, fence);
        }
        violated(ops, vec![])
    };
    assert_eq!(with_fences([Some(5), Some(6)]), []);
    for second in [Some(4), Some(5), None] {
        assert_eq!(with_fences([Some(5), second]), [Check::MixedFences]);
    }
}

#[test]
fn a_watcher_may_be_late_but_never_goes_back() {
    let gets =
        |events: Vec<Event>| violated(vec![put(0, 1), put(20, 2)], (50..).zip(events).collect());
    assert_eq!(gets(vec![event(1), event(2)]), []);
    let delete = Event::Delete { key: KEY.into() };
    for wrong in [event(1), event(3), delete] {
        assert_eq!(gets(vec![event(2), wrong]), [Check::MixedWatches]);
    }
}

#[test]
fn synced_has_the_writes_before_the_request() {
    let requested_at = |at, first: Event| {
        let synced = Event::Synced { age_ms: 0 };
        let events = vec![(at, requested()), (50, first), (60, synced), (70, event(2))];
        violated(vec![put(0, 1), put(20, 2)], events)
    };
    assert_eq!(requested_at(25, event(1)), []);
    assert_eq!(requested_at(35, event(1)), [Check::MixedWatches]);
    assert_eq!(requested_at(25, Event::Reset), [Check::MixedWatches]);
}
