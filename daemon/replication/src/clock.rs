//! The node's hybrid logical clock, shared by coordination, repair and replica requests. Clones
//! share one clock.
//!
//! It never goes back, not even across a crash. Timestamps run ahead of the own wall clock while that of
//! another node is ahead. Then the identity file has an upper bound of them, from which the next process
//! starts ([`bound_to_store`]). Otherwise, a write could get a lower timestamp than one that it follows.

pub(crate) mod trusted;

use std::{sync::Arc, time::Instant};

use parking_lot::Mutex;
use ringd_base::{
    failpoints::{self, broken},
    time::unix_ms,
};
use ringmaster_shared::clock::Hlc;
use tokio_util::sync::CancellationToken;

use self::trusted::{Moment, TrustedTime};
use crate::rounds;

/// Less than the time between a crash and the first write of the next process. So timestamps that are ahead
/// by less need no bound, and the usual differences between clocks cost no writes to disk.
const RESTART_MS: u64 = 20;

/// The bound to store before a write with this timestamp leaves the node, unless `stored_ms` or the wall clock
/// of the next process covers it. It is as near as that of the rounds, because a timestamp that is ahead of the
/// cutoffs prolongs the life of a failed write.
pub fn bound_to_store(issued: Hlc, now_ms: u64, stored_ms: u64) -> Option<u64> {
    let covered = stored_ms.max(now_ms.saturating_add(RESTART_MS));
    (issued.unix_ms() > covered).then(|| rounds::bound_above(issued.unix_ms(), now_ms))
}

/// Above all timestamps of earlier processes.
pub fn first_of_process(now_ms: u64, stored_ms: u64) -> Hlc {
    if broken("clock-bound") {
        return Hlc::default();
    }
    let covered = stored_ms.max(now_ms.saturating_add(RESTART_MS));
    Hlc::from_parts(covered.saturating_add(1), 0)
}

#[derive(Debug, Clone)]
pub struct HybridClock {
    state: Arc<Mutex<State>>,
    started: Instant,
    /// Milliseconds added to the wall clock; only test builds set it.
    skew_ms: i64,
    /// Fires when the clock is checked, or cannot be because the node stops or has no topology.
    pub(crate) first_check: CancellationToken,
}

#[derive(Debug, Default)]
struct State {
    last: Hlc,
    time: TrustedTime,
}

impl Default for HybridClock {
    fn default() -> Self {
        Self::new(0)
    }
}

impl HybridClock {
    /// One that trusts its wall clock at the start.
    pub fn new(skew_ms: i64) -> Self {
        let clock = Self::unchecked(skew_ms);
        clock.state.lock().time.trust(clock.moment());
        clock.first_check.cancel();
        clock
    }

    fn unchecked(skew_ms: i64) -> Self {
        Self {
            state: Arc::default(),
            started: Instant::now(),
            skew_ms,
            first_check: CancellationToken::new(),
        }
    }

    /// With the bound that earlier processes of this node stored.
    pub fn of_this_node(stored_ms: u64) -> Self {
        let clock = Self::unchecked(failpoints::clock_skew_ms());
        clock.witness(first_of_process(0, stored_ms));
        clock
    }

    /// The wall clock of this node.
    pub fn wall_ms(&self) -> u64 {
        unix_ms().saturating_add_signed(self.skew_ms + failpoints::clock_jump_ms())
    }

    pub(crate) fn moment(&self) -> Moment {
        Moment {
            wall: self.wall_ms(),
            monotonic: self.started.elapsed().as_millis() as u64,
        }
    }

    pub(crate) fn time(&self) -> TrustedTime {
        self.state.lock().time
    }

    /// The time for timestamps, rounds and tombstone GC: see [`trusted`].
    pub fn now_ms(&self) -> u64 {
        self.time().now(self.moment())
    }

    pub(crate) fn is_checked(&self) -> bool {
        self.time().origin().is_some()
    }

    /// Whether [`Self::now_ms`] may be far off until other members are asked.
    pub(crate) fn is_in_doubt(&self) -> bool {
        let time = self.time();
        time.origin().is_none() || (!time.has_asked && time.needs_others(self.moment()))
    }

    /// The first trusted time also tells until when earlier processes issued timestamps.
    pub(crate) fn adjust(&self, change: impl FnOnce(&mut TrustedTime)) {
        let mut state = self.state.lock();
        let is_first = state.time.origin().is_none();
        change(&mut state.time);
        if let Some(started) = state.time.origin().filter(|_| is_first) {
            state.last = state.last.max(first_of_process(started, 0));
            self.first_check.cancel();
        }
    }

    pub(crate) fn trust_if_unchecked(&self) {
        self.adjust(|time| {
            if time.origin().is_none() {
                time.trust(self.moment());
            }
        });
    }

    /// A timestamp above `seen` and above all issued before. The clock keeps none before it is checked, so no version
    /// may get one until then.
    pub fn next(&self, seen: Hlc) -> Hlc {
        let (at, mut state) = (self.moment(), self.state.lock());
        let next = state.last.next(seen, state.time.now(at));
        if state.time.origin().is_some() {
            state.last = next;
        }
        next
    }

    /// Makes all later timestamps greater than `seen`.
    pub fn witness(&self, seen: Hlc) {
        let mut state = self.state.lock();
        state.last = state.last.max(seen);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_process_starts_above_all_timestamps() {
        let (now, mut stored) = (100_000, 0);
        for ahead in [0, 5, 20, 21, 400, 9_000, 50_000] {
            let issued = Hlc::from_parts(now + ahead, 7);
            if let Some(bound) = bound_to_store(issued, now, stored) {
                assert!(ahead > RESTART_MS && bound > stored);
                stored = bound;
            }
            // at the earliest moment
            assert!(first_of_process(now, stored) > issued, "{ahead}");
        }
        assert!(stored < now + 50_000 + rounds::LEASE);
        let again = Hlc::from_parts(stored, 0);
        assert_eq!(bound_to_store(again, now, stored), None, "covered");
    }

    #[test]
    fn timestamps_are_strictly_increasing() {
        let clock = HybridClock::default();
        let first = clock.next(Hlc(0));
        assert!(clock.next(Hlc(0)) > first);
        let seen = Hlc::from_parts(first.unix_ms() + 3_600_000, 0);
        let above = clock.next(seen);
        assert!(above > seen && clock.next(Hlc(0)) > above);
        let later = Hlc::from_parts(seen.unix_ms() + 1, 0);
        clock.witness(later);
        assert!(clock.next(Hlc(0)) > later);
        assert!(HybridClock::new(-3_600_000).next(Hlc(0)) < first);
    }
}
