//! A moment in the past, as an operator types it. What it means depends on the cluster's clock, because that of the
//! operator's machine may be wrong.

use std::{str::FromStr, time::Duration};

use jiff::{
    SignedDuration, Timestamp, civil,
    fmt::temporal::Pieces,
    tz::{Offset, TimeZone},
};

use super::{TimeError, duration, timestamp};

/// How far a node's clock may be ahead.
const SKEW: Duration = Duration::from_secs(60);
const DAY: SignedDuration = SignedDuration::from_hours(24);
const LEAP_YEAR: i16 = 2000;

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
    /// `14:07:30`, or `36:00:00`, which is no time of day.
    Bare(Option<civil::Time>, Duration),
}

/// What `14:07:30` without a zone means. Scripts rely on the reading of each subcommand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BareTime {
    Utc,
    Age,
    /// UTC if that is within this last period, and else an age.
    UtcWithin(Duration),
}

/// The time that a [`Moment`] names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reading {
    pub time: Timestamp,
    /// The last nanosecond that has the typed digits: `14:07:30Z` is a whole second.
    pub end: Timestamp,
    pub is_age: bool,
    /// For a time without an offset that is not read as local time: how to write it as that.
    pub as_local: Option<String>,
}

impl FromStr for Moment {
    type Err = TimeError;

    fn from_str(text: &str) -> Result<Self, TimeError> {
        let text = text.trim();
        let zoned = text.replace(" UTC", "Z");
        let unzoned = || match duration(text).ok()? {
            age if text.contains(':') => Some(Form::Bare(text.parse().ok(), age)),
            age => Some(Form::Age(age)),
        };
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
        let form = (timestamp(&zoned).ok().map(Form::Time))
            .or_else(of_day)
            .or_else(|| of_year(""))
            .or_else(|| of_year("Z").filter(|_| is_piped_day(text)))
            .or_else(unzoned)
            .or_else(|| local().map(Form::Local));
        Ok(Self {
            text: text.to_owned(),
            form: form.ok_or(TimeError::Moment)?,
        })
    }
}

/// The clock and the offset of a [`timestamp`].
fn with_offset(text: &str) -> Option<(civil::DateTime, Offset)> {
    let time = timestamp(text).ok()?;
    let offset = Pieces::parse(text).ok()?.to_numeric_offset()?;
    Some((offset.to_datetime(time), offset))
}

/// `01-31 14:07`, which `top` prints into a pipe. It is UTC.
fn is_piped_day(text: &str) -> bool {
    text.len() == "01-31 14:07".len() && text.contains(' ') && text.contains(':')
}

impl Moment {
    pub fn as_str(&self) -> &str {
        &self.text
    }

    pub fn has_date(&self) -> bool {
        matches!(self.form, Form::Time(_) | Form::DayOfYear(..))
    }

    /// Whether it is read in the operator's zone.
    pub fn is_local(&self) -> bool {
        matches!(self.form, Form::Local(_))
    }

    /// The digits after the seconds.
    pub fn decimals(&self) -> u32 {
        let rest = self
            .text
            .split_once(['.', ','])
            .map_or("", |(_, rest)| rest);
        rest.bytes().take_while(u8::is_ascii_digit).take(9).count() as u32
    }

