//! Keeps a disk whose writes stall from blocking the threads that serve requests.
//!
//! sled may evict a page before it has written it, and a read of that page then waits for the write. Reading on
//! another thread costs two context switches. So request threads do that only while a write is late.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc,
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use ringd_base::durable::runs_tasks;
use tokio::{
    sync::Semaphore,
    task::{JoinError, spawn_blocking},
};

use crate::{StorageError, Store};

const LATE: Duration = Duration::from_millis(50);
const STALLED: Duration = Duration::from_millis(500);
/// A busy disk commits a batch in less, also behind a flush of the table.
const STUCK: Duration = Duration::from_secs(15);
/// How long a request thread waits for a read on another thread.
const READ_TIME: Duration = Duration::from_secs(1);
/// An eighth of the runtime's blocking threads.
const SCANS_MAX: usize = 64;

/// Shows other threads how long the current write of one thread has taken.
pub(super) struct WriteTimer {
    origin: Instant,
    /// Microseconds from `origin` to the start of the write; 0 without one.
    began_us: AtomicU64,
}

impl WriteTimer {
    fn new() -> Self {
        Self {
            origin: Instant::now(),
            began_us: AtomicU64::new(0),
        }
    }

    pub fn during<T>(&self, write: impl FnOnce() -> T) -> T {
        let now_us = self.origin.elapsed().as_micros() as u64;
        self.began_us.store(now_us.max(1), Relaxed);
        let result = write();
        self.began_us.store(0, Relaxed);
        result
    }

    fn elapsed(&self) -> Duration {
        match self.began_us.load(Relaxed) {
            0 => Duration::ZERO,
            us => (self.origin + Duration::from_micros(us)).elapsed(),
        }
    }
}

pub(super) struct Stalls {
    pub log: WriteTimer,
    pub table: WriteTimer,
    /// One batch of the committer, including its waits for the table.
    pub commit: WriteTimer,
    /// Alive until the read that has timed out last ends.
    stuck_read: Mutex<Weak<()>>,
    scans: Arc<Semaphore>,
}

impl Stalls {
    pub fn new() -> Self {
        Self {
            log: WriteTimer::new(),
            table: WriteTimer::new(),
            commit: WriteTimer::new(),
            stuck_read: Mutex::default(),
            scans: Arc::new(Semaphore::new(SCANS_MAX)),
        }
    }

    pub fn write_wait(&self) -> Duration {
        self.log.elapsed().max(self.table.elapsed())
    }
}

impl Store {
    /// Whether a write has waited so long for the disk that other replicas should be preferred. Lock-free.
    pub fn is_stalled(&self) -> bool {
        self.inner.core.stalls.write_wait() >= STALLED
    }

    /// Whether the store has taken no write for a long time, although one is waiting. Lock-free.
    pub fn is_stuck(&self) -> bool {
        self.inner.core.stalls.commit.elapsed() >= STUCK
    }

    /// Why the store takes no write, if it [is stuck](Self::is_stuck).
    pub fn why_stuck(&self) -> Option<String> {
        let (dir, seconds) = (self.inner.core.dir.display(), STUCK.as_secs());
        let why = || format!("a write to {dir} has waited for the disk for over {seconds} s");
        self.is_stuck().then(why)
    }

    /// Whether reads of the table are refused, because one waits for the disk.
    pub fn refuses_reads(&self) -> bool {
        self.inner.core.stalls.stuck_read.lock().strong_count() > 0
    }

    /// Runs long work on a blocking thread. Work that waits for the disk cannot take all of these threads.
    pub async fn off_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let slot = self.inner.core.stalls.scans.clone().acquire_owned().await;
        let store = self.clone();
        let working = spawn_blocking(move || {
            let _slot = slot;
            work(&store)
        });
        working.await
    }

    /// Runs a short read of the table that a request thread may call.
    pub(super) fn unless_stalled<A: Clone + Send + 'static, T: Send + 'static>(
        &self,
        argument: &A,
        read: impl FnOnce(&Self, &A) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let stalls = &self.inner.core.stalls;
        if !runs_tasks() || stalls.write_wait() < LATE {
            return read(self, argument);
        }
        if stalls.stuck_read.lock().strong_count() > 0 {
            return Err(StorageError::Stalled);
        }
        let (store, argument, running) = (self.clone(), argument.clone(), Arc::new(()));
        let this_read = Arc::downgrade(&running);
        let (done, result) = mpsc::sync_channel(1);
        spawn_blocking(move || {
            drop(done.send(read(&store, &argument)));
            drop(running);
        });
        result.recv_timeout(READ_TIME).unwrap_or_else(|_| {
            *stalls.stuck_read.lock() = this_read;
            Err(StorageError::Stalled)
        })
    }
}
