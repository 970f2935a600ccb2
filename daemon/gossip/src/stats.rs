//! Gossip statistics for operators: event counts, outcomes and round trips of recent probes, and
//! changes of this node's own health.
//!
//! Pure: times are passed in. Memory is bounded. Health is reported once when it turns bad and once
//! when it recovers.

use std::collections::VecDeque;

use ringmaster_shared::{
    api::membership::{GossipCounts, ProbeFigures},
    member::MemberStatus,
};

use crate::swim::{MembershipEvent, probe_log::Answered};

/// Length and number of the slots in the window.
const SLOT_MS: u64 = 60_000;
const SLOTS: u64 = 5;
/// Period that the figures cover, milliseconds.
pub const WINDOW_MS: u64 = SLOT_MS * SLOTS;
/// Round trips kept for each slot, as a sample if there are more.
const SAMPLES_MAX: usize = 512;
/// Pings in flight that are remembered.
const PINGS_MAX: usize = 256;
/// The lowest health score that is bad.
const BAD_FROM: u32 = 3;
/// How long health must stay bad, or good again, before it is reported.
const LASTS_MS: u64 = 5_000;

/// One minute.
#[derive(Debug, Clone, Default)]
struct Slot {
    number: u64,
    /// Microseconds.
    round_trips: Vec<u32>,
    seen: u64,
}

/// A change of this node's health to report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HealthNews {
    Bad { score: u32 },
    Good { after_ms: u64 },
}

#[derive(Debug, Default)]
pub struct GossipStats {
    counts: GossipCounts,
    slots: VecDeque<Slot>,
    /// Sequence number and time of pings in flight, microseconds; the oldest first.
    pings: VecDeque<(u32, u64)>,
    /// Since when the score has differed from the reported health.
    turning_ms: Option<u64>,
    /// Since when health has been bad; `None` while it is reported as good.
    bad_ms: Option<u64>,
}

impl GossipStats {
    pub fn happened(&mut self, event: &MembershipEvent) {
        let counts = &mut self.counts;
        match event {
            MembershipEvent::Suspected { .. } => counts.suspicions_started += 1,
            MembershipEvent::Returned { was, .. } if *was == MemberStatus::Suspected => {
                counts.suspicions_refuted += 1;
            }
            MembershipEvent::Dead { .. } => counts.deaths += 1,
            MembershipEvent::SelfRefuted { .. } => counts.self_refuted += 1,
            _ => {}
        }
    }

    /// The counts kept here; the core has the others.
    pub fn counts(&self) -> GossipCounts {
        self.counts
    }

    fn slot(&mut self, now_ms: u64) -> &mut Slot {
        let number = now_ms / SLOT_MS;
        if self.slots.back().is_none_or(|s| s.number != number) {
            self.slots.push_back(Slot {
                number,
                ..Slot::default()
            });
        }
        self.slots.retain(|s| s.number + SLOTS > number);
        let last = self.slots.len() - 1;
        &mut self.slots[last]
    }

    pub fn ping_sent(&mut self, seq: u32, at_us: u64) {
        if self.pings.len() == PINGS_MAX {
            self.pings.pop_front();
        }
        self.pings.push_back((seq, at_us));
    }

    /// The round trip of an answered ping, microseconds; `None` if no such ping is in flight.
    pub fn ping_answered(&mut self, seq: u32, at_us: u64) -> Option<u64> {
        let at = self.pings.iter().position(|(s, _)| *s == seq)?;
        let (_, sent) = self.pings.remove(at)?;
        let took = at_us.saturating_sub(sent);
        let slot = self.slot(at_us / 1000);
        slot.seen += 1;
        let us = u32::try_from(took).unwrap_or(u32::MAX);
        if slot.round_trips.len() < SAMPLES_MAX {
            slot.round_trips.push(us);
        } else {
            // later samples overwrite earlier ones, spread evenly
            let place = (slot.seen.wrapping_mul(0x9e37_79b9) % SAMPLES_MAX as u64) as usize;
            slot.round_trips[place] = us;
        }
        Some(took)
    }

    /// Figures of the last [`WINDOW_MS`]; `ended` are the outcomes of its probes, from the core.
    pub fn figures(&self, now_ms: u64, ended: impl Iterator<Item = Answered>) -> ProbeFigures {
        let number = now_ms / SLOT_MS;
        let recent = self.slots.iter().filter(|s| s.number + SLOTS > number);
        let mut trips: Vec<u32> = recent.flat_map(|s| s.round_trips.iter().copied()).collect();
        trips.sort_unstable();
        let at = |percent: usize| {
            let place = (trips.len() * percent).div_ceil(100).saturating_sub(1);
            trips.get(place).map(|us| f64::from(*us) / 1000.0)
        };
        let mut figures = ProbeFigures {
            window_s: WINDOW_MS.min(now_ms) / 1000,
            round_trip_p50_ms: at(50),
            round_trip_p99_ms: at(99),
            ..ProbeFigures::default()
        };
        for end in ended {
            *match end {
                Answered::Itself => &mut figures.direct,
                Answered::ThroughOthers => &mut figures.by_others,
                Answered::OverTcp => &mut figures.by_tcp,
                Answered::Never => &mut figures.unanswered,
            } += 1;
        }
        figures
    }

