//! Local health: how far this node can trust what it finds out about others (Lifeguard, section
//! IV.A: `arXiv:1707.00788`).
//!
//! A node that is starved of CPU or cut off sends and reads late, and mistakes that for the silence
//! of others. The score rises with each sign that the fault is its own and falls with each answered
//! probe; 0 is healthy. A probe takes `score + 1` intervals, fewer in a small cluster.
//!
//! Invariants: the score stays below `awareness_max`, and it can always fall again.

use super::super::{GossipConfig, HealthReason, HealthSign, HealthView, claim::Now};

/// How often a sign was seen since this node was last healthy.
#[derive(Debug, Clone, Copy, Default)]
struct Tally {
    times: u64,
    last_ms: u64,
}

#[derive(Debug)]
pub struct Awareness {
    score: u32,
    score_max: u32,
    tallies: [Tally; HealthSign::ALL.len()],
}

impl Awareness {
    pub fn new(config: &GossipConfig) -> Self {
        let levels = if config.lifeguard.health {
            config.awareness_max
        } else {
            1
        };
        Self {
            score: 0,
            score_max: levels.saturating_sub(1),
            tallies: Default::default(),
        }
    }

    /// Adds `points` for a sign that this node is unhealthy.
    pub fn worsen(&mut self, now: Now, sign: HealthSign, points: u32) {
        if points == 0 || self.score_max == 0 {
            return;
        }
        self.score = self.score.saturating_add(points).min(self.score_max);
        let tally = &mut self.tallies[sign as usize];
        tally.times += u64::from(points);
        tally.last_ms = now.ms;
    }

    /// Removes a point: a probe was answered, or no member is left whose silence could mean
    /// anything.
    pub fn improve(&mut self) {
        self.score = self.score.saturating_sub(1);
        if self.score == 0 {
            self.tallies = Default::default();
        }
    }

    pub fn score(&self) -> u32 {
        self.score
    }

    /// How long this node takes for what a healthy one does in `base_ms`, when it can reach
    /// `others` members. With few of them it takes less time: a node that is cut off from two
    /// others has lost its quorum and must find out soon, and a false suspicion among few members
    /// is refuted at once.
    pub fn stretch(&self, base_ms: u64, others: usize) -> u64 {
        let few = u32::try_from(others.saturating_sub(1)).unwrap_or(u32::MAX);
        base_ms.saturating_mul(u64::from(self.score.min(few)) + 1)
    }

    pub fn view(&self, now: Now) -> HealthView {
        let reason = |sign: HealthSign| {
            let tally = self.tallies[sign as usize];
            (tally.times > 0).then(|| HealthReason {
                sign,
                times: tally.times,
                last_ms_ago: now.ms.saturating_sub(tally.last_ms),
            })
        };
        let mut reasons: Vec<HealthReason> =
            HealthSign::ALL.into_iter().filter_map(reason).collect();
        reasons.sort_by_key(|r| std::cmp::Reverse(r.times));
        HealthView {
            score: self.score,
            score_max: self.score_max,
            reasons,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::super::Lifeguard;
    use super::*;

    fn at(ms: u64) -> Now {
        Now { ms, unix_ms: ms }
    }

    fn of_levels(awareness_max: u32) -> Awareness {
        Awareness::new(&GossipConfig {
            awareness_max,
            ..GossipConfig::default()
        })
    }

    #[test]
    fn a_probe_takes_fewer_intervals_in_a_small_cluster() {
        let mut health = of_levels(8);
        health.worsen(at(1), HealthSign::MissedAcks, 30);
        for (others, intervals) in [(0, 1), (1, 1), (2, 2), (4, 4), (8, 8), (9_999, 8)] {
            assert_eq!(
                health.stretch(1000, others),
                intervals * 1000,
                "{others} others"
            );
        }
    }

    #[test]
    fn a_probe_takes_up_to_eight_intervals() {
        let mut health = of_levels(8);
        assert_eq!(health.stretch(1000, 100), 1000);
        health.worsen(at(1), HealthSign::MissedAcks, 3);
        assert_eq!((health.score(), health.stretch(1000, 100)), (3, 4000));
        health.worsen(at(2), HealthSign::MissedAcks, 30);
        assert_eq!((health.score(), health.stretch(1000, 100)), (7, 8000));
        health.improve();
        assert_eq!(health.stretch(1000, 100), 7000);
    }

    #[test]
    fn reasons_are_kept_until_the_node_is_healthy() {
        let mut health = of_levels(8);
        health.worsen(at(10), HealthSign::Stalled, 1);
        health.worsen(at(20), HealthSign::MissedAcks, 2);
        health.worsen(at(30), HealthSign::MissedAcks, 0);
        let reason = |sign, times, last_ms_ago| HealthReason {
            sign,
            times,
            last_ms_ago,
        };
        let expected = HealthView {
            score: 3,
            score_max: 7,
            reasons: vec![
                reason(HealthSign::MissedAcks, 2, 80),
                reason(HealthSign::Stalled, 1, 90),
            ],
        };
        assert_eq!(health.view(at(100)), expected);
        for _ in 0..3 {
            health.improve();
        }
        assert_eq!(health.view(at(100)).reasons, vec![]);
        health.worsen(at(200), HealthSign::RefutedSuspicion, 1);
        let reasons = health.view(at(200)).reasons;
        assert_eq!(reasons, [reason(HealthSign::RefutedSuspicion, 1, 0)]);
    }

    #[test]
    fn disabled_health_stays_at_zero() {
        let off = GossipConfig {
            lifeguard: Lifeguard {
                health: false,
                ..Lifeguard::default()
            },
            ..GossipConfig::default()
        };
        for mut health in [Awareness::new(&off), of_levels(1), of_levels(0)] {
            health.worsen(at(1), HealthSign::Stalled, 5);
            assert_eq!((health.score(), health.stretch(7, 100)), (0, 7));
            assert_eq!(health.view(at(2)).reasons, vec![]);
        }
    }

    proptest! {
        /// The score keeps to its bounds, has reasons exactly while it is above 0, and is 0 after
        /// as many good signs as there are levels.
        #[test]
        fn the_score_keeps_to_its_bounds(
            levels in 0..12u32,
            signs in prop::collection::vec((0..4usize, any::<u32>()), 0..60),
        ) {
            let mut health = of_levels(levels);
            for (ms, (sign, points)) in (0u64..).zip(signs) {
                let before = health.score();
                if let Some(sign) = HealthSign::ALL.get(sign) {
                    health.worsen(at(ms), *sign, points);
                    prop_assert!(health.score() >= before);
                } else {
                    health.improve();
                    prop_assert_eq!(health.score(), before.saturating_sub(1));
                }
                prop_assert!(health.score() < levels.max(1));
                let view = health.view(at(ms));
                prop_assert_eq!(view.reasons.is_empty(), view.score == 0);
                prop_assert_eq!(health.stretch(10, 100), 10 * (u64::from(view.score) + 1));
            }
            for _ in 0..levels {
                health.improve();
            }
            prop_assert_eq!(health.score(), 0);
        }
    }
}
