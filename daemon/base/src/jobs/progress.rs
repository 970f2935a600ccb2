//! The runs of one job, and an estimate of when the current one ends. Pure.

use std::time::Duration;

use ringmaster_shared::api::background::{JobProgress, JobStatus};
use tokio::time::Instant;

/// The estimate uses the rate of the last one to two periods of this length, because the pace changes with the load.
const RATE_PERIOD: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Progress {
    run: Option<Run>,
    pub runs: u64,
    /// Why the last run was incomplete.
    pub error: Option<String>,
}

#[derive(Debug)]
struct Run {
    began: Instant,
    done: u64,
    left: Option<u64>,
    /// Two earlier values of `done` with their times, the older one first.
    marks: [(Instant, u64); 2],
}

impl Progress {
    pub fn advance(&mut self, done: u64, left: Option<u64>, now: Instant) {
        let run = self.run.get_or_insert(Run {
            began: now,
            done: 0,
            left,
            marks: [(now, done); 2],
        });
        (run.done, run.left) = (run.done + done, left);
        if now - run.marks[1].0 >= RATE_PERIOD {
            run.marks = [run.marks[1], (now, run.done)];
        }
    }

    pub fn finish(&mut self, error: Option<String>) {
        if self.run.take().is_some() {
            self.runs += 1;
            self.error = error;
        }
    }

    pub fn run_age(&self, now: Instant) -> Duration {
        let run = self.run.as_ref();
        run.map_or(Duration::ZERO, |run| now - run.began)
    }

    /// Without the state, which the pacer and the supervisor know.
    pub fn status(&self, unit: &str, now: Instant) -> JobStatus {
        JobStatus {
            runs: self.runs,
            error: self.error.clone(),
            progress: self.run.as_ref().map(|run| JobProgress {
                unit: unit.to_owned(),
                done: run.done,
                left: run.left,
                seconds_left: run.seconds_left(now),
            }),
            ..JobStatus::default()
        }
    }
}

impl Run {
    fn seconds_left(&self, now: Instant) -> Option<u64> {
        let (since, done_then) = self.marks[0];
        let ms = (now - since).as_millis() * u128::from(self.left?);
        let ms = ms.checked_div(u128::from(self.done - done_then))?;
        u64::try_from(ms.div_ceil(1000)).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_follows_a_change_of_pace() {
        let (mut progress, began) = (Progress::default(), Instant::now());
        let at = |second| began + Duration::from_secs(second);
        let estimate = |progress: &Progress, second| {
            let status = progress.status("keys", at(second));
            status.progress.expect("a run").seconds_left
        };
        progress.advance(0, Some(10_000), began);
        assert_eq!(estimate(&progress, 0), None);
        for second in 1..=60 {
            progress.advance(100, Some(10_000 - 100 * second), at(second));
        }
        assert_eq!(estimate(&progress, 60), Some(40));
        for second in 1..=20 {
            progress.advance(10, Some(4_000 - 10 * second), at(60 + second));
        }
        assert_eq!(estimate(&progress, 80), Some(380));
    }

    #[test]
    fn only_a_run_that_began_can_end() {
        let mut progress = Progress::default();
        progress.advance(1, None, Instant::now());
        progress.finish(Some("b is unreachable".to_owned()));
        progress.finish(None);
        let status = progress.status("keys", Instant::now());
        assert_eq!((status.runs, status.progress), (1, None));
        assert_eq!(status.error.as_deref(), Some("b is unreachable"));
    }
}
