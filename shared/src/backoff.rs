//! Exponential backoff.

use std::time::Duration;

/// The delay before a retry, counted from 0. It doubles with each retry, up to `max`.
pub fn delay(first: Duration, max: Duration, retry: u32) -> Duration {
    first.saturating_mul(2_u32.saturating_pow(retry)).min(max)
}
