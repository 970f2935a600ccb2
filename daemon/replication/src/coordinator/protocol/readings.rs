//! What the clocks of two or three nodes say about the time, if at most one of them is wrong. Pure.

use ringd_base::failpoints::broken;
use ringmaster_shared::id::NodeId;

/// Two clocks that differ by no more need no third, in milliseconds.
const AGREEMENT: u64 = 250;
/// Two clocks that differ by more set no deadline, in milliseconds: a value could stay far too long.
const DIFFERENCE_MAX: u64 = 60_000;

/// Unix milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Time {
    /// A right clock has reached it, so values that are due by it may expire.
    pub earlier: u64,
    /// A right clock had not passed it when the question was asked, so a `ttl` counts from it.
    pub later: u64,
}

impl Time {
    /// The moment from which a `ttl` counts, or by how much the two clocks differ.
    pub fn for_deadlines(self) -> Result<u64, u64> {
        match self.later.abs_diff(self.earlier) {
            difference if difference > DIFFERENCE_MAX => Err(difference),
            _ => Ok(self.later),
        }
    }

    /// How far one of the readings is ahead of the others.
    pub fn offset_of(self, reading: u64) -> i64 {
        let other = if reading == self.earlier {
            self.later
        } else {
            self.earlier
        };
        reading.cast_signed().saturating_sub(other.cast_signed())
    }
}

/// The coordinator's own reading first.
#[derive(Debug, Clone)]
pub struct Readings(Vec<(NodeId, u64)>);

impl Readings {
    pub fn new(me: NodeId, own: u64) -> Self {
        Self(vec![(me, own)])
    }

    pub fn add(&mut self, node: NodeId, unix_ms: u64) {
        self.0.push((node, unix_ms));
    }

    pub fn are_enough(&self) -> bool {
        match self.0[..] {
            [_] => false,
            [(_, own), (_, other)] => own.abs_diff(other) <= AGREEMENT || broken("third-clock"),
            _ => true,
        }
    }

    /// `None` without a second clock, unless the cluster has no other member.
    pub fn time(&self, is_alone: bool) -> Option<Time> {
        let (earlier, later) = match self.0[..] {
            [(_, own)] if is_alone => (own, own),
            [(_, own), (_, other)] => (own.min(other), own.max(other)),
            [(_, a), (_, b), (_, c)] => {
                let median = a.clamp(b.min(c), b.max(c));
                (median, median)
            }
            _ => return None,
        };
        let own_unless = |rule, agreed| if broken(rule) { self.0[0].1 } else { agreed };
        Some(Time {
            earlier: own_unless("clocks-to-expire", earlier),
            later: own_unless("clocks-to-write", later),
        })
    }

    /// The one of three clocks that is further than `tolerance` from their median, and how far it is ahead.
    pub fn outlier(&self, tolerance: u64) -> Option<(&NodeId, i64)> {
        let median = self.time(false).filter(|_| self.0.len() == 3)?;
        let offsets = self.0.iter().map(|(id, at)| (id, median.offset_of(*at)));
        let mut far = offsets.filter(|(_, offset)| offset.unsigned_abs() > tolerance);
        far.next().filter(|_| far.next().is_none())
    }
}

#[cfg(test)]
mod tests {
    use ringd_base::failpoints::while_broken;

    use super::*;
    use crate::testing::id;

    const NOW: u64 = 1_800_000_000_000;

    /// What a coordinator learns from so many of these clocks, its own first.
    fn asked(clocks: [u64; 3], reachable: usize) -> Readings {
        let mut readings = Readings::new(id("n0"), clocks[0]);
        for (n, clock) in clocks.into_iter().enumerate().take(reachable).skip(1) {
            if !readings.are_enough() {
                readings.add(id(&format!("n{n}")), clock);
            }
        }
        readings
    }

    /// The first promise that is broken with any one clock wrong.
    fn broken_promise() -> Option<&'static str> {
        let errors = [0, 1, 250, 251, 1000, 60_000, 60_001, NOW];
        let wrong = errors.into_iter().flat_map(|by| [NOW - by, NOW + by]);
        for (shown, at, reachable) in
            wrong.flat_map(|shown| (0..6).map(move |n| (shown, n % 3, 2 + n / 3)))
        {
            let mut clocks = [NOW; 3];
            clocks[at] = shown;
            let time = asked(clocks, reachable).time(false).expect("two clocks");
            if time.later < NOW {
                return Some("a deadline is too early");
            }
            if time.earlier > NOW {
                return Some("a value expires early");
            }
            if reachable == 3 && time.earlier + AGREEMENT < NOW {
                return Some("a due value is found");
            }
        }
        None
    }

    #[test]
    fn one_wrong_clock_makes_no_value_expire_early_or_late() {
        assert_eq!(broken_promise(), None);
        for (rule, broken) in [
            ("clocks-to-write", "a deadline is too early"),
            ("clocks-to-expire", "a value expires early"),
            ("third-clock", "a due value is found"),
        ] {
            assert_eq!(while_broken(rule, broken_promise), Some(broken), "{rule}");
        }
    }

    #[test]
    fn two_clocks_that_are_a_minute_apart_set_no_deadline() {
        let time = |other| asked([NOW, other, 0], 2).time(false).expect("two clocks");
        assert_eq!(time(NOW + 60_000).for_deadlines(), Ok(NOW + 60_000));
        assert_eq!(time(NOW - 60_001).for_deadlines(), Err(60_001));
        assert_eq!(asked([NOW; 3], 1).time(false), None);
    }

    #[test]
    fn only_a_clock_that_two_others_contradict_is_named() {
        let named = |clocks, reachable| {
            let readings = asked(clocks, reachable);
            readings
                .outlier(1000)
                .map(|(id, offset)| (id.to_string(), offset))
        };
        assert_eq!(
            named([NOW - 5000, NOW, NOW], 3),
            Some(("n0".to_owned(), -5000))
        );
        assert_eq!(
            named([NOW, NOW + 1001, NOW], 3),
            Some(("n1".to_owned(), 1001))
        );
        assert_eq!(named([NOW, NOW + 5000, NOW], 2), None);
        assert_eq!(named([NOW, NOW + 5000, NOW + 9000], 3), None);
    }
}
