//! Expiry and renewal, beside reads and all kinds of writes.
//!
//! The first value is due at [`DUE`]. Clients are at time 0 unless they say otherwise, in any order with the others.
//! What clocks may tell a coordinator is checked in `protocol/readings.rs`.

use ringd_base::failpoints::while_broken;

use super::{
    RELEASE, REPLACE, TAKE, holds, needs, outcomes,
    scenario::{
        Known::{First, Last},
        Op::{self, Delete, Finish, Put, Read, Renew, Sweep},
        Scenario,
        When::{Always, Matches, Present},
    },
    search::search,
    verdict::{
        Outcome,
        Promise::{self, Fenced, Mixed, Register},
    },
};
use crate::testing::record;

pub const DUE: u64 = 1;
const LATER: u64 = 2;
pub const RENEW: Op = Renew(Always, LATER);

pub fn expiring(promise: Promise) -> Scenario {
    let mut initial = record("first", 1, 2);
    let value = &mut initial.siblings[0].value;
    *value = value.as_ref().map(|value| value.until(DUE));
    Scenario {
        initial,
        ..Scenario::absent(promise)
    }
}

fn fails_without(rule: &'static str, scenario: &Scenario) {
    let searched = while_broken(rule, || search(scenario.clone()));
    assert!(
        searched.counterexample.is_some(),
        "nothing fails without {rule}"
    );
}

#[test]
fn an_expiry_destroys_no_plain_write() {
    let scenario = expiring(Mixed)
        .client(0, &[Put(Always)])
        .client(2, &[Sweep])
        .at(DUE);
    needs(&["in-place"], scenario.in_every_order());
}

#[test]
fn a_renewal_restores_no_deleted_value() {
    let scenario = expiring(Mixed)
        .client(0, &[Delete(Always)])
        .client(2, &[RENEW]);
    needs(&["in-place"], scenario.in_every_order());
}

#[test]
fn an_update_that_keeps_the_deadline_undoes_no_renewal() {
    let scenario = |when| {
        expiring(Register)
            .client(2, &[Op::Update(when)])
            .client(2, &[RENEW])
    };
    needs(&["present-election"], scenario(Present));
    holds(scenario(Matches(First)));
}

#[test]
fn a_value_is_replaced_or_expires_but_not_both() {
    let scenario = expiring(Register)
        .client(2, &[REPLACE])
        .client(2, &[Read])
        .at(DUE);
    needs(&["in-place-election"], scenario.in_every_order());
}

#[test]
fn a_value_that_a_read_has_missed_is_not_renewed() {
    let scenario = expiring(Register)
        .client(2, &[RENEW])
        .client(2, &[Read])
        .at(DUE);
    let rules = [
        "expiry-stored",
        "open-proposals",
        "expiry-judges",
        "in-place-merge",
        "reads-look",
    ];
    needs(&rules, scenario.in_every_order());
}

#[test]
fn a_slow_clock_restores_no_expired_value() {
    let scenario = expiring(Register)
        .client(1, &[Read])
        .at(DUE)
        .client(0, &[Read, Read]);
    needs(&["in-place-merge"], scenario.in_every_order());
}

#[test]
fn an_expiry_uncovers_no_older_sibling() {
    let mut scenario = expiring(Mixed);
    // of a write that no client of the scenario has made
    scenario.initial = scenario.initial.merge(&record("older", 60, 1));
    let scenario = scenario.client(2, &[Read]).at(DUE).in_every_order();
    needs(&["expiry-tombstone"], scenario);
}

#[test]
fn the_context_of_an_expired_value_replaces_nothing() {
    let scenario = expiring(Register).client(3, &[Read, REPLACE]).at(DUE);
    fails_without("expiry-count", &scenario);
    assert!(!outcomes(&scenario, 2).contains(&Outcome::Acknowledged));
}

#[test]
fn conditions_and_renewals_find_no_due_value() {
    for (op, outcome) in [
        (RENEW, Outcome::Refused),
        (RELEASE, Outcome::Refused),
        (Op::Update(Present), Outcome::Refused),
        (TAKE, Outcome::Acknowledged),
    ] {
        let scenario = expiring(Register).client(6, &[op]).at(DUE).in_every_order();
        fails_without("conditions-look", &scenario);
        assert_eq!(outcomes(&scenario, 1), [outcome], "{op:?}");
    }
}

#[test]
fn a_write_that_is_proposed_again_keeps_its_fencing_token() {
    let scenario = Scenario::absent(Fenced)
        .client(2, &[TAKE])
        .client(2, &[Finish, Read, Put(Matches(Last))]);
    needs(
        &["first-round"],
        scenario.with(|faults| faults.interruptions = 1),
    );
}

fn a_lock(ballots_of_holder: u8, ballots_of_next: u8) -> Scenario {
    let holder = expiring(Fenced).client(ballots_of_holder, &[Renew(Matches(First), LATER)]);
    holder
        .client(ballots_of_next, &[TAKE])
        .at(DUE)
        .writing_until(LATER)
}

#[test]
fn a_lock_is_renewed_or_changes_hands() {
    holds(a_lock(1, 3));
}

#[test]
#[ignore = "takes up to a minute"]
fn long_run_an_error_says_whether_a_renewal_may_take_effect() {
    let scenario = expiring(Register)
        .client(2, &[RENEW])
        .client(2, &[Sweep])
        .at(DUE);
    holds(scenario.with(|faults| (faults.broken_connections, faults.timeouts) = (1, 1)));
}

#[test]
fn a_late_renewal_restores_no_collected_value() {
    let scenario = expiring(Mixed)
        .client(1, &[RENEW])
        .client(2, &[Sweep, Finish])
        .at(DUE);
    needs(
        &["gc-watermark"],
        scenario.with(|faults| faults.collections = 1),
    );
}

#[test]
fn read_only_replicas_take_an_expiry_but_no_renewal() {
    let full = |op, time| Scenario {
        read_only: 2,
        ..expiring(Register).client(2, &[op]).at(time)
    };
    assert_eq!(
        outcomes(&full(Read, DUE).in_every_order(), 1),
        [Outcome::Found(None)]
    );
    assert_eq!(
        outcomes(&full(RENEW, 0).in_every_order(), 1),
        [Outcome::NoEffect]
    );
}

#[test]
fn a_due_value_is_read_although_disks_fill_up_during_its_renewal() {
    let scenario = expiring(Register)
        .client(1, &[RENEW])
        .client(4, &[Read])
        .at(DUE)
        .with(|faults| faults.full_disks = 2);
    let broken = while_broken("read-only-proposal", || outcomes(&scenario, 2));
    assert!(broken.contains(&Outcome::NoEffect), "{broken:?}");
    let mut ended = outcomes(&scenario, 2);
    // a timeout, which needs no full disk
    ended.retain(|outcome| *outcome != Outcome::Unknown);
    assert_eq!(ended, [None, Some(0)].map(Outcome::Found));
}

#[test]
#[ignore = "takes minutes"]
fn long_run_renewals() {
    holds(a_lock(2, 4));
    let two = || {
        expiring(Fenced)
            .client(2, &[RENEW])
            .client(2, &[Read])
            .at(DUE)
    };
    holds(two().with(|faults| faults.restarts = 1).in_every_order());
    holds(two().with(|faults| faults.wipes = 1));
    holds(two().client(1, &[REPLACE]));
    let plain = expiring(Mixed)
        .client(2, &[RENEW])
        .client(2, &[Read])
        .at(DUE);
    holds(plain.client(0, &[Put(Always)]).writing_until(DUE));
}
