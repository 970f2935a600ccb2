//! A moment in the past, as an operator types it. What it means depends on the cluster's clock, because that of the
//! operator's machine may be wrong.

use std::{str::FromStr, time::Duration};

use jiff::{
    SignedDuration, Timestamp, civil,
    fmt::temporal::Pieces,
    tz::{Offset, TimeZone},
};

use super::{TimeError, date, duration, timestamp};

/// How far a node's clock may be ahead.
const SKEW: Duration = Duration::from_secs(60);
const LEAP_YEAR: i16 = 2000;
/// The default of `git log`, and its `--date=iso` and `--date=rfc`.
const OF_GIT: [&str; 3] = ["%a %b %e %T %Y %z", "%F %T %z", "%a, %e %b %Y %T %z"];

/// An age such as `10m`, a time of day such as `14:07` or `14:07:30+01:00`, or a time with its date.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Moment {
    text: String,
    form: Form,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Age(Duration),
    Time(Timestamp),
    /// `01-31T14:07+01`, as the time that it is in [`LEAP_YEAR`].
    DayOfYear(civil::DateTime, Offset),
    TimeOfDay(civil::Time, Offset),
    /// `14:07`, in the operator's zone.
    Local(civil::Time),
    /// `2027-01-31 14:07`, or a day from its start, in the operator's zone.
    LocalDate(civil::DateTime),
}

/// The time that a [`Moment`] names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reading {
    pub time: Timestamp,
    /// The last nanosecond that has the typed digits: `14:07:30Z` is a whole second.
    pub end: Timestamp,
    pub is_age: bool,
}

impl FromStr for Moment {
    type Err = TimeError;

    fn from_str(text: &str) -> Result<Self, TimeError> {
        let text = text.trim();
        let zoned = text.replace(" UTC", "Z");
        let age = || duration(text).ok().filter(|_| !text.contains(':'));
        // without its leading zero, 2:30 may be in the afternoon
        let local = || {
            text.parse()
                .ok()
                .filter(|_| matches!(text.as_bytes(), [_, _, b':', _, _]))
        };
        let of_day = || {
            let (time, offset) = with_offset(&format!("{LEAP_YEAR}-01-01T{zoned}"))?;
            text.contains(':')
                .then(|| Form::TimeOfDay(time.time(), offset))
        };
        let of_year = |suffix| {
            let (time, offset) = with_offset(&format!("{LEAP_YEAR}-{zoned}{suffix}"))?;
            Some(Form::DayOfYear(time, offset))
        };
        let of_git = || {
            OF_GIT
                .iter()
                .find_map(|form| Timestamp::strptime(form, text).ok())
        };
        let form = (timestamp(&zoned).ok().or_else(of_git).map(Form::Time))
            .or_else(of_day)
            .or_else(|| of_year(""))
            .or_else(|| age().map(Form::Age))
            .or_else(|| local().map(Form::Local))
            .or_else(|| local_date(text).map(Form::LocalDate));
        // tables in a pipe print these in UTC, but an operator would mean local time
        let is_bare = || duration(text).is_ok() || of_year("Z").is_some();
        match form {
            Some(form) => Ok(Self {
                text: text.to_owned(),
                form,
            }),
            None if text.contains(':') && is_bare() => Err(TimeError::NoOffset),
            None => Err(TimeError::Moment),
        }
    }
}

fn local_date(text: &str) -> Option<civil::DateTime> {
    let (day, clock) = text.split_once(['T', ' ']).unwrap_or((text, "00:00"));
    let has_offset = clock.contains(['+', '-', 'Z', 'z', '[']);
    let clock = clock
        .parse()
        .ok()
        .filter(|_| clock.contains(':') && !has_offset)?;
    Some(date(day).ok()?.to_datetime(clock))
}

/// The clock and the offset of a [`timestamp`].
fn with_offset(text: &str) -> Option<(civil::DateTime, Offset)> {
    let time = timestamp(text).ok()?;
    let offset = Pieces::parse(text).ok()?.to_numeric_offset()?;
    Some((offset.to_datetime(time), offset))
}

