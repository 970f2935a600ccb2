//! Spreads news where UDP is blocked: by push/pull over TCP, soon and at a bounded rate.
//!
//! A node that no member answers over UDP starts a push/pull in every probe interval (less often in
//! a large cluster). A node with news for a UDP-blocked member starts one with that member, with a
//! probability that keeps its peers from all calling at once. Where it is one of many, about
//! [`CALLS`] calls reach it in an interval, and each node makes at most one.

use rand::{Rng, seq::IteratorRandom};
use ringmaster_shared::id::NodeId;

use super::{Core, MembershipEvent, next_due, udp::Finding};
use crate::claim::Now;

/// Expected calls to a UDP-blocked member in an interval, if there is news.
const CALLS: u32 = 2;

impl Core {
    /// Whether any member may need a push/pull in place of UDP.
    pub(super) fn needs_tcp_fallback(&self) -> bool {
        !self.udp.is_empty()
    }

    pub(super) fn run_tcp_fallback(&mut self, now: Now) {
        if now.ms < self.due.catch_up || !self.needs_tcp_fallback() {
            return;
        }
        self.due.catch_up = next_due(self.due.catch_up, self.catch_up_interval_ms(), now);
        if self.udp.receives_no_udp(self.members.reachable_count()) {
            self.exchange_with_members(1);
        } else if let Some(id) = self.pick_cut_off() {
            self.exchange_with_member(&id);
        }
    }

    /// A probe interval; grows with the logarithm of the cluster, like the push/pull interval.
    fn catch_up_interval_ms(&self) -> u64 {
        self.probe_interval_ms().saturating_mul(self.list_scale())
    }

    /// A member that gossip does not reach and that lacks some of this node's news, if this node is
    /// to call one in this interval.
    fn pick_cut_off(&mut self) -> Option<NodeId> {
        let of = |id: &&NodeId| {
            let member = self.members.get(id);
            member.is_some_and(|m| m.udp_blocked() && m.state.status.is_reachable())
        };
        let blocked: Vec<&NodeId> = self.udp.blocked().filter(of).collect();
        let reachable = u32::try_from(self.members.reachable_count()).unwrap_or(u32::MAX);
        let calls = CALLS.saturating_mul(u32::try_from(blocked.len()).unwrap_or(u32::MAX));
        if calls == 0
            || !self
                .rng
                .random_ratio(calls.min(reachable.max(1)), reachable.max(1))
        {
            return None;
        }
        let lacking = blocked.into_iter();
        let lacking = lacking.filter(|id| self.udp.lacks(id, self.revision));
        lacking.choose(&mut self.rng).cloned()
    }

    /// `with` and this node know what the other knew when their push/pull began.
    pub fn lists_exchanged(&mut self, with: &NodeId) {
        self.udp.exchanged(with, self.revision);
        self.learned_members();
    }

    /// A probe was answered by TCP alone.
    pub(super) fn found_only_tcp(&mut self, id: &NodeId, began_ms: u64, lost: u32) {
        let others = self.members.reachable_count();
        let found = self.udp.only_tcp(id, began_ms, lost, others);
        self.probe_again = self.udp.is_to_be_probed_again(id).then(|| id.clone());
        self.note_udp_of(id);
        self.report_findings(found);
    }

    /// A probe was answered over UDP.
    pub(super) fn found_udp(&mut self, now: Now, id: &NodeId) {
        let others = self.members.reachable_count();
        let had_own = self.udp.own_is_blocked();
        let found = self.udp.answered(now.ms, id, others);
        self.note_udp_of(id);
        if had_own {
            let ids: Vec<NodeId> = self
                .members
                .reachable()
                .map(|m| m.state.id.clone())
                .collect();
            for id in ids {
                self.note_udp_of(&id);
            }
        }
        self.report_findings(found);
    }

    /// The member restarted or is down: earlier findings about its UDP are void.
    pub(super) fn forget_udp_of(&mut self, id: &NodeId) {
        self.udp.forget(id);
        self.note_udp_of(id);
    }

    /// Copies the finding into the member's record, which every gossip round reads.
    fn note_udp_of(&mut self, id: &NodeId) {
        let blocked = self.udp.is_blocked(id);
        if let Some(member) = self
            .members
            .get_mut(id)
            .filter(|m| m.udp_blocked() != blocked)
        {
            member.local_record_mut().udp_blocked = blocked;
        }
    }

    fn report_findings(&mut self, found: Vec<Finding>) {
        for finding in found {
            let event = match finding {
                Finding::Blocked { id } => {
                    let Some(member) = self.members.get(&id) else {
                        continue;
                    };
                    let address = member.state.address.clone();
                    MembershipEvent::UdpBlocked { id, address }
                }
                Finding::Open { id, after_ms } => MembershipEvent::UdpOpen {
                    id: Some(id),
                    after_ms,
                },
                Finding::OwnBlocked { over_tcp } => MembershipEvent::OwnUdpBlocked {
                    address: self.local.address.clone(),
                    over_tcp,
                },
                Finding::OwnOpen { after_ms } => MembershipEvent::UdpOpen { id: None, after_ms },
            };
            self.happened(event);
        }
    }
}
