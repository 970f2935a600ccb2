//! The steps of an operation: its start and its end, and what the driver does with a read.

use super::*;
use crate::coordinator::protocol::operation::Step;

impl Simulation {
    pub(super) fn begin(&mut self, client: usize) {
        if self.left[client] == 0 {
            return;
        }
        self.left[client] -= 1;
        let up: Vec<usize> = (NODES - self.coordinators..NODES)
            .filter(|n| self.nodes[*n].up)
            .collect();
        let Some(home) = up.get(self.random.random_range(0..NODES) % up.len().max(1)) else {
            return self.within(50, Event::Begin { client });
        };
        let id = self.ops.len();
        let write = self.random.random_bool(0.5);
        let aware = write && self.random.random_bool(0.5);
        let with_context = self.contexts[client].clone().filter(|_| aware);
        let conditional = self.random.random_bool(0.6);
        let condition = with_context.clone().map(Condition::Exactly);
        let condition = condition.filter(|_| conditional);
        let deletes = write && self.random.random_bool(0.3);
        let creates = write && !deletes && self.random.random_bool(0.4);
        let condition = if creates && with_context.is_none() {
            Some(Condition::Absent)
        } else {
            condition
        };
        self.ops.push(Op {
            deletes,
            finishes: false,
            epoch: self.nodes[*home].replica.epoch,
            client,
            home: *home,
            machine: Machine::Gone,
            value: if write { id as u64 + 1 } else { 0 },
            invoked: self.now,
            decided: false,
            dot: None,
            stamped: None,
            covered: VersionVector::default(),
            acknowledged: false,
            context: with_context.filter(|_| !conditional),
            condition: condition.unwrap_or_default(),
            serial: 0,
            issued: self.now,
            sharing: Sharing::None,
        });
        self.at(self.now + PATIENCE, Event::Deadline { op: id });
        if !write {
            self.start_read(id);
        } else if self.nodes[*home].holder.is_none() {
            self.start_write(id);
        } else {
            self.wait_for_lock(id);
        }
    }

    pub(super) fn start_read(&mut self, id: OpId) {
        let (machine, step) = ReadMachine::start(Consistency::Quorum, needs(), &self.unreachable());
        self.ops[id].machine = Machine::Read(Box::new(machine));
        self.read_step(id, step);
    }

    /// Restarts a read; like the driver, drops responses to earlier requests.
    pub(super) fn read_again(&mut self, id: OpId) {
        self.counters.restarts += 1;
        self.ops[id].serial += 1;
        self.ops[id].issued = self.now;
        self.start_read(id);
    }

    /// The coordinator's view: sometimes crashed nodes are known to be dead, and the order is
    /// random.
    pub(super) fn unreachable(&mut self) -> Reach {
        let mut reach = Reach::default();
        for node in &self.nodes {
            if !node.up && self.random.random_bool(0.5) {
                reach.unreachable.insert(node.id.clone(), "dead".into());
            }
        }
        for node in &self.nodes[..REPLICAS] {
            let at = self.random.random_range(0..=reach.order.len());
            reach.order.insert(at, node.id.clone());
        }
        reach
    }

    /// The hedge timer fires.
    pub(super) fn late(&mut self, id: OpId) {
        let op = &mut self.ops[id];
        if op.decided {
            return;
        }
        match &mut op.machine {
            Machine::Write(machine) => {
                let step = machine.on_late();
                if let Step::Ask(more) = &step {
                    self.counters.hedged += more.len();
                }
                self.write_step(id, step);
            }
            Machine::Read(machine) => {
                let step = machine.on_late();
                if let MachineStep::Ask(more) = &step {
                    self.counters.hedged += more.len();
                }
                self.read_step(id, step);
            }
            Machine::Gone => {}
        }
    }

    pub(super) fn read_step(&mut self, id: OpId, step: MachineStep<ReadDone>) {
        match step {
            MachineStep::Wait | MachineStep::Stamp { .. } | MachineStep::Again => {}
            MachineStep::Ask(asks) => self.send(id, asks),
            MachineStep::Done(done) => {
                self.counters.repaired += done.repaired.len();
                let client = self.ops[id].client;
                self.contexts[client] = Some(done.record.clock.clone());
                let found = self.value_of(&done.record);
                self.versions.push((done.record.clock.clone(), found));
                // tombstone GC may turn a deleted key into a missing one
                let is_told = found.is_some() || !self.has_tombstone_gc;
                self.decide(id, is_told.then_some(Action::Read(found)), true);
                if let Machine::Read(machine) = &mut self.ops[id].machine {
                    let asks = machine.leftovers();
                    self.send(id, asks);
                }
            }
            MachineStep::Failed(_) => self.decide(id, None, false),
        }
    }

    /// Ends an operation for its client and releases the key's lock.
    pub(super) fn decide(&mut self, id: OpId, action: Option<Action>, returned: bool) {
        let op = &mut self.ops[id];
        op.decided = true;
        let may_have_written = action.is_some();
        let is_elected = op.condition != Condition::Always;
        if let Some(action) = action {
            self.history.push(Operation {
                client: format!("client {}", op.client),
                action,
                called: op.invoked,
                returned: returned.then_some(self.now),
                timing: Timing {
                    failed_at: op.stamped.filter(|_| !returned && !is_elected),
                    is_elected,
                    skew: 0,
                },
            });
        }
        let (client, home) = (op.client, op.home);
        if let Machine::Write(operation) = &op.machine
            && let Some(state) = operation.dot_state()
        {
            self.nodes[home]
                .unresolved
                .record(&crate::testing::key("k"), &state);
        }
        if !op.finishes {
            let rests = self.outage > 0 && self.random.random_bool(0.3);
            self.within(
                if rests { self.outage } else { 40 },
                Event::Begin { client },
            );
        }
        self.decide_superseded(id, may_have_written, returned);
        if self.nodes[home].holder == Some(id) {
            self.nodes[home].holder = None;
            if let Some(next) = self.nodes[home].queue.pop_front() {
                self.run_place(next);
            }
        }
    }

    pub(super) fn deadline(&mut self, id: OpId) {
        if self.ops[id].decided || self.ops[id].sharing == Sharing::Follows {
            return;
        }
        match &self.ops[id].machine {
            Machine::Write(machine) => {
                let unmet = machine.on_deadline();
                self.fail_write(id, &unmet);
            }
            Machine::Read(_) => self.decide(id, None, false),
            Machine::Gone => {
                // the write never got the key's lock
                let home = self.ops[id].home;
                self.nodes[home].queue.retain(|waiting| *waiting != id);
                for follower in self.close_place(id) {
                    self.decide(follower, None, false);
                }
                self.decide(id, None, false);
            }
        }
    }
}
