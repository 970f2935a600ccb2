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
/// For so long after a pause, a request may be one that arrived during it.
const CATCHING_UP: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct PauseLog {
    /// The recent ones: their ends and lengths.
    pauses: VecDeque<(Instant, Duration)>,
    next_timer: Option<Instant>,
}

impl PauseLog {
    /// The previous timer has fired, and the next is due after `interval`.
    pub fn set_timer(&mut self, now: Instant, interval: Duration) {
        if let Some(due) = self.next_timer.replace(now + interval) {
            self.woke(due, now);
        }
    }

    /// Whether a pause has just ended. Requests may run before the late timer does.
    pub fn has_just_resumed(&self, now: Instant) -> bool {
        let last = self.pauses.back();
        self.next_timer.is_some_and(|due| now - due >= PAUSE_MIN)
            || last.is_some_and(|(end, _)| now - *end < CATCHING_UP)
    }

    fn woke(&mut self, due: Instant, now: Instant) {
        self.pauses.retain(|(end, _)| now - *end < WINDOW);
        if now - due >= PAUSE_MIN {
            self.pauses.push_back((now, (now - due).min(WINDOW)));
        }
    }

    pub fn recent(&self) -> Option<Pauses> {
        let sum: Duration = self.pauses.iter().map(|(_, length)| *length).sum();
        (!self.pauses.is_empty()).then(|| Pauses {
            count: self.pauses.len() as u32,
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
