//! Durations and points in time as people and programs write them, for flags, settings, files and the API.
//!
//! A text with two readings is refused. An error names the accepted forms, and does not repeat the text.

mod format;
mod moment;

use std::{fmt, time::Duration};

use jiff::{Span, SpanRelativeTo, Timestamp, civil::Date};
use serde::{
    Deserialize, Deserializer,
    de::{self, Visitor},
};
use thiserror::Error;

pub use self::{
    format::TimeFormat,
    moment::{Moment, Reading},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum TimeError {
    #[error("expected a number with a unit, such as 500ms, 90s, 15m, 1h30m or 1.5d")]
    Duration,
    #[error("expected seconds, or a number with a unit, such as 90, 1.5, 30s, 15m, 1h30m or 1.5d")]
    Seconds,
    #[error("expected whole seconds, such as 90, 30s or 15m")]
    WholeSeconds,
    #[error("expected an RFC 3339 time with an offset, such as 2027-01-05T10:30:00Z")]
    Timestamp,
    #[error("expected a date as YYYY-MM-DD, such as 2027-06-30")]
    Date,
    #[error(
        "expected an age such as 10m, a local time such as 09:30 or 2027-01-31 14:07, or a time with its offset such as 14:07:31Z or 2027-01-31T15:07:31+01:00"
    )]
    Moment,
    #[error(
        "it has no offset; append Z for UTC, as in 14:07:31Z, or your offset, as in 15:07:31+01:00; write an age as 1h30m"
    )]
    NoOffset,
    #[error(
        "a change of the clocks has skipped or repeated this local time; append its offset, such as +01:00"
    )]
    Ambiguous,
    #[error(
        "the local time zone cannot be loaded; set TZ to a name such as Europe/Berlin, or append an offset such as +01:00"
    )]
    NoZone,
    #[error("it is in the future")]
    Future,
}

/// A duration with its units: `200ms`, `1m30s`, `1.5 days`, `PT2H`. A day has 24 hours.
///
/// Months and years have no fixed length, so they are refused, as is `M`, which may mean months or minutes.
pub fn duration(text: &str) -> Result<Duration, TimeError> {
    let text = text.trim();
    let mut units = text.split(|c: char| !c.is_ascii_alphabetic());
    let may_be_months = !text.starts_with('P') && units.any(|unit| unit == "M");
    if may_be_months || may_group_thousands(text) {
        return Err(TimeError::Duration);
    }
    let text = text.to_ascii_lowercase();
    span(&text)
        .or_else(|| fraction(&text))
        .ok_or(TimeError::Duration)
}

/// `1,500s` is 1.5 or 1500 seconds, depending on the country.
fn may_group_thousands(text: &str) -> bool {
    let mut after_commas = text.split(',').skip(1);
    after_commas.any(|rest| rest.bytes().take_while(u8::is_ascii_digit).count() == 3)
}

fn span(text: &str) -> Option<Duration> {
    let span: Span = text.parse().ok()?;
    let signed = span.to_duration(SpanRelativeTo::days_are_24_hours());
    signed.ok()?.try_into().ok()
}

/// One number with its unit. `jiff` takes no fraction of a day or a week.
fn fraction(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.')?);
    if !unit.trim_start().bytes().all(|b| b.is_ascii_alphabetic()) {
        return None;
    }
    let seconds = number.parse::<f64>().ok()? * span(&format!("1{unit}"))?.as_secs_f64();
    Duration::try_from_secs_f64(seconds).ok()
}

/// A [`duration`], or a number of seconds.
pub fn seconds(text: &str) -> Result<Duration, TimeError> {
    let whole = text.trim().parse().ok().map(Duration::from_secs);
    whole
        .or_else(|| Duration::try_from_secs_f64(text.trim().parse().ok()?).ok())
        .or_else(|| duration(text).ok())
        .ok_or(TimeError::Seconds)
}

