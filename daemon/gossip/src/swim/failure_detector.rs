//! The failure detector: pings one member after the other, then tries indirect probes and TCP, and
//! suspects a member that answers none of them.
//!
//! This module selects the targets and evaluates the answers. The state of a probe is in [`Probe`],
//! that of a ping on behalf of another node in [`IndirectPing`].

use std::net::SocketAddr;

use rand::{Rng, seq::SliceRandom};
use ringd_base::failpoints::broken;
use ringd_rpc::frames::MemberState;
use ringmaster_shared::id::NodeId;

use super::{
    Core, Dest, HealthSign, Output, Phase,
    indirect_probes::IndirectPing,
    ms, next_due,
    probe::{End, Probe, ProbeTimeouts},
    probe_log::Answered,
};
use crate::{
    claim::{self, Now},
    codec::Body,
    node_map::push_tightly,
};

/// Members to which a node keeps a connection open.
const WATCHED: usize = 2;

impl Core {
    fn new_seq(&mut self) -> u32 {
        self.next_seq = self.next_seq.wrapping_add(1);
        self.next_seq
    }

    /// How long a probe of a healthy node takes, indirect answers included.
    fn probe_ms(&self) -> u64 {
        self.probe_interval_ms()
            .max(ms(self.config.probe_timeout) + 1)
    }

    /// An unhealthy node waits longer in total, and begins its next probe that much later even if
    /// this one is answered. That is the rule of the Lifeguard paper. In simulations of 64 members
    /// with 16 overloaded it avoids more false positives than a return to the usual pace at the
    /// first answer. Indirect probes start as early as ever, as in memberlist but not in the paper:
    /// if packets are lost, theirs may get through, and a late direct ack counts until the end.
    fn patience(&self) -> ProbeTimeouts {
        ProbeTimeouts {
            direct_ms: ms(self.config.probe_timeout),
            whole_ms: self
                .health
                .stretch(self.probe_ms(), self.members.reachable_count()),
        }
    }

    /// When a node that was asked for an indirect probe sends its nack: early enough to reach the
    /// asker, if that is healthy, before its probe ends.
    fn nack_after_ms(&self) -> u64 {
        let direct = ms(self.config.probe_timeout);
        let rest = self.probe_ms().saturating_sub(direct);
        direct.min(rest) * 4 / 5
    }

    // ---- probe rotation ---------------------------------------------------------------------

    /// Inserts a new member at a random position, so that nodes do not all probe it at once.
    /// Members that were probed in this round stay before the cursor, or others would wait for them
    /// twice.
    pub(super) fn put_into_rotation(&mut self, id: &NodeId) {
        let Some((slot, member)) = self.members.slot_mut(id) else {
            return;
        };
        if !std::mem::replace(&mut member.in_rotation, true) {
            push_tightly(&mut self.rotation, slot);
            let last = self.rotation.len() - 1;
            let place = self.rng.random_range(0..=last);
            if place < self.cursor {
                self.rotation.swap(self.cursor, last);
                self.rotation.swap(place, self.cursor);
                self.cursor += 1;
            } else {
                self.rotation.swap(place, last);
            }
        }
    }

    /// The next reachable member of the rotation; reshuffled after each round.
    pub(super) fn next_target(&mut self) -> Option<NodeId> {
        while !self.rotation.is_empty() {
            if self.cursor >= self.rotation.len() {
                self.cursor = 0;
                // a slot that was reused in the meantime is in the list twice
                self.rotation.sort_unstable();
                self.rotation.dedup();
                self.rotation.shuffle(&mut self.rng);
                self.again_left = self.rotation.len() / 2;
            }
            match self.members.at_mut(self.rotation[self.cursor]) {
                Some(member) if member.state.status.is_reachable() => {
                    let id = member.state.id.clone();
                    self.cursor += usize::from(!broken("probe-rotation"));
                    return Some(id);
                }
                Some(member) => member.in_rotation = false,
                None => {}
            }
            self.rotation.swap_remove(self.cursor);
        }
        None
    }

    // ---- this node's own probes -------------------------------------------------------------

