//! What is repeated, and when.
//!
//! A failed request is repeated if its error [is temporary](Error::is_temporary), and a write only if nothing was
//! stored. Each attempt is one round over the nodes (`call.rs`). The pauses between attempts double, up to a limit.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use rand::Rng;
use tokio::time::{Instant, sleep};

use crate::{Error, Outcome};

const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The reason for a longer wait is reported.
const REPORT_AFTER: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    Reads,
    Writes,
}

impl Effect {
    /// The rule for all retries.
    pub fn may_repeat_after(self, error: &Error) -> bool {
        error.is_temporary() && (self == Self::Reads || error.outcome() == Outcome::NotStored)
    }
}

/// How long and how often to try.
#[derive(Debug, Clone)]
pub struct Retry {
    patience: Duration,
    pauses: (Duration, Duration),
    /// The patience once any clone has exhausted its own, and whether that has happened.
    afterwards: Option<(Duration, Arc<AtomicBool>)>,
    report: Option<fn(&str)>,
}

impl Retry {
    /// No attempt begins later than `patience` after the first.
    pub fn new(patience: Duration) -> Self {
        Self {
            patience,
            pauses: (PAUSE_MIN, PAUSE_MAX),
            afterwards: None,
            report: None,
        }
    }

    /// The first pause and the longest one.
    #[must_use]
    pub fn pausing(mut self, first: Duration, longest: Duration) -> Self {
        self.pauses = (first, longest);
        self
    }

    /// For a job of many requests: after one has exhausted its retries, the others get only this time.
    #[must_use]
    pub fn once_exhausted(mut self, patience: Duration) -> Self {
        self.afterwards = Some((patience, Arc::default()));
        self
    }

    /// Reports a long wait once, with its reason.
    #[must_use]
    pub fn reporting(mut self, report: fn(&str)) -> Self {
        self.report = Some(report);
        self
    }

    /// For a caller that reads the key again between its attempts, and so cannot repeat one request.
    pub fn begin(&self) -> Backoff {
        let mut retry = self.clone();
        if let Some((patience, is_exhausted)) = &self.afterwards
            && is_exhausted.load(Ordering::Relaxed)
        {
            retry.patience = *patience;
        }
        Backoff {
            retry,
            began: Instant::now(),
        }
    }

    pub(crate) fn report(&self, why: &str) {
        if let Some(report) = self.report {
            report(&format!(
                "trying again for {} s: {why}",
                self.patience.as_secs()
            ));
        }
    }

    /// A round waits for a silent endpoint until its timeout, which may be long, even if the others have refused.
    pub(crate) async fn reporting_silence<T>(
        &self,
        endpoints: &[String],
        round: impl Future<Output = T>,
    ) -> T {
        let mut round = std::pin::pin!(round);
        if let Some(report) = self.report {
            if let Ok(ended) = tokio::time::timeout(2 * REPORT_AFTER, &mut round).await {
                return ended;
            }
            report(&format!(
                "waiting for a result from {}",
                endpoints.join(", ")
            ));
        }
        round.await
    }

    pub(crate) fn patience(&self) -> Duration {
        self.patience
    }
}

/// The pauses between the attempts of one operation.
#[derive(Debug)]
pub struct Backoff {
    retry: Retry,
    began: Instant,
}

impl Backoff {
    /// Whether the time for attempts is over.
    pub fn is_exhausted(&self) -> bool {
        let is_exhausted = self.began.elapsed() >= self.retry.patience;
        if let Some((_, any)) = &self.retry.afterwards {
            any.fetch_or(is_exhausted, Ordering::Relaxed);
        }
        is_exhausted
    }

    /// The time for attempts that is left.
    pub fn left(&self) -> Duration {
        self.retry.patience.saturating_sub(self.began.elapsed())
    }

    /// That time does not count against the patience.
    pub(crate) fn exclude(&mut self, time: Duration) {
        self.began += time;
    }

    /// Like [`Self::pause`]; reports `why` if the wait gets long.
    pub async fn pause_after(&mut self, why: &str) {
        if self.began.elapsed() >= REPORT_AFTER {
            self.retry.report(why);
            self.retry.report = None;
        }
        self.pause().await;
    }

    /// Waits before the next attempt. The time is random, so that clients that failed together do not return together.
    pub async fn pause(&mut self) {
        let (next, longest) = self.retry.pauses;
        self.retry.pauses.0 = (next * 2).min(longest);
        let pause = next.mul_f64(rand::rng().random_range(0.5..1.0));
        sleep(pause.min(self.left())).await;
    }
}
