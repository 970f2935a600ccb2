//! Decides which tombstones a check confirms (`docs/design/tombstones.md`). Pure functions of answers and times.
//!
//! The same keys are checked twice, at least a grace period apart (`cycle`). The first check fixes the GC
//! watermark; the second proves that no replica lost its store in between.

use std::collections::{BTreeMap, BTreeSet};

use ringd_rpc::frames::TombstoneState;
use ringmaster_shared::{clock::Hlc, id::NodeId, key::Key};

/// Tombstones by key and fingerprint.
pub type Keys = Vec<(Key, u64)>;

/// One member's answer to a check, with states in the order of the keys. It has none during a cluster merge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    pub states: Vec<TombstoneState>,
    pub clock: Hlc,
    /// The member's own grace period.
    pub grace_ms: u64,
}

/// The result of one check.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct CheckResult {
    /// Held by every replica, without a pending hint on any member.
    pub confirmed: Keys,
    /// Members that did not answer or did not confirm every key.
    pub blockers: BTreeSet<NodeId>,
    /// A member did not answer or knows of a merge, or clocks are too far apart: no other tombstone would be confirmed either.
    pub has_failed: bool,
    /// Blockers that hold another version; a comparison would repair them.
    pub behind: BTreeSet<NodeId>,
    /// The highest clock of all answers.
    pub clock: Hlc,
    /// The members furthest ahead and behind, if their clocks are more than a day apart. Then nothing
    /// is confirmed: a watermark above all clocks would be in the far future for the correct ones.
    pub clock_skew: Option<(NodeId, NodeId)>,
    /// The longest grace period of all answers.
    pub grace_ms: u64,
}

/// Evaluates one check. `asked` maps all members of the ring to whether they hold the partition. An
/// answer with the wrong number of states confirms nothing.
pub fn evaluate(
    keys: &Keys,
    asked: &BTreeMap<NodeId, bool>,
    answers: &BTreeMap<NodeId, Answer>,
) -> CheckResult {
    let mut verdict = CheckResult::default();
    let mut open = vec![true; keys.len()];
    for (member, is_replica) in asked {
        let answer = answers.get(member);
        // its pause for a merge ends automatically, so this member is not reported as a blocker
        if answer.is_some_and(|a| a.states.is_empty()) {
            verdict.has_failed = true;
            continue;
        }
        let Some(answer) = answer.filter(|a| a.states.len() == keys.len()) else {
            verdict.blockers.insert(member.clone());
            verdict.has_failed = true;
            continue;
        };
        verdict.clock = verdict.clock.max(answer.clock);
        verdict.grace_ms = verdict.grace_ms.max(answer.grace_ms);
        for (open, state) in open.iter_mut().zip(&answer.states) {
            let confirms = match state {
                TombstoneState::Holds => true,
                TombstoneState::Gone => !is_replica,
                TombstoneState::Differs | TombstoneState::Hinted => false,
            };
            if !confirms {
                *open = false;
                verdict.blockers.insert(member.clone());
            }
            if *state == TombstoneState::Differs {
                verdict.behind.insert(member.clone());
            }
        }
    }
    verdict.clock_skew = find_clock_skew(answers);
    if let Some((ahead, behind)) = verdict.clock_skew.clone() {
        verdict.blockers.extend([ahead, behind]);
        verdict.has_failed = true;
    }
    if verdict.has_failed {
        return verdict;
    }
    let keys = keys.iter().zip(open).filter(|(_, open)| *open);
    verdict.confirmed = keys.map(|(key, _)| key.clone()).collect();
    verdict
}

/// Clocks that are further apart delay the removal of tombstones.
const CLOCKS_APART_MAX_MS: u64 = 24 * 3600 * 1000;

/// The members with the highest and the lowest clock, if these are too far apart.
fn find_clock_skew(answers: &BTreeMap<NodeId, Answer>) -> Option<(NodeId, NodeId)> {
    let (ahead, highest) = answers.iter().max_by_key(|(_, a)| a.clock)?;
    let (behind, lowest) = answers.iter().min_by_key(|(_, a)| a.clock)?;
    let apart = highest.clock.unix_ms() - lowest.clock.unix_ms();
    let exceeds_limit = apart > CLOCKS_APART_MAX_MS;
    exceeds_limit.then(|| (ahead.clone(), behind.clone()))
}

/// A period in which collection is blocked; reported once, after `patience_ms`.
#[derive(Debug, Default)]
pub struct BlockedPeriod {
    since_ms: Option<u64>,
    reported: bool,
}

