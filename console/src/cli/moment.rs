//! Reads a moment of the command line by the cluster's clock, and reports how it has read a local one.

use std::path::Path;

use jiff::{Timestamp, tz::TimeZone};
use ringmaster_ops::format::{age, between};
use ringmaster_shared::time::{Moment, Reading, TimeFormat};

use super::error::{CliError, Result};
use crate::output::report;

/// `None` if a zone is configured, and cannot be loaded. A machine without one, such as a container, runs in UTC.
fn local_zone() -> Option<TimeZone> {
    let is_configured =
        std::env::var_os("TZ").is_some() || Path::new("/etc/localtime").symlink_metadata().is_ok();
    let zone = TimeZone::try_system().ok();
    zone.or((!is_configured).then_some(TimeZone::UTC))
}

pub fn read(moment: &Moment, now: Timestamp) -> Result<Reading> {
    let (text, zone) = (moment.as_str(), local_zone());
    let reading = moment.read(now, zone.as_ref());
    let reading =
        reading.map_err(|why| CliError::usage(format!("invalid time '{text}': {why}")))?;
    // also in UTC, because the operator may be logged in from another zone
    if let Some(zone) = zone.filter(|_| moment.is_local()) {
        let time = TimeFormat::Local(zone).full(reading.time, 0);
        report!(
            "{text} is read as {time}, {} ago",
            age(between(reading.time, now))
        );
    }
    Ok(reading)
}
