//! What the driver does with a write.

use ringmaster_shared::proposal::WriteBallot;

use super::*;
use crate::{
    clock::bound_to_store,
    coordinator::protocol::{
        operation::{Replicas, Step},
        step::OperationFailure,
        write::Written,
    },
    rounds,
    testing::key,
};

/// The longest pause after a ballot was outbid, in ticks.
const PAUSE: u64 = 25;

impl Simulation {
    pub(super) fn replicas(&mut self) -> Replicas {
        Replicas {
            needs: needs(),
            reach: self.unreachable(),
            commits_early_up_to: u64::MAX,
        }
    }

    pub(super) fn start_write(&mut self, id: OpId) {
        let replicas = self.replicas();
        let op = &mut self.ops[id];
        let home = &mut self.nodes[op.home];
        home.holder = Some(id);
        op.machine = Machine::Write(Box::new(if op.finishes {
            WriteOperation::finishing(key("k"), replicas, home.id.clone())
        } else {
            WriteOperation::new(request(op), replicas, home.id.clone())
        }));
        self.attempt(id);
    }

    pub(super) fn resume(&mut self, id: OpId) {
        if !self.ops[id].decided {
            self.attempt(id);
        }
    }

    fn attempt(&mut self, id: OpId) {
        let op = &mut self.ops[id];
        let Machine::Write(operation) = &mut op.machine else {
            return;
        };
        op.serial += 1;
        op.issued = self.now;
        let step = operation.attempt(WriteBallot {
            round: rounds::least(self.now + self.nodes[op.home].skew, 0),
            tie: self.random.random_range(..u64::MAX),
        });
        self.write_step(id, step);
    }

    pub(super) fn write_step(&mut self, id: OpId, step: Step) {
        match step {
            Step::Wait => self.arm(id),
            Step::Ask(requests) => self.send(id, requests),
            Step::Begin(requests) => {
                self.ops[id].serial += 1;
                self.send(id, requests);
            }
            Step::Publish { requests, .. } => {
                let is_own = |dot: &Dot| matches!(&requests[0].1, ReplicaRequest::Store(r) if r.clock.covers(dot));
                self.counters.finished +=
                    usize::from(!self.ops[id].dot.as_ref().is_some_and(is_own));
                self.write_step(id, Step::Begin(requests));
            }
            Step::Stamp { seen } => self.stamp(id, seen),
            Step::Attempt => self.attempt(id),
            Step::BackOff => {
                self.counters.outbid += 1;
                self.ops[id].serial += 1;
                self.within(PAUSE, Event::Resume { op: id });
            }
            Step::Done(Some(written)) => self.acknowledge(id, &written),
            Step::Done(None) => self.decide(id, None, false),
            Step::Failed(failure) => self.fail_write(id, &failure),
        }
    }

    fn acknowledge(&mut self, id: OpId, written: &Written) {
        let op = &mut self.ops[id];
        op.acknowledged = true;
        self.counters.acknowledged += 1;
        self.counters.siblings += usize::from(written.record.siblings.len() > 1);
        self.counters.conditional_writes += usize::from(op.condition != Condition::Always);
        let context = written.record.clock.clone().without_decision();
        self.versions.push((context.clone(), Some(op.value)));
        self.contexts[op.client] = Some(context);
        let action = Action::Write(op.value);
        self.give_earlier_contexts(id, &written.record);
        self.decide(id, Some(action), true);
    }

    pub(super) fn fail_write(&mut self, id: OpId, failure: &OperationFailure) {
        let unknown = matches!(
            failure,
            OperationFailure::Unanswered {
                may_have_written: true,
                ..
            }
        );
        self.counters.unknown += usize::from(unknown);
        self.counters.refused += usize::from(!unknown);
        self.counters.false_conditions +=
            usize::from(matches!(failure, OperationFailure::Precondition { .. }));
        let action = unknown.then_some(Action::Write(self.ops[id].value));
        self.decide(id, action, false);
    }

    /// Issues a dot and a timestamp for a new record.
    fn stamp(&mut self, id: OpId, seen: Hlc) {
        self.join_late(id);
        let dots = self.superseded(id).len() as u64 + 1;
        let op = &mut self.ops[id];
        let node = &mut self.nodes[op.home];
        let Machine::Write(operation) = &mut op.machine else {
            panic!("only writes stamp");
        };
        if operation.must_keep_unseen()
            && operation.needs_new_actor(&node.dot().actor, &node.unresolved)
        {
            node.actor_epoch += 1;
        }
        node.counter += dots;
        let wall = self.now + node.skew;
        node.clock = node.clock.next(seen, wall);
        if let Some(bound) = bound_to_store(node.clock, wall, node.clock_bound) {
            node.clock_bound = bound;
        }
        (op.dot, op.stamped) = (Some(node.dot()), Some(node.clock.unix_ms()));
        op.serial += 1;
        let step = operation.stamp(node.dot(), node.clock);
        if let Step::Ask(requests) | Step::Begin(requests) = &step
            && let Some((_, ReplicaRequest::Store(record) | ReplicaRequest::Propose { record, .. })) =
                requests.first()
        {
            op.covered = op.context.clone().unwrap_or_else(|| record.clock.clone());
        }
        self.write_step(id, step);
    }

    /// A replica finishes the proposal that it holds.
    pub(super) fn finish(&mut self, replica: usize) {
        let node = &self.nodes[replica];
        if !node.up || node.replica.proposal.is_none() || node.holder.is_some() {
            return;
        }
        let id = self.ops.len();
        self.ops.push(Op {
            client: 0,
            home: replica,
            machine: Machine::Gone,
            value: 0,
            deletes: false,
            finishes: true,
            epoch: node.replica.epoch,
            invoked: self.now,
            decided: false,
            dot: None,
            stamped: None,
            covered: VersionVector::default(),
            acknowledged: false,
            context: None,
            condition: Condition::Always,
            serial: 0,
            issued: self.now,
            sharing: Sharing::None,
        });
        self.at(self.now + PATIENCE, Event::Deadline { op: id });
        self.start_write(id);
    }
}
