//! Applies claims: to the member list, to this node's own incarnation and to the gossip queue.

use std::sync::Arc;

use ringd_base::failpoints::broken;
use ringd_rpc::frames::MemberState;
use ringmaster_shared::{
    id::{Generation, NodeId},
    member::MemberStatus,
};

use super::{Core, HealthSign, MEMBERS_MAX, MembershipEvent, Phase, Wants, is_honest};
use crate::{
    claim::{self, Claim, Now, Via},
    codec::Brief,
    rejected::Rejected,
};

/// Moves suspected members to the end of a list. The timeout of a suspicion depends on the other
/// members, so these have to be known first.
fn suspected_last(
    states: impl IntoIterator<Item = Arc<MemberState>>,
) -> impl Iterator<Item = Arc<MemberState>> {
    let is_suspected = |state: &Arc<MemberState>| state.status == MemberStatus::Suspected;
    let (suspected, rest): (Vec<_>, Vec<_>) = states.into_iter().partition(is_suspected);
    rest.into_iter().chain(suspected)
}

/// What the list held before a claim won, to report what changed.
struct Before {
    status: MemberStatus,
    generation: Generation,
    address: String,
    status_since_ms: u64,
    silent_ms: u64,
}

/// Minimum time between later generations that a node takes to refute claims at the highest
/// incarnation.
const NEXT_GENERATION_GAP_MS: u64 = 1000;

impl Core {
    /// Applies a member's own state, from its packet or its list.
    pub(super) fn apply_own_state(&mut self, now: Now, state: Arc<MemberState>) {
        let from = state.id.clone();
        self.apply(now, Claim { state, from }, Via::Packet);
    }

    /// `from` sent a message with `said` as its own status: proof of life. Returns what it has to
    /// learn.
    pub(super) fn hear(&mut self, now: Now, from: &Brief, said: MemberStatus) -> Wants {
        let Some(member) = self.members.get_mut(&from.id) else {
            return Wants {
                to_be_asked: true,
                ..Wants::default()
            };
        };
        let held = claim::freshness(&member.state);
        if held.0 == from.generation {
            member.local_record_mut().heartbeat_seq += 1;
            member.answered(now);
            if held.1 == from.incarnation && member.state.load != from.load {
                Arc::make_mut(&mut member.state).load = from.load;
            }
        }
        let status = member.state.status;
        // the buddy system can be disabled; a gone member is told in any case
        let kept_from_it = status == MemberStatus::Suspected && !self.config.lifeguard.buddy;
        Wants {
            news_of_itself: (held, status) > (from.freshness(), said) && !kept_from_it,
            to_be_asked: from.freshness() > held,
            intro: false,
        }
    }

    /// Merges the member list of a seed's join response. It does not name any accusers.
    pub fn welcome(&mut self, now: Now, states: Vec<Arc<MemberState>>) {
        for state in suspected_last(states.into_iter().take(MEMBERS_MAX)) {
            let from = state.id.clone();
            self.apply(now, Claim { state, from }, Via::Exchange);
        }
        if self.members.reachable_count() > 0 {
            self.learned_members();
        }
    }

    /// Merges the full list of `from`, received in a push/pull.
    pub fn merge(&mut self, now: Now, from: &NodeId, states: Vec<Arc<MemberState>>) {
        if self.phase != Phase::Running {
            return;
        }
        self.last_ms = now.ms;
        let (own, others): (Vec<_>, Vec<_>) = states
            .into_iter()
            .take(MEMBERS_MAX)
            .partition(|s| s.id == *from && *from != self.local.id);
        for state in own {
            let brief = Brief::of(&state);
            if is_honest(&state, &brief) && claim::is_acceptable(&state, now.unix_ms) {
                let said = state.status;
                self.apply_own_state(now, state);
                self.hear(now, &brief, said);
            } else {
                self.count_rejected(Rejected::Unacceptable);
            }
        }
        for state in suspected_last(others) {
            // a listed suspicion need not be the sender's own finding, so the sender does not count
            // as an accuser; claims about this node are attributed to it
            let from = if state.id == self.local.id {
                from.clone()
            } else {
                state.id.clone()
            };
            self.apply(now, Claim { state, from }, Via::Exchange);
        }
    }

