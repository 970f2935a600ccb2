//! Requests per second and their 99th percentile over the last ten seconds. Requests that failed count apart, as
//! some end at once and others by their timeout. They are kept for longer, so that rare ones show.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use ringd_base::time::timestamp_of_ms;
use ringmaster_shared::{api::health::FailedRequests, error::ErrorCode};

/// Whole seconds in the window; the current one does not count.
const WINDOW_S: u64 = 10;
/// Seconds for which a failed request is reported, the current one included.
const FAILURES_S: u64 = 30;
const SLOTS: usize = FAILURES_S as usize;
/// Steps per doubling: an error of at most a fifth.
const STEPS: u32 = 4;
const BANDS: usize = 27 * STEPS as usize;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Put,
    Get,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Summary {
    pub puts_per_s: u32,
    pub gets_per_s: u32,
    pub refused_per_s: u32,
    /// 0 when there were no requests.
    pub p99_us: u32,
}

#[derive(Clone)]
struct Slot {
    second: u64,
    puts: u32,
    gets: u32,
    failed: Vec<(ErrorCode, u32)>,
    /// When the latest of them failed, Unix time.
    failed_ms: u64,
    bands: [u32; BANDS],
}

impl Slot {
    fn new(second: u64) -> Self {
        Self {
            second,
            puts: 0,
            gets: 0,
            failed: Vec::new(),
            failed_ms: 0,
            bands: [0; BANDS],
        }
    }
}

/// Shared by reference; recording takes a short lock.
pub struct Rates {
    slots: Mutex<Vec<Slot>>,
}

impl Default for Rates {
    fn default() -> Self {
        Self {
            slots: Mutex::new(vec![Slot::new(0); SLOTS]),
        }
    }
}

impl Rates {
    pub fn record(&self, now_s: u64, kind: Kind, took: Duration) {
        self.count(now_s, |slot| {
            match kind {
                Kind::Put => slot.puts += 1,
                Kind::Get => slot.gets += 1,
            }
            slot.bands[band_of(took)] += 1;
        });
    }

    /// A client request, or one key of a batch, that ended with an error. The client's own errors do not count.
    pub fn record_error(&self, now_ms: u64, code: ErrorCode) {
        if code != ErrorCode::TooBusy && code.http_status() < 500 {
            return;
        }
        self.count(now_ms / 1000, |slot| {
            slot.failed_ms = slot.failed_ms.max(now_ms);
            match slot.failed.iter_mut().find(|(known, _)| *known == code) {
                Some((_, count)) => *count += 1,
                None => slot.failed.push((code, 1)),
            }
        });
    }

    /// `None` if no request has failed lately.
    pub fn failures(&self, now_s: u64) -> Option<FailedRequests> {
        let slots = self.slots.lock();
        let is_recent = |s: &&Slot| s.second <= now_s && s.second + FAILURES_S > now_s;
        let recent = || slots.iter().filter(is_recent);
        let failed = || recent().filter(|s| !s.failed.is_empty());
        let last = timestamp_of_ms(failed().map(|s| s.failed_ms).max()?);
        let mut by_code = BTreeMap::new();
        for (code, count) in failed().flat_map(|s| &s.failed) {
            let name = serde_json::json!(code).as_str().map(str::to_owned);
            *by_code.entry(name.unwrap_or_default()).or_default() += u64::from(*count);
        }
        Some(FailedRequests {
            by_code,
            served: recent().map(|s| u64::from(s.puts + s.gets)).sum(),
            seconds: FAILURES_S,
            last,
        })
    }

    fn count(&self, now_s: u64, add: impl FnOnce(&mut Slot)) {
        let mut slots = self.slots.lock();
        let slot = &mut slots[(now_s % SLOTS as u64) as usize];
        if slot.second != now_s {
            *slot = Slot::new(now_s);
        }
        add(slot);
    }

    pub fn summary(&self, now_s: u64) -> Summary {
        self.before(now_s, WINDOW_S)
    }

    pub fn in_second(&self, second: u64) -> Summary {
        self.before(second + 1, 1)
    }

