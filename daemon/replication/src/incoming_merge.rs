//! Whether the nodes of another cluster push their data into this one.
//!
//! Several of them have a copy of each key, and they push one after the other. If a client deletes the key in between,
//! only its tombstone keeps the next copy from resurrecting it.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long the next node may take to begin, in grace periods. No node knows whether another one will follow.
const PAUSE_GRACES: u64 = 6;

/// When a node last announced its push. Clones share the state.
#[derive(Clone, Default)]
pub struct IncomingMerge(Arc<Mutex<Option<Instant>>>);

impl IncomingMerge {
    pub fn note(&self, grace_ms: u64) {
        if !self.keeps_tombstones(grace_ms) {
            tracing::info!(
                "a node of another cluster copies its data here; tombstone GC resumes {PAUSE_GRACES} grace periods after the last copy"
            );
        }
        *self.0.lock() = Some(Instant::now());
    }

    pub fn keeps_tombstones(&self, grace_ms: u64) -> bool {
        let longest_pause = Duration::from_millis(grace_ms.saturating_mul(PAUSE_GRACES));
        self.0.lock().is_some_and(|at| at.elapsed() < longest_pause)
    }
}
