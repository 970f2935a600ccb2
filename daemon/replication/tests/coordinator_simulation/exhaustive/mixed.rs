//! Plain and conditional writes on one key, which ranks put in one order.
//!
//! Writes over the same version get equal timestamps, so the later client has the higher rank.

use super::{
    RELEASE, REPLACE, TAKE, holds, needs, outcomes,
    scenario::{
        Known::Last,
        Op::{Delete, Put, Read},
        Scenario,
        When::{Always, Matches, Present, PresentAsSibling},
    },
    verdict::{
        Outcome,
        Promise::{Fenced, Mixed, Register},
    },
};

#[test]
fn an_update_undoes_no_logout() {
    let scenario = Scenario::present(Mixed)
        .client(0, &[Delete(Always)])
        .client(1, &[REPLACE]);
    needs(
        &["base-anchor"],
        scenario.client(0, &[Read]).in_every_order(),
    );
}

#[test]
fn a_write_over_the_lesser_of_two_equal_timestamps_stays_below_the_greater() {
    let scenario = Scenario::present(Mixed)
        .client(1, &[Put(Always), Put(Matches(Last))])
        .client(0, &[Put(Always), Read]);
    needs(&["anchor-dot"], scenario);
}

#[test]
fn a_write_outranks_a_base_that_stays_its_sibling() {
    let scenario = Scenario::absent(Mixed)
        .client(1, &[Put(PresentAsSibling)])
        .client(0, &[Put(Always)]);
    needs(&["own-timestamp"], scenario.in_every_order());
}

#[test]
fn the_base_is_the_sibling_with_the_highest_rank() {
    let scenario = Scenario::present(Mixed)
        .client(0, &[Delete(Always)])
        .client(1, &[REPLACE, Put(Present)]);
    needs(&["base-by-rank"], scenario.in_every_order());
}

#[test]
fn a_create_hides_no_acknowledged_put() {
    let scenario = || {
        let put = Scenario::absent(Mixed).client(0, &[Put(Always)]);
        put.client(1, &[TAKE]).with_fast_clock().in_every_order()
    };
    needs(&["watermark-anchor"], scenario());
    let one_has_collected = Scenario {
        with_watermark: 1,
        ..scenario()
    };
    needs(&["lowest-watermark"], one_has_collected);
}

#[test]
fn a_returning_tombstone_neither_deletes_a_lock_nor_fails_its_tag() {
    let scenario = Scenario::deleted(Register).client(2, &[TAKE, Delete(Matches(Last))]);
    needs(&["any-watermark", "exact-tag"], scenario.clone());
    assert!(!outcomes(&scenario, 2).contains(&Outcome::Refused));
}

#[test]
fn one_of_two_deletes_finds_a_value() {
    let scenario = Scenario::present(Register)
        .client(2, &[Delete(Present)])
        .client(2, &[Delete(Present)]);
    needs(&["present-election"], scenario);
}

#[test]
#[ignore = "takes up to a minute"]
fn long_run_a_refusal_is_final_although_a_plain_write_is_under_way() {
    for (scenario, plain, repeated) in [
        (Scenario::present(Mixed), Delete(Always), TAKE),
        (Scenario::absent(Mixed), Put(Always), Put(Present)),
    ] {
        let scenario = scenario
            .client(0, &[plain])
            .client(1, &[repeated, repeated, Read])
            .client(1, &[super::Finish]);
        needs(
            &["base-on-quorum"],
            scenario.with(|faults| faults.timeouts = 1),
        );
    }
}

#[test]
fn a_round_has_one_winner_although_its_tombstone_is_collected() {
    let scenario = Scenario::present(Fenced)
        .client(1, &[RELEASE])
        .client(2, &[TAKE]);
    needs(
        &["one-winner-a-round"],
        scenario.with(|faults| faults.collections = 1),
    );
}

#[test]
fn an_elected_write_covers_no_unresolved_put_of_its_coordinator() {
    let scenario = Scenario::present(Mixed)
        .client(1, &[Put(Always), REPLACE])
        .client(0, &[Read]);
    needs(
        &["new-actor"],
        scenario.with(|faults| faults.timeouts = 1).in_every_order(),
    );
}

#[test]
fn a_release_a_create_and_a_plain_delete_have_one_order() {
    let scenario = Scenario::present(Mixed)
        .client(1, &[RELEASE])
        .client(2, &[TAKE]);
    holds(scenario.client(0, &[Delete(Always)]));
}
