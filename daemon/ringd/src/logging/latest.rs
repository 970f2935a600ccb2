//! The latest log lines in memory, for `GET /api/v1/log`.
//!
//! Guarantee: the number of lines and their bytes are bounded, whatever is logged. A thread that logs
//! does not wait while lines are copied for a client.

use std::{collections::VecDeque, sync::Arc};

use jiff::Timestamp;
use parking_lot::Mutex;
use ringmaster_shared::api::log::{LogLevel, LogLine};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::{
    fmt::{
        FormatFields,
        format::{DefaultFields, Writer},
    },
    layer::{Context, Layer},
};

const LINES_MAX: usize = 2000;
const BYTES_MAX: usize = 512 * 1024;
/// Longer lines are cut, so that a few backtraces do not displace all others.
const LINE_BYTES_MAX: usize = 8 * 1024;
const CUT: char = '…';
/// Most lines are shorter.
const LINE_BYTES_USUAL: usize = 256;

#[derive(Default)]
pub struct LatestLines(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    lines: VecDeque<Arc<LogLine>>,
    /// Of all texts.
    bytes: usize,
    /// Number of the newest line.
    last: u64,
}

impl LatestLines {
    fn push(&self, level: LogLevel, mut text: String) {
        if text.len() > LINE_BYTES_MAX {
            let mut end = LINE_BYTES_MAX - CUT.len_utf8();
            while !text.is_char_boundary(end) {
                end -= 1;
            }
            text.truncate(end);
            text.push(CUT);
        }
        text.shrink_to_fit();
        let mut kept = self.0.lock();
        kept.last += 1;
        kept.bytes += text.len();
        let line = LogLine {
            number: kept.last,
            timestamp: Timestamp::now(),
            level,
            text,
        };
        kept.lines.push_back(Arc::new(line));
        while kept.lines.len() > LINES_MAX || kept.bytes > BYTES_MAX {
            let oldest = kept.lines.pop_front();
            kept.bytes -= oldest.map_or(0, |line| line.text.len());
        }
    }

    /// At most `limit` lines, oldest first: the first ones after line `after`, or else the latest.
    pub fn read(&self, after: Option<u64>, limit: usize) -> Vec<LogLine> {
        let kept = self.0.lock();
        let count = kept.lines.len();
        let dropped = kept.last - count as u64;
        let skipped = match after {
            None => count.saturating_sub(limit),
            // the client has lines of an earlier process
            Some(number) if number > kept.last => 0,
            Some(number) => number.saturating_sub(dropped) as usize,
        };
        let lines = kept.lines.iter().skip(skipped).take(limit);
        let lines: Vec<Arc<LogLine>> = lines.cloned().collect();
        drop(kept);
        lines.into_iter().map(Arc::unwrap_or_clone).collect()
    }

    /// The next line has number 1 again.
    pub fn clear(&self) {
        *self.0.lock() = Kept::default();
    }
}

/// Formats like the text log, whatever the format of the log is.
impl<S: Subscriber> Layer<S> for &'static LatestLines {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut text = String::with_capacity(LINE_BYTES_USUAL);
        // what a broken `Display` has written may still help
        let _ = DefaultFields::new().format_fields(Writer::new(&mut text), event);
        self.push(level(*event.metadata().level()), text);
    }
}

fn level(level: Level) -> LogLevel {
    match level {
        Level::ERROR => LogLevel::Error,
        Level::WARN => LogLevel::Warn,
        Level::INFO => LogLevel::Info,
        Level::DEBUG => LogLevel::Debug,
        Level::TRACE => LogLevel::Trace,
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, Write};

    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    fn lines(texts: impl IntoIterator<Item = String>) -> LatestLines {
        let latest = LatestLines::default();
        for text in texts {
            latest.push(LogLevel::Info, text);
        }
        latest
    }

    fn numbers(lines: &[LogLine]) -> Vec<u64> {
        lines.iter().map(|line| line.number).collect()
    }

    #[test]
    fn a_client_continues_after_its_last_line_and_sees_gaps() {
        let latest = lines((1..=LINES_MAX + 10).map(|n| format!("line {n}")));
        let newest = (LINES_MAX + 10) as u64;
        let found = latest.read(None, 2);
        assert_eq!(numbers(&found), [newest - 1, newest]);
        assert_eq!(found[1].text, format!("line {newest}"));
        assert_eq!(numbers(&latest.read(Some(20), 3)), [21, 22, 23]);
        assert_eq!(numbers(&latest.read(Some(newest - 1), 3)), [newest]);
        assert_eq!(latest.read(Some(newest), 3), []);
        assert_eq!(latest.read(None, usize::MAX).len(), LINES_MAX);
        // line 10 and those before it were dropped
        assert_eq!(numbers(&latest.read(Some(3), 2)), [11, 12]);
    }

    #[test]
    fn a_client_of_an_earlier_process_gets_the_first_lines() {
        let latest = lines(["before".to_owned(), "also".to_owned()]);
        latest.clear();
        latest.push(LogLevel::Info, "after".to_owned());
        assert_eq!(numbers(&latest.read(Some(2), 5)), [1]);
    }

    #[test]
    fn long_lines_are_cut_and_displace_older_ones() {
        let long = "é".repeat(LINE_BYTES_MAX);
        let latest = lines((0..LINES_MAX).map(|_| long.clone()));
        let kept = latest.read(None, usize::MAX);
        assert!(kept.iter().all(|line| line.text.len() <= LINE_BYTES_MAX));
        assert!(kept[0].text.ends_with("é…"));
        let bytes: usize = kept.iter().map(|line| line.text.len()).sum();
        assert!((BYTES_MAX - LINE_BYTES_MAX..=BYTES_MAX).contains(&bytes));
        assert_eq!(latest.0.lock().bytes, bytes);

        let whole = "x".repeat(LINE_BYTES_MAX);
        assert_eq!(lines([whole.clone()]).read(None, 1)[0].text, whole);
    }

    #[derive(Clone, Default)]
    struct TextLog(Arc<Mutex<Vec<u8>>>);

    impl Write for TextLog {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            self.0.lock().write(line)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn the_text_is_what_the_log_has_after_the_level() {
        let latest: &'static LatestLines = Box::leak(Box::default());
        let log = TextLog::default();
        let writer = log.clone();
        let as_text = tracing_subscriber::fmt::layer()
            .event_format(super::super::text_format())
            .with_ansi(false)
            .with_writer(move || writer.clone());
        let subscriber = tracing_subscriber::registry().with(latest).with(as_text);
        tracing::subscriber::with_default(subscriber, || {
            tracing::warn!(code = %"QUORUM_LOST", by = ?["node-2"], "no quorum for {} partitions", 4);
            tracing::trace!(text = "two\nlines", "\u{1b}[31mred");
        });
        let found = latest.read(None, 9);
        let text = "no quorum for 4 partitions code=QUORUM_LOST by=[\"node-2\"]";
        assert_eq!((found[0].level, &*found[0].text), (LogLevel::Warn, text));
        let written = String::from_utf8(log.0.lock().clone()).expect("text");
        let after_level = written
            .lines()
            .zip([" WARN ", "TRACE "])
            .map(|(line, level)| {
                let (_, text) = line.split_once(level).expect("a level");
                text
            });
        assert!(
            found.iter().map(|line| &*line.text).eq(after_level),
            "{written}"
        );
    }
}
