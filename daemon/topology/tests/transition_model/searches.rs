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
    let checker = TransitionModel::new(MOVE, Fault::None)
        .checker()
        .threads(THREADS)
        .spawn_dfs()
        .join();
    let states = checker.unique_state_count();
    println!("{states} states, {} steps deep", checker.max_depth());
    checker.assert_properties();
    assert!(states > 1_000, "only {states} states");
}

const THREE_TO_TWO: Rows = Rows {
    old: 0b0111,
    new: 0b0110,
};

#[test]
fn a_row_of_another_length_has_the_write_on_a_majority() {
    // 1 and 2, 2 and 3, 3 and 4, 1 and 3, 2 and 4 replicas, each in both directions
    for (short, long) in [
        (0b0001, 0b1001),
        (0b0110, 0b0111),
        (0b0111, 0b1111),
        (0b0001, 0b0111),
        (0b0110, 0b1111),
    ] {
        for (old, new) in [(short, long), (long, short)] {
            let model = TransitionModel::new(Rows { old, new }, Fault::None);
            let checker = model.checker().threads(THREADS).spawn_dfs().join();
            println!(
                "{old:04b} to {new:04b}: {} states",
                checker.unique_state_count()
            );
            for always in ["a read sees the write", ON_A_MAJORITY] {
                checker.assert_no_discovery(always);
            }
            checker.assert_any_discovery("written before, read after");
        }
    }
}

#[test]
fn a_shorter_row_needs_each_condition_of_its_bootstrap() {
    for fault in [
        Fault::DoesNotFill,
        Fault::FillsFromOne,
        Fault::ScansUnsettled,
    ] {
        let checker = TransitionModel::new(THREE_TO_TWO, fault)
            .checker()
            .spawn_dfs()
            .join();
        assert!(
            checker.discovery(ON_A_MAJORITY).is_some(),
            "{fault:?} is not detected"
        );
    }
}

#[test]
fn no_write_is_missed_if_a_remaining_replica_loses_its_store() {
    lose_in_every_way(THREE_TO_TWO, 1, EPOCHS);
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
        let checker = TransitionModel::new(MOVE, fault)
            .checker()
            .threads(THREADS)
            .finish_when(HasDiscoveries::AnyOf(["a read sees the write"].into()))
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
fn lose_in_every_way(rows: Rows, victim: usize, epochs: usize) {
    let checker = TransitionModel::losing(rows, Fault::None, victim, epochs)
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
    lose_in_every_way(MOVE, GAINER, 3);
}

#[test]
#[ignore = "a hundred million states: minutes in a release build; run when the transition or the recovery of lost data changes"]
fn long_run_no_write_is_missed_if_any_replica_loses_its_store() {
    for epochs in [3, EPOCHS] {
        for victim in [0, 1, GAINER] {
            lose_in_every_way(MOVE, victim, epochs);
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
            let checker = TransitionModel::losing(MOVE, fault, *victim, 3)
                .checker()
                .threads(THREADS)
                .finish_when(HasDiscoveries::AnyOf(["a read sees the write"].into()))
                .spawn_dfs()
                .join();
            checker.discovery("a read sees the write").is_some()
        });
        println!("{fault:?}: {found:?}");
        assert!(found.is_some(), "{fault:?} is not detected");
    }
}
