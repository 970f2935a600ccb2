//! The real machine of the watches, and the real quorum read, on two nodes with simulated replicas.
//!
//! Messages overtake each other and get lost. Replicas stop, restart, overflow and collect tombstones, partitions move,
//! and watchers move between the nodes. In every second run, change sets of nested prefixes come and go. Pages, batches and backlogs hold only a few keys, so each run meets their ends.

mod deploys;
mod history;
mod replicas;
mod schedules;
mod watcher;
mod world;

use std::time::Duration;

use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use ringd_base::failpoints::while_broken;

use self::{replicas::NAMES, world::World};
use super::Scope;
use crate::testing::key;

const KEYS: [&str; 7] = ["p/1", "p/2", "p/3", "p/4", "p/5", "p/11", "q"];
const STEPS: usize = 1200;
const SEEDS: u64 = 150;

/// Runs one random schedule. It ends without faults, perhaps with a replica down.
fn run(seed: u64) -> World {
    let rng = &mut StdRng::seed_from_u64(seed);
    let mut world = World::new();
    let keys = &KEYS[..rng.random_range(1..=KEYS.len())];
    let prefix = |text: &str| Scope::Prefix(text.to_owned());
    for (scope, has_state) in [
        (prefix("p/"), true),
        (prefix("p/"), true),
        (prefix(""), true),
        (Scope::Key(key("p/1")), true),
        (prefix("p/"), false),
    ] {
        world.add_watcher(scope, has_state);
    }
    // with few faults the watchers are mostly current, and a missed write stays visible
    let (busy, steps_per_fault) = (rng.random_range(3..20), rng.random_range(8..100));
    let has_change_sets = seed % 2 == 1;
    world.delays_register = true;
    for watcher in 0..world.watchers.len() {
        world.connect(watcher, watcher % 2);
    }
    for _ in 0..STEPS {
        if rng.random_ratio(1, if has_change_sets { busy * 3 } else { busy }) {
            use_keys(&mut world, rng, keys);
        }
        if has_change_sets && rng.random_ratio(1, busy) {
            deploy(&mut world, rng);
        }
        if rng.random_ratio(1, steps_per_fault) {
            disturb(&mut world, rng);
        }
        world.pass(Duration::from_millis(rng.random_range(0..8)));
        world.deliver_any(rng);
        world.read_events(
            rng.random_range(0..world.watchers.len()),
            rng.random_range(1..6),
        );
    }
    world.finish(NAMES.choose(rng).copied());
    world
}

fn use_keys(world: &mut World, rng: &mut StdRng, keys: &[&str]) {
    let some_key = *keys.choose(rng).expect("not empty");
    let watcher = rng.random_range(0..world.watchers.len());
    match rng.random_range(0..20) {
        0..12 => {
            let write = world.begin(some_key, rng.random_ratio(3, 5));
            for replica in NAMES {
                if rng.random_ratio(4, 5) {
                    world.send_store(&write, replica);
                }
            }
        }
        12..16 => world.collect(some_key, &NAMES[rng.random_range(0..2)..]),
        16..19 => world.connect(watcher, rng.random_range(0..2)),
        _ => world.disconnect(watcher),
    }
}

fn deploy(world: &mut World, rng: &mut StdRng) {
    match (world.applying().choose(rng), rng.random_range(0..40)) {
        (_, 0) => world.loses_plans = rng.random_ratio(1, 3),
        (_, 1) => world.flood(),
        (Some(&set), 2..34) => {
            let is_done = !world.apply_one(set, rng.random_range(0..KEYS.len()), rng.random());
            if is_done {
                world.end(set);
            }
        }
        (_, ..14 | 34..) => {
            let prefix = *["p/", "p/", "p/1", "p/1", "q", ""]
                .choose(rng)
                .expect("not empty");
            let mut keys = Vec::new();
            for name in KEYS.iter().filter(|name| name.starts_with(prefix)) {
                keys.extend(match rng.random_range(0..6) {
                    0 => Some(format!("-{name}")),
                    1..4 => Some((*name).to_owned()),
                    _ => None,
                });
            }
            world.commit(prefix, &keys.iter().map(String::as_str).collect::<Vec<_>>());
        }
        _ => {}
    }
}

fn disturb(world: &mut World, rng: &mut StdRng) {
    let name = *NAMES[..4].choose(rng).expect("not empty");
    match rng.random_range(0..40) {
        0..10 => world.lose_any(rng),
        10..13 => world.replicas.get(name).is_up = false,
        13..27 => world.replicas.get(name).restart(),
        27..33 => world.replicas.get(name).overflow(),
        33..39 => world.change_ring(rng.random_range(0..3)),
        _ => world.pass(Duration::from_secs(rng.random_range(1..40))),
    }
}

#[test]
fn watchers_miss_nothing_and_never_go_back() {
    let mut totals = [0; 7];
    for seed in test_base::seeds::block("RINGD_WATCH_SEED", "RINGD_WATCH_SEEDS", SEEDS) {
        let mut world = run(seed);
        assert_eq!(world.violation, None, "seed {seed}");
        for (total, count) in totals.iter_mut().zip(world.counts()) {
            *total += count;
        }
    }
    println!(
        "changes, synced, resumes without a reset, stale, whole change sets, waiting, scans for a backlog: {totals:?}"
    );
    assert!(totals.iter().all(|total| *total > 0), "{totals:?}");
}

#[test]
fn random_schedules_notice_a_broken_rule() {
    for rule in [
        "watch-barrier",
        "watch-quorum",
        "watch-reset",
        "watch-eviction",
        "watch-gap",
        "watch-gap-reset",
        "watch-missing-keys",
        "watch-epoch-scan",
        "watch-retry",
        "gate-hold",
        "gate-read-after",
        "gate-read-again",
        "gate-numbers",
        "gate-missed",
        "gate-barrier",
        "gate-join-waits",
        "set-nested",
    ] {
        let is_noticed = |seed| while_broken(rule, || run(seed)).violation.is_some();
        assert!((0..SEEDS).any(is_noticed), "{rule}");
    }
}
