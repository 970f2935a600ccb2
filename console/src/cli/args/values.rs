//! Arguments and parsers that several verbs share.

use std::{sync::LazyLock, time::Duration};

use clap::Args;
use ringmaster_ops::operations::progress::WAIT_SECONDS;
use ringmaster_shared::{
    api::expiry::ttl_of,
    time::{self, TimeError},
};

use crate::output::Output;

/// The default `--timeout` of ring changes and merges.
pub static WAIT: LazyLock<String> = LazyLock::new(|| format!("{WAIT_SECONDS}s"));

#[derive(Debug, Clone, Default, Args)]
pub struct OutputArgs {
    /// Output format
    #[arg(long, short = 'o', value_enum, ignore_case = true, default_value_t)]
    pub output: Output,
}

/// A time to live. A number without a unit is seconds, as in the REST API.
pub fn ttl(text: &str) -> Result<Duration, String> {
    let ttl = time::seconds(text).map_err(|why| why.to_string())?;
    ttl_of(ttl.as_secs_f64())
        .ok_or_else(|| "a time to live is between 1s and 3653d (ten years)".to_owned())
}

/// How far to look back. It needs a unit, because 26 may mean seconds or hours.
pub fn age(text: &str) -> Result<Duration, TimeError> {
    let age = time::duration(text)?;
    (!age.is_zero()).then_some(age).ok_or(TimeError::Duration)
}

/// A number of days, or a duration of whole days.
pub fn days(text: &str) -> Result<u32, &'static str> {
    const DAY: u128 = Duration::from_secs(24 * 3600).as_nanos();
    let with_unit = || {
        let nanos = time::duration(text).ok()?.as_nanos();
        u32::try_from(nanos / DAY)
            .ok()
            .filter(|_| nanos.is_multiple_of(DAY))
    };
    let days = text.parse().ok().or_else(with_unit);
    days.filter(|days| *days > 0)
        .ok_or("expected one or more whole days, such as 365, 90d or 4w")
}
