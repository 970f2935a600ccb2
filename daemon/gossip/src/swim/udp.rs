//! Detects blocked UDP: a member's, or this node's own.
//!
//! A probe that only TCP answered is a sign that UDP is blocked between this node and that member.
//! Lost packets look the same, so such signs are counted until they are significant. If no member
//! answers over UDP, the fault is more likely this node's.
//!
//! Guarantees: each problem is reported once, and so is its end. A member is not blamed while it
//! may be this node's own UDP. Only members are stored whose latest probes were answered by TCP
//! alone.
//!
//! Pure bookkeeping; the failure detector reports how probes ended, `tcp_fallback.rs` acts on the
//! findings.

use std::collections::{BTreeMap, BTreeSet};

use ringmaster_shared::id::NodeId;

/// A member's UDP counts as blocked after so many probes in a row that only TCP answered, with so
/// many UDP requests lost in them, indirect ones included. With a tenth of all packets lost, that
/// happens to no member by chance in days.
const PROBES_MEAN_BLOCKED: u32 = 3;
const LOST_MEANS_BLOCKED: u32 = 8;
/// After so many members in a row without any answer over UDP, this node fetches news over TCP.
/// With fewer members it takes all of them.
const ROW_MEANS_DEAF: usize = 3;
/// After so many it reports its own UDP as blocked. Where half of all links block UDP, three in a
/// row occur every few seconds.
const ROW_MEANS_OWN: usize = 16;

/// A change to report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    Blocked {
        id: NodeId,
    },
    Open {
        id: NodeId,
        after_ms: u64,
    },
    /// No member answers over UDP; this many in a row answered only over TCP.
    OwnBlocked {
        over_tcp: usize,
    },
    OwnOpen {
        after_ms: u64,
    },
}

/// A member that only TCP reaches.
#[derive(Debug, Default)]
struct Signs {
    since_ms: u64,
    probes: u32,
    /// UDP requests that were lost in them.
    lost: u32,
    reported: bool,
    /// The revision of this node's list that the member has.
    caught_up: Option<u64>,
    /// The revision when the push/pull in progress began.
    exchanging: Option<u64>,
    /// The revision at the latest push/pull that the member began.
    answered: Option<u64>,
}

impl Signs {
    fn are_enough(&self) -> bool {
        self.probes >= PROBES_MEAN_BLOCKED && self.lost >= LOST_MEANS_BLOCKED
    }
}

#[derive(Debug, Default)]
pub struct Udp {
    members: BTreeMap<NodeId, Signs>,
    /// The last answer over UDP, by any member.
    answered_ms: Option<u64>,
    /// Members that only TCP reached since then, up to the number that matters.
    row: BTreeSet<NodeId>,
    /// When the first of these probes began.
    row_since_ms: u64,
    /// Requests lost in them.
    row_lost: u32,
    /// Since when this node's own UDP is reported as blocked.
    own_since_ms: Option<u64>,
}

impl Udp {
    /// Only TCP answered a probe that began at `began_ms`, after `lost` requests over UDP. `others`
    /// is the number of reachable members.
    pub fn only_tcp(
        &mut self,
        id: &NodeId,
        began_ms: u64,
        lost: u32,
        others: usize,
    ) -> Vec<Finding> {
        let signs = self.members.entry(id.clone()).or_insert(Signs {
            since_ms: began_ms,
            ..Signs::default()
        });
        signs.probes = signs.probes.saturating_add(1);
        signs.lost = signs.lost.saturating_add(lost);
        // a member whose own UDP is at fault says nothing about this node's
        if !signs.reported {
            if self.row.is_empty() {
                self.row_since_ms = began_ms;
            }
            if self.row.len() < ROW_MEANS_OWN {
                self.row.insert(id.clone());
            }
            self.row_lost = self.row_lost.saturating_add(lost);
        }
        let mut found = self.report_blocked(others);
        let own = others >= 2 && self.own_since_ms.is_none();
        if own && self.none_answer(others, ROW_MEANS_OWN) {
            self.own_since_ms = Some(self.row_since_ms);
            let over_tcp = self.row.len();
            found.push(Finding::OwnBlocked { over_tcp });
        }
        found
    }