impl BlockedPeriod {
    /// Returns `true` when the blockage is to be reported.
    pub fn observe(&mut self, blocked: bool, now_ms: u64, patience_ms: u64) -> bool {
        if !blocked {
            *self = Self::default();
            return false;
        }
        let since = *self.since_ms.get_or_insert(now_ms);
        let report = !self.reported && now_ms.saturating_sub(since) >= patience_ms;
        self.reported |= report;
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::id;
    use TombstoneState::{Differs, Gone, Hinted, Holds};

    fn keys(count: u64) -> Keys {
        (0..count)
            .map(|n| (Key::new(&format!("k{n}")).expect("valid"), n + 1))
            .collect()
    }

    type Reply<'a> = Option<&'a [TombstoneState]>;
    /// Replies of a, b and x; then the expected confirmed keys, blockers and members behind.
    type Case<'a> = ([Reply<'a>; 3], &'a [u64], &'a [&'a str], &'a [&'a str]);

    /// `a` and `b` are replicas, `x` is another member.
    fn judged(replies: [Reply<'_>; 3]) -> CheckResult {
        let asked = [("a", true), ("b", true), ("x", false)].map(|(n, r)| (id(n), r));
        let answers = ["a", "b", "x"]
            .iter()
            .zip(replies)
            .filter_map(|(name, replies)| {
                let states = replies?.to_vec();
                let clock = Hlc(100);
                let grace_ms = 1000;
                let answer = Answer {
                    states,
                    clock,
                    grace_ms,
                };
                Some((id(name), answer))
            });
        evaluate(&keys(2), &asked.into(), &answers.collect())
    }

    #[test]
    fn a_tombstone_needs_all_replicas_and_no_pending_hint() {
        let both: Reply<'_> = Some(&[Holds, Holds]);
        let none: Reply<'_> = Some(&[Gone, Gone]);
        let cases: [Case<'_>; 9] = [
            ([both, both, none], &[1, 2], &[], &[]),
            ([both, Some(&[Holds, Differs]), none], &[1], &["b"], &["b"]),
            ([both, both, Some(&[Hinted, Gone])], &[2], &["x"], &[]),
            ([both, Some(&[Hinted, Hinted]), none], &[], &["b"], &[]),
            // a replica without the tombstone would accept a late value
            ([both, Some(&[Gone, Holds]), none], &[2], &["b"], &[]),
            ([both, None, none], &[], &["b"], &[]),
            ([both, both, None], &[], &["x"], &[]),
            ([both, Some(&[Holds]), none], &[], &["b"], &[]),
            // a member that knows of a merge
            ([both, both, Some(&[])], &[], &[], &[]),
        ];
        for (replies, confirmed, blockers, behind) in cases {
            let verdict = judged(replies);
            let fingerprints: Vec<u64> = verdict.confirmed.iter().map(|(_, f)| *f).collect();
            assert_eq!(fingerprints, confirmed, "{replies:?}");
            let names = |list: &[&str]| list.iter().map(|n| id(n)).collect::<BTreeSet<_>>();
            assert_eq!(verdict.blockers, names(blockers), "{replies:?}");
            assert_eq!(verdict.behind, names(behind), "{replies:?}");
        }
    }

    #[test]
    fn clocks_a_day_apart_confirm_nothing() {
        const DAY: u64 = 24 * 60 * 60 * 1000;
        const NOW: u64 = 100 * DAY;
        // the clocks of a, b and x; the members ahead and behind
        let cases = [
            ([NOW, NOW, NOW], None),
            ([NOW + DAY, NOW, NOW], None),
            ([NOW + DAY + 1, NOW, NOW + 1], Some(("a", "b"))),
            ([NOW + 3 * DAY, NOW + 3 * DAY, NOW], Some(("b", "x"))),
            ([NOW, NOW - 3 * DAY, NOW], Some(("x", "b"))),
        ];
        for (clocks, apart) in cases {
            let asked = [("a", true), ("b", true), ("x", false)].map(|(n, r)| (id(n), r));
            let answers = ["a", "b", "x"].iter().zip(clocks).map(|(name, clock)| {
                let states = match *name {
                    "x" => vec![Gone, Gone],
                    _ => vec![Holds, Holds],
                };
                let clock = Hlc::from_parts(clock, 0);
                let grace_ms = 1000;
                let answer = Answer {
                    states,
                    clock,
                    grace_ms,
                };
                (id(name), answer)
            });
            let verdict = evaluate(&keys(2), &asked.into(), &answers.collect());
            let named = apart.map(|(ahead, behind)| (id(ahead), id(behind)));
            assert_eq!(verdict.clock_skew, named, "{clocks:?}");
            assert_eq!(verdict.confirmed.is_empty(), apart.is_some(), "{clocks:?}");
            let blockers = named.into_iter().flat_map(|(a, b)| [a, b]).collect();
            assert_eq!(verdict.blockers, blockers, "{clocks:?}");
            assert_eq!(verdict.has_failed, apart.is_some(), "{clocks:?}");
        }
    }

    #[test]
    fn a_check_has_the_highest_clock_and_the_longest_grace_period_of_all_answers() {
        let asked = [(id("a"), true), (id("b"), true)].into();
        let answers = [("a", 7, 6000), ("b", 9, 1000)].map(|(name, clock, grace_ms)| {
            let answer = Answer {
                states: vec![Holds],
                clock: Hlc(clock),
                grace_ms,
            };
            (id(name), answer)
        });
        let verdict = evaluate(&keys(1), &asked, &answers.into());
        assert_eq!((verdict.clock, verdict.grace_ms), (Hlc(9), 6000));
    }

    #[test]
    fn a_blockage_is_reported_once() {
        let mut spell = BlockedPeriod::default();
        let cases = [
            (true, 0, false),
            (true, 99, false),
            (true, 100, true),
            (true, 500, false),
            (false, 600, false),
            (true, 700, false),
            (true, 800, true),
        ];
        for (blocked, now, want) in cases {
            assert_eq!(spell.observe(blocked, now, 100), want, "at {now}");
        }
    }
}
