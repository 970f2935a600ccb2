//! Processor time and memory of this process, from `/proc`.

use std::{
    collections::VecDeque,
    fs,
    time::{Duration, Instant},
};

use ringmaster_shared::api::health::Usage;

/// `/proc` counts in `USER_HZ`, which is 100 on all architectures that Rust supports.
const TICK_MS: u64 = 10;
const WINDOW: Duration = Duration::from_secs(10);
/// Over less time, one tick would be a large share.
const WINDOW_MIN: Duration = Duration::from_millis(900);

#[derive(Default)]
pub(crate) struct UsageMeter {
    /// The processor time at the readings of the last [`WINDOW`], oldest first.
    readings: VecDeque<(Instant, u64)>,
    latest: Option<Usage>,
}

impl UsageMeter {
    pub fn latest(&self) -> Option<Usage> {
        self.latest
    }

    pub fn read(&mut self) -> Option<Usage> {
        let file = |path| fs::read_to_string(path).ok();
        let cpu_ms = parse_cpu_ms(&file("/proc/self/stat")?)?;
        let memory_bytes = parse_memory_bytes(&file("/proc/self/status")?)?;
        self.latest = Some(Usage {
            cpu_ms,
            cpu_ms_per_s: self.rate(Instant::now(), cpu_ms),
            memory_bytes,
        });
        self.latest
    }

    fn rate(&mut self, now: Instant, cpu_ms: u64) -> Option<u32> {
        self.readings.retain(|(at, _)| now - *at <= WINDOW);
        self.readings.push_back((now, cpu_ms));
        let (then, before) = *self.readings.front()?;
        let used_ms = u128::from(cpu_ms.saturating_sub(before));
        let span = Some(now - then).filter(|span| *span >= WINDOW_MIN)?;
        u32::try_from(used_ms * 1000 / span.as_millis()).ok()
    }
}

/// `utime` and `stime` are fields 14 and 15. The second field, the program's name, may contain anything.
fn parse_cpu_ms(stat: &str) -> Option<u64> {
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let mut ticks = || fields.next()?.parse::<u64>().ok();
    Some((ticks()? + ticks()?) * TICK_MS)
}

fn parse_memory_bytes(status: &str) -> Option<u64> {
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kib * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_proc_are_understood() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 80 0 0 0 120 35 9 9 20 0 1 0 5";
        assert_eq!(parse_cpu_ms(stat), Some(1_550));
        let status = "VmHWM:\t    9 kB\nVmRSS:\t    2048 kB\n";
        assert_eq!(parse_memory_bytes(status), Some(2 << 20));
        assert_eq!(
            (parse_cpu_ms("7 (a) S"), parse_memory_bytes("")),
            (None, None)
        );
    }

    #[test]
    fn the_rate_covers_the_last_seconds() {
        let (mut meter, start) = (UsageMeter::default(), Instant::now());
        let readings = [(0, 9_000), (2, 9_500), (12, 9_600)];
        let rates = readings.map(|(s, ms)| meter.rate(start + Duration::from_secs(s), ms));
        assert_eq!(rates, [None, Some(250), Some(10)]);
    }
}
