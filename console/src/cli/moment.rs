//! Reads a moment of the command line by the cluster's clock, and reports how it has read one without a zone.

use jiff::{Timestamp, tz::TimeZone};
use ringmaster_ops::format::{age, between};
use ringmaster_shared::time::{BareTime, Moment, Reading, TimeFormat};

use super::error::{CliError, Result};
use crate::output::report;

pub fn read(moment: &Moment, now: Timestamp, bare: BareTime) -> Result<Reading> {
    let text = moment.as_str();
    let zone = TimeZone::system();
    let reading = moment.read(now, bare, &zone);
    let reading =
        reading.map_err(|why| CliError::usage(format!("invalid time '{text}': {why}")))?;
    let ago = age(between(reading.time, now));
    // also in UTC, because the operator may be logged in from another zone
    if let Some(local) = &reading.as_local {
        let how = if reading.is_age { "an age" } else { "UTC" };
        report!("warning: {text} is read as {how}, {ago} ago; for local time, write {local}");
    } else if moment.is_local() {
        let time = TimeFormat::Local(zone).full(reading.time, 0);
        report!("{text} is read as {time}, {ago} ago");
    }
    Ok(reading)
}
