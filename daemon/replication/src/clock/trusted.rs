//! Keeps a wall clock that has jumped ahead out of timestamps and rounds. Pure.
//!
//! Those never go back, so one that is a day ahead would stop tombstone GC for a day, and keep failed writes alive as
//! long. So the node follows a jump only when another member's clock confirms it, and counts monotonic time until then.
//! To the protocols that looks like a correct clock, or at worst like a slow one.

use ringd_base::failpoints::broken;

/// A smaller jump needs no confirmation, in milliseconds.
const JUMP_MIN: u64 = 1000;

/// Both clocks of the node at one moment, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub struct Moment {
    pub wall: u64,
    pub monotonic: u64,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct TrustedTime {
    /// The Unix time at monotonic time 0; `None` before the first check.
    origin: Option<u64>,
    /// Other members have contradicted the wall clock.
    is_refuted: bool,
    /// They were asked about this jump, with any result.
    pub has_asked: bool,
}

impl TrustedTime {
    pub fn origin(self) -> Option<u64> {
        self.origin
    }

    pub fn is_refuted(self) -> bool {
        self.is_refuted
    }

    /// The wall clock, unless it has jumped ahead.
    pub fn now(self, at: Moment) -> u64 {
        let expected = self.origin.map(|origin| origin + at.monotonic);
        let has_jumped = |expected: &u64| at.wall > expected + JUMP_MIN && !broken("clock-check");
        expected.filter(has_jumped).unwrap_or(at.wall)
    }

    /// Whether only other clocks can tell if the wall clock is right.
    pub fn needs_others(self, at: Moment) -> bool {
        self.origin.is_none() || self.now(at) != at.wall
    }

    /// Takes the wall clock as right.
    pub fn trust(&mut self, at: Moment) {
        self.origin = Some(at.wall.saturating_sub(at.monotonic));
        (self.is_refuted, self.has_asked) = (false, false);
    }

    /// Takes the answers of other members: the right time is from `earlier` to `later`, if at most one clock is wrong.
    pub fn compare(&mut self, at: Moment, earlier: u64, later: u64) {
        if at.wall <= earlier + JUMP_MIN || broken("clock-check") {
            return self.trust(at);
        }
        // of two clocks, the other one may be slow instead
        if earlier == later || self.now(at).abs_diff(earlier) <= JUMP_MIN {
            self.origin = Some(earlier.saturating_sub(at.monotonic));
            self.is_refuted = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000_000;
    const HOUR: u64 = 3_600_000;

    #[test]
    fn a_jump_counts_only_when_another_clock_confirms_it() {
        let at = Moment {
            wall: NOW + HOUR,
            monotonic: 500,
        };
        let mut running = TrustedTime::default();
        running.trust(Moment {
            wall: NOW - 500,
            monotonic: 0,
        });
        let starting = TrustedTime::default();
        assert_eq!((running.now(at), starting.now(at)), (NOW, at.wall));
        for (case, mut time, (earlier, later), expected) in [
            ("two others contradict it", running, (NOW, NOW), (NOW, true)),
            ("also at a start", starting, (NOW, NOW), (NOW, true)),
            (
                "one other contradicts it",
                running,
                (NOW, at.wall),
                (NOW, true),
            ),
            (
                "which proves nothing at a start",
                starting,
                (NOW, at.wall),
                (at.wall, false),
            ),
            (
                "nor does a slow clock",
                running,
                (NOW - HOUR, at.wall),
                (NOW, false),
            ),
            (
                "the machine has slept",
                running,
                (at.wall, at.wall),
                (at.wall, false),
            ),
        ] {
            time.compare(at, earlier, later);
            assert_eq!((time.now(at), time.is_refuted()), expected, "{case}");
        }
    }
}
