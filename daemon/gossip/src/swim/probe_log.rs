//! Results of this node's latest probes, for display.

use std::collections::VecDeque;

use super::super::claim::Now;

/// Results kept: some minutes' worth at one probe a second.
const KEPT_MAX: usize = 512;

/// How a probe was answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answered {
    /// By the member itself; later than the probe timeout if indirect probes had started.
    Itself,
    /// Only through other nodes.
    ThroughOthers,
    /// Only over TCP.
    OverTcp,
    Never,
}

#[derive(Debug, Default)]
pub struct ProbeLog {
    /// With the monotonic milliseconds at which they ended.
    ends: VecDeque<(u64, Answered)>,
}

impl ProbeLog {
    pub fn note(&mut self, now: Now, end: Answered) {
        if self.ends.len() == KEPT_MAX {
            self.ends.pop_front();
        }
        self.ends.push_back((now.ms, end));
    }

    /// Those that ended at `since_ms` or later, the oldest first.
    pub fn since(&self, since_ms: u64) -> impl Iterator<Item = Answered> {
        let from = self.ends.partition_point(|(at, _)| *at < since_ms);
        self.ends.iter().skip(from).map(|(_, end)| *end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_are_kept() {
        let mut log = ProbeLog::default();
        for ms in 0..2 * KEPT_MAX as u64 {
            let end = if ms == 1023 {
                Answered::Never
            } else {
                Answered::Itself
            };
            log.note(Now { ms, unix_ms: ms }, end);
        }
        assert_eq!(log.since(0).count(), KEPT_MAX);
        let last: Vec<Answered> = log.since(1022).collect();
        assert_eq!(last, [Answered::Itself, Answered::Never]);
    }
}
