//! The node's hybrid logical clock, shared by coordination, repair and replica requests. Clones
//! share one clock.
//!
//! It never goes back, not even across a crash. Timestamps run ahead of the own wall clock while that of
//! another node is ahead. Then the identity file has an upper bound of them, from which the next process
//! starts ([`bound_to_store`]). Otherwise, a write could get a lower timestamp than one that it follows.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use ringd_base::{
    failpoints::{self, broken},
    time::unix_ms,
};
use ringmaster_shared::clock::Hlc;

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

#[derive(Debug, Clone, Default)]
pub struct HybridClock {
    last: Arc<AtomicU64>,
    /// Milliseconds added to the wall clock; only test builds set it.
    skew_ms: i64,
}

impl HybridClock {
    pub fn new(skew_ms: i64) -> Self {
        Self {
            last: Arc::default(),
            skew_ms,
        }
    }

    /// With the bound that earlier processes of this node stored.
    pub fn of_this_node(stored_ms: u64) -> Self {
        let clock = Self::new(failpoints::clock_skew_ms());
        clock.witness(first_of_process(clock.wall_ms(), stored_ms));
        clock
    }

    /// The wall clock of this node.
    pub fn wall_ms(&self) -> u64 {
        self.skewed(unix_ms())
    }

    fn skewed(&self, real_ms: u64) -> u64 {
        real_ms.saturating_add_signed(self.skew_ms + failpoints::clock_jump_ms())
    }

    /// A timestamp above `seen` and above all issued before, at wall time `now_ms`.
    pub fn next(&self, seen: Hlc, now_ms: u64) -> Hlc {
        let now = self.skewed(now_ms);
        let mut last = self.last.load(Ordering::Relaxed);
        loop {
            let next = Hlc(last).next(seen, now);
            let swap =
                self.last
                    .compare_exchange_weak(last, next.0, Ordering::Relaxed, Ordering::Relaxed);
            match swap {
                Ok(_) => return next,
                Err(theirs) => last = theirs,
            }
        }
    }

    /// Makes all later timestamps greater than `seen`.
    pub fn witness(&self, seen: Hlc) {
        self.last.fetch_max(seen.0, Ordering::Relaxed);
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
        let a = clock.next(Hlc(0), 1000);
        let b = clock.next(Hlc(0), 1000);
        let c = clock.clone().next(Hlc::from_parts(5000, 3), 900);
        let d = clock.next(Hlc(0), 900);
        assert!(a < b && b < c && c < d);
        clock.witness(Hlc::from_parts(9000, 0));
        assert!(clock.next(Hlc(0), 900) > Hlc::from_parts(9000, 0));
        assert!(HybridClock::new(-600).next(Hlc(0), 1000).unix_ms() == 400);
    }
}
