//! The load of a node in the last hour. The samples lie on a grid of seconds that all nodes share, so that their graphs
//! align.

mod hints;

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use self::hints::HintHistory;
use crate::{api::health::Usage, member::Load};

/// Seconds between two samples of a [`LoadHistory`].
pub const STEP_S: u64 = 5;
/// An hour.
pub const SAMPLES_MAX: usize = 720;
/// Ten minutes.
pub const SECONDS_MAX: usize = 600;
/// How far a clock may go back before the samples count as those of a wrong clock.
const BACK_MAX_S: u64 = 10;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LoadSample {
    /// Client writes per second, over ten seconds; in `seconds`, those of that second.
    pub puts_per_s: u32,
    /// The same for client reads.
    pub gets_per_s: u32,
    /// Client requests per second that the node could not carry out.
    pub refused_per_s: u32,
    /// 99th percentile latency of client requests, microseconds; 0 without requests.
    pub p99_us: u32,
    /// How long the disk took to sync a write, microseconds; absent without writes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sync_us: Option<u32>,
    /// Pending hints for other nodes.
    pub hints: u32,
    /// Processor time of the process, milliseconds per second, over ten seconds. Absent where unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_ms_per_s: Option<u32>,
    /// Resident memory of the process, KiB. Absent where unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_kib: Option<u32>,
}

impl LoadSample {
    pub fn new(load: &Load, refused_per_s: u32, sync_us: Option<u32>) -> Self {
        Self {
            puts_per_s: load.puts_per_s,
            gets_per_s: load.gets_per_s,
            refused_per_s,
            p99_us: load.p99_us,
            sync_us,
            hints: load.hints,
            cpu_ms_per_s: None,
            memory_kib: None,
        }
    }

    #[must_use]
    pub fn with_usage(self, usage: Option<Usage>) -> Self {
        Self {
            cpu_ms_per_s: usage.and_then(|usage| usage.cpu_ms_per_s),
            memory_kib: usage.and_then(|usage| u32::try_from(usage.memory_bytes / 1024).ok()),
            ..self
        }
    }
}

/// The last hour.
pub type LoadHistory = Samples<STEP_S, SAMPLES_MAX>;
/// The last minutes, a sample for each second.
pub type RecentLoad = Samples<1, SECONDS_MAX>;

/// What is known of a node's load beside its [`LoadHistory`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LoadDetails {
    pub seconds: RecentLoad,
    pub hints: HintHistory,
}

/// The latest `MAX` steps. A step is a Unix time divided by `STEP`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Samples<const STEP: u64, const MAX: usize> {
    first: u64,
    samples: VecDeque<Option<LoadSample>>,
}

impl<const STEP: u64, const MAX: usize> Samples<STEP, MAX> {
    /// `since_s` is the Unix time of the first sample.
    pub fn new(since_s: u64, samples: impl IntoIterator<Item = Option<LoadSample>>) -> Self {
        Self {
            first: since_s / STEP,
            samples: samples.into_iter().take(MAX).collect(),
        }
    }

    /// Unix time of the first sample.
    pub fn since_s(&self) -> u64 {
        self.first * STEP
    }

    /// Oldest first; `None` where nothing was recorded.
    pub fn samples(&self) -> impl Iterator<Item = Option<LoadSample>> {
        self.samples.iter().copied()
    }

    /// The step of the latest sample.
    pub fn latest(&self) -> Option<u64> {
        let count = self.samples.len() as u64;
        (count > 0).then(|| self.first + count - 1)
    }

    pub fn at(&self, step: u64) -> Option<LoadSample> {
        let index = usize::try_from(step.checked_sub(self.first)?).ok()?;
        self.samples.get(index).copied().flatten()
    }

    /// Adds the sample of this moment, unless its step has one.
    pub fn record(&mut self, now_s: u64, sample: LoadSample) {
        let step = now_s / STEP;
        match self.latest() {
            Some(latest) if step + BACK_MAX_S / STEP < latest => self.samples.clear(),
            Some(latest) if step <= latest => return,
            _ => {}
        }
        self.set(step, sample);
    }

    /// Takes the samples of `other`, and keeps its own where that one has none.
    pub fn fill(&mut self, other: &Self) {
        for (step, sample) in (other.first..).zip(other.samples()) {
            if let Some(sample) = sample {
                self.set(step, sample);
            }
        }
    }

    fn set(&mut self, step: u64, sample: LoadSample) {
        let latest = self.latest().map_or(step, |latest| latest.max(step));
        let oldest = (latest + 1).saturating_sub(MAX as u64);
        if step < oldest {
            return;
        }
        while let Some(front) = self.samples.front()
            && (self.first < oldest || front.is_none())
        {
            self.samples.pop_front();
            self.first += 1;
        }
        if self.samples.is_empty() {
            self.first = step;
        }
        // growth by doubling would waste a third
        self.samples.reserve_exact(MAX - self.samples.len());
        while step < self.first {
            self.samples.push_front(None);
            self.first -= 1;
        }
        let index = (step - self.first) as usize;
        self.samples.resize(self.samples.len().max(index + 1), None);
        self.samples[index] = Some(sample);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(hints: u32) -> LoadSample {
        LoadSample {
            hints,
            ..LoadSample::default()
        }
    }

    fn hints(history: &LoadHistory) -> Vec<Option<u32>> {
        history.samples().map(|s| s.map(|s| s.hints)).collect()
    }

    #[test]
    fn a_step_has_one_sample_and_pauses_are_gaps() {
        let mut history = LoadHistory::default();
        assert_eq!(history.latest(), None);
        for (now_s, n) in [(100, 1), (104, 2), (105, 3), (121, 4)] {
            history.record(now_s, sample(n));
        }
        assert_eq!(hints(&history), [Some(1), Some(3), None, None, Some(4)]);
        assert_eq!((history.since_s(), history.latest()), (100, Some(24)));
        assert_eq!(history.at(21), Some(sample(3)));
        assert_eq!(
            (history.at(19), history.at(22), history.at(25)),
            (None, None, None)
        );
    }

    #[test]
    fn an_hour_is_kept_and_a_clock_that_went_back_restarts_it() {
        let mut history = LoadHistory::default();
        for n in 0..1000 {
            history.record(n * STEP_S, sample(n as u32));
        }
        assert_eq!(history.samples().count(), SAMPLES_MAX);
        assert_eq!(history.at(999), Some(sample(999)));
        history.record(998 * STEP_S, sample(5));
        assert_eq!(history.at(998), Some(sample(998)), "a small step back");
        history.record(10, sample(7));
        assert_eq!(hints(&history), [Some(7)]);
        history.record(u64::MAX / 2, sample(8));
        assert_eq!(hints(&history), [Some(8)], "long after");
    }

    #[test]
    fn another_history_comes_first() {
        let mut own = LoadHistory::new(100, [Some(sample(1)), None, Some(sample(3))]);
        own.fill(&LoadHistory::new(95, (10..14).map(|n| Some(sample(n)))));
        assert_eq!(hints(&own), [Some(10), Some(11), Some(12), Some(13)]);
        own.fill(&LoadHistory::new(105, [None, Some(sample(20))]));
        assert_eq!(hints(&own), [10, 11, 12, 20].map(Some), "gaps stay filled");
        own.fill(&LoadHistory::default());
        assert_eq!(own.since_s(), 95);
        let mut empty = LoadHistory::default();
        empty.fill(&own);
        assert_eq!(empty, own);
    }
}
