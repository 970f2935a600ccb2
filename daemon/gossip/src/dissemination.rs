//! The gossip queue: at most one claim per member, the newest, each sent a bounded number of times,
//! the least sent first.
//!
//! Guarantees: a newer claim replaces the older one about the same member, so the queue is never
//! longer than the member list. A claim that does not fit into a packet does not block smaller
//! ones. Filling a packet does not walk the whole queue.
//!
//! When thousands of members are news at once (a large cluster starts, or a partition heals),
//! sending every claim to its limit would take minutes, while push/pull spreads them in seconds. So
//! beyond [`COMMON_MAX`] entries, claims that another member is alive are evicted, the most sent
//! first, down to [`COMMON_KEPT`]. All other claims, and this node's own, are never evicted.

use std::cmp::Reverse;

use ringd_rpc::frames::MemberState;
use ringmaster_shared::{api::membership::Rumor, id::NodeId, member::MemberStatus};

use super::{
    claim::Claim,
    codec,
    node_map::{HasNodeId, NodeMap, Slot},
};

/// Claims examined for one packet; it is sent with what was found by then.
const LOOKED_AT_MAX: usize = 128;

/// Above this many entries, claims that other members are alive are evicted.
pub const COMMON_MAX: usize = 1024;

/// This many of them are kept, however long the queue is: refuted deaths are among them.
const COMMON_KEPT: usize = 256;

/// `mult * ceil(log10(n + 1))`: how often a claim is sent in a cluster of `n`.
pub fn transmit_limit(mult: u32, n: usize) -> u32 {
    // ceil(log10(n + 1)) is the number of decimal digits of n, without floating point
    let digits = n.checked_ilog10().map_or(0, |d| d + 1);
    mult.saturating_mul(digits.max(1)).max(1)
}

/// The queue of claims to be piggybacked.
#[derive(Default)]
pub struct Dissemination {
    entries: NodeMap<QueuedRumor>,
    /// Indexed by the number of transmissions.
    levels: Vec<Level>,
    /// Entries that may be evicted.
    common: usize,
    next_place: u64,
    next_stamp: u32,
    /// Outdated turns left in `levels`.
    stale: usize,
}

struct QueuedRumor {
    claim: Claim,
    stamp: u32,
    transmissions: u32,
    bytes: u32,
    /// Never evicted.
    vital: bool,
}

/// Turns of the entries that were sent equally often. Each list is sent from its end, and of both
/// ends the turn with the higher place goes first. A turn is outdated when its entry was replaced
/// or moved on; it is dropped when met. Entries that may be evicted have their own list, so that
/// eviction does not walk the others.
#[derive(Default)]
struct Level {
    vital: Vec<Turn>,
    common: Vec<Turn>,
}

impl Level {
    fn of(&mut self, vital: bool) -> &mut Vec<Turn> {
        if vital {
            &mut self.vital
        } else {
            &mut self.common
        }
    }

    /// The list to send from next, when so many turns are left in each; true for `vital`.
    fn next_before(&self, vital: usize, common: usize) -> Option<bool> {
        let place = |turns: &[Turn], at: usize| Some(turns[at.checked_sub(1)?].place);
        let (vital, common) = (place(&self.vital, vital), place(&self.common, common));
        (vital.is_some() || common.is_some()).then_some(vital > common)
    }

    /// All turns, the next to be sent first.
    fn in_turn(&self) -> Vec<Turn> {
        let vital = self.vital.iter().rev();
        let mut all: Vec<Turn> = vital.chain(self.common.iter().rev()).copied().collect();
        all.sort_by_key(|turn| Reverse(turn.place));
        all
    }
}

impl HasNodeId for QueuedRumor {
    fn node(&self) -> &NodeId {
        &self.claim.state.id
    }
}

#[derive(Clone, Copy)]
struct Turn {
    slot: Slot,
    stamp: u32,
    /// Counts up with every turn queued.
    place: u64,
}

impl Dissemination {
    /// Queues `claim`, replacing the one about the same member.
    pub fn enqueue(&mut self, claim: Claim) {
        let vital = claim.state.status != MemberStatus::Alive;
        self.put(claim, vital);
        if self.entries.len() > COMMON_MAX && self.common > COMMON_KEPT {
            self.evict();
        }
    }

    /// As [`Self::enqueue`], for this node's own state, which is never evicted.
    pub fn enqueue_own(&mut self, claim: Claim) {
        self.put(claim, true);
    }

    fn put(&mut self, claim: Claim, vital: bool) {
        self.remove(&claim.state.id.clone());
        let bytes = u32::try_from(codec::claim_bytes(&claim)).unwrap_or(u32::MAX);
        let stamp = self.new_stamp();
        let slot = self.entries.put(QueuedRumor {
            claim,
            stamp,
            transmissions: 0,
            bytes,
            vital,
        });
        self.common += usize::from(!vital);
        self.line_up(0, vital, slot, stamp);
        self.sweep();
    }

