use super::*;
use crate::{
    testing::{id, key},
    tombstones::{cycle::Timing, rules::CheckResult},
};

const GRACE_MS: u64 = 1280;
const START_MS: u64 = 100_000;

#[derive(Clone, Copy, PartialEq)]
enum Finds {
    Nothing,
    Unconfirmed,
    Confirmed,
}

fn pass(schedule: &mut Schedule, finds: Finds, tombstones: u32, now_ms: u64) {
    let mut pass = schedule.begin(7, tombstones, now_ms);
    let found = (finds != Finds::Nothing).then(|| (key("k"), 1));
    let keys = pass.scanned(found.into_iter().collect(), None);
    if !keys.is_empty() {
        let mut result = CheckResult::default();
        if finds == Finds::Confirmed {
            result.confirmed = keys;
        } else {
            result.blockers.insert(id("b"));
        }
        let began = Hlc::from_parts(now_ms, 0);
        pass.checked(1, result, Timing { began, took_ms: 0 });
    }
    schedule.end(7, pass, tombstones, now_ms);
}

/// The times of the passes within so many grace periods; `count` gives the tombstones at a time.
fn passes(graces: u64, finds: Finds, count: impl Fn(u64) -> u32) -> Vec<u64> {
    let mut schedule = Schedule::new(GRACE_MS);
    let mut times = Vec::new();
    for time in 0..=graces * GRACE_MS {
        while schedule.observe(7, count(time), START_MS + time) {
            pass(&mut schedule, finds, count(time), START_MS + time);
            times.push(time);
        }
    }
    times
}

#[test]
fn cycles_follow_each_other_from_a_grace_period_after_the_first_tombstone() {
    let times = passes(4, Finds::Confirmed, |time| u32::from(time >= 5));
    assert_eq!(times, [1, 2, 2, 3, 3].map(|n| 5 + n * GRACE_MS));
    assert_eq!(passes(4, Finds::Confirmed, |_| 0), [0; 0]);
}

#[test]
fn a_partition_in_which_nothing_is_found_is_scanned_seldom_until_its_count_changes() {
    let times = passes(31, Finds::Nothing, |_| 1);
    assert_eq!(times, [0, 1, 3, 7, 15, 23, 31].map(|n| n * GRACE_MS));
    let times = passes(12, Finds::Nothing, |t| 1 + u32::from(t >= 9 * GRACE_MS));
    assert_eq!(times, [0, 1, 3, 7, 9, 10, 12].map(|n| n * GRACE_MS));
}

#[test]
fn an_unconfirmed_pass_is_repeated_soon_and_then_once_per_grace_period() {
    let times = passes(3, Finds::Unconfirmed, |time| 1 + time as u32);
    assert_eq!(times, [0, 10, 30, 70, 150, 310, 630, 1270, 2550, 3830]);
}

#[test]
fn a_cycle_starts_over_in_another_epoch() {
    let mut schedule = Schedule::new(GRACE_MS);
    schedule.enter(4);
    pass(&mut schedule, Finds::Confirmed, 1, START_MS);
    schedule.enter(4);
    assert!(schedule.begin(7, 1, 2 * START_MS).is_second());
    schedule.enter(5);
    assert!(!schedule.begin(7, 1, 2 * START_MS).is_second());
}

#[test]
fn blockers_are_listed_until_nothing_waits() {
    let mut schedule = Schedule::new(GRACE_MS);
    schedule.enter(1);
    let by = |member, tombstones| Blocked {
        members: [id(member)].into(),
        tombstones,
    };
    schedule.block(7, by("c", 5));
    schedule.block(2, by("b", 3));
    schedule.block(3, by("c", 1));
    assert_eq!(schedule.waiting(), (vec![id("b"), id("c")], 9));
    schedule.observe(2, 0, START_MS);
    pass(&mut schedule, Finds::Confirmed, 5, START_MS);
    assert_eq!(schedule.waiting(), (vec![id("c")], 1));
    schedule.enter(2);
    assert_eq!(schedule.waiting(), (vec![], 0));
}
