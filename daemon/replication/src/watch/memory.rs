//! Counts the memory of each cache, including the events that it has replaced and a slow client still holds.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

/// Bytes of one cache, or of all.
#[derive(Debug, Default)]
pub struct Meter {
    bytes: AtomicUsize,
    total: Option<Arc<Meter>>,
}

/// Counts until it is dropped.
#[derive(Debug)]
pub struct Charge {
    meter: Arc<Meter>,
    bytes: usize,
}

impl Meter {
    /// A meter whose charges count here too.
    pub fn part(self: &Arc<Self>) -> Arc<Self> {
        Arc::new(Self {
            bytes: AtomicUsize::new(0),
            total: Some(self.clone()),
        })
    }

    pub fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    pub fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        for counter in self.counters() {
            counter.fetch_add(bytes, Relaxed);
        }
        let meter = self.clone();
        Charge { meter, bytes }
    }

    fn counters(&self) -> impl Iterator<Item = &AtomicUsize> {
        let total = self.total.as_ref().map(|total| &total.bytes);
        std::iter::once(&self.bytes).chain(total)
    }
}

impl Charge {
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        for counter in self.meter.counters() {
            counter.fetch_sub(self.bytes, Relaxed);
        }
    }
}