    pub(super) fn start_probe(&mut self, now: Now) {
        let patience = self.patience();
        self.due.probe = next_due(self.due.probe, patience.whole_ms, now);
        let again = self.probe_again.take().filter(|id| {
            let member = self.members.get(id);
            self.again_left > 0 && member.is_some_and(|m| m.state.status.is_reachable())
        });
        self.again_left -= usize::from(again.is_some());
        #[cfg(test)]
        {
            self.probed_again += u64::from(again.is_some());
        }
        let Some(id) = again.or_else(|| self.next_target()) else {
            // no member is left whose silence could mean anything
            self.health.improve();
            return;
        };
        self.probe(now, id, patience);
    }

    fn probe(&mut self, now: Now, id: NodeId, patience: ProbeTimeouts) {
        let Some(member) = self.members.get(&id) else {
            return;
        };
        let address = member.state.address.clone();
        let freshness = claim::freshness(&member.state);
        let seq = self.new_seq();
        let mut probe = Probe::begin(seq, id.clone(), freshness, now.ms, patience);
        // no ack is expected, so the answer over TCP gets the whole time
        if self.udp.only_tcp_answered(&id) {
            self.ping_over_tcp(now, &mut probe, address.clone());
        }
        self.probes.push(probe);
        let first = self.buddy_claim_about(&id);
        let packet = self.packet(id, Body::Ping { seq }, first);
        self.send(Dest::Address(address), packet);
    }

    // ---- ended processes --------------------------------------------------------------------

    /// The members to which this node keeps a connection open, with their addresses: the next
    /// [`WATCHED`] reachable ones in the order of IDs. So as many others watch each member.
    pub fn members_to_watch(&self) -> Vec<(NodeId, String)> {
        let mut next: Vec<&MemberState> = Vec::with_capacity(WATCHED + 1);
        for member in self.members.reachable() {
            let order = |a: &MemberState, b: &MemberState| {
                let wraps = |state: &MemberState| state.id < self.local.id;
                (wraps(a), &a.id).cmp(&(wraps(b), &b.id))
            };
            let place = next.partition_point(|other| order(other, &member.state).is_lt());
            if place < WATCHED {
                next.insert(place, &member.state);
                next.truncate(WATCHED);
            }
        }
        let watched = next.into_iter();
        watched.map(|s| (s.id.clone(), s.address.clone())).collect()
    }

    /// The member's host refuses the connection that this node keeps open to it: probes the member at
    /// once.
    pub fn port_closed(&mut self, now: Now, id: &NodeId) {
        let member = self.members.get(id);
        if self.phase != Phase::Running || !member.is_some_and(|m| m.state.status.is_reachable()) {
            return;
        }
        let probe_of = |core: &Self| core.probes.iter().find(|p| p.target == *id).map(|p| p.seq);
        if probe_of(self).is_none() {
            let patience = self.patience();
            self.probe(now, id.clone(), patience);
        }
        if let Some(seq) = probe_of(self) {
            self.tcp_refused(now, seq);
        }
    }

    /// Finds out at once whether the port of a member is closed.
    fn probe_over_tcp(&mut self, now: Now, id: &NodeId) {
        if !self.probes.iter().any(|p| p.target == *id) {
            let patience = self.patience();
            #[cfg(test)]
            {
                self.probed_again += 1;
            }
            self.probe(now, id.clone(), patience);
        }
        let address = self.members.get(id).map(|m| m.state.address.clone());
        let at = self
            .probes
            .iter()
            .position(|p| p.target == *id && !p.tries_tcp);
        if let (Some(address), Some(at)) = (address, at) {
            let mut probe = self.probes.swap_remove(at);
            self.ping_over_tcp(now, &mut probe, address);
            self.probes.push(probe);
        }
    }

    /// The host of a probe's target refused the connection.
    pub fn tcp_refused(&mut self, now: Now, seq: u32) {
        let patience_ms = ms(self.config.probe_timeout);
        if let Some(probe) = self.probes.iter_mut().find(|p| p.seq == seq) {
            probe.refused(now.ms, patience_ms);
            let target = probe.target.clone();
            self.await_no_help_of(&target);
        }
    }

