//! Values that expire: the limits of `ttl`, and renewals.

use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::time;

pub const TTL_MIN: Duration = Duration::from_secs(1);
/// Ten years.
pub const TTL_MAX: Duration = Duration::from_secs(3653 * 24 * 3600);
/// 2020-01-01, in Unix milliseconds. An earlier deadline is the unset time of some language, such as year 1 or 1970.
pub const DEADLINE_MIN_MS: u64 = 1_577_836_800_000;

/// The seconds that the value has left: in raw and 304 responses, and in a write that repeats their headers.
pub const HEADER_TTL: &str = "x-ring-ttl";
/// The deadline of the value, in the same places.
pub const HEADER_EXPIRES_AT: &str = "x-ring-expires-at";

/// `details.reason` of a 409: the value to renew never expires.
pub const REASON_NO_DEADLINE: &str = "no_deadline";

/// The time to live of so many seconds, if it is within the limits.
pub fn ttl_of(seconds: f64) -> Option<Duration> {
    let ttl = Duration::try_from_secs_f64(seconds).ok()?;
    (TTL_MIN..=TTL_MAX).contains(&ttl).then_some(ttl)
}

/// Optional body of `POST /api/v1/data/{key}/renew`, instead of `?ttl=`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RenewRequest {
    /// Seconds that the value lives at least from now on, or a string such as "30m".
    #[serde(deserialize_with = "time::seconds_field")]
    pub ttl: f64,
}

/// Response to a renewal.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RenewResponse {
    pub key: String,
    /// Seconds until the value expires. More than requested if its deadline was later already.
    pub ttl: f64,
    #[schema(value_type = String, format = DateTime)]
    pub expires_at: Timestamp,
    /// The same as before the renewal.
    pub context: String,
    /// Greater than that of each earlier conditional write and renewal of the key.
    pub fence: u64,
}

/// `POST /api/v1/batch/renew`: several renewals in one request. Each succeeds or fails separately.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BatchRenewRequest {
    pub entries: Vec<BatchRenew>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BatchRenew {
    pub key: String,
    #[serde(deserialize_with = "time::seconds_field")]
    pub ttl: f64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ttl_is_between_a_second_and_ten_years() {
        assert_eq!(ttl_of(1.5), Some(Duration::from_millis(1500)));
        assert_eq!(ttl_of(TTL_MAX.as_secs_f64()), Some(TTL_MAX));
        for refused in [0.999, 0.0, -1.0, 4e8, 1e300, f64::NAN, f64::INFINITY] {
            assert_eq!(ttl_of(refused), None, "{refused}");
        }
    }
}
