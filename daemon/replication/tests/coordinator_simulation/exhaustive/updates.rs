//! Updates, beside reads and all kinds of writes. Each returns the value that it has found, so a lost or repeated
//! one is not linearizable.

use std::sync::Arc;

use ringd_base::failpoints::while_broken;
use ringmaster_shared::clock::Now;
use ringmaster_shared::{proposal::WriteBallot, version::Value};

use super::{
    super::{
        replica::{REPLICAS, node_id},
        world::request_for,
    },
    REPLACE,
    client::replicas,
    expiry::{DUE, RENEW, expiring},
    holds, needs, outcomes,
    scenario::{
        Function::{self, Create, Del, Swap, Take},
        Op::{Apply, Delete, Finish, Put, Read},
        Scenario,
        When::Always,
    },
    verdict::{
        Outcome,
        Promise::{Mixed, Register},
        WriteId,
    },
};
use crate::{
    coordinator::protocol::{
        messages::{ReplicaRequest, ReplicaResponse},
        operation::{Step, WriteOperation},
        request::Condition,
        update::{Chain, Scope, Update},
    },
    rounds,
    testing::{number, record},
};

pub fn chain_of(function: Function, id: WriteId) -> Arc<Chain> {
    let update = |function| Arc::new((function, id)) as Arc<dyn Update>;
    match function {
        // the second finds nothing, and must not make the chain rank as it would alone
        Take => Chain::new(vec![update(Take), update(Del)], || 0),
        _ => Chain::new(vec![update(function)], || 0),
    }
}

impl Update for (Function, WriteId) {
    fn apply(&self, held: Option<&Value>, _: Now) -> (Option<Value>, bool) {
        let own = number(1 << self.1);
        let value = match (self.0, held.and_then(Value::deadline)) {
            (Swap, Some(deadline)) => Some(own.until(deadline)),
            (Swap, None) => Some(own),
            (Create, _) => held.cloned().or(Some(own)),
            (Take | Del, _) => None,
        };
        (value, false)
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
fn a_delete_succeeds_although_disks_fill_up_during_an_update() {
    let scenario = Scenario::present(Register)
        .client(1, &[Apply(Swap)])
        .client(4, &[Apply(Del)])
        .with(|faults| faults.full_disks = 2);
    for rule in ["read-only-proposal", "read-only-winner"] {
        let broken = while_broken(rule, || outcomes(&scenario, 2));
        assert!(broken.contains(&Outcome::NoEffect), "{rule}: {broken:?}");
    }
    assert_eq!(outcomes(&scenario, 2), [Outcome::Found(Some(0))]);
}

#[test]
fn a_delete_of_nothing_succeeds_although_disks_fill_up_during_a_put() {
    let scenario = Scenario::absent(Mixed)
        .client(0, &[Put(Always)])
        .client(2, &[Apply(Del)])
        .with(|faults| faults.full_disks = 2);
    let broken = while_broken("read-only-quorum", || outcomes(&scenario, 2));
    assert!(broken.contains(&Outcome::NoEffect), "{broken:?}");
    assert_eq!(outcomes(&scenario, 2), [None, Some(0)].map(Outcome::Found));
}

#[test]
fn a_write_that_is_outbid_twice_overtakes_the_updates_of_a_busy_key() {
    let request = request_for(1, Condition::Present);
    let mut operation = WriteOperation::new(request, replicas(), node_id(REPLICAS));
    let (least, replica) = (WriteBallot { round: 1, tie: 0 }, node_id(0));
    let mut bid = || {
        operation.attempt(least);
        let version = Some(record("first", 1, 1).version());
        operation.on_response(&replica, ReplicaResponse::Version(version));
        let Step::Ask(requests) = operation.attempt(least) else {
            panic!("no ballot");
        };
        let ReplicaRequest::Prepare { ballot } = requests[0].1 else {
            panic!("no ballot");
        };
        let taken = WriteBallot { tie: 1, ..ballot };
        operation.on_response(&replica, ReplicaResponse::Outbid(taken));
        ballot.round
    };
    assert_eq!([bid(), bid(), bid()], [1, 2, 3 + rounds::OVERTAKE]);
}

#[test]
fn an_update_with_an_unknown_outcome_replaces_no_later_write() {
    let scenario = Scenario::present(Register)
        .client(1, &[Apply(Swap), Apply(Swap)])
        .client(1, &[Finish, REPLACE]);
    holds(scenario.with(|faults| faults.timeouts = 1));
}
