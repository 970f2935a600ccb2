//! `ttl` and `expires_at`: as a request gives them, and as an answer shows them.

use std::time::Duration;

use axum::{
    http::{HeaderMap, HeaderName, HeaderValue},
    response::Response,
};
use jiff::Timestamp;
use ringd_base::time::timestamp_of_ms;
use ringd_replication::coordinator::{Coordinator, WriteOutcome, WriteRequest};
use ringmaster_shared::{
    api::{
        data::Consistency,
        expiry::{DEADLINE_MIN_MS, HEADER_EXPIRES_AT, HEADER_TTL, TTL_MAX, TTL_MIN, ttl_of},
    },
    time::{self, TimeError},
};
use serde::{Serialize, Serializer};

use crate::api::error::{ApiError, ApiResult};

/// The deadline of the longest `ttl` may seem so much later on another node.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(24 * 3600);

const TTL: HeaderName = HeaderName::from_static(HEADER_TTL);
const EXPIRES_AT: HeaderName = HeaderName::from_static(HEADER_EXPIRES_AT);

/// How long a written value lives, if not for ever.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lifetime {
    Ttl(Duration),
    /// Unix milliseconds.
    Until(u64),
}

impl Lifetime {
    pub fn parse(ttl: Option<f64>, expires_at: Option<Timestamp>) -> ApiResult<Option<Self>> {
        match (ttl, expires_at) {
            (None, None) => Ok(None),
            (Some(seconds), None) => Ok(Some(Self::Ttl(parse_ttl(seconds)?))),
            (None, Some(at)) => {
                let nanos = u128::try_from(at.as_nanosecond()).unwrap_or(0);
                Ok(Some(Self::Until(milliseconds(nanos))))
            }
            (Some(_), Some(_)) => Err(ApiError::bad_request(
                "give either ttl or expires_at, not both",
            )),
        }
    }

    /// Of a write that repeats the headers of a read. That has both, and the deadline is the exact one.
    pub fn in_headers(headers: &HeaderMap) -> ApiResult<Option<Self>> {
        if let Some(at) = header(headers, &EXPIRES_AT, time::timestamp)? {
            return Self::parse(None, Some(at));
        }
        let ttl = header(headers, &TTL, time::seconds)?;
        Self::parse(ttl.map(|ttl| ttl.as_secs_f64()), None)
    }

    /// Gives the value of a write this lifetime.
    pub fn apply(self, coordinator: &Coordinator, write: &mut WriteRequest) -> ApiResult<()> {
        match self {
            Self::Ttl(ttl) => write.ttl = Some(milliseconds(ttl.as_nanos())),
            Self::Until(deadline)
                if coordinator.time_left(deadline) > TTL_MAX + CLOCK_TOLERANCE =>
            {
                return Err(ApiError::bad_request(
                    "expires_at may be at most ten years ahead",
                ));
            }
            // unless the cluster's clocks are that far back too
            Self::Until(deadline)
                if deadline < DEADLINE_MIN_MS && coordinator.time_left(deadline).is_zero() =>
            {
                return Err(ApiError::bad_request(
                    "expires_at is before 2020, like a time that was never set; leave it out for a value that never expires",
                ));
            }
            Self::Until(deadline) => write.value = write.value.take().map(|v| v.until(deadline)),
        }
        Ok(())
    }
}

fn header<T>(
    headers: &HeaderMap,
    name: &HeaderName,
    parse: fn(&str) -> Result<T, TimeError>,
) -> ApiResult<Option<T>> {
    let text = headers.get(name).map(|text| text.to_str().unwrap_or("?"));
    let parsed = text.map(parse).transpose();
    parsed.map_err(|why| ApiError::bad_request(format!("{name}: {why}")))
}

/// A batch that ignored these headers would store its values for ever.
pub fn refuse_in_batch(headers: &HeaderMap) -> ApiResult<()> {
    if headers.contains_key(TTL) || headers.contains_key(EXPIRES_AT) {
        return Err(ApiError::bad_request(
            "a batch takes neither X-Ring-TTL nor X-Ring-Expires-At; give each entry its \"ttl\" or \"expires_at\"",
        ));
    }
    Ok(())
}

pub fn parse_ttl(seconds: f64) -> ApiResult<Duration> {
    ttl_of(seconds).ok_or_else(|| {
        let (least, most) = (TTL_MIN.as_secs(), TTL_MAX.as_secs());
        ApiError::bad_request(format!(
            "ttl must be {least} to {most} seconds (ten years); a value without a ttl never expires"
        ))
    })
}

/// Only an election can keep a deadline, and `consistency=one` holds none.
pub fn check_keep_ttl(lifetime: Option<Lifetime>, consistency: Consistency) -> ApiResult<()> {
    let why = if lifetime.is_some() {
        "give only one of ttl, expires_at and keep_ttl"
    } else if consistency == Consistency::One {
        "keep_ttl needs a quorum; leave out consistency=one, or send ttl"
    } else {
        return Ok(());
    };
    Err(ApiError::bad_request(why))
}

/// What stands either in the body or in the query.
pub fn given_once<T>(in_body: Option<T>, in_query: Option<T>) -> ApiResult<Option<T>> {
    if in_body.is_some() && in_query.is_some() {
        return Err(ApiError::bad_request(
            "give the time to live once: in the body or in the query",
        ));
    }
    Ok(in_body.or(in_query))
}

/// Rounded up, so that no value expires early.
pub fn milliseconds(nanos: u128) -> u64 {
    u64::try_from(nanos.div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// The deadline that a write with this `ttl` has got.
pub fn deadline_of(ttl: Option<u64>, written: &WriteOutcome) -> Option<u64> {
    Some(written.ttl_start? + ttl?)
}

/// The fields of an answer about a value that expires.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct TimeLeft {
    pub ttl: f64,
    #[serde(serialize_with = "with_milliseconds")]
    pub expires_at: Timestamp,
}

fn with_milliseconds<S: Serializer>(time: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{time:.3}"))
}

impl TimeLeft {
    pub fn until(coordinator: &Coordinator, deadline: u64) -> Self {
        Self {
            // not `as_secs_f64`, whose sum can have seventeen digits
            ttl: coordinator.time_left(deadline).as_millis() as f64 / 1000.0,
            expires_at: timestamp_of_ms(deadline),
        }
    }

    /// For answers without a JSON body.
    pub fn in_headers(left: Option<Self>, mut answer: Response) -> Response {
        let Some(left) = left else { return answer };
        let expires_at = format!("{:.3}", left.expires_at);
        for (name, text) in [(TTL, left.ttl.to_string()), (EXPIRES_AT, expires_at)] {
            if let Ok(text) = HeaderValue::try_from(text) {
                answer.headers_mut().insert(name, text);
            }
        }
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_is_rounded_up_and_may_have_passed() {
        let until = |text: &str| Lifetime::parse(None, text.parse().ok()).expect("valid");
        assert_eq!(
            until("1970-01-01T00:00:01.0001Z"),
            Some(Lifetime::Until(1001))
        );
        assert_eq!(until("1960-01-01T00:00:00Z"), Some(Lifetime::Until(0)));
    }
}