    /// This member has probably ended, so no probe waits for it as a helper.
    pub(super) fn await_no_help_of(&mut self, id: &NodeId) {
        for probe in &mut self.probes {
            probe.dismiss_helper(id);
        }
    }

    pub(super) fn advance_probes(&mut self, now: Now) {
        let mut probes = std::mem::take(&mut self.probes);
        let closed = probes.iter().filter(|p| p.is_refused());
        let closed: Vec<NodeId> = closed.map(|p| p.target.clone()).collect();
        for probe in &mut probes {
            probe.make_up_for_delay(now.ms);
            if probe.wants_help(now.ms) {
                self.start_indirect_probes(now, probe, &closed);
            }
        }
        let silent = probes.iter_mut().flat_map(|p| p.silent_helpers(now.ms));
        let silent: Vec<NodeId> = silent.collect();
        self.probes = probes;
        for helper in silent {
            self.probe_over_tcp(now, &helper);
        }
        let over: Vec<(Probe, End)> = self
            .probes
            .extract_if(.., |probe| probe.end(now.ms).is_some())
            .filter_map(|probe| probe.end(now.ms).map(|end| (probe, end)))
            .collect();
        for (probe, end) in over {
            self.end_probe(now, &probe, end);
        }
    }

    /// Asks a few nodes to ping the target, and pings it over TCP. Members whose ports are `closed` are not asked.
    fn start_indirect_probes(&mut self, now: Now, probe: &mut Probe, closed: &[NodeId]) {
        let (seq, target) = (probe.seq, &probe.target);
        let Some(member) = self.members.get(target) else {
            return probe.asked([]);
        };
        let address = member.state.address.clone();
        let helpers = self.pick_members(self.config.indirect_probes, |m| {
            m.state.id != *target && !m.udp_blocked() && !closed.contains(&m.state.id)
        });
        for (helper, address) in &helpers {
            // the claim carries the target's address as this node knows it
            let first = self.claim_about(target);
            let body = Body::PingRequest {
                seq,
                target: target.clone(),
            };
            let packet = self.packet(helper.clone(), body, first);
            self.send(Dest::Address(address.clone()), packet);
        }
        probe.asked(helpers.into_iter().map(|(id, _)| id));
        if !probe.tries_tcp {
            self.ping_over_tcp(now, probe, address);
        }
    }

    /// The ping may outlast the probe, which gets extra time if this node is late.
    fn ping_over_tcp(&mut self, now: Now, probe: &mut Probe, address: String) {
        probe.tries_tcp = true;
        self.out.push(Output::TcpProbe {
            seq: probe.seq,
            node: probe.target.clone(),
            address,
            within_ms: probe.left_ms(now.ms).saturating_add(self.probe_ms()),
        });
    }

    /// No ping was answered in time.
    fn end_probe(&mut self, now: Now, probe: &Probe, end: End) {
        match end {
            End::OnlyTcp { .. } => {
                self.log.note(now, Answered::OverTcp);
                self.health.improve();
            }
            // all others answered, so this node does receive
            End::Refused => self.log.note(now, Answered::Never),
            End::Unanswered { missing } => {
                self.log.note(now, Answered::Never);
                self.health.worsen(HealthSign::MissedAcks, missing);
            }
        }
        let target = &probe.target;
        let Some(member) = self.members.get(target) else {
            return;
        };
        let is_void = claim::freshness(&member.state) != probe.freshness;
        if is_void || !member.state.status.is_reachable() {
            return;
        }
        match end {
            End::OnlyTcp { lost } => self.found_only_tcp(target, probe.started_ms, lost),
            // there are others, but none of them can be asked over UDP
            End::Refused if !probe.asked_others() && self.has_third_member(target) => {
                self.suspect(now, target);
            }
            End::Refused => {
                let me = self.local.id.clone();
                self.members.accuse(target, &me);
                self.mark_dead(now, target);
            }
            End::Unanswered { .. } => self.suspect(now, target),
        }
    }

    fn has_third_member(&self, target: &NodeId) -> bool {
        self.members.reachable().any(|m| m.state.id != *target)
    }

    /// The TCP ping of a probe was answered.
    pub fn tcp_answered(&mut self, now: Now, seq: u32) {
        if let Some(probe) = self.probes.iter_mut().find(|p| p.seq == seq) {
            probe.answered_over_tcp();
            if let Some(member) = self.members.get_mut(&probe.target) {
                member.answered(now);
            }
        }
    }

