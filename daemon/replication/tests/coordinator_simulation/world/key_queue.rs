//! What the driver does with writes that wait for the key.

use std::{sync::LazyLock, time::Duration};

use ringd_base::failpoints::broken;
use tokio::time::Instant;

use super::*;
use crate::{
    coordinator::combining::{coalescing::earlier_context, key_queue::places::PlaceKind},
    testing::key,
};

/// Tick zero of all simulations.
static START: LazyLock<Instant> = LazyLock::new(Instant::now);

impl Simulation {
    pub(super) fn wait_for_lock(&mut self, id: OpId) {
        let op = &mut self.ops[id];
        let home = &mut self.nodes[op.home];
        // so that writes join for a third of their patience
        let timeout = Duration::from_millis(PATIENCE * 3);
        let (kind, now) = (
            PlaceKind::of(&request(op)),
            *START + Duration::from_millis(self.now),
        );
        let opened = home.places.enter(&key("k"), kind, now, timeout, id);
        op.sharing = opened.map_or(Sharing::Follows, Sharing::Leads);
        if opened.is_some() {
            home.queue.push_back(id);
        }
    }

    /// The writes that have joined the place of this one.
    pub(super) fn close_place(&mut self, id: OpId) -> Vec<OpId> {
        let op = &mut self.ops[id];
        let Sharing::Leads(place_id) = std::mem::take(&mut op.sharing) else {
            return Vec::new();
        };
        self.nodes[op.home]
            .places
            .close(&key("k"), place_id)
            .split_off(1)
    }

    /// A write that has waited gets the lock.
    pub(super) fn run_place(&mut self, first: OpId) {
        let mut writes = vec![first];
        writes.extend(self.close_place(first));
        let last = writes.pop().expect("at least the first");
        self.ops[first].sharing = Sharing::Follows;
        self.ops[last].sharing = Sharing::Supersedes(writes);
        let deadline = self.ops[first].invoked + PATIENCE;
        self.at(deadline.max(self.now), Event::Deadline { op: last });
        self.start_write(last);
    }

    /// Breaks a rule: the writes that came during the query of a plain write get its outcome too.
    pub(super) fn join_late(&mut self, id: OpId) {
        if !broken("shared-late") || request(&self.ops[id]).must_keep_unseen() {
            return;
        }
        let home = self.ops[id].home;
        let leads = |waiting: &OpId| {
            let op = &self.ops[*waiting];
            matches!(op.sharing, Sharing::Leads(_)) && !request(op).must_keep_unseen()
        };
        let Some(at) = self.nodes[home].queue.iter().position(leads) else {
            return;
        };
        let leader = self.nodes[home].queue.remove(at).expect("just found");
        let late = [self.superseded(id), vec![leader], self.close_place(leader)];
        self.ops[leader].sharing = Sharing::Follows;
        self.ops[id].sharing = Sharing::Supersedes(late.concat());
    }

    pub(super) fn superseded(&self, id: OpId) -> Vec<OpId> {
        match &self.ops[id].sharing {
            Sharing::Supersedes(earlier) => earlier.clone(),
            _ => Vec::new(),
        }
    }

    pub(super) fn give_earlier_contexts(&mut self, last: OpId, stored: &Record) {
        for (distance, id) in (1..).zip(self.superseded(last).into_iter().rev()) {
            self.counters.shared += 1;
            let context = earlier_context(stored, distance).without_decision();
            self.contexts[self.ops[id].client] = Some(context);
        }
    }

    pub(super) fn decide_superseded(&mut self, last: OpId, may_have_written: bool, returned: bool) {
        for id in self.superseded(last) {
            // a crash ends the writes one by one
            if !self.ops[id].decided {
                let action = may_have_written.then_some(Action::Write(self.ops[id].value));
                self.decide(id, action, returned);
            }
        }
    }
}
