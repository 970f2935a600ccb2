//! Whether clients write single keys at the moment. Batches then give way to them.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::Instant;

const RECENT: Duration = Duration::from_secs(1);

/// Clones share their state.
#[derive(Debug, Clone)]
pub struct SingleWrites {
    began: Instant,
    /// Until when the last one counts as recent, in ms after `began`.
    until_ms: Arc<AtomicU64>,
}

impl Default for SingleWrites {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            until_ms: Arc::default(),
        }
    }
}

impl SingleWrites {
    /// This replica got one, from any coordinator.
    pub fn arrived(&self) {
        let until = self.began.elapsed() + RECENT;
        self.until_ms.store(until.as_millis() as u64, Relaxed);
    }

    pub fn are_recent(&self) -> bool {
        self.began.elapsed() < Duration::from_millis(self.until_ms.load(Relaxed))
    }
}
