//! Points in time as they are printed. Each form for a person is also a [`Moment`](super::Moment), so an operator can paste it.

use jiff::{Timestamp, Zoned, tz::TimeZone};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TimeFormat {
    /// UTC, in the forms that scripts parse. The short ones have no offset.
    Script,
    /// For a person: one word that ends with its offset.
    Local(TimeZone),
}

impl Default for TimeFormat {
    fn default() -> Self {
        Self::Local(TimeZone::UTC)
    }
}

impl TimeFormat {
    pub fn zoned(&self, time: Timestamp) -> Zoned {
        match self {
            Self::Script => time.to_zoned(TimeZone::UTC),
            Self::Local(zone) => time.to_zoned(zone.clone()),
        }
    }

    /// `10:47:03-05`
    pub fn clock(&self, time: Timestamp) -> String {
        self.short(time, "%H:%M:%S")
    }

    /// `10:47-05`
    pub fn minute(&self, time: Timestamp) -> String {
        self.short(time, "%H:%M")
    }

    /// `10:47:03-05` today, and `11-21T10:47-05` on other days.
    pub fn recent(&self, time: Timestamp, now: Timestamp) -> String {
        self.on_other_day(time, now)
            .unwrap_or_else(|| self.clock(time))
    }

    /// Like [`Self::recent`], without seconds.
    pub fn recent_minute(&self, time: Timestamp, now: Timestamp) -> String {
        self.on_other_day(time, now)
            .unwrap_or_else(|| self.minute(time))
    }

    /// RFC 3339, with so many digits after the seconds: `2027-01-31T10:47:03.412-05:00`.
    pub fn full(&self, time: Timestamp, decimals: usize) -> String {
        match self.zoned(time).offset() {
            offset if offset.is_zero() => format!("{time:.decimals$}"),
            offset => format!("{:.decimals$}", time.display_with_offset(offset)),
        }
    }

    fn on_other_day(&self, time: Timestamp, now: Timestamp) -> Option<String> {
        let pattern = match self {
            Self::Script => "%m-%d %H:%M",
            Self::Local(_) => "%m-%dT%H:%M",
        };
        (self.zoned(time).date() != self.zoned(now).date()).then(|| self.short(time, pattern))
    }

    fn short(&self, time: Timestamp, pattern: &str) -> String {
        let time = self.zoned(time);
        let offset = match self {
            Self::Script => "",
            Self::Local(_) if time.offset().is_zero() => "Z",
            Self::Local(_) => "%:::z",
        };
        format!("{}{}", time.strftime(pattern), time.strftime(offset))
    }
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;
    use crate::time::Moment;

    const NEW_YORK: &str = "EST5EDT,M3.2.0,M11.1.0";

    fn zone(rule: &str) -> TimeZone {
        TimeZone::posix(rule).expect("a zone")
    }

    fn forms(format: &TimeFormat, time: Timestamp, now: Timestamp) -> [String; 3] {
        [
            format.recent(time, now),
            format.recent_minute(time, now),
            format.full(time, 3),
        ]
    }

    #[test]
    fn a_person_gets_the_local_time_and_day_and_a_script_utc() {
        let time: Timestamp = "2027-01-04T23:47:03.4125Z".parse().expect("a time");
        let now = time + SignedDuration::from_hours(1);
        let local = |rule| TimeFormat::Local(zone(rule));
        #[rustfmt::skip]
        let cases = [
            (TimeFormat::Script, "01-04 23:47, 01-04 23:47, 2027-01-04T23:47:03.412Z"),
            (local("UTC0"), "01-04T23:47Z, 01-04T23:47Z, 2027-01-04T23:47:03.412Z"),
            (local(NEW_YORK), "18:47:03-05, 18:47-05, 2027-01-04T18:47:03.412-05:00"),
            (local("IST-5:30"), "05:17:03+05:30, 05:17+05:30, 2027-01-05T05:17:03.412+05:30"),
        ];
        for (format, printed) in cases {
            assert_eq!(forms(&format, time, now).join(", "), printed);
        }
        assert_eq!(TimeFormat::Script.clock(time), "23:47:03");
    }

    /// The times cross midnight, the new year, a leap day, and both changes of summer time.
    #[test]
    fn a_printed_time_is_read_back_by_every_option_in_any_zone() {
        let zones = ["UTC0", NEW_YORK, "IST-5:30", "<+13>-13"].map(zone);
        let days = ["2027-01-01", "2028-03-01", "2027-03-14", "2027-11-07"];
        let nows = days.map(|day| format!("{day}T12:00:20Z").parse::<Timestamp>());
        for (now, minutes) in nows.iter().flatten().flat_map(|now| {
            let ages = (0..3000).step_by(37).chain([300 * 24 * 60]);
            ages.map(move |minutes| (*now, minutes))
        }) {
            let time = now - SignedDuration::from_mins(minutes);
            let check = |text: &String, reader: &TimeZone| {
                let moment: Moment = text.parse().expect(text);
                let read = moment.read(now, Some(reader)).expect(text);
                assert!(read.time <= time && time <= read.end, "{text} at {now}");
                assert!(read.time.duration_until(read.end).as_secs() < 60, "{text}");
            };
            for printer in &zones {
                for text in &forms(&TimeFormat::Local(printer.clone()), time, now) {
                    for reader in &zones[1..] {
                        check(text, reader);
                    }
                }
            }
        }
    }
}