/// [`seconds`] where a fraction would be dropped.
pub fn whole_seconds(text: &str) -> Result<u64, TimeError> {
    let whole = seconds(text).ok().filter(|time| time.subsec_nanos() == 0);
    Ok(whole.ok_or(TimeError::WholeSeconds)?.as_secs())
}

/// A point in time. A local time needs a zone, and a Unix time may be seconds or milliseconds, so both are refused.
pub fn timestamp(text: &str) -> Result<Timestamp, TimeError> {
    let (date, time) = text
        .split_once(['T', 't', ' '])
        .ok_or(TimeError::Timestamp)?;
    let (clock, offset) = time.split_at(time.find(['Z', 'z', '+', '-']).unwrap_or(0));
    // `T10-20` would be ten o'clock at UTC-20
    if clock.len() == "10".len() && offset.starts_with('-') {
        return Err(TimeError::Timestamp);
    }
    // RFC 3339 has no limit on decimals
    let nanoseconds = clock
        .find(['.', ','])
        .and_then(|at| clock.split_at_checked(at + 10));
    let nanoseconds = nanoseconds.filter(|(_, rest)| rest.bytes().all(|b| b.is_ascii_digit()));
    let clock = nanoseconds.map_or(clock, |(clock, _)| clock);
    let parsed = format!("{date}T{clock}{offset}").parse();
    parsed.map_err(|_| TimeError::Timestamp)
}

/// A day. With a short year, `27-06-30` may be in 2027 or in 2030.
pub fn date(text: &str) -> Result<Date, TimeError> {
    let date = Date::strptime("%Y-%m-%d", text).ok();
    date.filter(|date| date.year() >= 1000)
        .ok_or(TimeError::Date)
}

/// For `deserialize_with`: a number, or the text of [`seconds`]. The caller checks the range.
pub fn seconds_field<'de, D: Deserializer<'de>>(from: D) -> Result<f64, D::Error> {
    let parse = |text: &str| {
        let with_unit = |_| seconds(text).map(|time| time.as_secs_f64());
        text.parse().or_else(with_unit)
    };
    from.deserialize_any(Field(parse, TimeError::Seconds))
}

pub fn optional_seconds_field<'de, D: Deserializer<'de>>(from: D) -> Result<Option<f64>, D::Error> {
    #[derive(Deserialize)]
    struct Present(#[serde(deserialize_with = "seconds_field")] f64);
    Ok(Option::deserialize(from)?.map(|Present(seconds)| seconds))
}

/// For `deserialize_with`: a number, or the text of [`whole_seconds`].
pub fn whole_seconds_field<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    from.deserialize_any(Field(whole_seconds, TimeError::WholeSeconds))
}

pub fn optional_whole_seconds_field<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<u64>, D::Error> {
    #[derive(Deserialize)]
    struct Present(#[serde(deserialize_with = "whole_seconds_field")] u64);
    Ok(Option::deserialize(from)?.map(|Present(seconds)| seconds))
}

/// For `deserialize_with`: the text of a [`timestamp`].
pub fn optional_timestamp_field<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<Timestamp>, D::Error> {
    struct Present(Timestamp);
    impl<'de> Deserialize<'de> for Present {
        fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
            let field = Field(timestamp, TimeError::Timestamp);
            from.deserialize_any(field).map(Self)
        }
    }
    Ok(Option::deserialize(from)?.map(|Present(time)| time))
}

/// Passes a string, or the digits of a number, to a parser. The error is that of all other types.
struct Field<T>(fn(&str) -> Result<T, TimeError>, TimeError);

