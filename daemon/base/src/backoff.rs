//! Exponential backoff: the delay doubles with each retry, up to a limit.

use std::time::Duration;

use rand::Rng;

#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    first: Duration,
    max: Duration,
}

impl Backoff {
    pub const fn from_millis(first: u64, max: u64) -> Self {
        Self {
            first: Duration::from_millis(first),
            max: Duration::from_millis(max),
        }
    }

    /// The delay before a retry, counted from 0.
    pub fn delay(self, retry: u32) -> Duration {
        ringmaster_shared::backoff::delay(self.first, self.max, retry)
    }

    /// Between half of [`Self::delay`] and all of it, so that nodes do not retry in step.
    pub fn jittered(self, retry: u32) -> Duration {
        let jitter = rand::rng().random_range(0.5..1.0);
        self.delay(retry).mul_f64(jitter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_the_limit() {
        let backoff = Backoff::from_millis(50, 300);
        let delays = [0, 1, 2, 3, u32::MAX].map(|retry| backoff.delay(retry).as_millis());
        assert_eq!(delays, [50, 100, 200, 300, 300]);
        assert!((50..=100).contains(&backoff.jittered(1).as_millis()));
    }
}
