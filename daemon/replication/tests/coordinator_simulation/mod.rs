//! Simulates a cluster in memory and virtual time: the real read and write state machines, against
//! replicas that lose messages, are slow, have wrong clocks, raise their GC watermarks and crash.
//! Coordinators crash too. Replica order and hedge times are random per operation; the same seed
//! gives the same run.
//!
//! Rounds are usually equal, and some records and proposals arrive long after their operation has ended.
//!
//! Every history is checked for linearizability. An acknowledged write may only disappear if a
//! write that had seen it superseded it.
//!
//! `exhaustive` runs small cases in every order instead, and `schedules` in a fixed one.

mod conformance;
mod exhaustive;
mod replica;
mod schedules;
mod world;

use linearizability::{Bounded, Life, check, check_with_life};
use ringd_base::failpoints::while_broken;
use ringmaster_shared::{clock::Hlc, version::Record};

use self::world::{Counters, Simulation};
use crate::{
    clock::{bound_to_store, first_of_process},
    testing::{dot, found, sibling},
};

fn is_linearizable(seed: u64) -> bool {
    check(&Simulation::new(seed).run().history_with_conditions()).is_ok()
}

#[test]
fn reads_and_writes_are_linearizable_under_faults() {
    let mut sum = Counters::default();
    for seed in 0..1500 {
        let end = Simulation::new(seed).run();
        assert_eq!(check(&end.history_with_conditions()), Ok(()), "seed {seed}");
        assert_eq!(fault(&end), None, "seed {seed}");
        sum.conditional_writes += end.counters.conditional_writes;
        sum.outbid += end.counters.outbid;
        sum.finished += end.counters.finished;
        sum.false_conditions += end.counters.false_conditions;
        sum.lost += end.counters.lost;
        sum.crashes += end.counters.crashes;
        sum.unknown += end.counters.unknown;
        sum.refused += end.counters.refused;
        sum.repaired += end.counters.repaired;
        sum.hedged += end.counters.hedged;
        sum.stale += end.counters.stale;
        sum.restarts += end.counters.restarts;
        sum.acknowledged += end.counters.acknowledged;
        sum.siblings += end.counters.siblings;
    }
    for (what, count) in [
        ("lost messages", sum.lost),
        ("crashes", sum.crashes),
        ("unknown outcomes", sum.unknown),
        ("refusals", sum.refused),
        ("repairs", sum.repaired),
        ("hedges", sum.hedged),
        ("stale refusals", sum.stale),
        ("restarted operations", sum.restarts),
        ("acknowledged writes", sum.acknowledged),
        ("writes that left siblings", sum.siblings),
        ("conditional writes", sum.conditional_writes),
        ("outbid elections", sum.outbid),
        ("writes finished by others", sum.finished),
        ("false conditions", sum.false_conditions),
    ] {
        assert!(count > 100, "too few {what}: {sum:?}");
    }
}

/// What went wrong in a run.
fn fault(end: &Simulation) -> Option<String> {
    if let Err(violation) = check(&end.history) {
        return Some(violation.explanation);
    }
    let counts = [
        ("acknowledged writes were lost", end.lost_writes()),
        ("versions were replaced twice", end.duplicate_wins()),
        ("existing keys were created", end.duplicate_creations()),
    ];
    let fault = counts.into_iter().find(|(_, count)| *count > 0);
    fault.map(|(what, count)| format!("{count} {what}"))
}

#[test]
fn elections_decide_each_version_once() {
    let mut sum = Counters::default();
    for seed in 0..2000 {
        let end = Simulation::with_changes(seed).run();
        assert_eq!(fault(&end), None, "seed {seed}");
        let counters = end.counters;
        sum.conditional_writes += counters.conditional_writes;
        sum.false_conditions += counters.false_conditions;
        sum.outbid += counters.outbid;
        sum.finished += counters.finished;
        sum.collected += counters.collected;
        sum.losses += counters.losses;
        sum.equal_rounds += counters.equal_rounds;
        sum.late_writes += counters.late_writes;
    }
    for (what, count) in [
        ("conditional writes", sum.conditional_writes),
        ("false conditions", sum.false_conditions),
        ("outbid elections", sum.outbid),
        ("writes finished by others", sum.finished),
        ("collected tombstones", sum.collected),
        ("lost replicas", sum.losses),
        ("ballots in the round of another one", sum.equal_rounds),
        ("late writes", sum.late_writes),
    ] {
        assert!(count > 100, "too few {what}: {sum:?}");
    }
}

