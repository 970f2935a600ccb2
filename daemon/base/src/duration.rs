//! Durations in the settings and messages of a node.

use std::time::Duration;

use ringmaster_shared::time;

/// Longest accepted.
const MOST: Duration = Duration::from_secs(24 * 60 * 60);

pub fn parse(text: &str) -> Result<Duration, String> {
    // no setting is as long as a month, so `M` means minutes
    time::duration(&text.to_ascii_lowercase())
        .ok()
        .filter(|time| !time.is_zero() && *time <= MOST)
        // shorter parts are lost in `in_words`
        .filter(|time| time.subsec_nanos().is_multiple_of(1_000_000))
        .ok_or_else(|| {
            "a time has a unit, e.g. 200ms, 5s, 1m30s or 3h, and is at least 1ms and at most a day"
                .to_owned()
        })
}

/// The shortest of the same forms.
pub fn in_words(duration: Duration) -> String {
    let ms = duration.as_millis();
    if ms.is_multiple_of(60_000) && ms > 0 {
        format!("{}m", ms / 60_000)
    } else if ms.is_multiple_of(1000) {
        format!("{}s", ms / 1000)
    } else {
        format!("{ms}ms")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_and_refusals() {
        for (text, ms) in [
            ("200ms", 200),
            ("1s", 1000),
            ("2m", 120_000),
            ("5M", 300_000),
            ("1440m", 86_400_000),
            ("1.5s", 1500),
            ("1d", 86_400_000),
        ] {
            let duration = parse(text).expect(text);
            assert_eq!(duration.as_millis(), ms, "{text}");
            assert_eq!(parse(&in_words(duration)), Ok(duration));
        }
        for bad in ["", "5", "0ms", "0.5ms", "25h", "1,500s"] {
            assert!(parse(bad).is_err(), "{bad:?}");
        }
    }
}
