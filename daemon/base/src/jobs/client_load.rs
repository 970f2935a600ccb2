//! How busy clients keep this node, as coordinator and as replica. Background work does not count.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use tokio::time::Instant;

/// A request counts for at most so long: the rest of its time is spent waiting for distant or dead replicas.
const REQUEST_MAX: Duration = Duration::from_millis(10);
/// The load is a mean over at least so long.
const WINDOW: Duration = Duration::from_millis(200);
const SINGLE_REQUEST_MEMORY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct ClientLoad {
    began: Instant,
    /// The sum of the durations of all requests.
    busy_us: AtomicU64,
    /// Until when the last single write counts as recent, in ms after `began`.
    single_writes_until_ms: AtomicU64,
    single_reads_until_ms: AtomicU64,
}

impl Default for ClientLoad {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            busy_us: AtomicU64::new(0),
            single_writes_until_ms: AtomicU64::new(0),
            single_reads_until_ms: AtomicU64::new(0),
        }
    }
}

impl ClientLoad {
    /// This node has spent so long on a client's request.
    pub fn served(&self, took: Duration) {
        let took = took.min(REQUEST_MAX);
        self.busy_us.fetch_add(took.as_micros() as u64, Relaxed);
    }

    /// This replica got the write of a single key at `now`, from any coordinator.
    pub fn single_write_arrived(&self, now: Instant) {
        self.remember(&self.single_writes_until_ms, now);
    }

    /// This node got the read of a single key at `now`, as coordinator or as replica.
    pub fn single_read_arrived(&self, now: Instant) {
        self.remember(&self.single_reads_until_ms, now);
    }

    /// Whether clients write single keys at the moment. Batches then give way to them.
    pub fn has_single_writes(&self) -> bool {
        self.is_recent(&self.single_writes_until_ms)
    }

    /// Whether clients read or write single keys at the moment. Large listings then give way to them.
    pub fn has_single_requests(&self) -> bool {
        self.has_single_writes() || self.is_recent(&self.single_reads_until_ms)
    }

    fn remember(&self, until_ms: &AtomicU64, now: Instant) {
        let until = now.saturating_duration_since(self.began) + SINGLE_REQUEST_MEMORY;
        until_ms.store(until.as_millis() as u64, Relaxed);
    }

    fn is_recent(&self, until_ms: &AtomicU64) -> bool {
        self.began.elapsed() < Duration::from_millis(until_ms.load(Relaxed))
    }
}

/// Turns the sum of a [`ClientLoad`] into the mean number of requests in flight (Little's law).
#[derive(Debug)]
pub(super) struct Meter {
    read_at: Instant,
    busy_us: u64,
    in_flight: f64,
}

impl Meter {
    pub fn new(now: Instant) -> Self {
        Self {
            read_at: now,
            busy_us: 0,
            in_flight: 0.0,
        }
    }

    pub fn read(&mut self, clients: &ClientLoad, now: Instant) -> f64 {
        let passed = now.saturating_duration_since(self.read_at);
        if passed >= WINDOW {
            let busy_us = clients.busy_us.load(Relaxed);
            let busy = Duration::from_micros(busy_us - self.busy_us);
            *self = Self {
                read_at: now,
                busy_us,
                in_flight: busy.div_duration_f64(passed),
            };
        }
        self.in_flight
    }
}
