//! Early commits. Only a coordinator that is a replica sends them.

use ringd_base::failpoints::while_broken;
use ringmaster_shared::{
    clock::Hlc,
    proposal::WriteBallot,
    quorum::{QuorumRequirement, ReplicaGroup},
};

use super::{
    super::{
        replica::{Replica, index_of, node_id},
        world::request_for,
    },
    RELEASE, REPLACE, TAKE,
    client::replicas,
    expiry::{DUE, RENEW, expiring},
    holds, needs,
    scenario::{
        Function::Swap,
        Op::{Apply, Delete, Finish, Put, Read},
        Scenario,
        When::Always,
    },
    verdict::{
        LIFE,
        Promise::{Fenced, Mixed, Register},
    },
};
use crate::{
    coordinator::protocol::{
        messages::ReplicaRequest,
        operation::{Step, WriteOperation},
        request::Condition,
    },
    testing::dot_of,
};

fn a_write_through(replica: usize) -> Scenario {
    Scenario::present(Register)
        .client(1, &[REPLACE])
        .through(replica)
}

#[test]
fn a_peer_stores_only_a_proposal_that_has_won() {
    let scenario = a_write_through(0).client(2, &[REPLACE]).in_every_order();
    // or an outbid ballot would end at once
    while_broken("hedging", || {
        needs(&["hedging,commit-after-vote"], scenario.clone());
    });
    needs(&["commit-ballot", "late-vote"], scenario);
}

#[test]
fn two_replicas_commit_at_once() {
    let scenario = a_write_through(0)
        .client(1, &[REPLACE])
        .through(1)
        .in_every_order();
    holds(scenario);
}

#[test]
fn a_commit_counts_for_no_lost_data_directory() {
    let scenario = a_write_through(1).with(|faults| faults.wipes = 1);
    needs(&["commit-epoch"], scenario.in_every_order());
}

#[test]
fn a_commit_outlasts_a_ring_change() {
    let scenario = a_write_through(1).client(1, &[REPLACE]);
    holds(scenario.with(|faults| faults.ring_changes = 1));
}

/// Whether a record is stored, although three of five replicas miss its proposal and may elect another.
fn two_of_five_store_a_record() -> bool {
    let need =
        QuorumRequirement::from_iter([ReplicaGroup::majority_of((0..5).map(node_id).collect())]);
    let (mut five, mut stores) = (replicas(), vec![Replica::default(); 5]);
    (five.needs.read, five.needs.write) = (need.clone(), need);
    let mut operation = WriteOperation::new(request_for(1, Condition::Absent), five, node_id(0));
    let mut steps = vec![Step::Attempt];
    while let Some(step) = steps.pop() {
        match step {
            Step::Attempt => steps.push(operation.attempt(WriteBallot { round: 1, tie: 1 })),
            Step::Stamp { .. } => steps.push(operation.stamp(dot_of("n0", 1, 1), Hlc(1))),
            Step::Ask(requests) | Step::Begin(requests) => {
                for (to, request) in requests {
                    if index_of(&to) < 2 || !matches!(request, ReplicaRequest::Propose { .. }) {
                        let answer = stores[index_of(&to)]
                            .answer(request, 1, 0)
                            .expect("answers");
                        steps.push(operation.on_response(&to, answer));
                    }
                }
            }
            step => assert_eq!(step, Step::Wait),
        }
    }
    stores
        .iter()
        .any(|replica| !replica.stored.clock.is_empty())
}

#[test]
fn two_replicas_that_are_no_quorum_commit_nothing() {
    assert!(while_broken("commit-quorum", two_of_five_store_a_record));
    assert!(!two_of_five_store_a_record());
}

#[test]
fn a_commit_hides_no_plain_write() {
    let put = Scenario::present(Mixed).client(0, &[Put(Always)]);
    let scenario = put.client(1, &[Apply(Swap), Read]).through(0).later(LIFE);
    needs(
        &["overtaken", "cutoff"],
        scenario.with(|faults| faults.timeouts = 1).in_every_order(),
    );
}

#[test]
fn a_value_is_renewed_or_expires() {
    let renewal = expiring(Register).client(1, &[RENEW]).through(0);
    holds(renewal.client(2, &[Read]).through(1).at(DUE));
}

#[test]
fn a_late_commit_restores_no_deleted_value() {
    let scenario = Scenario::absent(Mixed)
        .client(1, &[TAKE, Delete(Always)])
        .through(0)
        .client(1, &[Finish]);
    holds(scenario.with(|faults| (faults.collections, faults.timeouts) = (1, 1)));
}

#[test]
fn an_error_says_whether_a_commit_may_take_effect() {
    let scenario = a_write_through(0).client(0, &[Read]).in_every_order();
    holds(scenario.with(|faults| (faults.broken_connections, faults.full_disks) = (2, 1)));
}

#[test]
#[ignore = "takes minutes"]
fn long_run_commits_with_a_rival_and_each_fault() {
    let two = |replica| a_write_through(replica).client(1, &[REPLACE]).ahead(1);
    holds(two(0).with(|faults| faults.restarts = 1).in_every_order());
    holds(two(0).with(|faults| faults.ring_changes = 1));
    holds(two(1).with(|faults| (faults.wipes, faults.interruptions) = (1, 1)));
    let lock = Scenario::present(Fenced)
        .client(1, &[RELEASE])
        .through(0)
        .client(2, &[TAKE])
        .through(1);
    holds(lock.with(|faults| faults.collections = 1));
}
