//! Exhaustive checks of reads and writes: small cases in every order of delivery, with three replicas.
//!
//! The steps are those of the real [`WriteOperation`](crate::coordinator::protocol::operation::WriteOperation), with its
//! elections, of the real read machine, and of the replica's rules. Only the network, the disks and the time are
//! modelled. Clocks stand still, so rounds are equal whenever they can be.
//!
//! To test the check, the same search must find a broken promise with any one rule left out.

mod batches;
mod client;
mod commits;
mod expiry;
mod failed_writes;
mod lowering;
mod mixed;
mod scenario;
mod search;
mod steps;
mod updates;
mod verdict;

use ringd_base::failpoints::while_broken;
use ringmaster_shared::api::data::Consistency::{One, Quorum};

use self::{
    scenario::{
        Known::{First, Last},
        Op::{self, Add, Delete, Finish, Put, Read, Superseded},
        Scenario,
        When::{Absent, Always, Matches},
    },
    search::search,
    verdict::{
        Outcome,
        Promise::{Mixed, Register, Set},
        WriteId,
    },
};
use super::replica::REPLICAS;

const REPLACE: Op = Put(Matches(First));
const TAKE: Op = Put(Absent);
const RELEASE: Op = Delete(Matches(First));

/// No run breaks the promise, and each write succeeds in some run.
fn holds(scenario: Scenario) {
    let programs = scenario.programs.clone();
    let searched = search(scenario);
    if let Some(counterexample) = searched.counterexample {
        panic!("{counterexample}");
    }
    for program in programs {
        for (id, op) in (program.first_id..).zip(program.ops) {
            let is_acknowledged = searched.outcomes.contains(&(id, Outcome::Acknowledged));
            let has_found =
                |(of, outcome): &(_, _)| *of == id && matches!(outcome, Outcome::Found(_));
            assert!(
                is_acknowledged
                    || searched.outcomes.iter().any(has_found)
                    || matches!(op, Read | Finish | Op::Sweep | Add(_, One)),
                "{op:?} never succeeds"
            );
        }
    }
}