    /// Evicts the oldest of the most sent entries that are not vital. Drops the outdated turns
    /// before it, so in total this examines no turn twice.
    fn evict(&mut self) {
        for level in self.levels.iter_mut().rev() {
            let entries = &self.entries;
            let oldest = level.common.iter().enumerate();
            let mut oldest = oldest.filter_map(|(at, turn)| Some((at, current(entries, *turn)?)));
            let oldest = oldest.next().map(|(at, e)| (at, e.claim.state.id.clone()));
            let outdated = oldest.as_ref().map_or(level.common.len(), |(at, _)| *at);
            self.stale = self.stale.saturating_sub(outdated);
            let Some((at, id)) = oldest else {
                level.common.clear();
                continue;
            };
            level.common.drain(..=at);
            self.forget(&id);
            return;
        }
    }

    pub fn remove(&mut self, id: &NodeId) {
        if self.forget(id) {
            self.stale += 1;
        }
    }

    /// Removes an entry. The caller drops its turn, or counts it as stale.
    fn forget(&mut self, id: &NodeId) -> bool {
        let entry = self.entries.remove(id);
        self.common -= usize::from(entry.as_ref().is_some_and(|e| !e.vital));
        entry.is_some()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn contains(&self, id: &NodeId) -> bool {
        self.entries.slot_of(id).is_some()
    }

    /// Claims for one packet with `budget` bytes left, counted as sent. Claims for which `skip`
    /// holds are left out and not counted: the receiver gets them by other means.
    pub fn take(
        &mut self,
        budget: usize,
        limit: u32,
        skip: impl Fn(&MemberState) -> bool,
    ) -> Vec<Claim> {
        let mut budget = u32::try_from(budget).unwrap_or(u32::MAX);
        let mut looked_at = 0;
        let mut chosen = Vec::new();
        let mut moved_on = Vec::new();
        for level in &mut self.levels {
            let (mut vital, mut common) = (level.vital.len(), level.common.len());
            while looked_at < LOOKED_AT_MAX {
                let Some(is_vital) = level.next_before(vital, common) else {
                    break;
                };
                let at = if is_vital { &mut vital } else { &mut common };
                *at -= 1;
                looked_at += 1;
                let (at, turns) = (*at, level.of(is_vital));
                let turn = turns[at];
                let Some(entry) = current(&self.entries, turn) else {
                    turns.remove(at);
                    self.stale = self.stale.saturating_sub(1);
                    continue;
                };
                if entry.bytes <= budget && !skip(&entry.claim.state) {
                    budget -= entry.bytes;
                    turns.remove(at);
                    chosen.push(entry.claim.clone());
                    moved_on.push(turn.slot);
                }
            }
        }
        for slot in moved_on {
            self.move_on(slot, limit);
        }
        chosen
    }

    /// Counts one transmission of the claim about `id`, if it is queued.
    pub fn count_as_sent(&mut self, id: &NodeId, limit: u32) {
        let Some(slot) = self.entries.slot_of(id) else {
            return;
        };
        let stamp = self.new_stamp();
        if let Some(entry) = self.entries.at_mut(slot) {
            // this invalidates its turn in the old level
            entry.stamp = stamp;
            self.stale += 1;
            self.move_on(slot, limit);
            self.sweep();
        }
    }

    /// Moves an entry whose turn was taken to the next level, or removes it at the limit.
    fn move_on(&mut self, slot: Slot, limit: u32) {
        let Some(entry) = self.entries.at_mut(slot) else {
            return;
        };
        entry.transmissions += 1;
        let (sent, vital, stamp) = (entry.transmissions, entry.vital, entry.stamp);
        if sent >= limit {
            let id = entry.claim.state.id.clone();
            self.forget(&id);
        } else {
            self.line_up(sent as usize, vital, slot, stamp);
        }
    }

    fn line_up(&mut self, level: usize, vital: bool, slot: Slot, stamp: u32) {
        if self.levels.len() <= level {
            self.levels.resize_with(level + 1, Level::default);
        }
        let place = self.next_place;
        let turn = Turn { slot, stamp, place };
        self.next_place += 1;
        self.levels[level].of(vital).push(turn);
    }

    fn new_stamp(&mut self) -> u32 {
        self.next_stamp = self.next_stamp.wrapping_add(1);
        self.next_stamp
    }

    /// Bounds the number of outdated turns.
    fn sweep(&mut self) {
        if self.stale <= self.entries.len() + LOOKED_AT_MAX {
            return;
        }
        self.stale = 0;
        for level in &mut self.levels {
            for turns in [&mut level.vital, &mut level.common] {
                turns.retain(|turn| current(&self.entries, *turn).is_some());
            }
        }
    }

    /// The queued claims, at most `max`, the least sent first.
    pub fn rumors(&self, limit: u32, max: usize) -> Vec<Rumor> {
        self.levels
            .iter()
            .flat_map(Level::in_turn)
            .filter_map(|turn| current(&self.entries, turn))
            .take(max)
            .map(|e| Rumor {
                about: e.claim.state.id.clone(),
                status: e.claim.state.status,
                generation: e.claim.state.generation,
                incarnation: e.claim.state.incarnation,
                from: e.claim.from.clone(),
                transmissions: e.transmissions,
                limit,
            })
            .collect()
    }
}

fn current(entries: &NodeMap<QueuedRumor>, turn: Turn) -> Option<&QueuedRumor> {
    entries.at(turn.slot).filter(|e| e.stamp == turn.stamp)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;

    use super::super::testing::{id, member};
    use super::*;

    fn claim(name: &str) -> Claim {
        Claim {
            state: member(name).into(),
            from: id("origin"),
        }
    }

    fn dead(name: &str) -> Claim {
        let mut dead = claim(name);
        Arc::make_mut(&mut dead.state).status = MemberStatus::Dead;
        dead
    }

    fn turns(queue: &Dissemination) -> usize {
        let levels = queue.levels.iter();
        levels.map(|l| l.vital.len() + l.common.len()).sum()
    }

    fn names(claims: &[Claim]) -> Vec<&str> {
        claims.iter().map(|c| c.state.id.as_str()).collect()
    }

    #[test]
    fn limits_follow_the_digits_of_n() {
        for (n, limit) in [(1, 4), (3, 4), (9, 4), (10, 8), (99, 8), (100, 12), (0, 4)] {
            assert_eq!(transmit_limit(4, n), limit, "n = {n}");
        }
        assert_eq!(transmit_limit(0, 3), 1, "never 0");
    }

    #[test]
    fn least_sent_go_first_and_end_at_the_limit() {
        let mut queue = Dissemination::default();
        let one = codec::claim_bytes(&claim("a"));
        queue.enqueue(claim("a"));
        queue.enqueue(claim("b"));
        let no = |_: &MemberState| false;
        assert_eq!(names(&queue.take(one, 3, no)), ["b"], "newest of equals");
        assert_eq!(names(&queue.take(one, 3, no)), ["a"], "then the least sent");
        for _ in 0..4 {
            assert_eq!(queue.take(one, 3, no).len(), 1);
        }
        assert!(queue.is_empty(), "each was sent three times");
    }

    #[test]
    fn equally_sent_claims_go_out_newest_first() {
        let mut queue = Dissemination::default();
        let news = [claim("a"), dead("b"), dead("c"), claim("d"), dead("e")];
        for claim in news {
            queue.enqueue(claim);
        }
        for level in 0..3 {
            let rumors = queue.rumors(3, 10);
            let listed: Vec<_> = rumors.iter().map(|r| r.about.as_str()).collect();
            let sent = queue.take(10_000, 3, |_| false);
            assert_eq!(names(&sent), listed, "sent {level} times");
            let first = if level % 2 == 0 { "e" } else { "a" };
            assert_eq!((sent.len(), listed[0]), (5, first));
        }
        assert!(queue.is_empty());
    }

    #[test]
    fn a_newer_claim_replaces_the_older_one_and_restarts_its_count() {
        let mut queue = Dissemination::default();
        queue.enqueue(claim("a"));
        queue.take(10_000, 4, |_| false);
        let mut newer = claim("a");
        Arc::make_mut(&mut newer.state).incarnation = 7;
        queue.enqueue(newer);
        let rumors = queue.rumors(4, 10);
        assert_eq!(rumors.len(), 1);
        assert_eq!((rumors[0].incarnation, rumors[0].transmissions), (7, 0));
        queue.remove(&id("a"));
        assert!(queue.is_empty() && queue.rumors(4, 10).is_empty());
    }

    #[test]
    fn a_large_claim_does_not_block_small_ones() {
        let mut queue = Dissemination::default();
        queue.enqueue(claim("small"));
        let mut large = claim("large");
        Arc::make_mut(&mut large.state).address = "x".repeat(200);
        queue.enqueue(large);
        let budget = codec::claim_bytes(&claim("small"));
        assert_eq!(names(&queue.take(budget, 4, |_| false)), ["small"]);
        assert!(
            queue.take(10_000, 4, |s| s.id.as_str() == "large").len() == 1,
            "a skipped claim is not counted"
        );
        assert_eq!(queue.rumors(4, 10)[0].transmissions, 0);
    }

    #[test]
    fn a_long_queue_evicts_the_most_sent_alive_claims() {
        let mut queue = Dissemination::default();
        queue.enqueue_own(claim("me"));
        queue.enqueue(dead("dead"));
        let named = |n: usize| claim(&format!("n{n}"));
        for n in 0..COMMON_MAX - 2 {
            queue.enqueue(named(n));
        }
        assert_eq!(queue.len(), COMMON_MAX, "nothing was evicted");
        let sent = queue.take(1_000, 9, |s| s.id.as_str() != "n7");
        assert!(sent.is_empty(), "the search for a fitting claim is bounded");
        let sent = queue.take(10_000, 9, |_| false);
        let (first, sent) = (sent[0].state.id.clone(), sent.len());
        for n in 0..sent {
            queue.enqueue(named(COMMON_MAX + n));
        }
        assert_eq!(queue.len(), COMMON_MAX);
        assert!(!queue.contains(&first) && queue.contains(&id("n0")));
        queue.enqueue(named(9_000));
        assert!(!queue.contains(&id("n0")), "then the oldest unsent");
        for n in 10_000..13_000 {
            queue.enqueue(named(n));
        }
        assert_eq!(queue.len(), COMMON_MAX);
        assert!(queue.contains(&id("me")) && queue.contains(&id("dead")));
        assert!(turns(&queue) <= 2 * COMMON_MAX + LOOKED_AT_MAX + 1);
    }

    /// Dead claims that were sent more often do not prevent the eviction of alive ones.
    #[test]
    fn alive_claims_are_evicted_beside_many_dead_ones() {
        let mut queue = Dissemination::default();
        for n in 0..200 {
            queue.enqueue(dead(&format!("dead{n}")));
        }
        while queue.rumors(9, 1)[0].transmissions == 0 {
            queue.take(1_300, 9, |_| false);
        }
        for n in 0..3_000 {
            queue.enqueue(claim(&format!("n{n}")));
        }
        assert!(queue.len() <= COMMON_MAX + 200, "{}", queue.len());
        for n in 0..200 {
            assert!(queue.contains(&id(&format!("dead{n}"))), "dead{n}");
        }
        assert!(queue.contains(&id("n2999")), "the newest stays");
        // with more dead claims than there is room for, some alive ones are kept
        for n in 0..2_000 {
            queue.enqueue(dead(&format!("later{n}")));
        }
        for n in 0..1_000 {
            queue.enqueue(claim(&format!("refuted{n}")));
        }
        assert_eq!(queue.len(), 2_200 + COMMON_KEPT);
        assert!(queue.contains(&id("refuted999")));
        for n in 0..2_000 {
            queue.enqueue(claim(&format!("later{n}")));
        }
        assert_eq!(queue.len(), COMMON_MAX, "the deaths were refuted");
        assert_eq!(queue.common, COMMON_MAX - 200);
    }

    proptest! {
        /// However claims are queued, replaced and removed between packets, each is sent as often
        /// as its limit says, and outdated turns do not accumulate.
        #[test]
        fn each_is_sent_to_its_limit(steps in prop::collection::vec((0..8usize, 0..4u8), 1..120)) {
            let mut queue = Dissemination::default();
            let mut left = std::collections::BTreeMap::new();
            for (index, what) in steps {
                let name = format!("n{index}");
                match what {
                    0 => {
                        queue.remove(&id(&name));
                        left.remove(&name);
                    }
                    1 => {
                        let one = left.get_mut(&name).map(|n| { *n -= 1; *n });
                        queue.count_as_sent(&id(&name), 5);
                        if one == Some(0) {
                            left.remove(&name);
                        }
                    }
                    2 => {
                        let is_dead = index % 2 == 0;
                        queue.enqueue(if is_dead { dead(&name) } else { claim(&name) });
                        left.insert(name, 5);
                    }
                    _ => {
                        for sent in queue.take(150, 5, |_| false) {
                            let name = sent.state.id.to_string();
                            let n = left.get_mut(&name).expect("it is queued");
                            *n -= 1;
                            if *n == 0 {
                                left.remove(&name);
                            }
                        }
                    }
                }
                prop_assert_eq!(queue.len(), left.len());
                let rumors = queue.rumors(5, 100);
                prop_assert_eq!(rumors.len(), left.len());
                for rumor in rumors {
                    prop_assert_eq!(5 - rumor.transmissions, left[rumor.about.as_str()]);
                }
                let odd = |name: &String| ["n1", "n3", "n5", "n7"].contains(&name.as_str());
                prop_assert_eq!(queue.common, left.keys().filter(|n| odd(n)).count());
                prop_assert!(turns(&queue) <= 2 * left.len() + LOOKED_AT_MAX + 1);
            }
        }
    }
}
