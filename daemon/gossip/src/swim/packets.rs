//! Handles incoming packets and builds outgoing ones.
//!
//! Guarantees: a packet from another cluster, for another node or from a node with the same id
//! changes nothing. An unknown sender gets at most a few times the bytes it sent. Every outgoing
//! packet fits the budget, and starts with what its receiver must learn about itself.

use std::{net::SocketAddr, sync::Arc};

use ringd_rpc::frames::MemberState;
use ringmaster_shared::{event::ForeignSender, id::NodeId, member::MemberStatus};

use super::{Core, Dest, MembershipEvent, Output, Phase, Wants, is_honest};
use crate::{
    claim::{self, Claim, Now},
    codec::{self, Body, Brief, Packet, RejectReason},
    rejected::Rejected,
};

/// Foreign clusters are reported at most this often.
const FOREIGN_REPORT_MS: u64 = 60_000;
/// Rejections are sent at most this often.
const REJECT_ANSWER_MS: u64 = 200;
/// Minimum time between answers to nodes that are not on the list.
const STRANGER_ANSWER_MS: u64 = 20;

impl Core {
    // ---- packets in -------------------------------------------------------------------------

    pub fn handle(&mut self, now: Now, source: SocketAddr, packet: Packet) {
        if self.phase != Phase::Running {
            return;
        }
        self.last_ms = now.ms;
        if packet.cluster != self.cluster {
            return self.refuse_foreign(now, source, &packet);
        }
        let from = packet.from;
        if from.id == self.local.id {
            return self.handle_own_id(now, source, &from, packet.intro.as_deref());
        }
        if packet.to != self.local.id {
            let reason = RejectReason::OtherNode { wanted: packet.to };
            return self.refuse(now, source, from.id, &packet.body, reason);
        }
        let said = packet
            .intro
            .as_ref()
            .map_or(MemberStatus::Alive, |i| i.status);
        if let Some(intro) = packet.intro {
            if !is_honest(&intro, &from) || !claim::is_acceptable(&intro, now.unix_ms) {
                return self.count_rejected(Rejected::Unacceptable);
            }
            // the sender's own state first: it may refute the claims that follow
            self.apply_own_state(now, intro);
        }
        let mut wants = self.hear(now, &from, said);
        wants.intro = packet.ask;
        for claim in packet.claims {
            self.apply(now, claim, claim::Via::Packet);
        }
        self.answer(now, source, &from.id, packet.body, wants);
    }

    pub(super) fn answer(
        &mut self,
        now: Now,
        source: SocketAddr,
        from: &NodeId,
        body: Body,
        wants: Wants,
    ) {
        match body {
            Body::Ping { seq } => {
                let packet = self.reply(from, Body::Ack { seq }, wants);
                return self.send(Dest::Source(source), packet);
            }
            Body::Ack { seq } => self.acknowledged(now, seq, from),
            Body::PingRequest { seq, target } => {
                self.ping_for_other(now, source, from, seq, &target);
            }
            Body::RelayedAck { seq, target } => {
                self.acknowledged_indirectly(now, seq, from, &target);
            }
            Body::Nack { seq, target } => self.nacked(now, seq, from, &target),
            Body::Gossip => {}
            Body::Reject { .. } => self.count_rejected(Rejected::Refused),
        }
        if wants != Wants::default() && self.may_tell(now, from) {
            let packet = self.reply(from, Body::Gossip, wants);
            self.send(Dest::Source(source), packet);
        }
    }

    /// Whether `id` may get a packet beyond the regular protocol traffic: a member at most twice in
    /// a probe interval, all unknown nodes together at a low rate.
    pub(super) fn may_tell(&mut self, now: Now, id: &NodeId) -> bool {
        let gap = self.probe_interval_ms() / 2;
        if let Some(member) = self.members.get_mut(id) {
            let notified = &mut member.local_record_mut().notified_ms;
            let may = notified.is_none_or(|notified| now.ms >= notified + gap);
            if may {
                *notified = Some(now.ms);
            }
            may
        } else {
            let may = now.ms >= self.next_stranger_answer_ms;
            if may {
                self.next_stranger_answer_ms = now.ms + STRANGER_ANSWER_MS;
            }
            may
        }
    }

    /// A packet that tells its receiver what it lacks: this node's claim about it, so that it can
    /// refute (or learn that a later process uses its id), and this node's full state.
    pub(super) fn reply(&self, to: &NodeId, body: Body, wants: Wants) -> Packet {
        let first = self.claim_about(to).filter(|_| wants.news_of_itself);
        let mut packet = self.answer_packet(to.clone(), body, first);
        packet.ask = wants.to_be_asked;
        if wants.intro {
            packet.intro = Some(Arc::clone(&self.local));
        }
        packet
    }

    /// Handles a packet from a process with this node's own id. It is validated like any other;
    /// otherwise a forged generation that no other node accepts would stop this one.
    pub(super) fn handle_own_id(
        &mut self,
        now: Now,
        source: SocketAddr,
        other: &Brief,
        intro: Option<&MemberState>,
    ) {
        let honest =
            intro.is_none_or(|i| is_honest(i, other) && claim::is_acceptable(i, now.unix_ms));
        if !honest || claim::is_too_far_ahead(other.generation, now.unix_ms) {
            return self.count_rejected(Rejected::Unacceptable);
        }
        self.count_rejected(Rejected::DuplicateId);
        if other.generation > self.local.generation {
            let address = intro.map_or_else(|| source.to_string(), |i| i.address.clone());
            self.superseded(&address, other.generation);
        } else if other.generation < self.local.generation && now.ms >= self.next_reject_answer_ms {
            // tells the older process that it has to stop
            self.next_reject_answer_ms = now.ms + REJECT_ANSWER_MS;
            let mut packet = self.answer_packet(other.id.clone(), Body::Gossip, None);
            packet.intro = Some(Arc::clone(&self.local));
            self.send(Dest::Source(source), packet);
        }
    }

