//! Output that never waits for its reader. Ctrl+S, a full pipe or a stalled SSH link must not hold up a procedure.
//!
//! From [`start`] to [`finish`], a thread writes standard output and standard error, in order and without loss. The queue
//! has no limit, so it is not for subcommands that print the data of a cluster.

use std::{
    io,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
        mpsc::{self, Sender},
    },
    thread,
    time::Duration,
};

use tokio::task::spawn_blocking;

use crate::signals::Signals;

/// How long a process that has to end waits for its reader.
pub const LAST_WAIT: Duration = Duration::from_secs(2);

type Job = Box<dyn FnOnce() + Send>;

/// `None` while output is written directly.
static JOBS: Mutex<Option<Sender<Job>>> = Mutex::new(None);
static UNWRITTEN: AtomicUsize = AtomicUsize::new(0);

fn jobs() -> MutexGuard<'static, Option<Sender<Job>>> {
    JOBS.lock().unwrap_or_else(PoisonError::into_inner)
}

pub fn start() -> io::Result<()> {
    let (sender, queued) = mpsc::channel::<Job>();
    let writer = thread::Builder::new().name("output".to_owned());
    writer.spawn(move || queued.into_iter().for_each(|job| job()))?;
    *jobs() = Some(sender);
    Ok(())
}

/// Calls `write` with `bytes`, after all earlier output.
pub(super) fn submit(bytes: &[u8], write: fn(&[u8])) {
    let Some(jobs) = jobs().clone() else {
        return write(bytes);
    };
    let bytes = bytes.to_vec();
    UNWRITTEN.fetch_add(1, Ordering::SeqCst);
    // the thread runs as long as it has a sender
    let _ = jobs.send(Box::new(move || {
        write(&bytes);
        UNWRITTEN.fetch_sub(1, Ordering::SeqCst);
    }));
}

pub fn is_empty() -> bool {
    UNWRITTEN.load(Ordering::SeqCst) == 0
}

/// Blocks until all earlier output is written; false if that takes longer than `limit`.
pub fn flush(limit: Duration) -> bool {
    let Some(jobs) = jobs().clone() else {
        return true;
    };
    let (done, is_done) = mpsc::channel();
    // the receiver is gone after the limit
    let _ = jobs.send(Box::new(move || done.send(()).unwrap_or_default()));
    is_done.recv_timeout(limit).is_ok()
}

/// Waits for the reader, until a signal arrives; only briefly if one has arrived already. If output is left, the
/// queue stays, so that no later message blocks. Returns the signal that has ended the wait.
pub async fn finish(is_interrupted: bool) -> Option<i32> {
    let mut signal = None;
    if !is_empty() {
        let limit = if is_interrupted {
            LAST_WAIT
        } else {
            Duration::MAX
        };
        let mut stops = Signals::stops();
        tokio::select! {
            _ = spawn_blocking(move || flush(limit)) => {}
            Some(number) = async { Some(stops.as_mut().ok()?.next().await) } => signal = Some(number),
        }
    }
    jobs().take_if(|_| is_empty());
    signal
}
