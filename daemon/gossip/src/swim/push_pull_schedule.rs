//! When this node starts a push/pull, and with which node: with a few at the start, then
//! periodically with a random reachable member, and forever with gone members and known addresses.
//!
//! The last heals partitions and reconnects isolated nodes, because no other traffic goes to a dead
//! member (`hashicorp/memberlist#222`, `hashicorp/consul#7750`). `contacts.rs` picks these
//! addresses; `tcp_fallback.rs` serves members without UDP.

use std::sync::Arc;

use rand::Rng;
use ringmaster_shared::{event::ForeignSender, id::NodeId};

use super::{Core, Dest, Output, ms};
use crate::{claim::Now, codec::Body, rejected::Rejected};

/// Push/pulls at the start, and attempts at a time of a node that reaches no member.
const FEW: usize = 3;
/// Attempts at a time of a node that reaches no member and has many addresses to try.
const MANY: usize = 8;
/// Number of addresses that counts as many.
const MANY_FROM: usize = 64;
/// Up to this many members the interval is as configured (`memberlist`'s push/pull scale).
const SCALE_FROM: usize = 32;
/// Members to which a new node announces itself directly.
const GREETED_MAX: usize = 64;

/// Whether this process has announced itself to the members it knows; it does so once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Announcement {
    /// It knows no members yet.
    Waits,
    Due,
    Done,
}

impl Core {
    /// Adds addresses of members that earlier processes knew, to be retried like seeds.
    pub fn remember(&mut self, addresses: impl IntoIterator<Item = String>) {
        self.contacts.add(addresses, false, &self.local.address);
    }

    /// Names the other members of the ring. Remembered addresses are retried until all of them are reachable.
    pub fn seek(&mut self, members: Vec<NodeId>) {
        self.contacts.seek(members);
    }

    pub(super) fn exchange_when_due(&mut self, now: Now) {
        if now.ms >= self.due.exchange {
            let interval = self.exchange_interval_ms().min(self.exchange_gap_ms);
            self.exchange_gap_ms = interval.saturating_mul(2);
            let jittered = self.jittered(interval);
            self.due.exchange = now.ms + jittered;
            if std::mem::replace(&mut self.introduced, true) {
                self.exchange_with_members(1);
            } else {
                self.introduce();
            }
        }
        if now.ms >= self.due.reconnect {
            let jittered = self.jittered(ms(self.config.reconnect_interval));
            self.due.reconnect = now.ms + jittered;
            self.reconnect();
            self.watch_seeds(now);
        }
        self.run_tcp_fallback(now);
    }

    /// Grows with the logarithm of the cluster, to bound the traffic.
    pub(super) fn exchange_interval_ms(&self) -> u64 {
        ms(self.config.push_pull_interval).saturating_mul(self.list_scale())
    }

    /// The factor by which a larger cluster exchanges lists less often.
    pub(super) fn list_scale(&self) -> u64 {
        let n = self.members.reachable_count() + 1;
        let doublings = n.div_ceil(SCALE_FROM).next_power_of_two().ilog2();
        u64::from(doublings) + 1
    }

    /// Four fifths to six fifths of the interval, so that nodes started together drift apart.
    fn jittered(&mut self, interval_ms: u64) -> u64 {
        let interval = interval_ms.max(5);
        self.rng.random_range(interval * 4 / 5..=interval * 6 / 5)
    }

    /// A node that was admitted begins with the seed that admitted it: other new nodes joined there
    /// as well.
    fn introduce(&mut self) {
        let welcomed = self.members.reachable_count() > 0;
        let seed = self.seeds.first().filter(|_| welcomed).map(str::to_owned);
        let asked = usize::from(seed.is_some());
        self.out
            .extend(seed.map(|address| Output::Exchange { address }));
        let met = asked + self.exchange_with_members(FEW - asked);
        self.try_contacts(FEW.saturating_sub(met));
    }

    /// Whether this node still has to announce itself.
    pub(super) fn has_to_announce(&self) -> bool {
        self.announcement == Announcement::Due && self.members.reachable_count() > 0
    }

    /// This node learned of its cluster, or of much of it.
    pub(super) fn learned_members(&mut self) {
        if self.announcement == Announcement::Waits {
            self.announcement = Announcement::Due;
        }
    }

    /// Announces this node to many members at once. No member knows it yet, and the seed that
    /// admitted it does not know of members that joined elsewhere since. These packets do not count
    /// as transmissions of its rumor.
    pub(super) fn announce_self(&mut self) {
        self.announcement = Announcement::Done;
        for (id, address) in self.pick_members(GREETED_MAX, |m| !m.udp_blocked()) {
            let mut packet = self.answer_packet(id, Body::Gossip, None);
            packet.intro = Some(Arc::clone(&self.local));
            self.send(Dest::Address(address), packet);
        }
    }

    /// Starts a push/pull with up to `few` random reachable members; returns their number.
    pub(super) fn exchange_with_members(&mut self, few: usize) -> usize {
        let picked = self.members.pick_reachable(&mut self.rng, few, |_| true);
        let picked: Vec<NodeId> = picked.iter().map(|m| m.state.id.clone()).collect();
        for id in &picked {
            self.exchange_with_member(id);
        }
        picked.len()
    }

    /// Starts a push/pull with a member. What this node learns from here on is news to that member.
    pub(super) fn exchange_with_member(&mut self, id: &NodeId) {
        let Some(member) = self.members.get(id) else {
            return;
        };
        let address = member.state.address.clone();
        self.udp.exchange_begins(id, self.revision);
        self.out.push(Output::Exchange { address });
    }

    /// Makes one attempt, or several if this node reaches no member.
    pub(super) fn reconnect(&mut self) {
        let attempts = if self.members.reachable_count() > 0 {
            1
        } else if self.contacts.len() + self.members.gone().count() < MANY_FROM {
            FEW
        } else {
            MANY
        };
        self.try_contacts(attempts);
    }

    fn try_contacts(&mut self, attempts: usize) {
        let (me, members) = (&self.local.id, &self.members);
        let chosen = self.contacts.next(attempts, me, members, &mut self.rng);
        for address in chosen {
            self.out.push(Output::Exchange { address });
        }
    }

    /// Records the node that answered at an address.
    pub fn contact_answered(&mut self, now: Now, address: &str, by: &NodeId) {
        self.contacts.answered(address, by);
        self.seeds.answered(now, address, by, &self.local.id);
    }

    /// There was no capacity for another push/pull. Unless a reachable member is at the address,
    /// the next attempt goes there.
    pub fn exchange_not_started(&mut self, address: String) {
        let mut reachable = self.members.reachable();
        if !reachable.any(|m| m.state.address == address) {
            self.contacts.postpone(address);
        }
    }

    /// The node that was contacted over TCP belongs to another cluster.
    pub fn contact_is_foreign(&mut self, now: Now, address: &str, theirs: &str) {
        let (node_id, address) = (None, Some(address.to_owned()));
        self.count_rejected(Rejected::OtherCluster);
        self.note_foreign(now, ForeignSender { node_id, address }, theirs.to_owned());
    }

    /// A node that contacted this one over TCP belongs to another cluster.
    pub fn caller_is_foreign(&mut self, now: Now, caller: NodeId, theirs: String) {
        let (node_id, address) = (Some(caller), None);
        self.count_rejected(Rejected::OtherCluster);
        self.note_foreign(now, ForeignSender { node_id, address }, theirs);
    }
}
