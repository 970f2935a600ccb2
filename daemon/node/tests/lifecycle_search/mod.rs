//! Tries every sequence of commands, orders, signals and timeouts on the real state machine, preflight and judge. Between any two
//! of them, and during a check, the operator may edit settings, copy, move or restore the data directory, or change the binary.
//! Every `exec` may fail. Only the number of those events is bounded.
//!
//! [`world`] has the rules that are checked.

mod machine;
mod world;

use std::{
    collections::{HashSet, VecDeque},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

use ringd_base::failpoints::while_broken;
use test_base::bound::Bound;

use world::{Rule, Step, World};

const BOUND: Bound = Bound::states(5_000_000);

/// The number of states, or the shortest sequence that breaks a rule.
fn search(events: u8) -> Result<usize, (Rule, Vec<Step>)> {
    let hash = |world: &World| BuildHasherDefault::<DefaultHasher>::new().hash_one(world);
    let mut queue: VecDeque<(World, Vec<Step>)> = World::all(events)
        .map(|world| (world, Vec::new()))
        .collect();
    let mut seen = HashSet::new();
    while let Some((world, path)) = queue.pop_front().filter(|_| seen.len() < BOUND.limit) {
        for step in world.steps() {
            let mut next = world.clone();
            let path = || [&path[..], &[step]].concat();
            next.take(step).map_err(|rule| (rule, path()))?;
            if seen.insert(hash(&next)) {
                queue.push_back((next, path()));
            }
        }
    }
    Ok(seen.len())
}

#[test]
fn no_sequence_breaks_a_rule() {
    BOUND.report(search(2).expect("no rule is broken"));
}

#[test]
#[ignore = "slow"]
fn long_run_no_sequence_with_more_events_breaks_a_rule() {
    BOUND.report(search(3).expect("no rule is broken"));
}

#[test]
#[cfg(debug_assertions)]
fn each_rule_can_fail() {
    for (failpoint, rule) in [
        ("copy-after-standby", Rule::KeepsWrites),
        ("unnamed-directory", Rule::KeepsDirectory),
        ("exec-fallback", Rule::ServesAgain),
        ("standby-settings", Rule::AppliesSettings),
    ] {
        let found = while_broken(failpoint, || search(2)).expect_err(failpoint);
        assert_eq!(found.0, rule, "{failpoint}: {found:?}");
        eprintln!("{failpoint}: {found:?}");
    }
}