#[test]
fn failed_writes_do_not_return_after_an_outage() {
    // clocks are up to 400 ticks ahead
    let (shortest, longest) = (3500, 5000);
    let run = |seed| {
        let end = Simulation::with_outages(seed).run();
        check_with_life(&end.history, Life { shortest, longest }).map(|found| (found, end))
    };
    let mut sum = Bounded::default();
    for seed in 0..2000 {
        let (found, end) = run(seed).unwrap_or_else(|v| panic!("seed {seed}: {}", v.explanation));
        assert_eq!(
            (end.lost_writes(), end.duplicate_wins()),
            (0, 0),
            "seed {seed}"
        );
        sum.outlived += found.outlived;
        sum.excused += found.excused;
    }
    eprintln!("{sum:?}");
    assert!(sum.outlived > 1000, "{sum:?}");
    assert!(while_broken("cutoff", || (0..2000).any(|seed| run(seed).is_err())));
}

#[test]
fn writes_that_wait_for_the_key_are_coalesced() {
    let mut shared = 0;
    for seed in 0..1000 {
        let end = Simulation::with_hot_key(seed).run();
        assert_eq!(fault(&end), None, "seed {seed}");
        shared += end.counters.shared;
    }
    assert!(shared > 100, "only {shared} writes were coalesced");
    let fails = |seed| fault(&Simulation::with_hot_key(seed).run()).is_some();
    assert!(while_broken("shared-late", || (0..5000).any(fails)));
}

#[test]
fn the_checks_notice_each_missing_rule_of_elections() {
    // `exhaustive` has all of them
    for rule in ["promises", "open-proposals", "own-dot", "same-record"] {
        let fails = |seed: &u64| fault(&Simulation::with_changes(*seed).run()).is_some();
        let broken = || (0..1000).find(fails);
        let seed = while_broken(rule, broken);
        eprintln!("{rule}: seed {seed:?}");
        assert!(seed.is_some(), "nothing fails without {rule}");
    }
}

#[test]
fn the_checker_notices_a_missing_write_back() {
    assert!(!while_broken("write-back", || (0..1500).all(is_linearizable)));
}

#[test]
fn the_checker_notices_a_missing_version_query() {
    assert!(!while_broken("version-query", || (0..1500).all(is_linearizable)));
}

#[test]
fn the_checker_notices_a_conditional_write_that_hides_another_write() {
    for rule in [
        "promises",
        "open-proposals",
        "base-anchor",
        "cutoff-lag,overtaken",
    ] {
        let holds = while_broken(rule, || (0..1500).all(is_linearizable));
        assert!(!holds, "nothing fails without {rule}");
    }
}

/// The values that two reads return, one after the other, on the shortest schedule that tells whether
/// timestamps go back when `a` crashes. The wall clock of `b` is ahead.
fn reads_around_a_crash() -> [Option<u64>; 2] {
    const WALL: u64 = 1_000_000;
    let write = |base: &Record, dot, hlc: Hlc, n| {
        Record::after_write(base, &base.clock, sibling(dot, hlc.0, n))
    };
    let ahead = Hlc::from_parts(WALL + 9_000, 0);
    let first = write(&Record::default(), dot("b", 1), ahead, 1);
    // `a` has seen it and replaces it, and crashes while its message to `b` is delayed
    let issued = Hlc::default().next(first.max_hlc(), WALL);
    let bound = bound_to_store(issued, WALL, 0).unwrap_or_default();
    let delayed = write(&first, dot("a", 1), issued, 2);
    // its next process asks `a` and `c`, which have neither
    let issued = first_of_process(WALL, bound).next(Hlc::default(), WALL);
    let last = write(&Record::default(), dot("a", 2), issued, 3);
    let (at_a, at_b) = (last.merge(&first), first.merge(&last));
    let before = found(&at_a.merge(&at_b));
    [before, found(&at_b.merge(&delayed))]
}

#[test]
fn a_crash_does_not_reorder_writes() {
    assert_eq!(reads_around_a_crash(), [Some(3), Some(3)]);
    let broken = while_broken("clock-bound", reads_around_a_crash);
    assert_eq!(broken, [Some(1), Some(3)]);
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let run = |seed| format!("{:?}", Simulation::new(seed).run().history);
    assert_eq!(run(7), run(7));
}