    /// A probe of the member was answered over UDP, directly or indirectly.
    pub fn answered(&mut self, now_ms: u64, id: &NodeId, others: usize) -> Vec<Finding> {
        self.answered_ms = Some(now_ms);
        self.row.clear();
        self.row_lost = 0;
        let mut found = Vec::new();
        if let Some(since) = self.own_since_ms.take() {
            let after_ms = now_ms.saturating_sub(since);
            found.push(Finding::OwnOpen { after_ms });
            // the signs against other members had the same cause
            self.members.retain(|_, signs| signs.reported);
        }
        if let Some(signs) = self.members.remove(id).filter(|s| s.reported) {
            let after_ms = now_ms.saturating_sub(signs.since_ms);
            let id = id.clone();
            found.push(Finding::Open { id, after_ms });
        }
        found.extend(self.report_blocked(others));
        found
    }

    /// Reports members with blocked UDP, as far as answers of others rule out this node's own.
    fn report_blocked(&mut self, others: usize) -> Vec<Finding> {
        let answered_ms = self.answered_ms;
        let new = self.members.iter_mut().filter(|(_, signs)| {
            let apart = others <= 1 || answered_ms.is_some_and(|a| a > signs.since_ms);
            !signs.reported && signs.are_enough() && apart
        });
        new.map(|(id, signs)| {
            signs.reported = true;
            Finding::Blocked { id: id.clone() }
        })
        .collect()
    }

    /// Whether there are no signs against any member.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The member restarted or is down: earlier signs are void.
    pub fn forget(&mut self, id: &NodeId) {
        self.members.remove(id);
    }

    /// Whether UDP between this node and the member counts as blocked.
    pub fn is_blocked(&self, id: &NodeId) -> bool {
        self.members.get(id).is_some_and(Signs::are_enough)
    }

    /// Whether the member's latest probe was answered over TCP alone.
    pub fn only_tcp_answered(&self, id: &NodeId) -> bool {
        self.members.contains_key(id)
    }

    /// Whether the member should be probed again at once, to tell a blocked path from lost packets.
    /// Not if several members do not answer: then the fault is not with this one.
    pub fn is_to_be_probed_again(&self, id: &NodeId) -> bool {
        let doubted = self.members.get(id).is_some_and(|s| !s.are_enough());
        doubted && self.row.len() <= 1
    }

    /// All that [`Self::is_blocked`] holds for.
    pub fn blocked(&self) -> impl Iterator<Item = &NodeId> {
        let blocked = self.members.iter();
        blocked
            .filter(|(_, signs)| signs.are_enough())
            .map(|(id, _)| id)
    }

    /// Whether the last few members did not answer over UDP, so that no news may arrive that way.
    pub fn receives_no_udp(&self, others: usize) -> bool {
        self.none_answer(others, ROW_MEANS_DEAF)
    }

    /// Whether `enough` members in a row did not answer over UDP, or all there are. Members whose
    /// own UDP is at fault do not count.
    fn none_answer(&self, others: usize, enough: usize) -> bool {
        let reported = self.members.values().filter(|signs| signs.reported).count();
        let open = others.saturating_sub(reported);
        let lost = open == 0 || self.row_lost >= LOST_MEANS_BLOCKED;
        others > 0 && self.row.len() >= open.min(enough) && lost
    }

    /// Since when this node's own UDP counts as blocked.
    pub fn own_blocked_since_ms(&self) -> Option<u64> {
        self.own_since_ms
    }

    pub fn own_is_blocked(&self) -> bool {
        self.own_since_ms.is_some()
    }

