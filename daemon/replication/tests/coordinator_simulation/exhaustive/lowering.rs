//! The replication factor goes from three to one in a single ring change, beside open proposals.

use super::{
    REPLACE, TAKE,
    expiry::{DUE, RENEW, expiring},
    holds, needs,
    scenario::{
        Op::{Delete, Put, Read},
        Scenario,
        When::Always,
    },
    verdict::Promise::{Fenced, Mixed, Register},
};

#[test]
fn a_copied_proposal_is_no_vote_for_an_early_commit() {
    let first = Scenario::present(Register).client(1, &[REPLACE]).through(1);
    let scenario = first.client(1, &[REPLACE]).ahead(1);
    needs(&["commit-in-change"], scenario.lowered_to_one());
}

#[test]
fn the_last_replica_has_the_proposal_that_won_without_it() {
    let scenario = Scenario::present(Register)
        .client(1, &[REPLACE])
        .client(1, &[REPLACE]);
    needs(&["copied-proposals"], scenario.lowered_to_one());
}

#[test]
fn plain_writes_and_deletes_stay_linearizable() {
    let scenario = Scenario::present(Mixed)
        .client(0, &[Put(Always), Read])
        .client(0, &[Delete(Always)]);
    holds(scenario.lowered_to_one());
}

#[test]
#[ignore = "takes up to a minute"]
fn long_run_a_value_is_renewed_or_expires() {
    let renewal = expiring(Register).client(1, &[RENEW]).through(1);
    holds(renewal.client(2, &[Read]).at(DUE).lowered_to_one());
}

#[test]
#[ignore = "takes minutes"]
fn long_run_fencing_tokens_grow() {
    let scenario = Scenario::absent(Fenced)
        .client(1, &[TAKE, Delete(Always)])
        .ahead(1)
        .client(1, &[TAKE]);
    holds(scenario.lowered_to_one());
}
