//! The priority of each line for the journal of systemd, which reads it from the start of the line.

use std::{env, fmt, io};

use rustix::fs::fstat;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::{
    fmt::{FmtContext, FormatEvent, FormatFields, format::Writer},
    registry::LookupSpan,
};

pub struct WithPriority<F> {
    format: F,
    is_journal: bool,
}

impl<F> WithPriority<F> {
    pub fn new(format: F) -> Self {
        let stream = env::var("JOURNAL_STREAM").unwrap_or_default();
        // the variable is inherited, also where standard output is another file
        let is_journal = fstat(io::stdout())
            .is_ok_and(|stat| stream == format!("{}:{}", stat.st_dev, stat.st_ino));
        Self { format, is_journal }
    }
}

/// As syslog counts.
fn priority(level: Level) -> u8 {
    match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        _ => 7,
    }
}

impl<S, N, F> FormatEvent<S, N> for WithPriority<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        if self.is_journal {
            write!(writer, "<{}>", priority(*event.metadata().level()))?;
        }
        self.format.format_event(context, writer, event)
    }
}
