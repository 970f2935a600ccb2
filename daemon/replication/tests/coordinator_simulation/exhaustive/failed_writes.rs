//! A plain write that has failed does not return to undo later writes, and no acknowledged one is taken for failed.
//!
//! Clients run in any order. So the first one is also a client whose clock is slow, and a later one has a fast clock.

use ringd_base::failpoints::while_broken;
use ringmaster_shared::version::Record;

use super::{
    RELEASE, REPLACE, TAKE,
    expiry::{DUE, RENEW, expiring},
    holds, needs, outcomes,
    scenario::{
        Function::{Create, Del, Swap, Take},
        Op::{self, Apply, Delete, Finish, Put, Read},
        Scenario,
        When::{Always, Present},
    },
    search::search,
    verdict::{
        LIFE, Outcome,
        Promise::{Emptied, Mixed, Strict},
    },
};
use crate::testing::record;

/// A plain write that may time out, and the operations of a later client.
fn after_a_failure(scenario: Scenario, plain: Op, later: &[Op]) -> Scenario {
    let scenario = scenario.client(0, &[plain]).client(2, later).later(LIFE);
    scenario.with(|faults| faults.timeouts = 1)
}

/// A put from a slow clock, or one that was delayed, beside an update.
fn a_slow_put() -> Scenario {
    let put = Scenario::present(Mixed).client(0, &[Put(Always)]);
    put.client(2, &[Apply(Swap)]).later(LIFE)
}

/// The winner is a tombstone, and a sibling that has lost holds a value.
fn with_a_losing_value(scenario: Scenario) -> Scenario {
    let mut deleted = record("first", 1, 2);
    deleted.siblings[0].value = None;
    let initial = deleted.merge(&a_loser());
    Scenario {
        initial,
        ..scenario
    }
}

/// Of a write that no client of a scenario has made.
fn a_loser() -> Record {
    record("older", 60, 1)
}

#[test]
fn a_failed_write_undoes_no_later_election() {
    for (scenario, plain, elected) in [
        (Scenario::present(Mixed), Put(Always), REPLACE),
        (Scenario::present(Mixed), Put(Always), Apply(Swap)),
        (Scenario::present(Mixed), Put(Always), Apply(Take)),
        (Scenario::absent(Mixed), Put(Always), Apply(Create)),
        (Scenario::absent(Mixed), Delete(Always), TAKE),
    ] {
        let scenario = after_a_failure(scenario, plain, &[elected]);
        needs(&["cutoff"], scenario.in_every_order());
    }
}

#[test]
#[ignore = "takes up to a minute"]
fn long_run_a_failed_delete_frees_no_lock_whose_predecessor_was_collected() {
    let scenario = after_a_failure(Scenario::present(Mixed), Delete(Always), &[RELEASE, TAKE]);
    needs(&["cutoff"], scenario.with(|faults| faults.collections = 1));
}

#[test]
fn an_election_hides_no_acknowledged_write_whatever_the_clocks_show() {
    needs(&["overtaken"], a_slow_put().in_every_order());
    let finished_by_another = a_slow_put().client(1, &[Finish]);
    holds(finished_by_another.with(|faults| faults.timeouts = 1));
}

#[test]
fn a_record_that_repair_has_brought_is_judged_too() {
    needs(&["overtaken-if-stored"], a_slow_put().client(0, &[Read]));
}

#[test]
fn cutoffs_outlast_a_restart() {
    let scenario = a_slow_put().with(|faults| faults.restarts = 1);
    needs(&["cutoff-of-all-keys"], scenario);
}

#[test]
fn cutoffs_outlast_a_lost_data_directory() {
    let scenario = a_slow_put().with(|faults| faults.wipes = 1);
    needs(&["lost-cutoffs", "copied-proposals"], scenario);
}

#[test]
fn cutoffs_outlast_a_ring_change() {
    let put = Scenario::present(Mixed).client(0, &[Put(Always)]);
    let scenario = put.client(1, &[Apply(Swap)]).later(LIFE);
    let rules = ["copied-proposals", "cutoff-of-all-keys"];
    needs(&rules, scenario.with(|faults| faults.ring_changes = 1));
}

#[test]
#[ignore = "takes minutes"]
fn long_run_ring_changes() {
    holds(a_slow_put().with(|faults| faults.ring_changes = 1));
    let scenario = after_a_failure(Scenario::present(Mixed), Put(Always), &[Apply(Swap)]);
    holds(scenario.with(|faults| faults.ring_changes = 1));
}

