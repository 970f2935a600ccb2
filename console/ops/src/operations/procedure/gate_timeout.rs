//! Timeouts of the gates. Pure: time is a parameter.
//!
//! A node needs time to finish requests, to send leave messages, to close its store (up to a minute), to
//! open it, and to recover missed data. While a node reports such progress, the gate keeps waiting.

use std::time::Duration;

use super::Gate;

/// Timeout of a gate without progress.
pub const IDLE: Duration = Duration::from_secs(60);
/// Timeout of a gate in any case.
pub const AT_MOST: Duration = Duration::from_secs(600);

/// The wait at one gate. All times are of one monotonic clock.
#[derive(Debug, Clone, Copy)]
pub struct GateTimeout {
    opened: Duration,
    /// When a node last reported progress.
    at_work: Duration,
}

impl GateTimeout {
    pub fn new(now: Duration) -> Self {
        Self {
            opened: now,
            at_work: now,
        }
    }

    /// The reason for a timeout or a failure; `None` while the gate should keep waiting.
    pub fn ends(&mut self, gate: &Gate, now: Duration) -> Option<String> {
        let (why, since, most) = match gate {
            Gate::Met(_) => return None,
            Gate::Failed(why) => return Some(why.clone()),
            Gate::Working(why) => {
                self.at_work = now;
                (why, self.opened, AT_MOST)
            }
            Gate::Waiting(why) if now.saturating_sub(self.opened) >= AT_MOST => {
                (why, self.opened, AT_MOST)
            }
            Gate::Waiting(why) => (why, self.at_work, IDLE),
        };
        let waited = now.saturating_sub(since);
        let over = waited >= most;
        over.then(|| format!("timed out after {} s: {why}", waited.as_secs()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiting() -> Gate {
        Gate::Waiting("node-2 does not answer".into())
    }

    fn working() -> Gate {
        Gate::Working("node-2 is draining".into())
    }

    fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// Polls the gate every second; returns the second of the timeout, and its reason.
    fn times_out(gate: impl Fn(u64) -> Gate) -> Option<(u64, String)> {
        let start = s(1000);
        let mut patience = GateTimeout::new(start);
        (0..2000).find_map(|n| Some((n, patience.ends(&gate(n), start + s(n))?)))
    }

    #[test]
    fn silence_times_out_after_a_minute() {
        let (at, why) = times_out(|_| waiting()).expect("ended");
        assert_eq!(at, 60);
        assert_eq!(why, "timed out after 60 s: node-2 does not answer");
        assert_eq!(times_out(|_| Gate::Met(String::new())), None);
    }

    #[test]
    fn after_the_last_progress_a_node_has_a_minute() {
        // drains and closes its store for 75 s, is down for 30, opens the store for 100, serves
        let slow = |n| match n {
            0..75 | 105..205 => working(),
            75..105 => waiting(),
            _ => Gate::Met(String::new()),
        };
        assert_eq!(times_out(slow), None);
        // does not come back
        let gone = |n| if n < 75 { working() } else { waiting() };
        let (at, why) = times_out(gone).expect("ended");
        assert_eq!(at, 74 + 60);
        assert!(why.contains("after 60 s"), "{why}");
    }

    #[test]
    fn progress_does_not_extend_the_timeout_forever() {
        let (at, why) = times_out(|_| working()).expect("ended");
        assert_eq!(at, 600);
        assert_eq!(why, "timed out after 600 s: node-2 is draining");
        let in_turns = |n| if n % 50 == 0 { working() } else { waiting() };
        assert_eq!(times_out(in_turns).expect("ended").0, 600);
    }
}
