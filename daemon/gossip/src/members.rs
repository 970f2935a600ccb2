//! The list of the other members, with this node's observations of each.
//!
//! Invariants: the sets of reachable and gone members and the order of suspicions match the
//! members' statuses. No suspicion waits for more confirmations than there are members able to give
//! them; enforcing that walks the suspicions only when few are able. Picking a random member needs
//! no walk over the list. A member that this node never contacted costs a few dozen bytes.
//!
//! `claim.rs` decides which claim wins; this file stores the winner.

mod member;

use std::{collections::BTreeSet, sync::Arc};

use rand::{Rng, seq::index};
use ringd_rpc::frames::MemberState;
use ringmaster_shared::{
    id::NodeId,
    member::{Freshness, MemberStatus},
};

use super::{
    claim::{self, Now},
    node_map::{NodeMap, Slot, push_tightly},
};
use crate::swim::suspicion::{CONFIRMATIONS_MAX, Suspicion};
pub use member::Member;
use member::NOWHERE;

/// Freshness and status of a member on this node's list.
pub type Held = (Freshness, MemberStatus);

/// One change of the list, for checkers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mutation {
    pub about: NodeId,
    pub before: Option<Held>,
    /// `None`: removed.
    pub after: Option<Held>,
}

/// All members except this node. Those that left stay as tombstones for a while.
#[derive(Default)]
pub struct MemberList {
    members: NodeMap<Member>,
    /// Alive or suspected.
    reachable: Vec<Slot>,
    /// Dead or stopped: retried periodically.
    gone: Vec<Slot>,
    suspicions: BTreeSet<(u64, NodeId)>,
    /// Members that could confirm a suspicion of another.
    able: usize,
    /// Members by status, in the order of [`MemberStatus`].
    counts: [usize; 5],
    recorded: Option<Vec<Mutation>>,
}

impl MemberList {
    pub fn get(&self, id: &NodeId) -> Option<&Member> {
        self.members.get(id)
    }

    /// For counters and times; status and generation change only through [`Self::put`].
    pub fn get_mut(&mut self, id: &NodeId) -> Option<&mut Member> {
        self.members.get_mut(id)
    }

    /// As [`Self::get_mut`], with its slot, which stays valid while it is on the list.
    pub fn slot_mut(&mut self, id: &NodeId) -> Option<(Slot, &mut Member)> {
        let slot = self.members.slot_of(id)?;
        Some((slot, self.members.at_mut(slot)?))
    }

    /// The member in that slot.
    pub fn at_mut(&mut self, slot: Slot) -> Option<&mut Member> {
        self.members.at_mut(slot)
    }

    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// In no particular order.
    pub fn iter(&self) -> impl Iterator<Item = &Member> {
        self.members.iter()
    }

    pub fn reachable_count(&self) -> usize {
        self.reachable.len()
    }

    pub fn reachable(&self) -> impl Iterator<Item = &Member> {
        self.reachable.iter().filter_map(|s| self.members.at(*s))
    }

    pub fn gone(&self) -> impl Iterator<Item = &Member> {
        self.gone.iter().filter_map(|s| self.members.at(*s))
    }

    /// Records every change from here on, for [`Self::take_recorded`].
    #[cfg(test)]
    pub fn record(&mut self) {
        self.recorded.get_or_insert_default();
    }

    /// Reserves exactly this much: spare capacity adds up in the simulator.
    #[cfg(test)]
    pub fn reserve(&mut self, more: usize) {
        self.members.reserve(more);
        self.reachable.reserve_exact(more);
    }

    #[cfg(test)]
    pub fn take_recorded(&mut self) -> Vec<Mutation> {
        self.recorded
            .as_mut()
            .map(std::mem::take)
            .unwrap_or_default()
    }

    fn note(&mut self, about: &NodeId, before: Option<Held>, after: Option<Held>) {
        if let Some(recorded) = &mut self.recorded {
            recorded.push(Mutation {
                about: about.clone(),
                before,
                after,
            });
        }
    }

