//! Tombstone GC, new epochs, and replicas that lose their data.

use ringd_rpc::frames::TombstoneState;

use super::*;
use crate::replica::rules::KeyFacts;

/// Ticks in which the changes begin.
const SPAN: u64 = 2500;

impl Simulation {
    pub(super) fn plan_changes(&mut self) {
        for _ in 0..self.random.random_range(0..40) {
            self.within(SPAN, Event::Collect);
        }
        if self.random.random_bool(0.4) {
            let replica = self.random.random_range(0..REPLICAS);
            self.within(SPAN / 2, Event::Lose { replica });
        }
    }

    pub(super) fn plan_finishing(&mut self) {
        for replica in 0..REPLICAS {
            for _ in 0..8 {
                self.within(2 * SPAN, Event::Finish { replica });
            }
        }
    }

    /// The check before a tombstone is removed, at all members at once.
    pub(super) fn collect(&mut self) {
        let held = &self.nodes[0].replica;
        let (Some(fingerprint), epoch) = (held.tombstone(), held.epoch) else {
            return;
        };
        let confirms = |(n, node): (usize, &Node)| {
            let facts = KeyFacts {
                is_replica: n < REPLICAS,
                is_writing: node.holder.is_some(),
                ..node.replica.facts()
            };
            let state = facts.tombstone_state(fingerprint);
            node.up
                && !node.replica.is_recovering()
                && (n >= REPLICAS || node.replica.epoch == epoch)
                && matches!(state, TombstoneState::Holds | TombstoneState::Gone)
        };
        // the grace period is longer than clocks differ
        let is_old = held.stored.max_hlc().unix_ms() < self.now;
        if !is_old || !self.nodes.iter().enumerate().all(confirms) {
            return;
        }
        let elected = held.stored.siblings.iter().filter(|s| s.anchor.is_some());
        self.overruled.extend(elected.map(|s| s.dot.clone()));
        self.counters.collected += 1;
        let watermark = self.now;
        for replica in 0..REPLICAS {
            // some requests are repeated
            for _ in 0..self.random.random_range(1..3) {
                let event = Event::Drop {
                    replica,
                    fingerprint,
                    epoch,
                    watermark,
                };
                self.within(80, event);
            }
        }
    }

    pub(super) fn forget(
        &mut self,
        replica: usize,
        (fingerprint, epoch): (u64, u64),
        watermark: u64,
    ) {
        let node = &mut self.nodes[replica];
        if node.up && node.replica.epoch == epoch && !node.replica.is_recovering() {
            node.replica.drop_tombstone(fingerprint, watermark);
        }
    }

    /// Only while the others have their data.
    pub(super) fn lose(&mut self, replica: usize) {
        if self.nodes.iter().any(|node| node.replica.is_recovering()) {
            return;
        }
        self.counters.losses += 1;
        let epochs = self.nodes.iter().map(|n| n.replica.epoch);
        let wiped = Replica::wiped(replica, epochs.max().unwrap_or_default() + 1);
        for from in wiped.recovers_from.clone() {
            self.within(60, Event::Refill { replica, from });
        }
        self.nodes[replica].replica = wiped;
    }

    pub(super) fn refill(&mut self, replica: usize, from: usize) {
        if !self.nodes[from].up || !self.nodes[replica].up {
            return self.within(60, Event::Refill { replica, from });
        }
        let [to, source] = self
            .nodes
            .get_disjoint_mut([replica, from])
            .expect("two nodes");
        to.replica.copy_from(from, &mut source.replica);
    }

    /// Continues an operation at a later epoch.
    pub(super) fn enter(&mut self, id: OpId, refuser: &NodeId, epoch: u64) {
        let replicas = self.replicas();
        let op = &mut self.ops[id];
        let home = &mut self.nodes[op.home].replica;
        home.epoch = home.epoch.max(epoch);
        op.epoch = op.epoch.max(epoch);
        op.serial += 1;
        match &mut op.machine {
            _ if op.decided => {}
            Machine::Write(machine) => {
                let step = machine.on_topology_change(Some(refuser), replicas);
                self.write_step(id, step);
            }
            Machine::Read(_) => self.start_read(id),
            Machine::Gone => {}
        }
    }
}