    /// Takes the current score. Returns a change once, after it has lasted.
    pub fn health(&mut self, now_ms: u64, score: u32) -> Option<HealthNews> {
        let turned = match self.bad_ms {
            None => score >= BAD_FROM,
            Some(_) => score == 0,
        };
        if !turned {
            self.turning_ms = None;
            return None;
        }
        let since = *self.turning_ms.get_or_insert(now_ms);
        if now_ms < since + LASTS_MS {
            return None;
        }
        self.turning_ms = None;
        match self.bad_ms.take() {
            None => {
                self.bad_ms = Some(since);
                Some(HealthNews::Bad { score })
            }
            Some(bad_ms) => Some(HealthNews::Good {
                after_ms: now_ms.saturating_sub(bad_ms),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn none() -> impl Iterator<Item = Answered> {
        std::iter::empty()
    }

    #[test]
    fn round_trips_are_measured_and_expire() {
        let mut stats = GossipStats::default();
        for n in 0..100_u32 {
            let at = u64::from(n) * 1_000_000;
            stats.ping_sent(n, at);
            let took = if n == 50 { 90_000 } else { 400 };
            assert_eq!(stats.ping_answered(n, at + took), Some(took));
            assert_eq!(stats.ping_answered(n, at + took), None, "only once");
        }
        assert_eq!(stats.ping_answered(7_777, 0), None, "never sent");
        let figures = stats.figures(100_000, none());
        assert_eq!(figures.round_trip_p50_ms, Some(0.4));
        assert_eq!(figures.round_trip_p99_ms, Some(0.4));
        assert_eq!(
            stats
                .figures(100_000 + 10 * SLOT_MS, none())
                .round_trip_p50_ms,
            None
        );
        for n in 0..10_000 {
            stats.ping_sent(n, 0);
        }
        assert_eq!(stats.pings.len(), PINGS_MAX);
        for n in 0..10_000 {
            stats.ping_sent(n, 0);
            stats.ping_answered(n, 1_000);
        }
        assert!(
            stats
                .slots
                .iter()
                .all(|s| s.round_trips.len() <= SAMPLES_MAX)
        );
    }

    #[test]
    fn probes_are_counted_by_outcome() {
        let ended = [
            Answered::Itself,
            Answered::Never,
            Answered::Itself,
            Answered::OverTcp,
            Answered::ThroughOthers,
        ];
        let figures = GossipStats::default().figures(70_000, ended.into_iter());
        let got = (
            figures.direct,
            figures.by_others,
            figures.by_tcp,
            figures.unanswered,
        );
        assert_eq!(got, (2, 1, 1, 1));
        assert_eq!(figures.window_s, 70);
    }

    #[test]
    fn lasting_changes_of_health_are_reported_once() {
        let mut stats = GossipStats::default();
        let cases = [
            (0, 4, None),
            (4_000, 1, None),
            (5_000, 3, None),
            (9_000, 5, None),
            (10_000, 5, Some(HealthNews::Bad { score: 5 })),
            (20_000, 7, None),
            (30_000, 1, None),
            (31_000, 0, None),
            (33_000, 2, None),
            (34_000, 0, None),
            (39_000, 0, Some(HealthNews::Good { after_ms: 34_000 })),
            (60_000, 0, None),
        ];
        for (ms, score, expected) in cases {
            assert_eq!(stats.health(ms, score), expected, "at {ms} ms");
        }
    }

    #[test]
    fn suspicions_are_counted_by_outcome() {
        let id = |n: &str| super::super::testing::id(n);
        let mut stats = GossipStats::default();
        let events = [
            MembershipEvent::Suspected {
                id: id("a"),
                by: id("b"),
                wait_ms: 1,
                least_ms: 1,
            },
            MembershipEvent::Returned {
                id: id("a"),
                was: MemberStatus::Suspected,
                after_ms: 1,
            },
            MembershipEvent::Returned {
                id: id("a"),
                was: MemberStatus::Dead,
                after_ms: 1,
            },
            MembershipEvent::Dead {
                id: id("a"),
                accusers: vec![],
                silent_ms: 1,
            },
        ];
        for event in &events {
            stats.happened(event);
        }
        let counts = stats.counts();
        let got = (
            counts.suspicions_started,
            counts.suspicions_refuted,
            counts.deaths,
        );
        assert_eq!(got, (1, 1, 1));
    }
}
