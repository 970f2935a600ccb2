//! When clients last used a token on this node. It is kept only in memory, to the second.

use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering::Relaxed},
};

use jiff::Timestamp;

/// Unix seconds, or 0. Each further owner is an [`OpenStream`].
#[derive(Debug, Default)]
pub struct LastUse(Arc<AtomicI64>);

/// A watch or a live feed, which uses its token until it is dropped.
pub struct OpenStream(Arc<AtomicI64>);

impl LastUse {
    pub(super) fn note(&self, now: Timestamp) {
        // a store for each request would move the cache line between the cores
        if self.0.load(Relaxed) != now.as_second() {
            self.0.store(now.as_second(), Relaxed);
        }
    }

    pub fn open_stream(&self) -> OpenStream {
        OpenStream(Arc::clone(&self.0))
    }

    pub(super) fn as_of(&self, now: Timestamp) -> Option<Timestamp> {
        let second = match Arc::strong_count(&self.0) {
            1 => self.0.load(Relaxed),
            _ => now.as_second(),
        };
        Timestamp::from_second(second).ok().filter(|_| second != 0)
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.0.store(Timestamp::now().as_second(), Relaxed);
    }
}