impl Moment {
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether it means a later time whenever it is read.
    pub fn is_age(&self) -> bool {
        matches!(self.form, Form::Age(_))
    }

    pub fn has_date(&self) -> bool {
        matches!(
            self.form,
            Form::Time(_) | Form::DayOfYear(..) | Form::LocalDate(_)
        )
    }

    /// Whether it is read in the operator's zone.
    pub fn is_local(&self) -> bool {
        matches!(self.form, Form::Local(_) | Form::LocalDate(_))
    }

    /// The digits after the seconds.
    pub fn decimals(&self) -> u32 {
        let rest = self
            .text
            .split_once(['.', ','])
            .map_or("", |(_, rest)| rest);
        rest.bytes().take_while(u8::is_ascii_digit).take(9).count() as u32
    }

    /// A time that is still to come means yesterday, or last year. `local` is the operator's zone, if that is known.
    pub fn read(&self, now: Timestamp, local: Option<&TimeZone>) -> Result<Reading, TimeError> {
        let local = local.ok_or(TimeError::NoZone);
        let found = match self.form {
            Form::Age(age) => Some(now.checked_sub(age).unwrap_or(Timestamp::UNIX_EPOCH)),
            Form::Time(time) => Some(time),
            Form::DayOfYear(day, offset) => last_day(day, offset, now),
            Form::TimeOfDay(clock, offset) => last(clock, &TimeZone::fixed(offset), now),
            Form::Local(clock) => last(clock, local?, now),
            Form::LocalDate(time) => {
                let time = local?.to_ambiguous_timestamp(time).unambiguous();
                Some(time.map_err(|_| TimeError::Ambiguous)?)
            }
        };
        let time = found.ok_or(TimeError::Moment)?;
        let is_age = matches!(self.form, Form::Age(_));
        if time > now + SKEW {
            return Err(TimeError::Future);
        }
        let unit = match self.decimals() {
            _ if is_age => 1,
            0 if self
                .text
                .split(['Z', 'z', '+'])
                .next()
                .is_some_and(is_minute) =>
            {
                60_000_000_000
            }
            decimals => 10_i64.pow(9 - decimals),
        };
        Ok(Reading {
            time,
            end: time + SignedDuration::from_nanos(unit - 1),
            is_age,
        })
    }
}

/// Whether a time ends with its minutes, apart from a negative offset.
fn is_minute(text: &str) -> bool {
    let after_hours = text.split_once(':').map_or("", |(_, rest)| rest);
    !after_hours
        .split('-')
        .next()
        .unwrap_or_default()
        .contains(':')
}

/// The last time at which the clocks of a zone showed this.
fn last(clock: civil::Time, zone: &TimeZone, now: Timestamp) -> Option<Timestamp> {
    let latest = now + SKEW;
    let today = zone.to_datetime(latest).date();
    let times = [today, today.yesterday().ok()?]
        .into_iter()
        .flat_map(|day| {
            let shown = zone.to_ambiguous_timestamp(day.to_datetime(clock));
            [shown.earlier(), shown.later()]
        });
    times.flatten().filter(|time| *time <= latest).max()
}

