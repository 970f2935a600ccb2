//! Notices pauses of this process, by timers that fire late. Pure.
//!
//! Requests and probes meet a pause only by chance, and one that follows an answer always finds the node running.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use ringmaster_shared::api::health::Pauses;

/// A busy machine delays a timer by less.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const WINDOW: Duration = Duration::from_secs(10);

/// The recent pauses: their ends and lengths.
#[derive(Default)]
pub struct PauseLog(VecDeque<(Instant, Duration)>);

impl PauseLog {
    /// A timer that was `due` has fired.
    pub fn woke(&mut self, due: Instant, now: Instant) {
        self.0.retain(|(end, _)| now - *end < WINDOW);
        if now - due >= PAUSE_MIN {
            self.0.push_back((now, (now - due).min(WINDOW)));
        }
    }

    pub fn recent(&self) -> Option<Pauses> {
        let sum: Duration = self.0.iter().map(|(_, length)| *length).sum();
        (!self.0.is_empty()).then(|| Pauses {
            count: self.0.len() as u32,
            ms: sum.min(WINDOW).as_millis() as u32,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_delays_of_the_last_seconds_count() {
        let (mut log, start) = (PauseLog::default(), Instant::now());
        let mut woke = |due, now| {
            let at = |ms| start + Duration::from_millis(ms);
            log.woke(at(due), at(now));
            log.recent().map(|pauses| (pauses.count, pauses.ms))
        };
        assert_eq!(woke(0, 150), None);
        assert_eq!(woke(500, 1_150), Some((1, 650)));
        assert_eq!(woke(1_650, 2_300), Some((2, 1_300)));
        assert_eq!(woke(11_500, 11_500), Some((1, 650)));
        assert_eq!(woke(13_000, 13_000), None);
    }
}
