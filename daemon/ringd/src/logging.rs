//! Logs on stdout: one line per event, as text by default, as JSON by flag.
//!
//! A reader that stops (a full pipe, Ctrl+S in the terminal) costs log lines and nothing else: they
//! go through a [`LogQueue`], and the end of the process waits for them only briefly.

pub mod failures;
mod journal;
mod latest;
mod queue;
mod terminal;

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    env,
    io::{self, IsTerminal, Write},
    panic::{self, PanicHookInfo},
    sync::LazyLock,
    thread,
    time::Duration,
};

use ringd_base::failure::Failure;
use ringd_node::config::LogConfig;
use ringmaster_shared::{api::log::LogLine, time::TimeFormat};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tracing::subscriber::set_global_default;
use tracing_subscriber::{
    filter::{LevelFilter, Targets},
    fmt::{
        format::{Compact, Format, Writer},
        time::FormatTime,
    },
    layer::SubscriberExt,
};

use latest::LatestLines;
use queue::LogQueue;

/// For the last lines of the process; enough for a reader that is only slow.
const LAST_LINES: Duration = Duration::from_secs(1);

/// In every error for a thread that the system refused, also when a library panics with it.
const NO_THREAD: &str = "Resource temporarily unavailable";

/// Static, because there is one standard output.
static QUEUE: LazyLock<LogQueue> = LazyLock::new(LogQueue::default);
/// Static, because there is one log.
static LATEST: LazyLock<LatestLines> = LazyLock::new(LatestLines::default);

/// Libraries are logged only from warnings up.
fn filter(log: &LogConfig) -> Targets {
    let level = LevelFilter::from_level(log.level);
    Targets::new()
        .with_default(level.min(LevelFilter::WARN))
        // hyper warns about each client that goes silent, which is no problem of the node
        .with_target("hyper", level.min(LevelFilter::ERROR))
        // the store reports its failures itself; sled repeats them while it is closed
        .with_target(
            "sled",
            if level >= LevelFilter::DEBUG {
                LevelFilter::WARN
            } else {
                LevelFilter::OFF
            },
        )
        .with_target("ringd", level)
}

/// `2026-01-31T08:15:30.123Z`: finer times are noise to a person.
struct Milliseconds;

impl FormatTime for Milliseconds {
    fn format_time(&self, writer: &mut Writer<'_>) -> std::fmt::Result {
        write!(writer, "{:.3}", jiff::Timestamp::now())
    }
}

/// Writes the last lines on drop, also during a panic.
#[must_use]
pub struct LogGuard;

impl Drop for LogGuard {
    fn drop(&mut self) {
        flush();
    }
}

/// To be called once, before anything is logged.
pub fn start(log: &LogConfig) -> Result<LogGuard, Failure> {
    let registry = tracing_subscriber::registry()
        .with(filter(log))
        .with(&*LATEST);
    let lines = tracing_subscriber::fmt::layer().with_writer(|| QueuedLine);
    // `try_init` would also set the logger of the crate `log`, which belongs to the store
    let _ = if log.json {
        set_global_default(registry.with(lines.json().flatten_event(true)))
    } else if io::stdout().is_terminal() {
        let times = TimeFormat::Local(jiff::tz::TimeZone::system());
        let lines = lines.event_format(terminal::ForTerminal(times));
        set_global_default(registry.with(lines.with_ansi(takes_colours())))
    } else {
        let lines = lines.event_format(journal::WithPriority::new(text_format()));
        set_global_default(registry.with(lines.with_ansi(false)))
    };
    panic::set_hook(Box::new(log_panic));
    let write = || QUEUE.write_to(io::stdout(), warn_of_gap);
    let started = thread::Builder::new().name("log".to_owned()).spawn(write);
    started
        .map(|_| LogGuard)
        .map_err(|e| Failure::Failed(format!("cannot start the thread that writes the log: {e}")))
}

fn text_format() -> Format<Compact, Milliseconds> {
    tracing_subscriber::fmt::format()
        .compact()
        .with_target(false)
        .with_timer(Milliseconds)
}

/// <https://no-color.org>: any value but an empty one asks for plain text.
fn takes_colours() -> bool {
    let no_color = env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    !no_color && env::var_os("TERM").is_none_or(|terminal| terminal != "dumb")
}

fn warn_of_gap(lines: u64) {
    tracing::warn!("{lines} log lines are missing here: standard output did not take them in time");
}

/// Through the queue, because standard error may be blocked too, and a panic must not block its thread.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let thread = thread::current();
    let name = thread.name().unwrap_or("without a name");
    let what = panic.to_string().replace('\n', " ");
    if what.contains(NO_THREAD) {
        // libraries rely on their threads, so the node would hang
        flush();
        let failure = Failure::Failed(format!("cannot create a thread: {NO_THREAD}"));
        report(&failure);
        std::process::exit(failure.exit_code().into());
    }
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        tracing::error!("a bug: thread {name} {what}\n{backtrace}");
    } else {
        tracing::error!("a bug: thread {name} {what}");
    }
}

/// Writes the queued lines, as far as the reader takes them, before the process ends or its image
/// is replaced.
pub fn flush() {
    QUEUE.flush(LAST_LINES);
}

/// Lines that were dropped since the start of the process.
pub fn dropped_lines() -> u64 {
    QUEUE.dropped()
}

/// At most `limit` lines, oldest first: the first ones after line `after`, or else the latest.
pub fn latest_lines(after: Option<u64>, limit: usize) -> Vec<LogLine> {
    LATEST.read(after, limit)
}

/// Lines are numbered from 1 again, for a node that starts again inside its process.
pub fn begin_generation() {
    LATEST.clear();
}

/// The reason for a failure, as the last line on standard error.
pub fn report(failure: &Failure) {
    let mut errors = io::stderr();
    let mut ready = [PollFd::new(&errors, PollFlags::OUT)];
    let limit = Timespec::try_from(LAST_LINES).unwrap_or_default();
    let failure = failure.to_string();
    let advice = if failure.contains(NO_THREAD) {
        "; raise the limit of threads (ulimit -u, TasksMax of systemd, pids.max of the container)"
    } else {
        ""
    };
    // without a reader the exit code has to be enough
    if matches!(poll(&mut ready, Some(&limit)), Ok(1..)) {
        let _ = writeln!(errors, "ringd: {failure}{advice}");
    }
}

/// The formatter hands over each event in one piece.
struct QueuedLine;

impl Write for QueuedLine {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        QUEUE.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