    /// Stores the winning claim. `suspicion` is for a suspected member.
    pub fn put(&mut self, state: Arc<MemberState>, now: Now, suspicion: Option<Suspicion>) {
        let id = state.id.clone();
        let status = state.status;
        let after = Some((claim::freshness(&state), status));
        let before = self.unplace(&id);
        self.note(&id, before, after);
        let slot = match self.members.slot_of(&id) {
            Some(slot) => {
                if let Some(member) = self.members.at_mut(slot) {
                    replace(member, state, now);
                }
                slot
            }
            None => self.members.put(Member::new(state, now)),
        };
        self.counts[status as usize] += 1;
        let Some(member) = self.members.at_mut(slot) else {
            return;
        };
        if let Some(suspicion) = suspicion {
            member.local_record_mut().suspicion = Some(Box::new(suspicion));
            self.suspicions.insert((suspicion.ends_ms(), id));
        }
        self.able += usize::from(member.is_able_to_confirm());
        let set = match status {
            MemberStatus::Alive | MemberStatus::Suspected => Some(&mut self.reachable),
            MemberStatus::Dead | MemberStatus::Stopped => Some(&mut self.gone),
            MemberStatus::Left => None,
        };
        if let Some(set) = set {
            member.place = set.len() as u32;
            push_tightly(set, slot);
        }
        if status != MemberStatus::Alive {
            self.shorten_unconfirmable();
        }
    }

    /// Removes a member without leaving a tombstone.
    pub fn remove(&mut self, id: &NodeId) {
        let before = self.unplace(id);
        if before.is_some() {
            self.note(id, before, None);
        }
        self.members.remove(id);
        self.shorten_unconfirmable();
    }

    /// Removes the member from the sets, before its status changes.
    fn unplace(&mut self, id: &NodeId) -> Option<Held> {
        let member = self.members.get_mut(id)?;
        let held = (claim::freshness(&member.state), member.state.status);
        self.counts[held.1 as usize] -= 1;
        self.able -= usize::from(member.is_able_to_confirm());
        let ends = member
            .local_record
            .as_mut()
            .and_then(|d| d.suspicion.take())
            .map(|s| s.ends_ms());
        let place = std::mem::replace(&mut member.place, NOWHERE) as usize;
        if let Some(ends) = ends {
            self.suspicions.remove(&(ends, id.clone()));
        }
        let set = match held.1 {
            MemberStatus::Alive | MemberStatus::Suspected => &mut self.reachable,
            MemberStatus::Dead | MemberStatus::Stopped => &mut self.gone,
            MemberStatus::Left => return Some(held),
        };
        set.swap_remove(place);
        let moved = set.get(place).copied();
        if let Some(moved) = moved.and_then(|slot| self.members.at_mut(slot)) {
            moved.place = place as u32;
        }
        Some(held)
    }

    /// Up to `k` distinct random reachable members for which `fits` holds. Samples only a few more
    /// than `k`, so it may miss some that fit.
    pub fn pick_reachable(
        &self,
        rng: &mut impl Rng,
        k: usize,
        fits: impl Fn(&Member) -> bool,
    ) -> Vec<&Member> {
        let looked_at = (k + 4).min(self.reachable.len());
        index::sample(rng, self.reachable.len(), looked_at)
            .into_iter()
            .filter_map(|at| self.members.at(self.reachable[at]))
            .filter(|m| fits(m))
            .take(k)
            .collect()
    }

    /// The member that has been dead, stopped or left for the longest time. Walks the whole list.
    pub fn longest_gone(&self) -> Option<&NodeId> {
        let gone = self.members.iter().filter(|m| {
            let status = m.state.status;
            !status.is_reachable()
        });
        let oldest = gone.min_by_key(|m| (m.status_since_ms, &m.state.id));
        oldest.map(|m| &m.state.id)
    }

    pub fn next_suspicion_end_ms(&self) -> Option<u64> {
        self.suspicions.first().map(|(ends, _)| *ends)
    }

    /// Suspected members, the earliest timeout first.
    pub fn suspected(&self) -> impl Iterator<Item = &Member> {
        self.suspicions
            .iter()
            .filter_map(|(_, id)| self.members.get(id))
    }

    /// A suspected member whose timeout has expired.
    pub fn overdue_suspicion(&self, now: Now) -> Option<&Member> {
        let (ends, id) = self.suspicions.first()?;
        (*ends <= now.ms).then(|| self.members.get(id)).flatten()
    }

