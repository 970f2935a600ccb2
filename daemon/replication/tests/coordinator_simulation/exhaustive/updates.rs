//! Updates, beside reads and all kinds of writes. Each returns the value that it has found, so a lost or repeated
//! one is not linearizable.

use std::sync::Arc;

use ringmaster_shared::version::Value;

use super::{
    REPLACE,
    expiry::{DUE, RENEW, expiring},
    holds, needs,
    scenario::{
        Function::{self, Create, Del, Swap, Take},
        Op::{Apply, Delete, Finish, Put, Read},
        Scenario,
        When::Always,
    },
    verdict::{
        Promise::{Mixed, Register},
        WriteId,
    },
};
use crate::{
    coordinator::protocol::update::{Chain, Scope, Update},
    testing::number,
};

pub fn chain_of(function: Function, id: WriteId) -> Arc<Chain> {
    let update = |function| Arc::new((function, id)) as Arc<dyn Update>;
    match function {
        // the second finds nothing, and must not make the chain rank as it would alone
        Take => Chain::new(vec![update(Take), update(Del)], 0),
        _ => Chain::new(vec![update(function)], 0),
    }
}

impl Update for (Function, WriteId) {
    fn apply(&self, held: Option<&Value>, _: u64) -> Option<Value> {
        let own = number(1 << self.1);
        match (self.0, held.and_then(Value::deadline)) {
            (Swap, Some(deadline)) => Some(own.until(deadline)),
            (Swap, None) => Some(own),
            (Create, _) => held.cloned().or(Some(own)),
            (Take | Del, _) => None,
        }
    }

    fn scope(&self) -> Scope {
        match self.0 {
            Del => Scope::BareDelete,
            Take => Scope::Delete,
            Swap | Create => Scope::Store,
        }
    }

    fn may_set_deadline(&self) -> bool {
        false
    }
}

#[test]
fn each_update_takes_effect_once() {
    let scenario = Scenario::present(Register)
        .client(3, &[Apply(Swap)])
        .client(2, &[Apply(Swap)]);
    needs(&["own-dot", "open-proposals"], scenario);
}

#[test]
fn an_update_undoes_no_renewal() {
    let scenario = expiring(Register).client(2, &[Apply(Swap)]);
    needs(&["open-proposals"], scenario.client(2, &[RENEW]));
}

#[test]
fn an_update_finds_no_due_value() {
    for function in [Swap, Create, Take] {
        let scenario = expiring(Register).client(3, &[Apply(function)]).at(DUE);
        needs(&["conditions-look"], scenario.in_every_order());
    }
}

#[test]
fn updates_and_plain_writes_have_one_order() {
    for plain in [Put(Always), Delete(Always)] {
        let scenario = Scenario::present(Mixed)
            .client(0, &[plain])
            .client(1, &[Apply(Swap), Read]);
        needs(&["base-anchor"], scenario.in_every_order());
    }
}

#[test]
fn an_update_that_changes_nothing_agrees_with_later_reads() {
    let scenario = Scenario::absent(Mixed)
        .client(0, &[Put(Always)])
        .client(2, &[Apply(Create), Read]);
    holds(scenario.in_every_order());
}

#[test]
fn a_lock_of_updates_has_one_holder_although_its_tombstone_is_collected() {
    let scenario = Scenario::present(Register)
        .client(2, &[Apply(Take)])
        .client(2, &[Apply(Create)]);
    holds(scenario.with(|faults| faults.collections = 1));
}

#[test]
fn an_update_with_an_unknown_outcome_replaces_no_later_write() {
    let scenario = Scenario::present(Register)
        .client(1, &[Apply(Swap), Apply(Swap)])
        .client(1, &[Finish, REPLACE]);
    holds(scenario.with(|faults| faults.timeouts = 1));
}