    /// A push/pull with the member begins, with this node's list as of `revision`.
    pub fn exchange_begins(&mut self, id: &NodeId, revision: u64) {
        if let Some(signs) = self.members.get_mut(id) {
            signs.exchanging = Some(revision);
        }
    }

    /// The member began a push/pull, and got the differences from this node's list as of
    /// `revision`; `None` if there were none.
    pub fn is_answered(&mut self, id: &NodeId, revision: Option<u64>) {
        if let Some(signs) = self.members.get_mut(id) {
            signs.answered = revision;
        }
    }

    /// A push/pull with the member ended. It has this node's list as of the beginning, or as of
    /// `revision` if that is not known.
    pub fn exchanged(&mut self, id: &NodeId, revision: u64) {
        if let Some(signs) = self.members.get_mut(id) {
            let began = signs.exchanging.take().or(signs.answered);
            signs.caught_up = Some(began.unwrap_or(revision));
        }
    }

    /// Whether the member lacks this node's list as of `revision`.
    pub fn lacks(&self, id: &NodeId, revision: u64) -> bool {
        let signs = self.members.get(id);
        signs.is_some_and(|s| s.caught_up.is_none_or(|caught_up| caught_up < revision))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::super::testing::id;
    use super::*;

    fn blocked(name: &str) -> Finding {
        Finding::Blocked { id: id(name) }
    }

    /// Passes `udp` one probe a second that only TCP answered, with `lost` requests each.
    fn only_tcp(
        udp: &mut Udp,
        seconds: std::ops::Range<u64>,
        name: &str,
        lost: u32,
    ) -> Vec<Finding> {
        let found = seconds.map(|n| udp.only_tcp(&id(name), 1_000 * n, lost, 4));
        found.collect::<Vec<_>>().concat()
    }

    #[test]
    fn a_member_is_blamed_when_another_answers_over_udp() {
        let mut udp = Udp::default();
        assert_eq!(udp.answered(500, &id("b"), 4), []);
        assert_eq!(only_tcp(&mut udp, 1..4, "c", 2), []);
        assert!(!udp.is_blocked(&id("c")) && udp.is_to_be_probed_again(&id("c")));
        assert_eq!(only_tcp(&mut udp, 4..5, "c", 2), [], "it may be this node");
        assert!(udp.is_blocked(&id("c")) && !udp.is_to_be_probed_again(&id("c")));
        assert_eq!(udp.answered(5_500, &id("b"), 4), [blocked("c")]);
        assert_eq!(only_tcp(&mut udp, 6..9, "c", 2), [], "reported once");
        let open = Finding::Open {
            id: id("c"),
            after_ms: 9_000,
        };
        assert_eq!(udp.answered(10_000, &id("c"), 4), [open], "and its end");
        assert_eq!(udp.answered(11_000, &id("c"), 4), []);
        assert!(!udp.is_blocked(&id("c")) && udp.is_empty());
    }

    #[test]
    fn when_no_member_answers_it_is_this_node() {
        let mut udp = Udp::default();
        for (n, name) in ["b", "c", "d", "e"].into_iter().enumerate() {
            assert_eq!(udp.receives_no_udp(4), n >= 3, "after {n}");
            assert!(!udp.own_is_blocked());
            let found = udp.only_tcp(&id(name), 1_000 * n as u64, 4, 4);
            let own = Finding::OwnBlocked { over_tcp: 4 };
            assert_eq!(found, if n == 3 { vec![own] } else { vec![] });
        }
        assert_eq!(only_tcp(&mut udp, 4..6, "b", 4), []);
        assert!(udp.own_is_blocked() && udp.is_blocked(&id("b")));
        assert_eq!(
            udp.own_blocked_since_ms(),
            Some(0),
            "since the first in the row"
        );
        let own_open = Finding::OwnOpen { after_ms: 9_000 };
        assert_eq!(udp.answered(9_000, &id("c"), 4), [own_open]);
        assert!(!udp.receives_no_udp(4) && !udp.own_is_blocked());
        assert_eq!(udp.blocked().count(), 0, "the others were not to blame");
    }

    #[test]
    fn of_two_nodes_each_reports_the_other() {
        let mut udp = Udp::default();
        let probes = (0..20).map(|n| udp.only_tcp(&id("b"), 1_000 * n, 1, 1));
        assert_eq!(probes.collect::<Vec<_>>().concat(), [blocked("b")]);
    }

    #[test]
    fn a_few_silent_members_of_many_do_not_implicate_this_node() {
        let mut udp = Udp::default();
        for n in 0..15 {
            let found = udp.only_tcp(&id(&format!("n{n}")), 1_000 * n, 4, 500);
            assert_eq!(found, []);
        }
        assert!(udp.receives_no_udp(500), "but it fetches news over TCP");
        let found = udp.only_tcp(&id("n15"), 15_000, 4, 500);
        assert_eq!(
            found,
            [Finding::OwnBlocked { over_tcp: 16 }],
            "the members that were probed"
        );
    }

    #[test]
    fn occasional_losses_mean_nothing() {
        let mut udp = Udp::default();
        for n in 0..100 {
            assert_eq!(only_tcp(&mut udp, 10 * n..10 * n + 2, "b", 4), []);
            assert_eq!(udp.answered(10_000 * n + 3_000, &id("b"), 4), []);
            assert!(!udp.receives_no_udp(4));
        }
    }

    #[test]
    fn a_member_lacks_news_until_a_later_exchange() {
        let mut udp = Udp::default();
        only_tcp(&mut udp, 0..3, "b", 4);
        assert!(udp.lacks(&id("b"), 10) && !udp.lacks(&id("a"), 10));
        udp.exchange_begins(&id("b"), 20);
        udp.exchanged(&id("b"), 30);
        assert!(!udp.lacks(&id("b"), 20));
        assert!(udp.lacks(&id("b"), 25), "it arrived during the exchange");
        udp.exchanged(&id("b"), 40);
        assert!(!udp.lacks(&id("b"), 25), "the member began this exchange");
        udp.forget(&id("b"));
        assert!(!udp.lacks(&id("b"), 50));
    }

    proptest! {
        /// In any order of results, what is reported to begin is reported to end before it begins
        /// again, and one answer from each member ends everything.
        #[test]
        fn beginnings_and_ends_alternate(
            steps in prop::collection::vec((0..4usize, any::<bool>(), 1..5u32), 0..120),
        ) {
            let names = ["a", "b", "c", "d"].map(id);
            let (mut udp, mut own, mut held) = (Udp::default(), false, [false; 4]);
            let ends = names.iter().enumerate().map(|(n, _)| (n, true, 0));
            for (at, (n, answered, lost)) in (0u64..).zip(steps.into_iter().chain(ends)) {
                let found = if answered {
                    udp.answered(at, &names[n], 4)
                } else {
                    udp.only_tcp(&names[n], at, lost, 4)
                };
                for finding in found {
                    let place = |of: &NodeId| names.iter().position(|x| x == of).expect("known");
                    match finding {
                        Finding::Blocked { id } => {
                            let before = std::mem::replace(&mut held[place(&id)], true);
                            prop_assert!(!before);
                        }
                        Finding::Open { id, .. } => {
                            let before = std::mem::replace(&mut held[place(&id)], false);
                            prop_assert!(before);
                        }
                        Finding::OwnBlocked { .. } => {
                            prop_assert!(!std::mem::replace(&mut own, true));
                        }
                        Finding::OwnOpen { .. } => {
                            prop_assert!(std::mem::replace(&mut own, false));
                        }
                    }
                }
            }
            prop_assert!(!own && held == [false; 4]);
            prop_assert_eq!(udp.blocked().count(), 0);
        }
    }
}