/// The last time at which the calendar and the clocks of an offset showed this, in any year.
fn last_day(day: civil::DateTime, offset: Offset, now: Timestamp) -> Option<Timestamp> {
    let latest = now + SKEW;
    let years = (LEAP_YEAR..=offset.to_datetime(latest).year()).rev();
    let mut times = years.filter_map(|year| {
        let day = day.with().year(year).build().ok()?;
        offset.to_timestamp(day).ok()
    });
    times.find(|time| *time <= latest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str, now: &str, zone: &str) -> Result<Reading, TimeError> {
        let zone = TimeZone::posix(zone).ok();
        let moment: Moment = text.parse()?;
        moment.read(now.parse().expect("a time"), zone.as_ref())
    }

    #[test]
    fn a_moment_has_one_reading_in_every_zone_or_is_refused() {
        use TimeError::{Future, Moment, NoOffset};
        for (text, meant) in [
            ("10m", Ok("31T09:50:00Z")),
            ("14:07:31.5Z", Ok("30T14:07:31.5Z")),
            ("10:30:00+01", Ok("31T09:30:00Z")),
            ("04:30-05:00", Ok("31T09:30:00Z")),
            ("00:30:00+01:00", Ok("30T23:30:00Z")),
            ("23:30:00-05:00", Ok("31T04:30:00Z")),
            ("2027-01-31T10:30:00+01:00", Ok("31T09:30:00Z")),
            ("09:30:00 UTC", Ok("31T09:30:00Z")),
            ("01-30T04:30-05", Ok("30T09:30:00Z")),
            ("2027-01-30T093000Z", Ok("30T09:30:00Z")),
            ("Fri Jan 8 14:03:22 2027 +0100", Ok("08T13:03:22Z")),
            ("2027-01-08 14:03:22 +0100", Ok("08T13:03:22Z")),
            ("Fri, 8 Jan 2027 14:03:22 -0500", Ok("08T19:03:22Z")),
            ("09:07:31.250", Err(NoOffset)),
            ("09:07:31", Err(NoOffset)),
            ("36:00:00", Err(NoOffset)),
            ("01-30 09:30", Err(NoOffset)),
            ("01-30T09:30", Err(NoOffset)),
            ("2027-01-31T10:30:00Z", Err(Future)),
            ("01-30", Err(Moment)),
            ("27-01-30", Err(Moment)),
            ("9:07", Err(Moment)),
            ("24:00", Err(Moment)),
            ("T0907", Err(Moment)),
            ("09Z", Err(Moment)),
            ("90", Err(Moment)),
            ("", Err(Moment)),
        ] {
            for zone in ["UTC0", "CET-1", "EST5", "unknown"] {
                let found = read(text, "2027-01-31T10:00:00Z", zone);
                let meant = meant.map(|meant| format!("2027-01-{meant}"));
                assert_eq!(
                    found.map(|found| found.time.to_string()),
                    meant,
                    "{text} in {zone}"
                );
            }
        }
    }

    #[test]
    fn a_time_without_an_offset_is_local() {
        // summer time ended at 06:00 UTC
        let (new_york, now) = ("EST5EDT,M3.2.0,M11.1.0", "2027-11-07T15:47:00Z");
        for (text, zone, meant) in [
            ("10:45", new_york, Ok("07T15:45:00Z")),
            ("10:50", new_york, Ok("06T14:50:00Z")),
            ("01:30", new_york, Ok("07T06:30:00Z")),
            ("10:45", "UTC0", Ok("07T10:45:00Z")),
            ("2027-11-06 14:03", new_york, Ok("06T18:03:00Z")),
            ("2027-11-06T14:03:30", new_york, Ok("06T18:03:30Z")),
            ("2027-11-06", new_york, Ok("06T04:00:00Z")),
            ("2027-11-07 01:30", new_york, Err(TimeError::Ambiguous)),
            ("10:45", "unknown", Err(TimeError::NoZone)),
            ("2027-11-06", "unknown", Err(TimeError::NoZone)),
        ] {
            let found = read(text, now, zone).map(|found| found.time.to_string());
            assert_eq!(
                found,
                meant.map(|meant| format!("2027-11-{meant}")),
                "{text}"
            );
        }
        // 24 hours before 00:30 is the day before yesterday, if that day had 23
        let found = read("23:00", "2027-03-15T04:30:00Z", new_york).expect("a time");
        assert_eq!(found.time.to_string(), "2027-03-15T03:00:00Z");
    }

    #[test]
    fn a_time_lasts_as_long_as_its_last_digit() {
        for (text, end) in [
            ("09:07Z", "09:07:59.999999999Z"),
            ("2027-01-31T04:07-05:00", "09:07:59.999999999Z"),
            ("04:07:31-05:00", "09:07:31.999999999Z"),
            ("09:07:31.250Z", "09:07:31.250999999Z"),
            ("09:07:31.250000002Z", "09:07:31.250000002Z"),
            ("1.5m", "09:58:30Z"),
        ] {
            let found = read(text, "2027-01-31T10:00:00Z", "UTC0").expect(text);
            assert_eq!(found.end.to_string(), format!("2027-01-31T{end}"));
        }
    }
}