impl<T> Visitor<'_> for Field<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.1.to_string().trim_start_matches("expected "))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
        self.0(text).map_err(E::custom)
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<T, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<T, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<T, E> {
        // with its point, so that a large number is not read as the digits of a date
        self.visit_str(&format!("{number:?}"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn durations_are_read_as_meant() {
        for (text, ms) in [
            ("200ms", 200),
            ("0s", 0),
            ("007s", 7000),
            (" 30 s\r", 30_000),
            ("1.5s", 1500),
            ("1,5s", 1500),
            (".5h", 1_800_000),
            ("5Min", 300_000),
            ("2H", 7_200_000),
            ("1m30s", 90_000),
            ("1 hour 30 minutes", 5_400_000),
            ("1d, 6h", 108_000_000),
            ("1.5d", 129_600_000),
            ("0.5 weeks", 302_400_000),
            ("01:30:00", 5_400_000),
            ("PT1M", 60_000),
            ("P1DT1H", 90_000_000),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(ms)), "{text}");
            assert_eq!(seconds(text), duration(text), "{text}");
        }
    }

    #[test]
    fn what_has_two_readings_or_none_is_refused() {
        for text in [
            "",
            "s",
            "-1s",
            "5s ago",
            "1M",
            "1h 5M",
            "1 month",
            "P1M",
            "1y",
            "1,500s",
            "1,500",
            "1:30",
            "1m30",
            "1.5d 2h",
            "1.5.5d",
            "-1.5d",
            "1e400",
            "NaN",
            "inf",
            "-1",
            "never",
            "٣s",
            "99999999999999999999s",
        ] {
            assert_eq!(duration(text), Err(TimeError::Duration), "{text:?}");
            assert_eq!(seconds(text), Err(TimeError::Seconds), "{text:?}");
        }
    }

    #[test]
    fn a_number_is_seconds_only_where_that_is_the_unit() {
        assert_eq!(duration("26"), Err(TimeError::Duration));
        assert_eq!(seconds("1.5"), Ok(Duration::from_millis(1500)));
        assert_eq!(whole_seconds(&u64::MAX.to_string()), Ok(u64::MAX));
        assert_eq!(whole_seconds("1.5m"), Ok(90));
        assert_eq!(whole_seconds("1.5"), Err(TimeError::WholeSeconds));
    }

    #[test]
    fn a_point_in_time_has_an_offset_and_a_date_its_century() {
        let utc = timestamp("2027-01-05T10:30:00Z");
        assert!(utc.is_ok() && timestamp("2027-01-05 11:30:00+01:00") == utc);
        for text in ["", "1799145000", "2027-01-05", "2027-01-05T10:30:00"] {
            assert_eq!(timestamp(text), Err(TimeError::Timestamp), "{text:?}");
        }
        assert_eq!(timestamp("2027-01-05T10-20"), Err(TimeError::Timestamp));
        assert_eq!(timestamp("2027-01-05T10:30:00.0000000009Z"), utc);
        assert_eq!(timestamp("2027-01-05T05:30-05"), utc);
        assert_eq!(date("2027-06-30"), Ok(jiff::civil::date(2027, 6, 30)));
        for text in ["27-06-30", "30-06-2027", "2027-06-31", "2027-06-30T12:00"] {
            assert_eq!(date(text), Err(TimeError::Date), "{text}");
        }
    }

    #[test]
    fn fields_take_numbers_and_texts() {
        let ttl =
            |value| optional_seconds_field(value).map_err(|e: serde_json::Error| e.to_string());
        assert_eq!(ttl(json!(null)), Ok(None));
        assert_eq!(ttl(json!(-1)), Ok(Some(-1.0)));
        for value in [json!(90), json!(90.0), json!("90"), json!("1m30s")] {
            assert_eq!(whole_seconds_field(&value).ok(), Some(90));
            assert_eq!(ttl(value), Ok(Some(90.0)));
        }
        for value in [json!("soon"), json!(true), json!([1])] {
            let why = ttl(value).expect_err("no duration");
            assert!(why.ends_with(&TimeError::Seconds.to_string()), "{why}");
        }
        let unix = optional_timestamp_field(json!(1_799_145_000)).expect_err("a number");
        assert_eq!(unix.to_string(), TimeError::Timestamp.to_string());
    }
}
