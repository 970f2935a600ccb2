//! How long the disk takes to sync the commit log.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// How long the mean is reported after the last sync.
const RECENT: Duration = Duration::from_secs(10);
/// Syncs that the mean covers, roughly.
const SMOOTHING: u32 = 8;

#[derive(Debug, Default)]
pub struct SyncTimes {
    total_us: AtomicU64,
    /// The mean, and when the last sync ended.
    mean: Mutex<Option<(Duration, Instant)>>,
}

impl SyncTimes {
    pub fn note(&self, took: Duration, now: Instant) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.total_us.fetch_add(us, Ordering::Relaxed);
        let mut mean = self.mean.lock();
        let recent = mean.filter(|(_, at)| now.duration_since(*at) < RECENT);
        let smoothed = recent.map_or(took, |(mean, _)| {
            (mean * (SMOOTHING - 1) + took) / SMOOTHING
        });
        *mean = Some((smoothed, now));
    }

    /// Since the start.
    pub fn total_us(&self) -> u64 {
        self.total_us.load(Ordering::Relaxed)
    }

    /// The mean of the latest syncs; `None` if there were none within [`RECENT`].
    pub fn recent_us(&self) -> Option<u32> {
        let mean = self.mean.lock();
        let (mean, _) = mean.filter(|(_, at)| at.elapsed() < RECENT)?;
        Some(u32::try_from(mean.as_micros()).unwrap_or(u32::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mean_follows_the_latest_syncs() {
        let (times, now) = (SyncTimes::default(), Instant::now());
        assert_eq!(times.recent_us(), None);
        for _ in 0..20 {
            times.note(Duration::from_millis(2), now);
        }
        assert_eq!(times.recent_us(), Some(2_000));
        for _ in 0..20 {
            times.note(Duration::from_millis(250), now);
        }
        let slow = times.recent_us().expect("recent");
        assert!((200_000..250_000).contains(&slow), "{slow}");
        times.note(Duration::from_millis(1), now + 2 * RECENT);
        assert_eq!(
            times.recent_us(),
            Some(1_000),
            "after a pause it starts anew"
        );
        assert_eq!(times.total_us(), 20 * 252_000 + 1_000);
    }
}