    /// Applies a claim, if it wins.
    pub(super) fn apply(&mut self, now: Now, mut claim: Claim, mut via: Via) {
        // this node's own findings are about a state that was validated when it came in; they must
        // hold even if the wall clock was set back since
        if via != Via::Own && !claim::is_acceptable(&claim.state, now.unix_ms) {
            return self.count_rejected(Rejected::Unacceptable);
        }
        if claim.state.id == self.local.id {
            return self.apply_to_self(now, &claim);
        }
        let held = self.members.get(&claim.state.id).map(|m| &m.state);
        if via == Via::Exchange {
            let status = claim::status_from_exchange(&claim.state, held.map(|h| &**h));
            if status != claim.state.status {
                Arc::make_mut(&mut claim.state).status = status;
                via = Via::ReportedDead;
            }
        }
        match held {
            // a tombstone of an unknown member protects nothing, and accepting it would let it
            // circulate forever
            None if claim.state.status == MemberStatus::Left => {}
            None => {
                if self.make_room(claim.state.status) {
                    self.accept(now, claim, via);
                } else {
                    self.count_rejected(Rejected::Unacceptable);
                }
            }
            Some(held) if claim::beats(&claim.state, held) || broken("claim-order") => {
                self.accept(now, claim, via);
            }
            Some(held) => {
                let same = held.status == MemberStatus::Suspected
                    && claim.state.status == MemberStatus::Suspected
                    && claim::freshness(held) == claim::freshness(&claim.state);
                if same && claim.from != claim.state.id {
                    self.confirm(claim);
                }
            }
        }
    }

    /// Whether there is room for one more member. In a full list, an alive member replaces the one
    /// that has been gone for the longest time. Only alive ones do: dead members on the lists of
    /// other nodes would otherwise evict each other forever.
    fn make_room(&mut self, status: MemberStatus) -> bool {
        if self.members.len() < MEMBERS_MAX {
            return true;
        }
        if status != MemberStatus::Alive {
            return false;
        }
        let Some(longest) = self.members.longest_gone().cloned() else {
            return false;
        };
        self.rumors.remove(&longest);
        self.members.remove(&longest);
        true
    }

    /// Stores a claim that won, spreads it and reports the change.
    fn accept(&mut self, now: Now, claim: Claim, via: Via) {
        let id = claim.state.id.clone();
        let status = claim.state.status;
        let before = self.members.get(&id).map(|m| Before {
            status: m.state.status,
            generation: m.state.generation,
            address: m.state.address.clone(),
            status_since_ms: m.status_since_ms,
            silent_ms: m.silent_ms(now),
        });
        let suspicion = (status == MemberStatus::Suspected).then(|| match via {
            Via::ReportedDead => self.suspicion_of(&id, now).without_confirmations(),
            _ => self.suspicion_of(&id, now),
        });
        let later_life = before
            .as_ref()
            .is_some_and(|b| b.generation < claim.state.generation);
        self.members.put(Arc::clone(&claim.state), now, suspicion);
        self.revision += 1;
        if later_life || !status.is_reachable() {
            self.forget_udp_of(&id);
        }
        let accused =
            matches!(status, MemberStatus::Suspected | MemberStatus::Dead) && claim.from != id;
        let timed_out_here = via == Via::Own && status == MemberStatus::Dead;
        if accused && !timed_out_here {
            self.members.accuse(&id, &claim.from);
        }
        if status.is_reachable() {
            self.put_into_rotation(&id);
        } else {
            self.await_no_help_of(&id);
        }
        self.report_change(now, &claim, before);
        if timed_out_here && self.members.count(MemberStatus::Alive) == 0 {
            // no member is left to tell, and one that returns knows more than this node. A
            // push/pull will pass the death on as a suspicion, so that the member has time to
            // refute.
            self.rumors.remove(&id);
        } else {
            self.rumors.enqueue(claim);
        }
    }

