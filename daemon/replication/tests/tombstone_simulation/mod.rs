//! Simulates a partition on three replicas with four coordinators, delayed frames, operations, hints and
//! comparisons, clock skew, lost stores, restarts and ring changes. The collector takes one key per page.
//! A value superseded by an acknowledged write must never be read again, and disabling any rule must be
//! detected. Runs are reproducible by seed.

mod world;

use ringmaster_shared::{
    clock::Hlc,
    version::{Record, Sibling},
};

use self::world::{Broken, Frame, GRACE_MS, NODES, STEPS, World, dot};
use crate::testing::{alone, number};

#[derive(Default)]
struct Totals {
    forgotten: usize,
    refused: usize,
    acknowledged: usize,
    /// Drops with the watermark of the page before.
    further_pages: usize,
    interrupted: usize,
}

fn run(seed: u64, keys: usize, broken: Broken, totals: &mut Totals) -> Result<(), String> {
    run_in(World::new(seed, keys, broken), seed, totals)
}

fn run_in(mut world: World, seed: u64, totals: &mut Totals) -> Result<(), String> {
    let mut result = Ok(());
    for step in 0..STEPS * world.keys {
        result = world.step();
        if let Err(what) = &mut result {
            *what = format!("seed {seed}, step {step}: {what}");
            break;
        }
    }
    let grace_ms = world.grace_ms[0];
    for pair in world.drops.windows(2) {
        totals.further_pages += usize::from(pair[0] == pair[1]);
        let is_seldom = pair[0] == pair[1] || pair[0].unix_ms() + grace_ms <= pair[1].unix_ms();
        assert!(is_seldom, "seed {seed}: two watermarks in a grace period");
    }
    totals.interrupted += world.interrupted;
    totals.forgotten += world.forgotten;
    totals.refused += world.refused;
    totals.acknowledged += world.writes.iter().filter(|w| w.acknowledged).count();
    result
}

#[test]
fn superseded_values_are_never_resurrected() {
    let mut totals = Totals::default();
    for seed in 0..150 {
        let result = run(seed, 1, Broken::Nothing, &mut totals);
        assert_eq!(result, Ok(()));
    }
    println!(
        "{} acknowledged writes, {} tombstones dropped, {} late frames refused",
        totals.acknowledged, totals.forgotten, totals.refused
    );
    assert!(totals.acknowledged > 300 && totals.forgotten > 300 && totals.refused > 300);
}

#[test]
fn expired_values_are_never_resurrected() {
    let mut totals = Totals::default();
    let mut run = |seed, broken| {
        let mut world = World::new(seed, 1, broken);
        world.expires = true;
        run_in(world, seed, &mut totals)
    };
    assert!((0..3000).any(|seed| run(seed, Broken::WatermarksIgnored).is_err()));
    for seed in 0..150 {
        assert_eq!(run(seed, Broken::Nothing), Ok(()));
    }
    assert!(
        totals.forgotten > 150,
        "{} tombstones dropped",
        totals.forgotten
    );
}

#[test]
fn cycles_of_many_pages_resurrect_nothing() {
    let mut totals = Totals::default();
    for seed in 0..40 {
        assert_eq!(run(seed, 6, Broken::Nothing, &mut totals), Ok(()));
    }
    let Totals {
        further_pages,
        interrupted,
        ..
    } = totals;
    println!("{further_pages} further pages dropped, {interrupted} passes interrupted");
    assert!(further_pages > 100 && interrupted > 10);
}

#[test]
fn each_disabled_rule_is_detected() {
    // with a first seed that is close to a detecting one
    for (broken, keys, from) in [
        (Broken::WatermarksIgnored, 1, 60),
        (Broken::WatermarksIgnored, 6, 0),
        (Broken::HintsForgotten, 6, 35),
        (Broken::WritesByStamp, 1, 735),
        (Broken::ComparisonsBySending, 6, 8),
    ] {
        let mut totals = Totals::default();
        let violation =
            (from..from + 3000).find_map(|seed| run(seed, keys, broken, &mut totals).err());
        println!("{broken:?}: {violation:?}");
        assert!(violation.is_some(), "{broken:?} was not detected");
    }
}