/// The promise holds, and does not without any one of these rules.
fn needs(rules: &[&'static str], scenario: Scenario) {
    for rule in rules {
        let searched = while_broken(rule, || search(scenario.clone()));
        let counterexample = searched.counterexample;
        eprintln!(
            "without {rule}, {}",
            counterexample.as_deref().unwrap_or("nothing fails")
        );
        assert!(counterexample.is_some(), "nothing fails without {rule}");
    }
    holds(scenario);
}

fn two_writes(ballots: u8) -> Scenario {
    Scenario::present(Register)
        .client(ballots, &[REPLACE])
        .client(ballots, &[REPLACE])
}

/// One client releases a lock and asks for it again, while another one asks for it.
fn a_lock_changes_hands() -> Scenario {
    Scenario::present(Register)
        .client(3, &[RELEASE, TAKE])
        .client(1, &[Finish, TAKE])
}

/// A value is deleted and its tombstone collected, while a proposal of the value is late.
fn a_late_proposal() -> Scenario {
    Scenario::absent(Mixed)
        .client(1, &[TAKE, Delete(Always)])
        .client(2, &[Finish, Finish])
        .with(|faults| (faults.collections, faults.timeouts) = (1, 1))
}

/// `eggs` is added with a context from before `tea`, through the coordinator of `milk`.
fn a_set() -> Scenario {
    let (tea, milk, eggs) = (Add(First, Quorum), Add(Last, Quorum), Add(First, Quorum));
    Scenario::absent(Set)
        .client(0, &[tea])
        .client(0, &[Read, milk, eggs])
        .in_every_order()
}

#[test]
fn plain_writes_and_reads_are_linearizable() {
    let scenario = Scenario::present(Mixed)
        .client(0, &[Put(Always), Read])
        .client(0, &[Delete(Always)])
        .client(0, &[Read]);
    needs(
        &["version-query", "write-back", "early-ack"],
        scenario.in_every_order(),
    );
}

#[test]
fn coalesced_writes_are_linearizable() {
    let scenario = Scenario::present(Mixed)
        .client(0, &[Superseded, Put(Always), Read])
        .client(0, &[Superseded, Put(Always)]);
    holds(scenario.with(|faults| faults.timeouts = 1).in_every_order());
}

#[test]
fn the_context_of_a_superseded_write_replaces_nothing() {
    let scenario = Scenario::present(Mixed)
        .client(1, &[Superseded, Put(Always), Put(Matches(Last))])
        .client(0, &[Read]);
    let broken = while_broken("shared-context", || search(scenario.clone()));
    assert!(broken.counterexample.is_some());
    assert_eq!(outcomes(&scenario, 3), [Outcome::Refused]);
}

#[test]
fn one_of_two_writes_replaces_a_version() {
    let rules = [
        "promises",
        "accept-quorum",
        "open-proposals",
        "highest-proposal",
        "decided-proposals",
        "own-dot",
        "same-record",
        "lost-proposal",
        "refusal-read",
    ];
    needs(&rules, two_writes(2).in_every_order());
}

#[test]
fn one_of_three_writes_replaces_a_version() {
    holds(two_writes(1).client(1, &[REPLACE]));
}

#[test]
fn rounds_may_differ_and_replicas_may_coordinate() {
    let first = Scenario::present(Register).client(2, &[REPLACE]).through(0);
    holds(first.ahead(2).client(2, &[REPLACE]).through(1));
}

#[test]
#[ignore = "takes up to a minute"]
fn long_run_a_lock_has_one_holder() {
    holds(a_lock_changes_hands());
}

#[test]
fn a_round_decides_one_write() {
    let scenario = Scenario::absent(Register)
        .client(1, &[RELEASE])
        .client(1, &[TAKE])
        .client(1, &[TAKE]);
    holds(scenario.clone());
    // either rule suffices here
    while_broken("one-winner-a-round", || {
        needs(&["one-winner-a-round,decided-round"], scenario);
    });
}

#[test]
#[ignore = "takes up to a minute"]
fn long_run_promises_outlast_a_restart() {
    needs(
        &["promise-bound"],
        two_writes(2).with(|faults| faults.restarts = 1),
    );
}

#[test]
#[ignore = "takes up to a minute"]
fn long_run_votes_outlast_a_lost_data_directory() {
    let scenario = Scenario::present(Register)
        .client(1, &[REPLACE])
        .client(2, &[REPLACE]);
    needs(
        &["copied-proposals"],
        scenario.with(|faults| faults.wipes = 1),
    );
}

#[test]
fn an_error_says_whether_the_write_may_take_effect() {
    holds(two_writes(2).with(|faults| (faults.broken_connections, faults.timeouts) = (1, 1)));
}

#[test]
fn a_repeated_write_ends_an_unknown_outcome() {
    let scenario = Scenario::absent(Register)
        .client(1, &[TAKE, TAKE, Read, Delete(Matches(Last))])
        .client(1, &[Finish]);
    holds(scenario.with(|faults| faults.timeouts = 1));
}

#[test]
fn a_refusal_is_final_although_a_release_is_under_way() {
    let scenario = Scenario::present(Register)
        .client(1, &[RELEASE])
        .client(2, &[TAKE, TAKE, Read]);
    needs(
        &["base-on-quorum"],
        scenario.with(|faults| faults.timeouts = 1),
    );
}

#[test]
fn a_write_takes_effect_once_despite_tombstone_gc() {
    let scenario = Scenario::absent(Mixed)
        .client(2, &[TAKE])
        .client(1, &[Finish, Read, Delete(Always)]);
    needs(
        &["gc-despite-write"],
        scenario
            .with(|faults| faults.collections = 1)
            .in_every_order(),
    );
}

#[test]
fn a_late_proposal_restores_no_deleted_value() {
    needs(
        &["merge-found", "gc-despite-proposal", "gc-watermark"],
        a_late_proposal(),
    );
}

#[test]
fn an_acknowledged_element_outlasts_an_unknown_outcome() {
    needs(&["new-actor"], a_set().with(|faults| faults.timeouts = 1));
}

#[test]
fn an_acknowledged_element_outlasts_a_crash_of_a_coordinator() {
    needs(
        &["actor-after-crash"],
        a_set().with(|faults| faults.crashes = 1),
    );
}

#[test]
fn an_acknowledged_element_outlasts_a_write_to_one_replica() {
    let scenario = Scenario::absent(Set).client(0, &[Add(First, Quorum), Add(First, One)]);
    needs(
        &["quorum-query"],
        scenario
            .client(0, &[Read, Add(Last, Quorum)])
            .in_every_order(),
    );
}

#[test]
fn an_acknowledged_element_outlasts_a_write_that_reaches_no_quorum() {
    let scenario = Scenario::absent(Set)
        .client(0, &[Add(First, Quorum), Add(First, One)])
        .with(|faults| faults.broken_connections = 2);
    needs(&["actor-without-quorum"], scenario.in_every_order());
}

/// How the operation with this number can end, in runs that all keep the promise.
fn outcomes(scenario: &Scenario, id: WriteId) -> Vec<Outcome> {
    let searched = search(scenario.clone());
    assert_eq!(searched.counterexample, None);
    let own = searched.outcomes.into_iter().filter(|(of, _)| *of == id);
    own.map(|(_, outcome)| outcome).collect()
}

fn with_two_full_disks(op: Op) -> Scenario {
    Scenario {
        read_only: 2,
        ..Scenario::present(Mixed).client(1, &[op]).client(0, &[Read])
    }
}

#[test]
fn two_read_only_replicas_refuse_a_value_without_effect() {
    for op in [Put(Always), REPLACE] {
        let scenario = with_two_full_disks(op).in_every_order();
        let broken = while_broken("read-only-query", || outcomes(&scenario, 1));
        assert_ne!(broken, [Outcome::NoEffect], "{op:?}");
        assert_eq!(outcomes(&scenario, 1), [Outcome::NoEffect], "{op:?}");
        assert_eq!(outcomes(&scenario, 2), [Outcome::Found(Some(0))], "{op:?}");
    }
}

#[test]
fn read_only_replicas_take_deletes() {
    for op in [Delete(Always), RELEASE] {
        let scenario = with_two_full_disks(op).in_every_order();
        assert_eq!(outcomes(&scenario, 1), [Outcome::Acknowledged], "{op:?}");
    }
}

#[test]
fn reads_go_on_when_disks_fill_up_during_a_write() {
    let scenario = Scenario::present(Mixed)
        .client(0, &[Put(Always)])
        .client(0, &[Read, Read])
        .with(|faults| faults.full_disks = 2)
        .in_every_order();
    let broken = while_broken("read-only-quorum", || outcomes(&scenario, 2));
    assert!(broken.contains(&Outcome::NoEffect), "{broken:?}");
    let found = [0, 1].map(|write| Outcome::Found(Some(write)));
    assert_eq!(outcomes(&scenario, 2), found);
}

#[test]
fn a_version_is_replaced_once_although_disks_fill_up() {
    let scenario = Scenario::present(Register)
        .client(1, &[REPLACE])
        .client(1, &[RELEASE]);
    holds(scenario.with(|faults| faults.full_disks = 2));
}

/// The same scenarios with more ballots, clients and interruptions.
mod long_run {
    use super::*;

    #[test]
    #[ignore = "takes minutes"]
    fn two_writes_with_three_ballots() {
        holds(two_writes(3).in_every_order());
        holds(
            two_writes(2)
                .with(|faults| faults.restarts = 1)
                .in_every_order(),
        );
        holds(two_writes(2).with(|faults| (faults.wipes, faults.interruptions) = (1, 1)));
    }

    #[test]
    #[ignore = "takes minutes"]
    fn three_writes() {
        holds(two_writes(1).client(1, &[REPLACE]).in_every_order());
        holds(two_writes(2).client(1, &[REPLACE]));
    }

    #[test]
    #[ignore = "takes minutes"]
    fn a_lock_with_an_interruption() {
        holds(a_lock_changes_hands().with(|faults| faults.interruptions = 1));
    }

    #[test]
    #[ignore = "takes minutes"]
    fn two_conditional_writes_and_a_plain_one() {
        let scenario = Scenario::present(Mixed)
            .client(2, &[REPLACE])
            .client(2, &[REPLACE]);
        holds(scenario.client(0, &[Put(Always)]));
    }

    #[test]
    #[ignore = "takes minutes"]
    fn tombstone_gc() {
        holds(a_late_proposal().in_every_order());
        let holder = [TAKE, Read, Delete(Matches(Last))];
        let scenario = Scenario::absent(Register)
            .client(2, &holder)
            .client(2, &[TAKE]);
        holds(scenario.with(|faults| faults.collections = 1));
    }
}
