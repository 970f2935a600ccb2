//! What the driver does with writes that wait for the key.

use std::time::Duration;

use ringd_base::failpoints::broken;

use super::*;
use crate::coordinator::combining::shared_round::{Role, earlier_context};

#[derive(Debug)]
pub struct Waiting(OpId, WriteRequest);

impl AsRef<WriteRequest> for Waiting {
    fn as_ref(&self) -> &WriteRequest {
        &self.1
    }
}

impl Simulation {
    pub(super) fn wait_for_lock(&mut self, id: OpId) {
        let op = &mut self.ops[id];
        let home = &mut self.nodes[op.home];
        let mut request = request(op);
        // so that writes join for a third of their patience
        request.timeout = Duration::from_millis(PATIENCE * 3);
        let now = Duration::from_millis(self.now);
        op.sharing = match home.open_rounds.wait(Waiting(id, request), now) {
            Role::Leader(_) => Sharing::Leads,
            Role::Follower => Sharing::Follows,
            Role::Alone(_) => Sharing::None,
        };
        if op.sharing != Sharing::Follows {
            home.queue.push_back(id);
        }
    }

    /// The followers of this write.
    pub(super) fn close_round(&mut self, id: OpId) -> Vec<OpId> {
        let op = &mut self.ops[id];
        if std::mem::take(&mut op.sharing) != Sharing::Leads {
            return Vec::new();
        }
        let followers = self.nodes[op.home].open_rounds.close(&request(op));
        followers.into_iter().map(|waiting| waiting.0).collect()
    }

    /// A write that has waited gets the lock.
    pub(super) fn start_round(&mut self, first: OpId) {
        let mut writes = vec![first];
        writes.extend(self.close_round(first));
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
        let leads = |waiting: &OpId| self.ops[*waiting].sharing == Sharing::Leads;
        let Some(at) = self.nodes[home].queue.iter().position(leads) else {
            return;
        };
        let leader = self.nodes[home].queue.remove(at).expect("just found");
        let late = [self.superseded(id), vec![leader], self.close_round(leader)];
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
        for (places, id) in (1..).zip(self.superseded(last).into_iter().rev()) {
            self.counters.shared += 1;
            let context = earlier_context(stored, places).without_decision();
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