    /// Reports a change of the list.
    fn report_change(&mut self, now: Now, claim: &Claim, before: Option<Before>) {
        use MemberStatus::{Alive, Dead, Left, Stopped, Suspected};
        let state = &claim.state;
        let id = state.id.clone();
        let was = before.as_ref().map(|b| b.status);
        let later_life = before
            .as_ref()
            .is_some_and(|b| b.generation < state.generation);
        if let Some(b) = before.as_ref().filter(|b| b.address != state.address) {
            self.happened(MembershipEvent::AddressChanged {
                id: id.clone(),
                from: b.address.clone(),
                to: state.address.clone(),
            });
        }
        match (was, state.status) {
            (None | Some(Left), Alive) => {
                let address = state.address.clone();
                self.happened(MembershipEvent::Joined { id, address });
            }
            (Some(was), Alive) => {
                if later_life {
                    let id = id.clone();
                    self.happened(MembershipEvent::Restarted { id, was });
                }
                let went = matches!(was, Dead | Stopped);
                if went || (was == Suspected && !later_life) {
                    let since = before.map_or(now.ms, |b| b.status_since_ms);
                    let after_ms = now.ms.saturating_sub(since);
                    self.happened(MembershipEvent::Returned { id, was, after_ms });
                }
            }
            (Some(was), status) if was == status && !later_life => {}
            (_, Suspected) => {
                let held = self.members.get(&id).and_then(|m| m.suspicion());
                let (wait_ms, least_ms) = held.map_or((0, 0), |s| {
                    (s.ends_ms().saturating_sub(now.ms), s.least_ms())
                });
                let by = claim.from.clone();
                self.happened(MembershipEvent::Suspected {
                    id,
                    by,
                    wait_ms,
                    least_ms,
                });
            }
            (_, Dead) => {
                let held = self.members.get(&id);
                let accusers = held.map(|m| m.accusers().to_vec()).unwrap_or_default();
                let silent_ms = before.map_or(0, |b| b.silent_ms);
                self.happened(MembershipEvent::Dead {
                    id,
                    accusers,
                    silent_ms,
                });
            }
            (_, Stopped) => self.happened(MembershipEvent::Stopped { id }),
            (_, Left) => self.happened(MembershipEvent::Left { id }),
        }
    }

    /// Applies what others claim about this node. If a claim of its present generation says that it
    /// is not alive, it refutes with a higher incarnation, or with a later generation if there is
    /// none; the process goes on. A claim of an earlier generation is outdated, and this node's
    /// state is spread again. One of a later generation means that another process uses this node's
    /// id.
    fn apply_to_self(&mut self, now: Now, claim: &Claim) {
        let theirs = &claim.state;
        if theirs.generation > self.local.generation {
            return self.superseded(&theirs.address, theirs.generation);
        }
        if theirs.generation < self.local.generation {
            if !self.rumors.contains(&self.local.id) {
                self.spread_self();
            }
            return;
        }
        if broken("refutation") {
            return;
        }
        if broken("own-status") {
            Arc::make_mut(&mut self.local).status = theirs.status;
            return;
        }
        let accused = theirs.status != MemberStatus::Alive;
        let above = theirs.incarnation > self.local.incarnation;
        if above || (accused && theirs.incarnation == self.local.incarnation) {
            let next = self.own_freshness_above(claim::freshness(theirs));
            let Some(next) = next.filter(|next| self.may_take_generation(now, next.0)) else {
                return;
            };
            let local = Arc::make_mut(&mut self.local);
            (local.generation, local.incarnation) = next;
            self.spread_self();
            if accused {
                if matches!(theirs.status, MemberStatus::Suspected | MemberStatus::Dead) {
                    self.health.worsen(HealthSign::RefutedSuspicion, 1);
                }
                self.happened(MembershipEvent::SelfRefuted {
                    by: claim.from.clone(),
                    claimed: theirs.status,
                    incarnation: self.local.incarnation,
                });
            }
        }
    }

    /// Whether this node may refute with that generation. In its present one it always may. Later
    /// ones are limited in rate to stay behind the clock, from which the next start takes its
    /// generation. A node that may not refute yet will be told again.
    fn may_take_generation(&mut self, now: Now, generation: Generation) -> bool {
        let may = generation == self.local.generation || now.ms >= self.next_generation_ms;
        if may && generation != self.local.generation {
            self.next_generation_ms = now.ms + NEXT_GENERATION_GAP_MS;
        }
        may
    }

    /// Goes on above the generation of another process with this node's ID.
    pub fn outrank(&mut self, other: Generation) {
        if self.local.generation > other {
            return;
        }
        let local = Arc::make_mut(&mut self.local);
        (local.generation, local.incarnation) = (other.saturating_add(1), 0);
        self.leased_to = other.saturating_add(ringd_base::identity::GENERATIONS_LEASED);
        self.superseded_by = None;
        self.spread_self();
    }

    pub(super) fn superseded(&mut self, address: &str, generation: Generation) {
        if self.superseded_by.is_none_or(|known| known < generation) {
            self.superseded_by = Some(generation);
            self.happened(MembershipEvent::Superseded {
                address: address.to_owned(),
                generation,
            });
        }
    }
}
