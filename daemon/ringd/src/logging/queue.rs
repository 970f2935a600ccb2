//! The log lines that standard output has not accepted yet.
//!
//! Guarantee: a thread that logs never waits for the program that reads the log. Lines that do not fit
//! into the queue are dropped and counted. When the reader continues, one warning marks the gap.

use std::{
    io::{self, Write},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use parking_lot::{Condvar, Mutex};

/// Thousands of lines: more than a node logs while a person scrolls through a terminal.
const BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub struct LogQueue {
    state: Mutex<QueueState>,
    queued: Condvar,
    written: Condvar,
    /// Since the start of the process.
    dropped: AtomicU64,
}

#[derive(Default)]
struct QueueState {
    waiting: Batch,
    /// A batch was taken out and is being written.
    writing: bool,
}

/// Lines that are written together.
#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    lines: u64,
    /// Lines that are missing after these.
    dropped: u64,
}

impl Batch {
    fn is_empty(&self) -> bool {
        self.lines == 0 && self.dropped == 0
    }
}

impl LogQueue {
    pub fn push(&self, line: &[u8]) {
        let mut state = self.state.lock();
        let batch = &mut state.waiting;
        // a shorter line may still fit, but would hide where the gap is
        if batch.dropped > 0 || batch.bytes.len() + line.len() > BYTES_MAX {
            batch.dropped += 1;
            self.dropped.fetch_add(1, Ordering::Relaxed);
        } else {
            batch.bytes.extend_from_slice(line);
            batch.lines += 1;
        }
        drop(state);
        self.queued.notify_one();
    }

    /// Lines that were dropped since the start of the process.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Waits until all queued lines are written, but not longer than `limit`.
    pub fn flush(&self, limit: Duration) {
        let pending = |state: &mut QueueState| state.writing || !state.waiting.is_empty();
        self.written
            .wait_while_for(&mut self.state.lock(), pending, limit);
    }

    /// Writes all lines, forever. `warn` logs how many lines are missing.
    pub fn write_to(&self, mut output: impl Write, warn: impl Fn(u64)) -> ! {
        let mut missing = 0;
        let mut accepts = true;
        loop {
            let batch = self.take();
            missing += batch.dropped;
            // while writing fails, a warning would only be the next line to fail
            if accepts && missing > 0 {
                warn(missing);
                missing = 0;
            }
            accepts = write(&mut output, &batch.bytes).is_ok();
            if !accepts {
                missing += batch.lines;
                self.dropped.fetch_add(batch.lines, Ordering::Relaxed);
            }
            self.state.lock().writing = false;
            self.written.notify_all();
        }
    }

    fn take(&self) -> Batch {
        let nothing = |state: &mut QueueState| state.waiting.is_empty();
        let mut state = self.state.lock();
        self.queued.wait_while(&mut state, nothing);
        state.writing = true;
        std::mem::take(&mut state.waiting)
    }
}

fn write(output: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    output.write_all(bytes)?;
    output.flush()
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{
            Arc,
            mpsc::{Receiver, Sender, channel},
        },
        thread,
        time::Instant,
    };

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    /// Accepts nothing until the sender is dropped.
    struct Reader {
        reads: Receiver<()>,
        log: Arc<Mutex<Vec<u8>>>,
    }

    impl Write for Reader {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let _ = self.reads.recv();
            self.log.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn start(output: impl Write + Send + 'static) -> &'static LogQueue {
        let queue: &LogQueue = Box::leak(Box::default());
        let warn = |missing: u64| queue.push(format!("{missing} missing\n").as_bytes());
        thread::spawn(move || queue.write_to(output, warn));
        queue
    }

    fn with_reader() -> (&'static LogQueue, Sender<()>, Arc<Mutex<Vec<u8>>>) {
        let (read_on, reads) = channel();
        let log = Arc::new(Mutex::new(Vec::new()));
        let reader = Reader {
            reads,
            log: log.clone(),
        };
        (start(reader), read_on, log)
    }

    #[test]
    fn a_reader_that_stops_costs_lines_and_no_time() {
        let (queue, read_on, log) = with_reader();
        let line = [b"x".repeat(1023), b"\n".to_vec()].concat();
        let count = 4 * BYTES_MAX / line.len();
        for _ in 0..count {
            queue.push(&line);
        }
        let dropped = queue.dropped();
        assert!(dropped > 0, "the queue has a bound");
        let began = Instant::now();
        queue.flush(Duration::from_millis(10));
        assert!(began.elapsed() < LONG, "flushing has a bound");

        drop(read_on);
        queue.flush(LONG);
        queue.push(b"after\n");
        queue.flush(LONG);
        let log = String::from_utf8(log.lock().clone()).expect("text");
        let written = log.lines().filter(|line| line.starts_with('x')).count();
        let missing = log.lines().filter_map(|l| l.strip_suffix(" missing"));
        let missing: u64 = missing.map(|n| n.parse::<u64>().expect("a number")).sum();
        assert_eq!(missing, dropped, "the gaps are marked");
        assert_eq!(written as u64 + missing, count as u64);
        assert!(log.ends_with("after\n"));
    }

    #[test]
    fn lines_that_cannot_be_written_are_counted_once() {
        let (reader, writer) = io::pipe().expect("a pipe");
        let queue = start(writer);
        drop(reader);
        for n in 1..=3 {
            queue.push(b"lost\n");
            queue.flush(LONG);
            assert_eq!(queue.dropped(), n);
        }
    }
}