    /// A time that is still to come means yesterday, or last year. `local` is the operator's zone.
    pub fn read(
        &self,
        now: Timestamp,
        bare: BareTime,
        local: &TimeZone,
    ) -> Result<Reading, TimeError> {
        let ago = |age| Some((now.checked_sub(age).unwrap_or(Timestamp::UNIX_EPOCH), true));
        let in_zone = |clock, zone: &TimeZone| Some((last(clock, zone, now)?, false));
        let found = match self.form {
            Form::Age(age) => ago(age),
            Form::Time(time) => Some((time, false)),
            Form::DayOfYear(day, offset) => last_day(day, offset, now).map(|time| (time, false)),
            Form::TimeOfDay(clock, offset) => in_zone(clock, &TimeZone::fixed(offset)),
            Form::Local(clock) => in_zone(clock, local),
            Form::Bare(clock, age) => {
                let in_utc = clock.and_then(|clock| in_zone(clock, &TimeZone::UTC));
                match bare {
                    BareTime::Utc => in_utc,
                    BareTime::Age => ago(age),
                    BareTime::UtcWithin(period) => in_utc
                        .filter(|(time, _)| *time <= now && *time + period > now)
                        .or_else(|| ago(age)),
                }
            }
        };
        let (time, is_age) = found.ok_or(TimeError::Moment)?;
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
        // with the offset of that time, which a change to or from summer time makes another than today's
        let spelled = |time: Timestamp| {
            let offset = time.to_zoned(local.clone()).strftime("%:z").to_string();
            self.text.replace(' ', "T") + if offset == "+00:00" { "Z" } else { &offset }
        };
        let as_local = match self.form {
            Form::Bare(Some(clock), _) => last(clock, local, now).map(spelled),
            Form::DayOfYear(..) if is_piped_day(&self.text) => Some(spelled(time)),
            _ => None,
        };
        Ok(Reading {
            time,
            end: time + SignedDuration::from_nanos(unit - 1),
            is_age,
            as_local,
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
    let times = [latest, latest - DAY].into_iter().flat_map(|day| {
        let shown = zone.to_ambiguous_timestamp(zone.to_datetime(day).date().to_datetime(clock));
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

    const HOUR: BareTime = BareTime::UtcWithin(Duration::from_secs(3600));

    fn read(text: &str, now: &str, bare: BareTime, zone: &str) -> Result<Reading, TimeError> {
        let zone = TimeZone::posix(zone).expect("a zone");
        text.parse::<Moment>()?
            .read(now.parse().expect("a time"), bare, &zone)
    }

    #[test]
    fn a_moment_has_one_reading_in_every_zone_or_is_refused() {
        for (text, bare, meant) in [
            ("10m", BareTime::Utc, Some("31T09:50:00Z")),
            ("09:07:31.250", BareTime::Utc, Some("31T09:07:31.25Z")),
            ("09:07:31", BareTime::Utc, Some("31T09:07:31Z")),
            ("14:07:31.5Z", BareTime::Utc, Some("30T14:07:31.5Z")),
            ("10:30:00+01", BareTime::Utc, Some("31T09:30:00Z")),
            ("04:30-05:00", BareTime::Age, Some("31T09:30:00Z")),
            ("00:30:00+01:00", BareTime::Utc, Some("30T23:30:00Z")),
            ("23:30:00-05:00", BareTime::Utc, Some("31T04:30:00Z")),
            ("2027-01-31T10:30:00+01:00", HOUR, Some("31T09:30:00Z")),
            ("01:00:00", BareTime::Age, Some("31T09:00:00Z")),
            ("36:00:00", BareTime::Age, Some("29T22:00:00Z")),
            ("09:30:00", HOUR, Some("31T09:30:00Z")),
            ("00:10:00", HOUR, Some("31T09:50:00Z")),
            ("00:10:00Z", HOUR, Some("31T00:10:00Z")),
            ("36:00:00", BareTime::Utc, None),
            ("2027-01-31T10:30:00Z", BareTime::Utc, None),
            ("2027-01-31T09:30:00", BareTime::Utc, None),
            ("09:30:00 UTC", BareTime::Age, Some("31T09:30:00Z")),
            ("01-30T04:30-05", BareTime::Age, Some("30T09:30:00Z")),
            ("01-30 09:30", BareTime::Age, Some("30T09:30:00Z")),
            ("2027-01-30T093000Z", BareTime::Age, Some("30T09:30:00Z")),
            ("01-30T09:30", BareTime::Utc, None),
            ("01-30", BareTime::Utc, None),
            ("9:07", BareTime::Utc, None),
            ("24:00", BareTime::Utc, None),
            ("T0907", BareTime::Utc, None),
            ("09Z", BareTime::Utc, None),
            ("90", BareTime::Age, None),
            ("", BareTime::Utc, None),
        ] {
            for zone in ["UTC0", "CET-1", "EST5"] {
                let found = read(text, "2027-01-31T10:00:00Z", bare, zone).ok();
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
    fn hours_and_minutes_alone_are_the_latest_such_local_time() {
        // summer time ended at 06:00 UTC
        let (new_york, now) = ("EST5EDT,M3.2.0,M11.1.0", "2027-11-07T15:47:00Z");
        for (text, zone, meant) in [
            ("10:45", new_york, "07T15:45:00Z"),
            ("10:50", new_york, "06T14:50:00Z"),
            ("01:30", new_york, "07T06:30:00Z"),
            ("10:45", "UTC0", "07T10:45:00Z"),
        ] {
            for bare in [BareTime::Utc, BareTime::Age, HOUR] {
                let found = read(text, now, bare, zone).expect(text);
                assert_eq!(found.time.to_string(), format!("2027-11-{meant}"));
            }
        }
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
            let found = read(text, "2027-01-31T10:00:00Z", BareTime::Utc, "UTC0").expect(text);
            assert_eq!(found.end.to_string(), format!("2027-01-31T{end}"));
        }
    }

    #[test]
    fn the_local_spelling_has_the_offset_of_its_own_time() {
        let berlin = "CET-1CEST,M3.5.0,M10.5.0/3";
        // summer time began at 01:00 UTC
        for (text, zone, local) in [
            ("01:30:00", berlin, Some("01:30:00+01:00")),
            ("03:30:00", berlin, Some("03:30:00+02:00")),
            ("23:00:00", berlin, Some("23:00:00+01:00")),
            ("03:30:00", "EST5", Some("03:30:00-05:00")),
            ("03:30:00", "UTC0", Some("03:30:00Z")),
            ("03-27 03:30", berlin, Some("03-27T03:30+01:00")),
            ("03:30:00Z", berlin, None),
        ] {
            let found = read(text, "2027-03-28T10:00:00Z", BareTime::Utc, zone).expect(text);
            assert_eq!(found.as_local.as_deref(), local);
        }
    }
}