    /// Records that `by` got no answer from the member. True if that is new.
    pub fn accuse(&mut self, id: &NodeId, by: &NodeId) -> bool {
        let Some(member) = self.members.get_mut(id) else {
            return false;
        };
        self.able -= usize::from(member.is_able_to_confirm());
        let new = member.accuse(by);
        self.able += usize::from(member.is_able_to_confirm());
        self.shorten_unconfirmable();
        new
    }

    /// Records that `by` confirms the suspicion. True if that is new and shortens the timeout.
    pub fn confirm(&mut self, id: &NodeId, by: &NodeId) -> bool {
        let first = self.get(id).is_some_and(|m| m.accusers().is_empty());
        if !self.accuse(id, by) || first {
            return false;
        }
        let Some(member) = self.members.get_mut(id) else {
            return false;
        };
        let Some(suspicion) = &mut member.local_record_mut().suspicion else {
            return false;
        };
        let before = suspicion.ends_ms();
        let counts = suspicion.confirm();
        let ends = suspicion.ends_ms();
        self.suspicions.remove(&(before, id.clone()));
        self.suspicions.insert((ends, id.clone()));
        counts
    }

    /// How many nodes could confirm a suspicion of `about`: all members able to, except itself. The
    /// first accuser cannot confirm again, but stands for this node, which can.
    pub fn able_to_confirm(&self, about: &NodeId) -> usize {
        let itself = self.get(about).is_some_and(Member::is_able_to_confirm);
        self.able - usize::from(itself)
    }

    /// Cuts suspicions that wait for more confirmations than are possible to the shortest timeout.
    fn shorten_unconfirmable(&mut self) {
        // no suspicion waits for more than that, so a large healthy cluster needs no walk
        if self.able > CONFIRMATIONS_MAX as usize {
            return;
        }
        let all = self.suspicions.iter();
        let shortened: Vec<(u64, NodeId)> = all
            .filter(|(_, id)| {
                let mut suspicion = self.members.get(id).and_then(|m| m.suspicion().copied());
                let others = self.able_to_confirm(id);
                suspicion
                    .as_mut()
                    .is_some_and(|s| s.set_able_to_confirm(others))
            })
            .cloned()
            .collect();
        for (before, id) in shortened {
            let others = self.able_to_confirm(&id);
            let member = self.members.get_mut(&id);
            if let Some(suspicion) = member.and_then(|m| m.local_record_mut().suspicion.as_mut()) {
                suspicion.set_able_to_confirm(others);
                let ends = suspicion.ends_ms();
                self.suspicions.remove(&(before, id.clone()));
                self.suspicions.insert((ends, id));
            }
        }
    }

    /// Extends every suspicion by the `ms` for which this node itself was stalled, but by no more than its age.
    pub fn extend_suspicions(&mut self, now: Now, ms: u64) {
        for (_, id) in std::mem::take(&mut self.suspicions) {
            let member = self.members.get_mut(&id);
            if let Some(suspicion) = member.and_then(|m| m.local_record_mut().suspicion.as_mut()) {
                suspicion.extend_by(ms.min(now.ms.saturating_sub(suspicion.since_ms())));
                self.suspicions.insert((suspicion.ends_ms(), id));
            }
        }
    }

    pub fn count(&self, status: MemberStatus) -> usize {
        self.counts[status as usize]
    }
}

/// Stores a newer claim about the same member. A later generation starts without observations.
fn replace(member: &mut Member, state: Arc<MemberState>, now: Now) {
    if member.state.generation != state.generation {
        let in_rotation = member.in_rotation;
        *member = Member::new(state, now);
        member.in_rotation = in_rotation;
        return;
    }
    let news = claim::freshness(&member.state) != claim::freshness(&state);
    if (news || state.status == MemberStatus::Alive) && !member.accusers().is_empty() {
        member.local_record_mut().accusers.clear();
    }
    if member.state.status != state.status {
        // created before `status_since_ms` changes, because it copies that time
        member.local_record_mut();
        member.status_since_ms = now.ms;
    }
    member.state = state;
}

#[cfg(test)]
mod tests;
