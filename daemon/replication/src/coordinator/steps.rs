//! One round of each background job, for tests that run no timers.

use super::{Coordinator, sweep::Sweep};
use crate::{anti_entropy, transfer};

impl Coordinator {
    /// `false`: a replay has stopped before its end.
    pub(crate) async fn replay_hints_once(&self) -> bool {
        self.inner.hints.replay_once().await
    }

    pub(crate) async fn repair_once(&self) {
        anti_entropy::run_once(&self.inner.ctx).await;
    }

    pub(crate) async fn transfer_once(&self) -> Result<(), String> {
        transfer::run_once(&self.inner.ctx, &self.recovery, &self.scans).await
    }

    /// Passes of one sweep, as long as more is due.
    pub(crate) async fn sweep_passes(&self, most: usize) {
        let mut sweep = Sweep::new(&self.inner);
        for _ in 0..most {
            if !sweep.pass().await.expect("a time") {
                return;
            }
        }
    }
}
