//! Arguments and parsers that several verbs share.

use std::time::Duration;

use clap::Args;
use jiff::{SignedDuration, Span, SpanRelativeTo};
use ringmaster_shared::{api::expiry::ttl_of, id::NodeId};

use crate::output::Output;

#[derive(Debug, Clone, Default, Args)]
pub struct OutputArgs {
    /// Output format
    #[arg(long, short = 'o', value_enum, ignore_case = true, default_value_t)]
    pub output: Output,
}

pub fn node_id(text: &str) -> Result<NodeId, String> {
    NodeId::new(text).map_err(|e| e.to_string())
}

/// A time to live. A number without a unit is seconds, as in the REST API.
pub fn ttl(text: &str) -> Result<Duration, String> {
    let with_unit = |_| duration(text).map(|time| time.as_secs_f64());
    let seconds = text.parse().or_else(with_unit)?;
    ttl_of(seconds).ok_or_else(|| "a time to live is between 1s and 3653d (ten years)".to_owned())
}

pub fn duration(text: &str) -> Result<SignedDuration, String> {
    let parsed = text.parse::<Span>().and_then(|span| {
        let days = SpanRelativeTo::days_are_24_hours();
        span.to_duration(days)
    });
    match parsed {
        Ok(time) if time.is_positive() => Ok(time),
        _ => Err("expected a number with a unit, such as 90s, 15m, 2h or 3d".to_owned()),
    }
}