/// A value of the key, and the tombstone that supersedes it.
fn value_and_tombstone(world: &mut World, key: usize) -> (Record, Record) {
    let sibling = |n: usize, at: u64, value| {
        Sibling::new(dot(n, (2 * key + n) as u64), Hlc::from_parts(at, 0), value)
    };
    let value = sibling(0, world.now, Some(number(1)));
    world.superseded.insert(value.dot.clone());
    let value = alone(value);
    let gone = sibling(1, world.now + 1, None);
    let gone = Record::after_write(&value, &value.clock, gone);
    (value, gone)
}

fn store_everywhere(world: &mut World, key: usize, record: &Record) {
    for replica in &mut world.replicas {
        replica.records[key] = record.clone();
    }
}

/// The frame of a comparison that reads this record at the third replica.
fn comparison(world: &mut World, key: usize, record: Record) -> Frame {
    Frame::Merge {
        to: 1,
        key,
        issued: world.stamp(2, Hlc(0)),
        record,
        write: None,
    }
}

/// Gives all replicas the tombstone of a key. Returns the frame of a comparison that had read the old
/// value at a third replica before the tombstone arrived there.
fn late_comparison(world: &mut World) -> Frame {
    let (value, gone) = value_and_tombstone(world, 0);
    store_everywhere(world, 0, &gone);
    world.now += 2 * GRACE_MS;
    comparison(world, 0, value)
}

/// Runs the collector for a time, and delivers all frames at once.
fn collect_for(world: &mut World, ms: u64) {
    for _ in 0..ms {
        world.now += 1;
        world.collector_step();
        deliver_all(world);
    }
}

/// Delivers all frames, including delayed ones.
fn deliver_all(world: &mut World) {
    world.steps += 1000;
    world.release_delayed();
    while !world.frames.is_empty() {
        world.deliver();
    }
}

/// A replica loses its store between the first check and the drop. The late comparison is above the
/// watermark with which it restarts.
fn lose_a_store_between(broken: Broken) -> Result<(), String> {
    let mut world = World::new(1, 1, broken);
    world.skew = [0; NODES];
    world.set_grace([GRACE_MS; NODES]);
    let comparison = late_comparison(&mut world);
    while !world.collector.has_confirmed {
        world.collector_step();
    }
    let Frame::Merge { record: value, .. } = comparison.clone() else {
        unreachable!("a comparison merges")
    };
    world.lose(1);
    world.frames.push(comparison);
    deliver_all(&mut world);
    assert_eq!(
        world.replicas[1].records[0], value,
        "the late value was refused"
    );
    world.now += 2 * GRACE_MS;
    collect_for(&mut world, 20);
    world.lose_or_recover();
    (0..50).try_for_each(|_| world.look(0))
}

#[test]
fn the_second_check_detects_a_store_lost_after_the_first() {
    assert_eq!(lose_a_store_between(Broken::Nothing), Ok(()));
    let violation = lose_a_store_between(Broken::OneCheck);
    assert!(violation.is_err(), "the disabled rule was not detected");
}

/// A replica with a longer grace period than the collector loses its store right after all replicas
/// dropped the tombstone. Its clock is behind, and that of the comparing node is ahead.
fn lose_a_store_after(broken: Broken) -> Result<(), String> {
    let mut world = World::new(1, 1, broken);
    let skew = (GRACE_MS / 10).cast_signed();
    world.skew = [0, -skew, skew, 0];
    world.set_grace([GRACE_MS / 4, GRACE_MS, GRACE_MS, GRACE_MS]);
    let comparison = late_comparison(&mut world);
    while !world.collector.has_confirmed {
        world.collector_step();
    }
    for _ in 0..3 * GRACE_MS {
        collect_for(&mut world, 1);
        if world.forgotten == 3 {
            break;
        }
    }
    assert_eq!(world.forgotten, 3, "the tombstone was not dropped in time");
    world.lose(1);
    world.frames.push(comparison);
    deliver_all(&mut world);
    world.lose_or_recover();
    (0..50).try_for_each(|_| world.look(0))
}

#[test]
fn the_longest_grace_period_keeps_the_watermark_of_a_new_store_above_late_frames() {
    assert_eq!(lose_a_store_after(Broken::Nothing), Ok(()));
    let violation = lose_a_store_after(Broken::OthersGraceIgnored);
    assert!(violation.is_err(), "the disabled rule was not detected");
}