#[test]
fn cutoffs_outlast_tombstone_gc() {
    let put = Scenario::present(Mixed).client(0, &[Put(Always)]);
    let scenario = put.client(2, &[Apply(Take), Apply(Create)]).later(LIFE);
    needs(
        &["overtaken"],
        scenario.with(|faults| faults.collections = 1),
    );
}

#[test]
fn a_put_succeeds_beside_an_election_with_a_correct_clock() {
    let put = Scenario::present(Mixed)
        .client(0, &[Put(Always)])
        .later(LIFE - 2);
    let scenario = put.client(2, &[Apply(Swap)]).later(LIFE).in_every_order();
    let broken = while_broken("cutoff-lag", || outcomes(&scenario, 1));
    assert!(broken.contains(&Outcome::Unknown), "{broken:?}");
    assert_eq!(outcomes(&scenario, 1), [Outcome::Acknowledged]);
}

#[test]
fn a_put_succeeds_after_the_ballot_of_a_fast_clock() {
    // a renewal leaves no timestamp
    let ops = [RENEW, Put(Always)];
    let scenario = expiring(Mixed)
        .client(1, &ops)
        .ahead(100 * LIFE)
        .in_every_order();
    let broken = while_broken("round-in-query", || outcomes(&scenario, 2));
    assert!(broken.contains(&Outcome::Unknown), "{broken:?}");
    assert_eq!(outcomes(&scenario, 2), [Outcome::Acknowledged]);
}

#[test]
#[ignore = "takes up to a minute"]
fn long_run_only_a_read_that_overlaps_the_election_returns_a_write_that_it_hides() {
    let scenario = |promise| {
        let scenario = after_a_failure(Scenario::present(promise), Put(Always), &[Apply(Swap)]);
        scenario.client(0, &[Read, Read])
    };
    assert!(search(scenario(Strict)).counterexample.is_some());
    holds(scenario(Mixed));
    let before_and_after = [Read, Apply(Swap), Read];
    holds(after_a_failure(
        Scenario::present(Strict),
        Put(Always),
        &before_and_after,
    ));
}

#[test]
fn a_failed_put_undoes_no_prompt_logout() {
    for logout in [Apply(Del), Delete(Present)] {
        let put = Scenario::present(Strict).client(0, &[Put(Always)]);
        let scenario = put.client(1, &[logout]).later(1).client(0, &[Read]);
        needs(
            &["bare-delete"],
            scenario.with(|faults| faults.timeouts = 1),
        );
    }
}

#[test]
fn a_bare_delete_has_one_order_with_plain_writes_and_creates() {
    let plain = Scenario::present(Strict).client(0, &[Put(Always), Delete(Always)]);
    holds(
        plain
            .client(1, &[Apply(Del), Read])
            .with_fast_clock()
            .in_every_order(),
    );
    let lock = Scenario::present(Strict)
        .client(2, &[Apply(Del)])
        .with_fast_clock();
    holds(
        lock.client(2, &[Apply(Create)])
            .with(|faults| faults.collections = 1),
    );
}

#[test]
fn a_delete_that_returns_the_value_hides_no_acknowledged_put() {
    let put = Scenario::present(Mixed).client(0, &[Put(Always)]);
    let scenario = put.client(1, &[Apply(Take)]).with_fast_clock();
    needs(&["only-bare-delete"], scenario.in_every_order());
}

#[test]
fn a_delete_removes_the_value_of_a_sibling_that_has_lost() {
    for function in [Del, Take] {
        let scenario = with_a_losing_value(Scenario::absent(Emptied));
        needs(&["losing-values"], scenario.client(1, &[Apply(function)]));
    }
}

#[test]
fn a_delete_that_finds_nothing_hides_no_put() {
    let put = with_a_losing_value(Scenario::absent(Mixed)).client(0, &[Put(Always)]);
    let scenario = put.client(1, &[Apply(Del), Read]).with_fast_clock();
    needs(&["empty-delete"], scenario.in_every_order());
}

#[test]
fn an_expiry_removes_the_elected_writes_that_its_value_has_overwritten() {
    let (mut scenario, mut elected) = (expiring(Emptied), a_loser());
    elected.siblings[0].anchor = Some(elected.siblings[0].anchor_for_next());
    scenario.initial = scenario.initial.merge(&elected);
    holds(scenario.client(1, &[Read]).at(DUE));
}
