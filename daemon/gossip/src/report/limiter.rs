//! Rate limit for events: in each minute the first of a code are reported one by one, the others
//! only as a number. Pure.

use std::collections::HashMap;

use ringmaster_shared::event::{EventCode, Severity};

/// Events of one code reported in a minute.
pub const EACH_MAX: u32 = 40;
const WINDOW_MS: u64 = 60_000;

/// Suppressed events of one code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Held {
    pub code: EventCode,
    pub severity: Severity,
    pub count: u32,
}

#[derive(Debug, Default)]
pub struct Limiter {
    windows: HashMap<EventCode, Window>,
}

#[derive(Debug, Clone, Copy)]
struct Window {
    from_ms: u64,
    reported: u32,
    suppressed: u32,
    severity: Severity,
}

impl Limiter {
    /// Whether one more event of `code` may be reported.
    pub fn admits(&mut self, code: EventCode, severity: Severity, now_ms: u64) -> bool {
        let window = self.windows.entry(code).or_insert(Window {
            from_ms: now_ms,
            reported: 0,
            suppressed: 0,
            severity,
        });
        if window.suppressed == 0 && now_ms >= window.from_ms + WINDOW_MS {
            (window.from_ms, window.reported) = (now_ms, 0);
        }
        if window.reported < EACH_MAX {
            window.reported += 1;
            return true;
        }
        window.suppressed += 1;
        window.severity = window.severity.max(severity);
        false
    }

    /// The suppressed events of minutes that are over.
    pub fn take_due(&mut self, now_ms: u64) -> Vec<Held> {
        let mut due: Vec<Held> = Vec::new();
        for (code, window) in &mut self.windows {
            if now_ms >= window.from_ms + WINDOW_MS {
                if window.suppressed > 0 {
                    due.push(Held {
                        code: *code,
                        severity: window.severity,
                        count: window.suppressed,
                    });
                }
                (window.from_ms, window.reported, window.suppressed) = (now_ms, 0, 0);
            }
        }
        due.sort_by_key(|held| format!("{:?}", held.code));
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_becomes_a_few_events_and_a_number() {
        let mut limiter = Limiter::default();
        let mut offer = |code, ms| limiter.admits(code, Severity::Error, ms);
        let reported = (0..500).filter(|n| offer(EventCode::MemberDead, 1_000 + n));
        assert_eq!(reported.count(), EACH_MAX as usize);
        assert!(offer(EventCode::MemberJoined, 1_500), "another code");
        // the minute is over, but the suppressed events are reported first
        assert!(!offer(EventCode::MemberDead, 61_100));
        assert_eq!(limiter.take_due(60_999), []);
        let held = Held {
            code: EventCode::MemberDead,
            severity: Severity::Error,
            count: 500 - EACH_MAX + 1,
        };
        assert_eq!(limiter.take_due(61_200), [held]);
        assert_eq!(limiter.take_due(200_000), []);
        assert!(limiter.admits(EventCode::MemberDead, Severity::Error, 200_001));
    }

    #[test]
    fn rare_events_are_always_reported() {
        let mut limiter = Limiter::default();
        let reported = (0..1_000_u64)
            .filter(|n| limiter.admits(EventCode::MemberSuspected, Severity::Warning, n * 2_000));
        assert_eq!(reported.count(), 1_000);
    }
}
