//! Messages between coordinators and replicas.

use super::{
    super::replica::{broken_connection, index_of},
    *,
};

impl Simulation {
    pub(super) fn send(&mut self, op: OpId, asks: Vec<(NodeId, ReplicaRequest)>) {
        for (to, ask) in asks {
            let at = index_of(&to);
            let serial = self.ops[op].serial;
            if self.lost() {
                self.maybe_report((op, serial), at, broken_connection(&ask));
                continue;
            }
            let longest = self.longest_delay(op, &ask);
            let (issued, epoch) = (self.ops[op].issued, self.ops[op].epoch);
            let event = Event::Asked {
                op,
                serial,
                at,
                ask,
                issued,
                epoch,
            };
            if longest == self.outage {
                self.at(self.now + longest, event);
            } else {
                self.within(longest, event);
            }
        }
        self.arm(op);
    }

    fn longest_delay(&mut self, op: OpId, ask: &ReplicaRequest) -> u64 {
        match ask {
            ReplicaRequest::Prepare { ballot } => {
                let before = self.bidders.insert(ballot.round, op);
                self.counters.equal_rounds += usize::from(before.is_some_and(|other| other != op));
            }
            ReplicaRequest::Store(_) if self.is_stranded(op) => return self.outage,
            ReplicaRequest::Store(_)
            | ReplicaRequest::Propose { .. }
            | ReplicaRequest::Commit { .. }
                if self.random.random_bool(self.lateness) =>
            {
                self.counters.late_writes += 1;
                return LATE;
            }
            _ => {}
        }
        30
    }

    /// Most plain writes are, because one that succeeds ends the others without any cutoff.
    fn is_stranded(&self, id: OpId) -> bool {
        let op = &self.ops[id];
        let is_plain = matches!(op.machine, Machine::Write(_)) && op.condition == Condition::Always;
        self.outage > 0 && is_plain && !op.finishes && !id.is_multiple_of(8)
    }

    /// Starts the hedge timer.
    pub(super) fn arm(&mut self, op: OpId) {
        let hedges = match &self.ops[op].machine {
            Machine::Write(machine) => machine.can_hedge(),
            Machine::Read(machine) => machine.can_hedge(),
            Machine::Gone => false,
        };
        if hedges {
            self.within(HEDGE, Event::Late { op });
        }
    }

    fn lost(&mut self) -> bool {
        let lost = self.random.random_bool(self.loss);
        self.counters.lost += usize::from(lost);
        lost
    }

    /// Some lost messages are reported as a lost connection; the others only cause a timeout.
    fn maybe_report(&mut self, (op, serial): (OpId, u32), from: usize, response: Answer) {
        if self.random.random_bool(0.5) {
            let event = Event::Replied {
                op,
                serial,
                from,
                response,
            };
            self.within(30, event);
        }
    }

    pub(super) fn serve(
        &mut self,
        (op, serial): (OpId, u32),
        at: usize,
        ask: ReplicaRequest,
        (issued, epoch): (u64, u64),
    ) {
        let lost = broken_connection(&ask);
        if !self.nodes[at].up {
            return self.maybe_report((op, serial), at, lost);
        }
        let response = self.nodes[at].replica.answer(ask, issued, epoch);
        if let Err(Refusal::Failed(failure)) = &response {
            self.counters.stale += usize::from(failure.kind == FailureKind::Stale);
        }
        if self.lost() {
            return self.maybe_report((op, serial), at, lost);
        }
        self.within(
            30,
            Event::Replied {
                op,
                serial,
                from: at,
                response,
            },
        );
    }

    pub(super) fn reply(&mut self, id: OpId, from: usize, response: Answer) {
        let replica = self.nodes[from].id.clone();
        let response = match response {
            Ok(response) => Ok(response),
            Err(Refusal::Failed(failure)) => Err(failure),
            Err(Refusal::Newer(epoch)) => return self.enter(id, &replica, epoch),
        };
        let op = &mut self.ops[id];
        match &mut op.machine {
            Machine::Write(_) if op.decided => {}
            Machine::Write(machine) => {
                let step = match response {
                    Ok(response) => machine.on_response(&replica, response),
                    Err(failure) => machine.on_failure(&replica, failure),
                };
                self.write_step(id, step);
            }
            Machine::Read(_)
                if !op.decided && matches!(&response, Err(f) if f.kind == FailureKind::Stale) =>
            {
                self.read_again(id);
            }
            Machine::Read(machine) => {
                let step = match response {
                    Ok(response) => machine.on_response(&replica, response),
                    Err(failure) => machine.on_failure(&replica, failure),
                };
                if !op.decided || matches!(step, MachineStep::Ask(_)) {
                    self.read_step(id, step);
                }
            }
            Machine::Gone => {}
        }
    }
}
