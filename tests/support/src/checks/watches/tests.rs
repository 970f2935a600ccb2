use super::*;
use crate::checks::made_up::{
    Clock, KEY, Op, Outcome, delete, deleted, final_state, history, put, read, seen, unknown,
    with_context,
};

const MS: u64 = NANOS_PER_MS;

fn at(node: &str) -> Event {
    Event::Requested { node: node.into() }
}

fn got(values: &[u64], known: Clock) -> Event {
    Event::Put {
        key: KEY.into(),
        seen: seen(values, known),
    }
}

/// The value that `a` wrote with this number and dot.
fn value(n: u64) -> Event {
    got(&[n], &[("a", n)])
}

fn absent() -> Event {
    Event::Delete { key: KEY.into() }
}

fn synced(age_ms: u64) -> Event {
    Event::Synced { age_ms }
}

/// Puts 1 and 2, delete 3 and put 4. Number n takes from 100 × n ms to 10 ms later.
fn four_writes() -> Vec<Op> {
    let write = |n: u64| {
        let kind = if n == 3 { delete } else { put };
        kind(n, 100 * n * MS, (100 * n + 10) * MS, "a", n, &[])
    };
    (1..=4).map(write).collect()
}

/// How much the check examined, and how much of it is wrong. The times of the events are milliseconds.
fn judge_with(
    which: Check,
    ops: Vec<Op>,
    events: &[(u64, Event)],
    end: &FinalState,
) -> (usize, usize) {
    let events = events.iter().map(|(ms, event)| Received {
        at: ms * MS,
        event: event.clone(),
    });
    let mut history = history(ops);
    history.watches.push(Watch {
        scope: Scope::Prefix(KEY.into()),
        events: events.collect(),
    });
    let verdicts = check(&Cover::of(&history), &history, end);
    let verdict = verdicts.iter().find(|v| v.check == which).expect("it ran");
    (verdict.examined, verdict.violations)
}

fn judge(which: Check, ops: Vec<Op>, events: &[(u64, Event)]) -> (usize, usize) {
    judge_with(which, ops, events, &FinalState::default())
}

/// K11 on events that come after all four writes.
fn order(events: &[Event]) -> (usize, usize) {
    let events: Vec<_> = events.iter().map(|event| (900, event.clone())).collect();
    judge(Check::WatchOrder, four_writes(), &events)
}

#[test]
fn a_watcher_may_skip_and_repeat_states_but_not_go_back() {
    assert_eq!(order(&[value(1), value(1), absent(), value(4)]), (3, 0));
    assert_eq!(order(&[value(2), value(1)]), (1, 1));
    let moved = [at("a"), value(2), at("b"), Event::Reset, value(1)];
    assert_eq!(order(&moved), (1, 1));
}

#[test]
fn a_delete_has_its_place_in_the_order() {
    assert_eq!(order(&[value(4), absent()]), (1, 1), "an old delete");
    assert_eq!(order(&[value(1), absent(), value(2)]), (2, 1));
    assert_eq!(order(&[value(2), absent(), value(2)]), (2, 1));
    let early = [(250, value(2)), (260, absent())];
    assert_eq!(judge(Check::WatchOrder, four_writes(), &early), (1, 1));
}

#[test]
fn a_key_that_does_not_follow_a_reset_is_deleted_at_synced() {
    assert_eq!(order(&[value(4), Event::Reset, synced(0)]), (1, 1));
    assert_eq!(order(&[value(2), Event::Reset, synced(0)]), (1, 0));
    let interrupted = [
        value(4),
        Event::Reset,
        at("b"),
        Event::Reset,
        value(4),
        synced(0),
    ];
    assert_eq!(order(&interrupted), (1, 0));
}

#[test]
fn only_written_values_may_come() {
    let values = |ops, ms, event| judge(Check::WatchedValues, ops, &[(ms, event)]);
    assert_eq!(values(four_writes(), 105, value(1)), (1, 0));
    assert_eq!(values(four_writes(), 95, value(1)), (1, 1), "too early");
    assert_eq!(values(four_writes(), 900, value(9)), (1, 1));
    assert_eq!(values(vec![unknown(1, 0)], 900, value(1)), (1, 0));
    let refused = Op {
        outcome: Outcome::Refused,
        ..unknown(1, 0)
    };
    assert_eq!(values(vec![refused], 900, value(1)), (1, 1));
}

#[test]
fn a_value_that_one_replica_alone_has_must_not_come() {
    let with = |read| {
        let ops = vec![unknown(1, 0), read];
        judge(Check::WatchedOnQuorum, ops, &[(5, value(1))])
    };
    assert_eq!(with(read(&[1], &[("a", 1)], 6 * MS, 7 * MS)), (1, 0));
    assert_eq!(with(read(&[], &[], 6 * MS, 7 * MS)), (1, 1));
    assert_eq!(with(read(&[], &[], 4 * MS, 7 * MS)), (0, 0), "concurrent");
}

#[test]
fn synced_covers_what_was_acknowledged_before_the_request() {
    let with = |requested, state| {
        let events = [(requested, at("a")), (900, state), (900, synced(5000))];
        judge(Check::WatchSynced, four_writes(), &events)
    };
    assert_eq!(with(250, value(2)), (2, 0));
    assert_eq!(with(250, value(1)), (2, 1));
    assert_eq!(with(205, value(1)), (1, 0), "2 was not acknowledged yet");
    assert_eq!(with(350, absent()), (3, 0));
    assert_eq!(with(350, value(2)), (3, 1), "the delete is missing");
    assert_eq!(with(450, absent()), (4, 1), "4 superseded the delete");
}

#[test]
fn synced_covers_what_is_older_than_its_age() {
    // the value of another key shows that the node sent `synced` after 300 ms
    let mut other = put(7, 300 * MS, 310 * MS, "b", 1, &[]);
    other.key = format!("{KEY}2");
    let of_other = Event::Put {
        key: other.key.clone(),
        seen: seen(&[7], &[("b", 1)]),
    };
    let ops = [&four_writes()[..2], &[other]].concat();
    let with = |age_ms| {
        let events = [
            (0, at("a")),
            (120, value(1)),
            (320, of_other.clone()),
            (9000, synced(age_ms)),
        ];
        judge(Check::WatchSynced, ops.clone(), &events)
    };
    assert_eq!(with(50), (2, 1));
    assert_eq!(with(150), (1, 0));
}

#[test]
fn a_delete_may_win_over_a_later_write_with_an_old_context() {
    let stale = with_context(put(5, 500 * MS, 510 * MS, "b", 1, &[]), &[], &[], 0);
    let ops = [&four_writes()[..3], &[stale]].concat();
    let events = [(600, at("a")), (610, synced(0))];
    assert_eq!(judge(Check::WatchSynced, ops, &events), (4, 0));
}

#[test]
fn a_watcher_ends_with_what_reads_return() {
    let with = |state, end| judge_with(Check::WatchConverges, four_writes(), &[(900, state)], end);
    let (four, gone) = (final_state(&[4], &[("a", 4)]), deleted(&[("a", 3)]));
    assert_eq!(with(value(4), &four), (1, 0));
    assert_eq!(with(value(2), &four), (1, 1));
    assert_eq!(with(absent(), &four), (1, 1));
    assert_eq!(with(got(&[4], &[("a", 5)]), &four), (1, 1), "its context");
    assert_eq!(with(absent(), &gone), (1, 0));
    assert_eq!(with(value(2), &gone), (1, 1));
}
