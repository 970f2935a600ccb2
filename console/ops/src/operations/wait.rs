//! Waits until a cluster is ready. Works before any node answers.

pub mod readiness;

use std::time::Duration;

use ringmaster_client::Client;
use serde::Serialize;
use tokio::time::{Instant, sleep_until, timeout_at};

use self::readiness::{Goal, Readiness, readiness};
use crate::collect::{Collector, Probes, Snapshot, link::backoff_ms};

/// A node that is slower than this is not ready.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The same in the last round, which begins at the deadline.
const ANSWER_TIMEOUT_LAST: Duration = Duration::from_millis(500);
/// Longest pause between two rounds.
const PAUSE_MAX_MS: u64 = 1_000;
/// Shortest time between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// How waiting ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Ready,
    TimedOut,
    /// Timed out, and no endpoint answered in the last round.
    Unreachable,
    Interrupted,
}

/// Returns how it ended, and the result of the last round. `report` gets the missing conditions every few seconds.
pub async fn wait(
    client: &Client,
    goal: Goal,
    timeout: Duration,
    interrupt: impl Future<Output = ()>,
    report: impl Fn(&Readiness),
) -> (State, Readiness) {
    let deadline = Instant::now() + timeout;
    let mut progress = Progress::default();
    let mut found = Readiness::default();
    let rounds = async {
        let mut round = 0;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let client = client.with_timeout(left.clamp(ANSWER_TIMEOUT_LAST, ANSWER_TIMEOUT));
            let collector = Collector::new(&client);
            let mut snapshot = collector.endpoints().await;
            collector.ask_members(&mut snapshot).await;
            found = readiness(&snapshot, goal);
            if found.is_ready() {
                found = with_paths(&collector, &mut snapshot, goal, deadline).await;
            }
            if found.is_ready() {
                return State::Ready;
            }
            if Instant::now() >= deadline {
                let newest = snapshot.newest();
                return newest.map_or(State::Unreachable, |_| State::TimedOut);
            }
            if progress.is_due(Instant::now(), &found.missing) {
                report(&found);
            }
            let pause = backoff_ms(round, rand::random()).min(PAUSE_MAX_MS);
            round += 1;
            // the last round begins at the deadline
            sleep_until(deadline.min(Instant::now() + Duration::from_millis(pause))).await;
        }
    };
    let state = tokio::select! {
        state = rounds => state,
        () = interrupt => State::Interrupted,
    };
    (state, found)
}

/// The readiness after the nodes have probed their paths: an idle node does not notice a cut.
async fn with_paths(
    collector: &Collector,
    snapshot: &mut Snapshot,
    goal: Goal,
    deadline: Instant,
) -> Readiness {
    let deadline = deadline.max(Instant::now() + ANSWER_TIMEOUT_LAST);
    let paths = collector.probe_paths(snapshot, Probes::All);
    let probed = timeout_at(deadline, paths).await;
    let mut found = readiness(snapshot, goal);
    if probed.is_err() {
        found
            .missing
            .push("the probes between the nodes have not ended".to_owned());
    }
    found
}

/// Limits how often the missing conditions are reported.
#[derive(Default)]
struct Progress {
    last: Option<(Instant, Vec<String>)>,
}

impl Progress {
    fn is_due(&mut self, now: Instant, missing: &[String]) -> bool {
        let due = self
            .last
            .as_ref()
            .is_none_or(|(at, last)| last != missing && now >= *at + PROGRESS_INTERVAL);
        if due {
            self.last = Some((now, missing.to_vec()));
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_reported_when_it_changes_but_not_too_often() {
        let began = Instant::now();
        let mut progress = Progress::default();
        let mut due = |seconds, missing: &str| {
            let now = began + Duration::from_secs(seconds);
            progress.is_due(now, &[missing.to_owned()])
        };
        assert!(due(0, "a"), "the first one at once");
        assert!(!due(1, "b"), "too soon");
        assert!(due(5, "b"));
        assert!(!due(60, "b"), "the same");
        assert!(due(61, "a"));
    }
}