    fn before(&self, now_s: u64, window_s: u64) -> Summary {
        let slots = self.slots.lock();
        let recent = || {
            slots
                .iter()
                .filter(|s| s.second < now_s && s.second + window_s >= now_s)
        };
        let mut bands = [0_u64; BANDS];
        for slot in recent() {
            for (sum, n) in bands.iter_mut().zip(&slot.bands) {
                *sum += u64::from(*n);
            }
        }
        let per_second = |count: fn(&Slot) -> u32| {
            let sum: u64 = recent().map(|s| u64::from(count(s))).sum();
            (sum.div_ceil(window_s)) as u32
        };
        Summary {
            puts_per_s: per_second(|s| s.puts),
            gets_per_s: per_second(|s| s.gets),
            refused_per_s: per_second(|s| s.failed.iter().map(|(_, count)| count).sum()),
            p99_us: percentile_99(&bands),
        }
    }
}

fn band_of(took: Duration) -> usize {
    let us = took.as_micros().clamp(1, u128::from(u32::MAX)) as u32;
    let doubling = us.ilog2();
    // the two bits below the leading one
    let step = if doubling >= 2 {
        (us >> (doubling - 2)) & (STEPS - 1)
    } else {
        STEPS - 1
    };
    ((doubling * STEPS + step) as usize).min(BANDS - 1)
}

/// Upper edge of a band, microseconds.
fn edge_of(band: usize) -> u32 {
    let (doubling, step) = (band as u32 / STEPS, band as u32 % STEPS);
    let width = 1_u64 << doubling;
    (width + width * u64::from(step + 1) / u64::from(STEPS)) as u32
}

fn percentile_99(bands: &[u64; BANDS]) -> u32 {
    let total: u64 = bands.iter().sum();
    if total == 0 {
        return 0;
    }
    let wanted = (total * 99).div_ceil(100);
    let mut below = 0;
    for (band, n) in bands.iter().enumerate() {
        below += n;
        if below >= wanted {
            return edge_of(band);
        }
    }
    u32::MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_slides() {
        let rates = Rates::default();
        for _ in 0..30 {
            rates.record(100, Kind::Put, Duration::from_micros(100));
        }
        rates.record(101, Kind::Get, Duration::from_millis(50));
        assert_eq!(
            rates.summary(100),
            Summary::default(),
            "the current second does not count"
        );
        for _ in 0..20 {
            rates.record_error(101_000, ErrorCode::TooBusy);
        }
        let now = rates.summary(102);
        assert_eq!((now.puts_per_s, now.gets_per_s), (3, 1));
        assert_eq!(now.refused_per_s, 2, "apart from those that were served");
        assert!((50_000..=65_000).contains(&now.p99_us), "{now:?}");
        let later = rates.summary(111);
        assert_eq!((later.puts_per_s, later.gets_per_s), (0, 1));
        assert_eq!(rates.summary(130), Summary::default());
    }

    #[test]
    fn a_single_failure_is_reported_at_once_and_for_a_while() {
        let rates = Rates::default();
        rates.record(100, Kind::Get, Duration::ZERO);
        rates.record_error(100_100, ErrorCode::KeyNotFound);
        rates.record_error(100_200, ErrorCode::RequestTimeout);
        assert_eq!(rates.failures(100), None, "errors of the client");
        rates.record_error(100_300, ErrorCode::DeadlineExceeded);
        assert!(rates.failures(100).is_some());
        rates.record_error(107_400, ErrorCode::DeadlineExceeded);
        rates.record_error(107_500, ErrorCode::TooBusy);
        let counts = [("DEADLINE_EXCEEDED", 2), ("TOO_BUSY", 1)];
        let want = FailedRequests {
            by_code: counts.map(|(code, n)| (code.to_owned(), n)).into(),
            served: 1,
            seconds: 30,
            last: timestamp_of_ms(107_500),
        };
        assert_eq!(rates.failures(129), Some(want));
        assert_eq!(rates.failures(136).map(|f| f.served), Some(0));
        assert_eq!(rates.failures(137), None);
    }

    #[test]
    fn bands_cover_all_times_within_a_quarter() {
        for us in [1_u64, 2, 3, 5, 100, 999, 12_345, 1_000_000, 60_000_000] {
            let edge = u64::from(edge_of(band_of(Duration::from_micros(us))));
            assert!(edge >= us && edge <= us * 2, "{us} us ends at {edge}");
        }
        assert_eq!(band_of(Duration::from_secs(100_000)), BANDS - 1);
    }
}