    pub(super) fn refuse_foreign(&mut self, now: Now, source: SocketAddr, packet: &Packet) {
        let sender = ForeignSender {
            node_id: Some(packet.from.id.clone()),
            address: Some(source.to_string()),
        };
        self.note_foreign(now, sender, packet.cluster.to_string());
        let reason = RejectReason::OtherCluster;
        self.refuse(now, source, packet.from.id.clone(), &packet.body, reason);
    }

    /// Counts a refused packet, and answers with the reason at a limited rate. A rejection is never
    /// answered.
    pub(super) fn refuse(
        &mut self,
        now: Now,
        source: SocketAddr,
        to: NodeId,
        body: &Body,
        reason: RejectReason,
    ) {
        self.count_rejected(match reason {
            RejectReason::OtherCluster => Rejected::OtherCluster,
            RejectReason::OtherNode { .. } => Rejected::OtherNode,
        });
        if matches!(body, Body::Reject { .. }) || now.ms < self.next_reject_answer_ms {
            return;
        }
        self.next_reject_answer_ms = now.ms + REJECT_ANSWER_MS;
        let mut packet = self.answer_packet(to, Body::Reject { reason }, None);
        packet.intro = None;
        self.send(Dest::Source(source), packet);
    }

    /// Reports contact with another cluster, at a limited rate.
    pub fn note_foreign(&mut self, now: Now, source: ForeignSender, theirs: String) {
        if now.ms >= self.next_foreign_report_ms {
            self.next_foreign_report_ms = now.ms + FOREIGN_REPORT_MS;
            self.happened(MembershipEvent::Foreign { source, theirs });
        }
    }

    /// Counts a refused message; also called by the driver for those that it cannot read.
    pub fn count_rejected(&mut self, why: Rejected) {
        self.rejected.count(why);
    }

    // ---- packets out ------------------------------------------------------------------------

    /// A packet to the address from which another one came. It carries no rumors. Otherwise a
    /// sender with a forged address could direct a large packet there for a small one, and use up
    /// rumors that other members still need.
    pub(super) fn answer_packet(&self, to: NodeId, body: Body, first: Option<Claim>) -> Packet {
        let news = self.rumors.contains(&self.local.id) || self.phase != Phase::Running;
        Packet {
            cluster: self.cluster.clone(),
            to,
            from: Brief::of(&self.local),
            intro: news.then(|| Arc::clone(&self.local)),
            ask: false,
            body,
            claims: first.into_iter().collect(),
        }
    }

    /// A packet to a member's address: `first`, then as many rumors as fit.
    pub(super) fn packet(&mut self, to: NodeId, body: Body, first: Option<Claim>) -> Packet {
        let mut packet = self.answer_packet(to, body, first);
        let budget = self
            .config
            .packet_bytes_max
            .saturating_sub(codec::packet_bytes(&packet));
        let limit = self.transmit_limit();
        let named = packet.claims.first().map(|c| c.state.id.clone());
        // this node's own state in the packet counts as a transmission of its rumor
        if packet.intro.is_some() {
            self.rumors.count_as_sent(&self.local.id, limit);
        }
        if let Some(named) = &named {
            self.rumors.count_as_sent(named, limit);
        }
        let me = &self.local.id;
        let rumors = self.rumors.take(budget, limit, |s| {
            s.id == *me || Some(&s.id) == named.as_ref()
        });
        packet.claims.extend(rumors);
        packet
    }

    pub(super) fn send(&mut self, to: Dest, packet: Packet) {
        let packet = Box::new(packet);
        self.out.push(Output::Send { to, packet });
    }

    /// One gossip round: rumors to a few random members; nothing if there are none.
    pub(super) fn gossip(&mut self) {
        // members without UDP get the news over TCP; these transmissions would be wasted
        for (id, address) in self.pick_members(self.config.gossip_fanout, |m| !m.udp_blocked()) {
            if self.rumors.is_empty() {
                return;
            }
            let first = self.buddy_claim_about(&id);
            let packet = self.packet(id, Body::Gossip, first);
            self.send(Dest::Address(address), packet);
        }
    }

    /// This node's state of a member, as a claim.
    pub(super) fn claim_about(&self, id: &NodeId) -> Option<Claim> {
        let member = self.members.get(id)?;
        let from = member.accusers().first().unwrap_or(id).clone();
        Some(Claim {
            state: member.state.clone(),
            from,
        })
    }

    /// As [`Self::claim_about`], if the member is not alive. It must learn that first, so that it
    /// can refute at once (Lifeguard's buddy system, section IV.C).
    pub(super) fn buddy_claim_about(&self, id: &NodeId) -> Option<Claim> {
        if !self.config.lifeguard.buddy {
            return None;
        }
        self.claim_about(id)
            .filter(|c| c.state.status != MemberStatus::Alive)
    }
}
