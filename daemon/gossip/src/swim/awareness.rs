//! Local health: how far this node can trust what it finds out about others (Lifeguard, section
//! IV.A: `arXiv:1707.00788`).
//!
//! A node that is starved of CPU or cut off sends and reads late, and mistakes that for the silence
//! of others. The score rises with each sign that the fault is its own and falls with each answered
//! probe; 0 is healthy. A probe takes `score + 1` intervals, fewer in a small cluster.
//!
//! Invariants: the score stays below `awareness_max`, and it can always fall again.

use super::super::{GossipConfig, HealthReason, HealthSign, HealthView};

#[derive(Debug)]
pub struct Awareness {
    score: u32,
    score_max: u32,
    /// How often each sign was seen since this node was last healthy.
    tallies: [u64; HealthSign::ALL.len()],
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
    pub fn worsen(&mut self, sign: HealthSign, points: u32) {
        if points == 0 || self.score_max == 0 {
            return;
        }
        self.score = self.score.saturating_add(points).min(self.score_max);
        self.tallies[sign as usize] += u64::from(points);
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

    pub fn view(&self) -> HealthView {
        let reason = |sign: HealthSign| {
            let times = self.tallies[sign as usize];
            (times > 0).then_some(HealthReason { sign, times })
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

    fn of_levels(awareness_max: u32) -> Awareness {
        Awareness::new(&GossipConfig {
            awareness_max,
            ..GossipConfig::default()
        })
    }

    #[test]
    fn a_probe_takes_fewer_intervals_in_a_small_cluster() {
        let mut health = of_levels(8);
        health.worsen(HealthSign::MissedAcks, 30);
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
        health.worsen(HealthSign::MissedAcks, 3);
        assert_eq!((health.score(), health.stretch(1000, 100)), (3, 4000));
        health.worsen(HealthSign::MissedAcks, 30);
        assert_eq!((health.score(), health.stretch(1000, 100)), (7, 8000));
        health.improve();
        assert_eq!(health.stretch(1000, 100), 7000);
    }

    #[test]
    fn reasons_are_kept_until_the_node_is_healthy() {
        let mut health = of_levels(8);
        health.worsen(HealthSign::Stalled, 1);
        health.worsen(HealthSign::MissedAcks, 2);
        health.worsen(HealthSign::MissedAcks, 0);
        let reason = |sign, times| HealthReason { sign, times };
        let expected = HealthView {
            score: 3,
            score_max: 7,
            reasons: vec![
                reason(HealthSign::MissedAcks, 2),
                reason(HealthSign::Stalled, 1),
            ],
        };
        assert_eq!(health.view(), expected);
        for _ in 0..3 {
            health.improve();
        }
        assert_eq!(health.view().reasons, vec![]);
        health.worsen(HealthSign::RefutedSuspicion, 1);
        let reasons = health.view().reasons;
        assert_eq!(reasons, [reason(HealthSign::RefutedSuspicion, 1)]);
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
            health.worsen(HealthSign::Stalled, 5);
            assert_eq!((health.score(), health.stretch(7, 100)), (0, 7));
            assert_eq!(health.view().reasons, vec![]);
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
            for (sign, points) in signs {
                let before = health.score();
                if let Some(sign) = HealthSign::ALL.get(sign) {
                    health.worsen(*sign, points);
                    prop_assert!(health.score() >= before);
                } else {
                    health.improve();
                    prop_assert_eq!(health.score(), before.saturating_sub(1));
                }
                prop_assert!(health.score() < levels.max(1));
                let view = health.view();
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
