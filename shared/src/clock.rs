//! Hybrid logical clock (Kulkarni et al., "Logical Physical Clocks").
//!
//! A timestamp is one `u64`: 48 bits of Unix milliseconds, 16 bits of logical counter. The next
//! timestamp is greater than all seen ones and not below the wall clock, which the caller passes
//! in.

use serde::{Deserialize, Serialize};

/// Timestamps that are further ahead of the local wall clock are refused. Far more than clocks are off
/// usually: what was written while they were ahead has to stay readable and writable.
pub const MAX_DRIFT_MS: u64 = 365 * 24 * 60 * 60 * 1000;

#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Hlc(pub u64);

impl Hlc {
    pub fn from_parts(unix_ms: u64, logical: u16) -> Self {
        Self((unix_ms << 16) | u64::from(logical))
    }

    pub fn unix_ms(self) -> u64 {
        self.0 >> 16
    }

    #[cfg(test)]
    pub fn logical(self) -> u16 {
        (self.0 & 0xffff) as u16
    }

    /// The next timestamp after `self` (the last one issued) and `seen` (received from a peer), at
    /// wall time `now_ms`. Strictly greater than both.
    #[must_use]
    pub fn next(self, seen: Hlc, now_ms: u64) -> Self {
        let least = self.0.max(seen.0).saturating_add(1);
        Self(least.max(now_ms << 16))
    }

    /// Whether the timestamp is so far in the future that the peer's clock must be wrong.
    pub fn exceeds_max_drift(self, now_ms: u64) -> bool {
        self.unix_ms() > now_ms.saturating_add(MAX_DRIFT_MS)
    }
}

/// The cluster's time, for a change that may set a deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Unix milliseconds. A TTL counts from here.
    pub ms: u64,
    /// How far that may be ahead, because two clocks disagree.
    pub uncertainty_ms: u64,
}

impl Now {
    pub const fn exactly(ms: u64) -> Self {
        Self {
            ms,
            uncertainty_ms: 0,
        }
    }

    /// A deadline up to this time has certainly passed.
    pub fn earliest(self) -> u64 {
        self.ms.saturating_sub(self.uncertainty_ms)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn next_is_greater_than_all_seen(last in 0_u64..1 << 62, seen in 0_u64..1 << 62, now in 0_u64..1 << 47) {
            let next = Hlc(last).next(Hlc(seen), now);
            prop_assert!(next > Hlc(last) && next > Hlc(seen));
            prop_assert!(next.unix_ms() >= now);
        }
    }

    #[test]
    fn parts_round_trip() {
        let stamp = Hlc::from_parts(1_763_836_800_123, 7);
        assert_eq!((stamp.unix_ms(), stamp.logical()), (1_763_836_800_123, 7));
        let stamped = 1_763_836_800_123;
        assert!(!stamp.exceeds_max_drift(stamped - MAX_DRIFT_MS));
        assert!(stamp.exceeds_max_drift(stamped - MAX_DRIFT_MS - 1));
    }
}
