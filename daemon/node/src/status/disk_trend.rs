//! Estimates when the disk will be too full for writes. Pure.

use std::{collections::VecDeque, time::Duration};

pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_secs(60);
/// The estimate needs ten intervals, and covers the last hour.
const SAMPLES_MIN: usize = 11;
const SAMPLES_MAX: usize = 61;

/// The bytes that the node could still write, oldest first.
#[derive(Debug, Default)]
pub(crate) struct DiskTrend(VecDeque<u64>);

impl DiskTrend {
    pub fn add(&mut self, writable_bytes: u64) {
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(writable_bytes);
    }

    /// Uses the slower half of the samples, so that one large file or a compaction is no trend.
    pub fn full_in_seconds(&self) -> Option<u64> {
        let last = self.0.len().checked_sub(1)?;
        let half = Some(last / 2).filter(|_| self.0.len() >= SAMPLES_MIN)?;
        let [first, middle, now] = [2, 1, 0].map(|halves| self.0[last - halves * half]);
        let used = first.saturating_sub(middle).min(middle.saturating_sub(now));
        let seconds = half as u64 * SAMPLE_INTERVAL.as_secs();
        now.saturating_mul(seconds).checked_div(used)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn estimate(minutes: u64, writable: fn(u64) -> u64) -> Option<u64> {
        let mut trend = DiskTrend::default();
        (0..=minutes).for_each(|minute| trend.add(writable(minute)));
        trend.full_in_seconds()
    }

    #[test]
    fn only_a_steady_decline_gives_an_estimate() {
        let steady = |minute| 10_000 - 10 * minute;
        assert_eq!(estimate(9, steady), None);
        assert_eq!(estimate(10, steady), Some(990 * 60));
        assert_eq!(estimate(500, steady), Some(500 * 60));
        let one_file = |minute| if minute < 20 { 9_000 } else { 100 };
        assert_eq!(estimate(30, one_file), None);
        assert_eq!(estimate(30, |minute| 100 + minute), None);
    }
}
