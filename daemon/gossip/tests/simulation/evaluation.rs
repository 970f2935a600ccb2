//! Checks each step of a node by the rules of `checks.rs`.

use ringmaster_shared::member::MemberStatus;

use super::{
    checks::{self, Change, Rule, Violation},
    names::{self, NodeIndex},
    nodes::Condition,
    world::{Parameters, World, ms},
};
use crate::{
    claim,
    codec::Body,
    members::Held,
    swim::{MembershipEvent, Output},
};

/// A change, with its time and the node that made it.
#[derive(Debug, Clone, Copy)]
pub struct Noted {
    pub at_ms: u64,
    pub observer: NodeIndex,
    pub change: Change,
}

impl World {
    pub(super) fn note_probe(&mut self, idx: NodeIndex, output: &Output) {
        let Output::Send { packet, .. } = output else {
            return;
        };
        let Body::Ping { .. } = packet.body else {
            return;
        };
        let depths = self.nodes[idx].core.depths();
        let (n, again) = (depths.members + 1, depths.probed_again);
        if let Some(about) = names::who(&packet.to) {
            let judged = self.nodes[idx].rounds.probed(self.now, about, n, again);
            self.judged(idx, judged);
        }
    }

    pub(super) fn note_event(&mut self, idx: NodeIndex, event: &MembershipEvent) {
        self.counters.count(event);
        if !self.parameters.checked {
            return;
        }
        self.mix_event(idx, event);
        if let MembershipEvent::Superseded { .. } = event {
            let rule = Rule::OwnWord;
            let what = format!("no two processes share an id here, but it reports {event:?}");
            self.judged(idx, Err(Violation { rule, what }));
        }
    }

    pub(super) fn judge_own_word(&mut self, idx: NodeIndex, outputs: usize) {
        let node = &self.nodes[idx];
        let local = node.core.local();
        let held = (claim::freshness(local), local.status);
        let may_end = matches!(node.condition, Condition::Stopped | Condition::Left);
        let depths = node.core.depths();
        let judged = self
            .checks
            .word(idx, held, may_end)
            .and_then(|()| checks::within_bounds(depths, outputs));
        self.judged(idx, judged);
    }

    pub(super) fn judge_changes(&mut self, idx: NodeIndex) {
        for change in self.changes(idx) {
            let Change {
                about,
                before,
                after,
            } = change;
            let up_generation = |held: Held| {
                let node = &self.nodes[about];
                held.1 == MemberStatus::Alive
                    && held.0.0 == node.generation
                    && node.condition == Condition::Up
            };
            let was_right = before.is_some_and(up_generation);
            let is_right = up_generation(after);
            if self.nodes[idx].condition == Condition::Up {
                self.right_pairs += usize::from(is_right);
                self.right_pairs -= usize::from(was_right);
            }
            let ((generation, incarnation), status) = after;
            let status = u64::from(status as u8);
            self.mix(&[idx as u64, about as u64, generation, incarnation, status]);
            if self.parameters.checked {
                let node = &self.nodes[about];
                let ended = node.condition.is_down() || node.generation > after.0.0;
                let judged = self.checks.change(self.now, &change, ended);
                self.judged(idx, judged);
                if after.1.is_reachable() {
                    self.nodes[idx].rounds.reachable(self.now, about);
                } else {
                    self.nodes[idx].rounds.gone(about);
                }
            }
            let plain =
                after.1 == MemberStatus::Alive && before.is_none_or(|b| b.1 == MemberStatus::Alive);
            if let Some(noted) = self.noted.as_mut().filter(|_| !plain) {
                noted.push(Noted {
                    at_ms: self.now,
                    observer: idx,
                    change,
                });
            }
        }
    }

    /// The changes of a node's list since the last call.
    pub(super) fn changes(&mut self, idx: NodeIndex) -> Vec<Change> {
        let mutations = self.nodes[idx].core.take_mutations();
        let mut changes = Vec::with_capacity(mutations.len());
        for mutation in mutations {
            let cluster = self.nodes[idx].cluster;
            let about = names::who(&mutation.about)
                .filter(|a| self.nodes.get(*a).is_some_and(|n| n.cluster == cluster));
            let Some(about) = about else {
                let what = format!("{} is not of its cluster", mutation.about);
                let rule = Rule::Stranger;
                self.judged(idx, Err(Violation { rule, what }));
                continue;
            };
            let before = mutation.before;
            if self.parameters.checked {
                let by = (idx, self.nodes[idx].process);
                let step = (before, mutation.after);
                let judged = self.checks.held(self.now, by, about, step);
                self.judged(idx, judged);
            }
            if let Some(after) = mutation.after {
                changes.push(Change {
                    about,
                    before,
                    after,
                });
            }
        }
        changes
    }

    /// Mixes an event at the current time into the digest of the run.
    pub(super) fn mix(&mut self, numbers: &[u64]) {
        let mut bytes = self.now.to_le_bytes().to_vec();
        bytes.extend(numbers.iter().flat_map(|n| n.to_le_bytes()));
        self.mix_bytes(&bytes);
    }

    /// As [`Self::mix`], for an event that a core reported.
    pub(super) fn mix_event(&mut self, idx: NodeIndex, event: &MembershipEvent) {
        let text = format!("{} {idx} {event:?}", self.now);
        self.mix_bytes(text.as_bytes());
    }

    fn mix_bytes(&mut self, bytes: &[u8]) {
        self.trace = xxhash_rust::xxh3::xxh3_64_with_seed(bytes, self.trace);
    }

    /// Runs the checks that walk over everything a node keeps.
    pub(super) fn walk(&mut self) {
        // the slowest pace that a node's health allows, and a hold or two
        let gap_max_ms = 20 * ms(self.parameters.config.probe_interval);
        for idx in 0..self.nodes.len() {
            let node = &self.nodes[idx];
            if node.condition == Condition::Up && node.hold.is_none() {
                let judged = node.rounds.check(self.now, gap_max_ms);
                self.judged(idx, judged);
            }
        }
    }

    /// A violation ends the run, with the command that reproduces it.
    pub fn judged(&mut self, idx: NodeIndex, judged: Result<(), Violation>) {
        let Err(violation) = judged else { return };
        if self.violation_expected {
            self.violation.get_or_insert(violation);
            return;
        }
        let id = &self.nodes[idx].id;
        self.fail(&format!("{id} violates {violation}"));
    }

    pub fn no_convergence(&mut self, what: &str) {
        let rule = Rule::Convergence;
        if self.violation_expected {
            let what = what.to_owned();
            self.violation.get_or_insert(Violation { rule, what });
            return;
        }
        self.fail(what);
    }

    pub fn fail(&self, what: &str) -> ! {
        let Parameters {
            seed,
            nodes,
            chaos_ms,
            ..
        } = self.parameters;
        panic!(
            "seed {seed}, {nodes} nodes, at {} ms: {what}\nReproduce with: \
             RINGD_SIMULATION_SEEDS={seed} RINGD_SIMULATION_NODES={nodes} \
             RINGD_SIMULATION_CHAOS_MS={chaos_ms} cargo test \
             simulation::chaos -- --ignored --nocapture",
            self.now
        );
    }
}
