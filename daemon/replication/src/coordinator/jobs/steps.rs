//! One run of each background job, for tests that run no timers.

use ringd_base::time::unix_ms;
use ringmaster_shared::key::Key;
use tokio::time::Instant;

use super::{finishing, sweep::Sweep};
use crate::{
    anti_entropy,
    coordinator::{
        Coordinator, ReplicationError, combining::due_values, driver::multiplexer::Source,
    },
    testing::lab::PATIENCE,
    transfer,
};

impl Coordinator {
    /// `false`: a replay has stopped before its end.
    pub(crate) async fn replay_hints_once(&self) -> bool {
        self.inner.hints.replay_once().await
    }

    pub(crate) async fn drop_expired_hints_once(&self) {
        self.inner.hints.drop_expired_once().await;
    }

    pub(crate) async fn finish_proposal(&self, key: Key) -> Result<(), ReplicationError> {
        finishing::finish(&self.inner, key).await
    }

    /// Whether a write waits for other members to check this node's clock.
    pub(crate) fn waits_for_clock_check(&self) -> bool {
        self.inner.time.has_waiting_write()
    }

    pub(crate) async fn repair_once(&self) {
        anti_entropy::run_once(&self.inner.ctx).await;
    }

    pub(crate) async fn transfer_once(&self) -> Result<(), String> {
        transfer::run_once(&self.inner.ctx, &self.recovery, &self.scans).await
    }

    /// One expiry of the sweep, without its short timeout.
    pub(crate) async fn sweep_key(&self, key: Key) -> Result<(), ReplicationError> {
        let until = Instant::now() + PATIENCE;
        let expiring = due_values::expire(&self.inner, key, unix_ms(), until, Source::Background);
        expiring.await.map(drop)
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
