//! Keeps sled from a deadlock between a truncation of its file and its writes.
//!
//! sled allocates its file in segments of 512 KiB, under the lock of its `SegmentAccountant`. If no segment
//! is free, `bump_tip` waits with that lock for the queued truncations. Truncations and writes share a pool
//! of seven threads, which does not grow while all are busy, and each write ends by taking the same lock.
//! So seven writes ahead of a truncation wait for the lock, and its holder waits for the truncation.
//!
//! Here, a thread that allocates a segment waits *before* it takes the lock, until every queued truncation
//! has begun. A truncation that is queued after this wait does no harm. It leaves a segment free, and only
//! one thread at a time allocates, so sled does not call `bump_tip`.
//!
//! sled calls our code at these points only through its log messages. This module is therefore the logger
//! of the crate `log`, and passes all messages on to `tracing`.

use std::{
    io::{self, Write},
    sync::{LazyLock, Once},
};

use log::{LevelFilter, Log, Metadata, Record};
use parking_lot::{Condvar, Mutex};
use tracing_log::LogTracer;

const _: () = assert!(
    matches!(log::STATIC_MAX_LEVEL, LevelFilter::Trace),
    "a `max_level` feature of `log` removes messages that the table needs"
);

/// Static, because all tables of a process share sled's pool.
static GUARD: LazyLock<Guard> = LazyLock::new(|| Guard {
    queued: Mutex::new(0),
    begun: Condvar::new(),
    tracing: LogTracer::new(),
});

/// To be called before sled is opened. The program must not set another logger for `log`.
pub(super) fn guard() {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        log::set_logger(&*GUARD).expect("the table is the only logger of `log`");
        log::set_max_level(LevelFilter::Trace);
    });
}

/// To be called before each write. Any code can lower the level of `log`, as `tracing_subscriber::reload` does, and
/// sled would then send no messages.
pub(super) fn check_guard() -> io::Result<()> {
    if log::max_level() == LevelFilter::Trace {
        return Ok(());
    }
    Err(io::Error::other(
        "a bug in ringd: the level of the crate `log` was lowered, which disables the guard against sled's deadlock",
    ))
}

struct Guard {
    /// The truncations that no thread of the pool has begun.
    queued: Mutex<usize>,
    begun: Condvar,
    tracing: LogTracer,
}

impl Log for Guard {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        self.tracing.enabled(metadata)
    }

    fn log(&self, record: &Record<'_>) {
        self.tracing.log(record);
        match Step::of(record) {
            Some(Step::QueuesTruncation) => *self.queued.lock() += 1,
            Some(Step::BeginsTruncation) => {
                *self.queued.lock() -= 1;
                self.begun.notify_all();
            }
            Some(Step::AllocatesSegment) => {
                let mut queued = self.queued.lock();
                self.begun.wait_while(&mut queued, |queued| *queued > 0);
            }
            None => {}
        }
    }

    fn flush(&self) {}
}

/// What sled does right after a message.
#[derive(Clone, Copy)]
enum Step {
    QueuesTruncation,
    BeginsTruncation,
    AllocatesSegment,
}

impl Step {
    fn of(record: &Record<'_>) -> Option<Self> {
        if !matches!(
            record.target(),
            "sled::pagecache::segment" | "sled::pagecache::iobuf"
        ) {
            return None;
        }
        let mut start = [0; 32];
        // the error of a full buffer ends the formatting
        let _ = start.as_mut_slice().write_fmt(*record.args());
        let steps = [
            ("asynchronously truncating", Self::QueuesTruncation),
            ("truncating file", Self::BeginsTruncation),
            ("rolling to new segment", Self::AllocatesSegment),
        ];
        let step =
            |(words, step): (&str, Self)| start.starts_with(words.as_bytes()).then_some(step);
        steps.into_iter().find_map(step)
    }
}