/// The third key is deleted with the first two, but its tombstone reaches the replicas a grace period after
/// the collector has come to `moment`. Until then a comparison can read its value.
fn deliver_a_tombstone_late(broken: Broken, moment: fn(&World) -> bool) -> Result<(), String> {
    let mut world = World::new(1, 3, broken);
    world.skew = [0; NODES];
    world.set_grace([GRACE_MS; NODES]);
    for key in 0..2 {
        let (_, gone) = value_and_tombstone(&mut world, key);
        store_everywhere(&mut world, key, &gone);
    }
    let (value, gone) = value_and_tombstone(&mut world, 2);
    store_everywhere(&mut world, 2, &value);
    world.now += 2 * GRACE_MS;
    while !moment(&world) {
        world.collector_step();
    }
    world.now += GRACE_MS;
    let comparison = comparison(&mut world, 2, value);
    store_everywhere(&mut world, 2, &gone);
    collect_for(&mut world, 2 * GRACE_MS);
    assert_eq!(
        world.forgotten, 9,
        "the tombstones were not dropped in time"
    );
    world.frames.push(comparison);
    deliver_all(&mut world);
    (0..50).try_for_each(|_| world.look(2))
}

#[test]
fn a_tombstone_that_arrives_between_the_passes_waits_for_the_next_cycle() {
    let moment = |world: &World| world.collector.has_confirmed;
    assert_eq!(deliver_a_tombstone_late(Broken::Nothing, moment), Ok(()));
    let violation = deliver_a_tombstone_late(Broken::FirstPassForgotten, moment);
    assert!(violation.is_err(), "the disabled rule was not detected");
}

#[test]
fn the_watermark_covers_a_tombstone_that_arrives_between_two_pages() {
    let moment = |world: &World| world.collector.is_between_pages();
    assert_eq!(deliver_a_tombstone_late(Broken::Nothing, moment), Ok(()));
    let violation = deliver_a_tombstone_late(Broken::WatermarkOfFirstPage, moment);
    assert!(violation.is_err(), "the disabled rule was not detected");
}

/// The collector's clock is three days ahead for many grace periods and is then corrected. No
/// watermark may remain that refuses later writes.
#[test]
fn a_clock_that_was_days_ahead_leaves_no_future_watermark() {
    const DAYS: u64 = 3 * 24 * 60 * 60 * 1000;
    let mut world = World::new(1, 1, Broken::Nothing);
    world.skew = [DAYS.cast_signed(), 0, 0, 0];
    world.set_grace([GRACE_MS; NODES]);
    drop(late_comparison(&mut world));
    collect_for(&mut world, 8 * GRACE_MS);
    world.set_clock(0);
    for at in 0..NODES {
        assert_eq!(world.write_through(at, 0), 3, "through n{at}");
    }
    assert_eq!(world.forgotten, 0);
    // with correct clocks the tombstone is dropped
    drop(late_comparison(&mut world));
    collect_for(&mut world, 8 * GRACE_MS);
    assert_eq!(world.forgotten, 3);
}

/// The tombstones that are dropped after clocks have jumped ahead in turns, and were corrected.
fn dropped_after_jumps(seed: u64, by: u64) -> usize {
    let mut world = World::new(seed, 1, Broken::Nothing);
    world.skew = [0; NODES];
    for _ in 0..8 {
        world.jump(by);
        (0..50)
            .try_for_each(|_| world.step())
            .expect("nothing is resurrected");
    }
    world.jump(0);
    world.forgotten = 0;
    (0..STEPS)
        .try_for_each(|_| world.step())
        .expect("nothing is resurrected");
    world.forgotten
}

#[test]
fn tombstones_go_after_clocks_have_jumped_ahead_by_an_hour_or_a_year() {
    const HOUR_MS: u64 = 3_600_000;
    let dropped = |by| {
        (0..20)
            .map(|seed| dropped_after_jumps(seed, by))
            .sum::<usize>()
    };
    let usual = dropped(0);
    for by in [HOUR_MS, 364 * 24 * HOUR_MS] {
        assert_eq!(dropped(by), usual);
        let unchecked = ringd_base::failpoints::while_broken("clock-check", || dropped(by));
        assert!(unchecked < usual / 4, "{unchecked} of {usual}");
    }
}
