//! Searches of the whole model, without and with a lost store. To test the model, a search must find a missed
//! write for each condition that is left out.

use stateright::{Checker, HasDiscoveries};
use test_base::bound::Bound;

use super::*;

const THREADS: usize = 2;
/// The searches with a lost store have up to 170 million states, and visit each several times.
const BOUND: Bound = Bound::steps(3_000_000_000);

#[test]
fn no_read_misses_an_acknowledged_write() {
    let checker = TransitionModel::new(Fault::None)
        .checker()
        .threads(THREADS)
        .spawn_dfs()
        .join();
    let states = checker.unique_state_count();
    println!("{states} states, {} steps deep", checker.max_depth());
    checker.assert_properties();
    assert!(states > 1_000, "only {states} states");
}

#[test]
fn each_omitted_condition_is_detected() {
    for fault in [
        Fault::DoesNotFill,
        Fault::FillsFromOne,
        Fault::ScansUnsettled,
        Fault::FinishesEarly,
        Fault::ServesAnyEpoch,
    ] {
        let checker = TransitionModel::new(fault)
            .checker()
            .threads(THREADS)
            .finish_when(HasDiscoveries::AnyFailures)
            .spawn_dfs()
            .join();
        let trace = checker.discovery("a read sees the write");
        let trace = trace.unwrap_or_else(|| panic!("{fault:?} is not detected"));
        println!(
            "{fault:?}: missed after {} steps",
            trace.into_actions().len()
        );
    }
}

/// A loss at any time, in a change that continues, is aborted, or repeats its first step.
fn lose_in_every_way(victim: usize, epochs: usize) {
    let checker = TransitionModel::losing(Fault::None, victim, epochs)
        .checker()
        .threads(THREADS)
        .target_state_count(BOUND.limit)
        .spawn_dfs()
        .join();
    BOUND.report(checker.state_count());
    let (states, deep) = (checker.unique_state_count(), checker.max_depth());
    println!("{victim} in {epochs} epochs: {states} states, {deep} steps deep");
    checker.assert_properties();
}

#[test]
fn no_write_is_missed_if_the_gaining_replica_loses_its_store() {
    lose_in_every_way(GAINER, 3);
}

#[test]
#[ignore = "a hundred million states: minutes in a release build; run when the transition or the recovery of lost data changes"]
fn long_run_no_write_is_missed_if_any_replica_loses_its_store() {
    for epochs in [3, EPOCHS] {
        for victim in [0, 1, GAINER] {
            lose_in_every_way(victim, epochs);
        }
    }
}

#[test]
fn each_omitted_condition_of_data_recovery_is_detected() {
    for fault in [
        Fault::RefillsAtOnce,
        Fault::RefillsFromOne,
        Fault::ReadsTheLost,
    ] {
        let found = [0, 1, GAINER].into_iter().find(|victim| {
            let checker = TransitionModel::losing(fault, *victim, 3)
                .checker()
                .threads(THREADS)
                .finish_when(HasDiscoveries::AnyFailures)
                .spawn_dfs()
                .join();
            checker.discovery("a read sees the write").is_some()
        });
        println!("{fault:?}: {found:?}");
        assert!(found.is_some(), "{fault:?} is not detected");
    }
}
