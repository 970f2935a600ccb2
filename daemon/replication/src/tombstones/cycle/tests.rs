use super::*;
use crate::testing::{id, key};

const GRACE_MS: u64 = 1000;

fn keys(count: u64) -> Keys {
    (0..count).map(|n| (key(&format!("k{n:07}")), n)).collect()
}

fn first(tombstones: u32) -> Pass {
    Pass::first(Hlc::from_parts(9_000, 0), GRACE_MS, tombstones)
}

/// All members confirm; the highest clock is `clock_ms`.
fn all(keys: &Keys, clock_ms: u64) -> CheckResult {
    CheckResult {
        confirmed: keys.clone(),
        clock: Hlc::from_parts(clock_ms, 0),
        ..CheckResult::default()
    }
}

fn at(began_ms: u64, took_ms: u64) -> Timing {
    let began = Hlc::from_parts(began_ms, 0);
    Timing { began, took_ms }
}

fn cycle_of(pass: Pass) -> Option<Cycle> {
    match pass.end().0 {
        Outcome::Confirmed(cycle) => Some(cycle),
        _ => None,
    }
}

/// Passes through a partition with these tombstones, of which the members confirm all. Returns those to drop.
fn pass_through(pass: &mut Pass, stored: &Keys) -> Keys {
    const PAGE: usize = 100;
    let (mut pages, mut dropped) = (stored.chunks(PAGE).peekable(), Keys::new());
    while !pass.is_over() {
        let page = pages.next().expect("a page");
        let next = pages.peek().and(page.last()).map(|(key, _)| key.clone());
        let asked = pass.scanned(page.to_vec(), next);
        assert!(asked.len() <= PAGE + RUN_LENGTH_MAX);
        let droppable = pass.checked(asked.len(), all(&asked, 10_000), at(10_000, 0));
        dropped.extend(droppable.into_iter().flat_map(|page| page.keys));
    }
    dropped
}

/// What a cycle drops of a partition that has these tombstones in its two passes.
fn dropped(count: u32, before: &Keys, after: &Keys) -> Keys {
    let mut pass = first(count);
    assert_eq!(pass_through(&mut pass, before), []);
    let cycle = cycle_of(pass).expect("confirmed");
    assert!(cycle.runs.capacity() <= RUNS_MAX);
    pass_through(&mut Pass::second(cycle, count), after)
}

#[test]
fn a_cycle_takes_more_tombstones_than_it_keeps_hashes() {
    let stored = keys(60_000);
    assert!(dropped(60_000, &stored, &stored) == stored);
    assert!(
        dropped(u32::MAX, &stored, &stored) == stored,
        "longest runs"
    );
    let too_low_a_count = dropped(1, &stored, &stored);
    assert!(too_low_a_count == stored[..RUNS_MAX]);
}

#[test]
fn a_change_between_the_passes_keeps_only_its_own_run() {
    let before = keys(3000);
    let mut after = before.clone();
    after[500].1 += 1;
    after.remove(1500);
    after.insert(2500, (key("k0002500-late"), 1));
    let unchanged = |keys: &Keys| keys.iter().all(|k| before.binary_search(k).is_ok());

    let single = dropped(3000, &before, &after);
    assert!(unchanged(&single));
    assert_eq!(single.len(), 2998);

    let in_runs = dropped(8 * RUNS_PLANNED, &before, &after);
    assert!(unchanged(&in_runs));
    assert!((2850..2998).contains(&in_runs.len()), "{}", in_runs.len());
}

#[test]
fn the_watermark_is_above_every_clock_of_every_page_and_half_a_grace_period_old_when_used() {
    // of two pages: this node's clock, and the highest of the others
    for clocks in [
        [(10_000, 10_400), (10_100, 10_100)],
        [(10_000, 10_000), (10_100, 10_400)],
        [(10_000, 10), (10_400, 10)],
    ] {
        let (stored, mut pass) = (keys(2), first(2));
        for (tombstone, (own, highest)) in stored.iter().zip(clocks) {
            pass.checked(1, all(&vec![tombstone.clone()], highest), at(own, 250));
        }
        let cycle = cycle_of(pass).expect("confirmed");
        assert!(!cycle.is_due(11_399) && cycle.is_due(11_400), "{clocks:?}");
        let mut pass = Pass::second(cycle, 2);
        let keys = pass.scanned(stored.clone(), None);
        assert_eq!(keys, stored);
        let droppable = pass.checked(2, all(&keys, 11_400), at(11_400, 0));
        let watermark = Hlc::from_parts(10_900, u16::MAX);
        assert_eq!(droppable, Some(Droppable { keys, watermark }));
    }
}

#[test]
fn the_longest_grace_period_applies() {
    let with = |grace_ms| CheckResult {
        grace_ms,
        ..all(&keys(2), 10_000)
    };
    let mut pass = first(2);
    pass.checked(2, with(6000), at(10_000, 0));
    let cycle = cycle_of(pass).expect("confirmed");
    assert!(!cycle.is_due(15_999) && cycle.is_due(16_000));
    let second = |result| {
        let droppable = Pass::second(cycle.clone(), 2).checked(2, result, at(16_000, 0));
        droppable.map(|page| page.watermark.unix_ms())
    };
    assert_eq!(second(with(2000)), Some(13_000));
    assert_eq!(
        second(with(6001)),
        None,
        "a member returned with a longer one"
    );
    assert_eq!(second(CheckResult::default()), None);
}

#[test]
fn a_page_whose_first_check_was_slow_stays() {
    let (stored, mut pass) = (keys(2), first(2));
    pass.checked(1, all(&stored[..1].to_vec(), 1), at(10_000, 251));
    pass.checked(1, all(&stored[1..].to_vec(), 1), at(10_300, 250));
    let cycle = cycle_of(pass).expect("confirmed");
    assert_eq!(
        pass_through(&mut Pass::second(cycle, 2), &stored),
        stored[1..]
    );
}

#[test]
fn a_pass_goes_on_after_unconfirmed_tombstones_and_ends_when_a_check_fails() {
    let by = |member, has_failed| CheckResult {
        blockers: [id(member)].into(),
        has_failed,
        ..CheckResult::default()
    };
    let mut pass = first(900);
    pass.checked(5, by("b", false), at(10_000, 0));
    assert!(!pass.is_over());
    assert_eq!(pass.blocked.tombstones, 5);
    pass.checked(5, by("c", true), at(10_000, 0));
    assert!(pass.is_over());
    let (outcome, blocked) = pass.end();
    assert!(matches!(outcome, Outcome::Unconfirmed));
    assert_eq!(blocked.members, [id("b"), id("c")].into());
    assert_eq!(blocked.tombstones, 900, "all wait for c");
}
