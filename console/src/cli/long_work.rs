//! Progress of a verb that runs for minutes: one line that changes on a terminal, else a line now and then.

use std::{
    io::IsTerminal,
    time::{Duration, Instant},
};

use ringmaster_data::bulk::Observer;
use ringmaster_ops::format;

use crate::output::{notice, report, show_progress};

const ON_TERMINAL: Duration = Duration::from_millis(200);
const IN_LOG: Duration = Duration::from_secs(60);

/// Runs a part that never waits for the network, so that a signal still ends the verb.
pub async fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

pub const OBSERVER: Observer = Observer {
    begin: |what| {
        let mut progress = Progress {
            what,
            began: Instant::now(),
            shown: Instant::now(),
            is_terminal: std::io::stderr().is_terminal(),
        };
        Box::new(move |keys, share| progress.at(keys, share))
    },
    notice,
};

/// Removes the line of progress from the terminal.
pub fn clear() {
    if std::io::stderr().is_terminal() {
        show_progress("");
    }
}

struct Progress {
    what: &'static str,
    began: Instant,
    shown: Instant,
    is_terminal: bool,
}

impl Progress {
    fn at(&mut self, keys: u64, share: Option<f64>) {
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
}

impl Drop for Progress {
    fn drop(&mut self) {
        clear();
    }
}

fn line(what: &str, keys: u64, share: Option<f64>, passed: Duration) -> String {
    let seconds = passed.as_secs_f64();
    let rate = format::count(format::whole(keys as f64 / seconds.max(0.001)));
    let mut line = format!(
        "{} {what}, {rate} per second",
        format::plural(keys as usize, "key")
    );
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
