//! `history` and `revert`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, builder::RangedU64ValueParser};
use jiff::{SignedDuration, Timestamp, civil, tz::TimeZone};
use ringmaster_client::history::Keys;
use ringmaster_ops::data::history::CHANGES_MAX;
use ringmaster_shared::{
    api::versions::{ALL_KEYS, ROWS_DEFAULT},
    time,
};

use super::values::OutputArgs;
use crate::cli::error::CliError;

/// Show who changed a key or the keys of a prefix, and when; also deleted keys.
///
/// The cluster keeps this for the prefixes in its setting history.prefixes. A TIME is an age such as 10m, a time of
/// day in UTC such as 14:07:31, or an RFC 3339 time such as 2027-01-31T14:07:31Z.
#[derive(Debug, Clone, Args)]
pub struct HistoryArgs {
    /// The key
    #[arg(required_unless_present = "prefix")]
    key: Option<String>,
    /// All keys that begin with this; '*' for all keys
    #[arg(long, value_name = "PREFIX", value_parser = prefix, conflicts_with = "key")]
    prefix: Option<String>,
    /// Only the changes after this time
    #[arg(long, value_name = "TIME", value_parser = past)]
    pub since: Option<Past>,
    /// Only the changes up to this time
    #[arg(long, value_name = "TIME", value_parser = past)]
    pub until: Option<Past>,
    /// The number of changes to show, the latest first; at most 500
    #[arg(long, value_name = "NUMBER", default_value_t = ROWS_DEFAULT,
        value_parser = RangedU64ValueParser::<usize>::new().range(1..=CHANGES_MAX as u64))]
    pub limit: usize,
    /// Show what each change did to the value; the token must be allowed to write the keys
    #[arg(long)]
    pub diff: bool,
    /// Remove all their values from the history permanently; exit 1 if a node still has them
    #[arg(long, conflicts_with_all = ["since", "until", "limit", "diff"])]
    pub purge: bool,
    /// Confirm the purge
    #[arg(long, requires = "purge")]
    pub yes: bool,
    #[command(flatten)]
    pub output: OutputArgs,
}

/// Put a key or the keys of a prefix back as they were at some time.
///
/// It shows a preview and saves a plan, which --apply carries out. A key that has changed since the preview stays as
/// it is. Each key is written on its own; after an interruption, apply the plan again. A revert can be reverted.
#[derive(Debug, Clone, Args)]
pub struct RevertArgs {
    /// The key
    #[arg(required_unless_present_any = ["prefix", "apply"])]
    key: Option<String>,
    /// All keys that begin with this; '*' for all keys
    #[arg(long, value_name = "PREFIX", value_parser = prefix, conflicts_with = "key")]
    prefix: Option<String>,
    /// An age such as 10m, a time of day in UTC, or a time as `history` prints it, which includes that change
    #[arg(long, value_name = "TIME", value_parser = past, required_unless_present = "apply")]
    pub to: Option<Past>,
    /// Also delete the keys that had no value then
    #[arg(long)]
    pub delete: bool,
    /// Continue although the history may lack changes since that time
    #[arg(long)]
    pub incomplete: bool,
    /// Save the plan in this file, which will hold the values [default: a temporary file]
    #[arg(long, value_name = "FILE", conflicts_with = "yes")]
    pub plan: Option<PathBuf>,
    /// Carry out the plan of a preview
    #[arg(long, value_name = "FILE", conflicts_with_all = ["key", "prefix", "to", "delete", "incomplete", "plan", "yes"])]
    pub apply: Option<PathBuf>,
    /// Make the plan, and carry it out at once
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub output: OutputArgs,
}

fn keys(key: Option<&String>, prefix: Option<&String>) -> Keys {
    let prefix = || Keys::Prefix(prefix.cloned().unwrap_or_default());
    key.cloned().map_or_else(prefix, Keys::Key)
}

impl HistoryArgs {
    pub fn keys(&self) -> Keys {
        keys(self.key.as_ref(), self.prefix.as_ref())
    }
}

impl RevertArgs {
    pub fn keys(&self) -> Keys {
        keys(self.key.as_ref(), self.prefix.as_ref())
    }

    pub fn writes(&self) -> bool {
        self.yes || self.apply.is_some()
    }
}

/// An unset shell variable must not select all keys.
fn prefix(text: &str) -> Result<String, &'static str> {
    match text {
        "" => Err("it is empty; '*' stands for all keys"),
        ALL_KEYS => Ok(String::new()),
        _ => Ok(text.to_owned()),
    }
}

/// A time as the operator gave it. What it means depends on the cluster's clock, because this machine's may be wrong.
#[derive(Debug, Clone)]
pub struct Past(String);

impl Past {
    pub fn at(&self, now: Timestamp) -> Result<Timestamp, CliError> {
        let Self(text) = self;
        at_or_before(text, now)
            .map_err(|why| CliError::usage(format!("invalid time '{text}': {why}")))
    }
}

/// Checks only the form: at the end of time, nothing is in the future.
fn past(text: &str) -> Result<Past, &'static str> {
    let end = Timestamp::MAX - SignedDuration::from_hours(48);
    at_or_before(text, end).map(|_| Past(text.to_owned()))
}

fn at_or_before(text: &str, now: Timestamp) -> Result<Timestamp, &'static str> {
    /// A node's clock may be so far ahead of `now`.
    const SKEW: Duration = Duration::from_secs(60);
    let of_day = || {
        let has_seconds = text.matches(':').count() == 2 && !text.contains(['-', '+']);
        let clock: civil::Time = text
            .trim_end_matches('Z')
            .parse()
            .ok()
            .filter(|_| has_seconds)?;
        let today = TimeZone::UTC.to_datetime(now).date().to_datetime(clock);
        let today = TimeZone::UTC.to_timestamp(today).ok()?;
        Some(today - SignedDuration::from_hours(if today > now + SKEW { 24 } else { 0 }))
    };
    let decimals = text
        .split_once('.')
        .map(|(_, rest)| rest.bytes().take_while(u8::is_ascii_digit).count());
    // 14:07 may be a time of day or an age
    let age = || {
        now.checked_sub(time::duration(text).ok().filter(|_| !text.contains(':'))?)
            .ok()
    };
    match time::timestamp(text).ok().or_else(of_day).or_else(age) {
        Some(time) if time > now + SKEW => Err("it is in the future"),
        // `history` prints milliseconds, and a version may come later in its millisecond
        Some(time) if decimals == Some(3) => Ok(time + SignedDuration::from_nanos(999_999)),
        Some(time) => Ok(time),
        None => Err(
            "expected an age such as 10m, a time of day in UTC such as 14:07:31, or a time such as 2027-01-31T14:07:31Z",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_one_reading_or_is_refused() {
        let now = "2027-01-31T10:00:00Z".parse().expect("a time");
        for (text, meant) in [
            ("10m", Some("2027-01-31T09:50:00Z")),
            ("09:07:31.250", Some("2027-01-31T09:07:31.250999999Z")),
            ("09:07:31", Some("2027-01-31T09:07:31Z")),
            ("14:07:31.5Z", Some("2027-01-30T14:07:31.5Z")),
            ("2027-01-31T10:30:00+01:00", Some("2027-01-31T09:30:00Z")),
            ("2027-01-31T10:30:00Z", None),
            ("2027-01-31T09:30:00", None),
            ("09:30:00+01", None),
            ("09:07", None),
            ("90", None),
            ("", None),
        ] {
            let found = at_or_before(text, now).ok().map(|time| time.to_string());
            assert_eq!(found.as_deref(), meant, "{text}");
        }
    }
}
