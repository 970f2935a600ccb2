//! Values with a deadline, for clients: the time of a `ttl`, and renewals.
//!
//! A value expires only by a time that [two clocks](super::driver::cluster_time) have just confirmed, and only through
//! an [election](super::protocol::in_place). That happens when a [read](super::reads) or a [write](due_values) meets
//! it, or in the sweep of the [jobs](super::jobs).

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use ringmaster_shared::clock::Now;
use ringmaster_shared::key::Key;
use tokio::time::Instant;

use super::{
    Condition, Coordinator, ReplicationError, WriteRequest, WriteResult, combining::due_values,
    driver::writing::Purpose, protocol::in_place::InPlace,
};

/// Since the start of this process, for the elections that this node has coordinated.
#[derive(Debug, Clone, Copy, Default)]
pub struct ExpiryStats {
    pub expired_by_sweep: u64,
    pub expired_by_request: u64,
    pub renewed: u64,
    /// The value was gone, had another version, or had no deadline.
    pub renewals_refused: u64,
    pub renewals_failed: u64,
    /// For how long the oldest due value on this node has been due.
    pub lag: Duration,
    /// How far this node's clock is ahead of the others.
    pub clock_offset_ms: i64,
}

#[derive(Default)]
pub struct ExpiryCounters {
    pub by_sweep: AtomicU64,
    pub by_request: AtomicU64,
    renewed: AtomicU64,
    renewals_refused: AtomicU64,
    renewals_failed: AtomicU64,
    pub lag_ms: AtomicU64,
}

impl Coordinator {
    /// The time, for a request that needs it before its write begins. It asks other members.
    pub async fn time_for_deadlines(&self, until: Instant) -> Result<Now, ReplicationError> {
        let _slot = self.inner.admit()?;
        self.inner.time_for_deadlines(until).await
    }

    /// The time in Unix milliseconds, as far as this node knows without asking.
    pub fn time_to_show(&self) -> u64 {
        self.inner.time_to_show()
    }

    /// This node's clock, corrected by recent readings of other clocks, if those arrive soon.
    pub async fn checked_time(&self) -> u64 {
        const PATIENCE: Duration = Duration::from_millis(250);
        drop(self.inner.estimate_time(Instant::now() + PATIENCE).await);
        let own = self.inner.ctx.replica.clock.wall_ms();
        self.inner.time.corrected(own)
    }

    /// The time that is left until a deadline, as far as this node knows without asking.
    pub fn time_left(&self, deadline: u64) -> Duration {
        Duration::from_millis(deadline.saturating_sub(self.inner.time_to_show()))
    }

    /// Lets the value of a key live at least for `ttl` milliseconds, if the condition holds.
    pub async fn renew(
        &self,
        key: Key,
        condition: Condition,
        ttl: u64,
        until: Instant,
    ) -> WriteResult {
        let (inner, began) = (&self.inner, Instant::now());
        let _slot = inner.admit()?;
        let request = WriteRequest {
            condition,
            ttl: Some(ttl),
            ..WriteRequest::without_client(key)
        };
        // it gets its deadline with the time
        let renewal = Purpose::Change(InPlace::Renewal { deadline: 0 });
        let renewing = async {
            let locked = inner.lock(request, renewal, until).await?;
            let waited = began.elapsed();
            let mut outcome = due_values::write(inner, locked, until).await?;
            outcome.waited += waited;
            Ok(outcome)
        };
        let result = renewing.await;
        let counter = match result {
            Ok(_) => &inner.expiries.renewed,
            Err(ReplicationError::Precondition { .. } | ReplicationError::NoDeadline) => {
                &inner.expiries.renewals_refused
            }
            Err(_) => &inner.expiries.renewals_failed,
        };
        counter.fetch_add(1, Relaxed);
        result
    }

    pub fn expiry_stats(&self) -> ExpiryStats {
        let counters = &self.inner.expiries;
        ExpiryStats {
            expired_by_sweep: counters.by_sweep.load(Relaxed),
            expired_by_request: counters.by_request.load(Relaxed),
            renewed: counters.renewed.load(Relaxed),
            renewals_refused: counters.renewals_refused.load(Relaxed),
            renewals_failed: counters.renewals_failed.load(Relaxed),
            lag: Duration::from_millis(counters.lag_ms.load(Relaxed)),
            clock_offset_ms: self.inner.time.offset_ms(),
        }
    }
}