    /// An ack for a probe of this node, or for a ping on behalf of another.
    pub(super) fn acknowledged(&mut self, now: Now, seq: u32, from: &NodeId) {
        if self.end_answered(|p| p.seq == seq && p.target == *from) {
            self.log.note(now, Answered::Itself);
            self.note_relayed(from, false);
            self.found_udp(now, from);
        } else if let Some(relay) = self.relays.answered(now.ms, seq, from) {
            let first = self.claim_about(from);
            let body = Body::RelayedAck {
                seq: relay.asker_seq,
                target: relay.target,
            };
            let packet = self.answer_packet(relay.asker, body, first);
            self.send(Dest::Source(relay.source), packet);
        }
    }

    pub(super) fn acknowledged_indirectly(
        &mut self,
        now: Now,
        seq: u32,
        by: &NodeId,
        target: &NodeId,
    ) {
        let asked = |p: &Probe| p.seq == seq && p.target == *target && p.has_helper(by);
        if self.end_answered(asked) {
            self.log.note(now, Answered::ThroughOthers);
            self.note_relayed(target, true);
            if let Some(member) = self.members.get_mut(target) {
                member.answered(now);
                self.found_udp(now, target);
            }
        }
    }

    fn note_relayed(&mut self, id: &NodeId, relayed: bool) {
        if let Some(member) = self.members.get_mut(id) {
            let known = &mut member.local_record_mut().relayed;
            *known = if relayed { known.saturating_add(1) } else { 0 };
        }
    }

    /// Ends the probe that was answered; false if there is none. The answer shows that this node receives packets.
    fn end_answered(&mut self, which: impl Fn(&Probe) -> bool) -> bool {
        let Some(at) = self.probes.iter().position(which) else {
            return false;
        };
        self.probes.swap_remove(at);
        self.health.improve();
        true
    }

    /// A helper responded, but got no answer from the target.
    pub(super) fn nacked(&mut self, now: Now, seq: u32, by: &NodeId, target: &NodeId) {
        let mut probes = self.probes.iter_mut();
        if let Some(probe) = probes.find(|p| p.seq == seq && p.target == *target) {
            probe.nacked(now.ms, by);
        }
    }

    // ---- pings for others -------------------------------------------------------------------

    /// Pings a member on behalf of `asker`. The target has to be a reachable member, so that no
    /// node can use this one to send packets to strangers or abandoned addresses. The asker's claim
    /// about the target was applied before; if the target is still gone, the asker gets a nack at
    /// once.
    pub(super) fn ping_for_other(
        &mut self,
        now: Now,
        source: SocketAddr,
        asker: &NodeId,
        asker_seq: u32,
        target: &NodeId,
    ) {
        let relay = IndirectPing {
            target: target.clone(),
            asker: asker.clone(),
            source,
            asker_seq,
        };
        let member = self.members.get(target).map(|m| &m.state);
        let address = member
            .filter(|state| state.status.is_reachable())
            .map(|state| state.address.clone());
        let Some(address) = address.filter(|_| self.relays.has_room(now.ms, target)) else {
            return self.send_nack(relay);
        };
        let seq = self.new_seq();
        let nack_ms = now.ms + self.nack_after_ms();
        let ends_ms = now.ms + self.probe_ms();
        self.relays.begin(seq, relay, nack_ms, ends_ms);
        let first = self.buddy_claim_about(target);
        // any node can request this ping, so it carries no rumors
        let packet = self.answer_packet(target.clone(), Body::Ping { seq }, first);
        self.send(Dest::Address(address), packet);
    }

    pub(super) fn send_nacks(&mut self, now: Now) {
        for relay in self.relays.take_overdue(now.ms) {
            self.send_nack(relay);
        }
    }

    fn send_nack(&mut self, relay: IndirectPing) {
        let body = Body::Nack {
            seq: relay.asker_seq,
            target: relay.target,
        };
        let packet = self.answer_packet(relay.asker, body, None);
        self.send(Dest::Source(relay.source), packet);
    }
}
