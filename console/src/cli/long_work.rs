//! Progress of a verb that runs for minutes: one line that changes on a terminal, else a line now and then.

use ringmaster_ops::format;
use std::{
    io::IsTerminal,
    time::{Duration, Instant},
};

use crate::output::{print_text, report, show_progress};

const ON_TERMINAL: Duration = Duration::from_millis(200);
const IN_LOG: Duration = Duration::from_secs(60);

/// Runs a part that never waits for the network, so that a signal still ends the verb.
pub async fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

#[derive(Debug)]
pub struct Progress {
    what: &'static str,
    began: Instant,
    shown: Instant,
    is_terminal: bool,
}

impl Progress {
    /// `what` is what happens to the keys, such as "saved".
    pub fn new(what: &'static str) -> Self {
        let now = Instant::now();
        Self {
            what,
            began: now,
            shown: now,
            is_terminal: std::io::stderr().is_terminal(),
        }
    }

    /// `share` is the part of the work that is done, if it is known.
    pub fn at(&mut self, keys: u64, share: Option<f64>) {
        let every = if self.is_terminal {
            ON_TERMINAL
        } else {
            IN_LOG
        };
        if self.shown.elapsed() < every {
            return;
        }
        self.shown = Instant::now();
        let line = line(self.what, keys, share, self.began.elapsed());
        if self.is_terminal {
            show_progress(&line);
        } else {
            report!("{line}");
        }
    }

    pub fn of(&mut self, keys: u64, total: u64) {
        self.at(keys, Some(keys as f64 / total.max(1) as f64));
    }

    /// Prints a result on standard output.
    pub fn print(&self, text: &str) {
        if self.is_terminal {
            show_progress("");
        }
        print_text(text);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_terminal {
            show_progress("");
        }
    }
}

fn line(what: &str, keys: u64, share: Option<f64>, passed: Duration) -> String {
    let seconds = passed.as_secs_f64();
    let rate = format::count(format::whole(keys as f64 / seconds.max(0.001)));
    let mut line = format!("{} keys {what}, {rate} per second", format::count(keys));
    if let Some(share) = share.filter(|share| *share > 0.0 && *share <= 1.0) {
        let left = Duration::from_secs_f64(seconds * (1.0 - share) / share);
        let (done, left) = (format::percent(share * 100.0), format::age(left));
        line = format!("{line}, {done}, {left} left");
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_follows_from_the_share() {
        let minute = Duration::from_secs(60);
        assert_eq!(
            line("saved", 120_000, Some(0.25), minute),
            "120,000 keys saved, 2,000 per second, 25.0 %, 3m 00s left"
        );
        assert_eq!(line("saved", 0, None, minute), "0 keys saved, 0 per second");
        assert_eq!(
            line("saved", 0, Some(0.0), minute),
            "0 keys saved, 0 per second"
        );
    }
}
