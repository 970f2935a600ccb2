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
const SINGLE_WRITE_MEMORY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct ClientLoad {
    began: Instant,
    /// The sum of the durations of all requests.
    busy_us: AtomicU64,
    /// Of those, the batches and the further pages of listings.
    bulk_us: AtomicU64,
    /// Until when the last single write counts as recent, in ms after `began`.
    single_writes_until_ms: AtomicU64,
}

impl Default for ClientLoad {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            busy_us: AtomicU64::new(0),
            bulk_us: AtomicU64::new(0),
            single_writes_until_ms: AtomicU64::new(0),
        }
    }
}

impl ClientLoad {
    /// This node has spent so long on a client's request.
    pub fn served(&self, took: Duration) {
        let took = took.min(REQUEST_MAX);
        self.busy_us.fetch_add(took.as_micros() as u64, Relaxed);
    }

    /// The same for a batch, or a further page of a long listing.
    pub fn served_in_bulk(&self, took: Duration) {
        self.served(took);
        self.bulk_us
            .fetch_add(took.min(REQUEST_MAX).as_micros() as u64, Relaxed);
    }

    /// This replica got the write of a single key at `now`, from any coordinator.
    pub fn single_write_arrived(&self, now: Instant) {
        let until = now.saturating_duration_since(self.began) + SINGLE_WRITE_MEMORY;
        self.single_writes_until_ms
            .store(until.as_millis() as u64, Relaxed);
    }

    /// Whether clients write single keys at the moment. Batches then give way to them.
    pub fn has_single_writes(&self) -> bool {
        self.began.elapsed() < Duration::from_millis(self.single_writes_until_ms.load(Relaxed))
    }
}

/// The mean number of requests in flight.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct InFlight {
    pub all: f64,
    pub single: f64,
}

/// Turns the sums of a [`ClientLoad`] into [`InFlight`] (Little's law).
#[derive(Debug)]
pub(super) struct Meter {
    read_at: Instant,
    busy_us: u64,
    bulk_us: u64,
    in_flight: InFlight,
}

impl Meter {
    pub fn new(now: Instant) -> Self {
        Self {
            read_at: now,
            busy_us: 0,
            bulk_us: 0,
            in_flight: InFlight::default(),
        }
    }

    pub fn read(&mut self, clients: &ClientLoad, now: Instant) -> InFlight {
        let passed = now.saturating_duration_since(self.read_at);
        if passed >= WINDOW {
            let (busy_us, bulk_us) = (clients.busy_us.load(Relaxed), clients.bulk_us.load(Relaxed));
            let mean = |us| Duration::from_micros(us).div_duration_f64(passed);
            let all = mean(busy_us - self.busy_us);
            let single = (all - mean(bulk_us - self.bulk_us)).max(0.0);
            *self = Self {
                read_at: now,
                busy_us,
                bulk_us,
                in_flight: InFlight { all, single },
            };
        }
        self.in_flight
    }
}
