//! Values with a deadline, for clients: the time of a `ttl`, renewals, and the expiry of what a request meets.
//!
//! A value expires only by a time that [two clocks](super::cluster_time) have just confirmed, and only through
//! an [election](super::in_place). The [sweep](super::sweep) expires the values that no request meets.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::{StreamExt, stream};
use ringmaster_shared::{api::data::Consistency, key::Key, version::Record};
use tokio::time::Instant;

use super::{
    Coordinator, Inner, ReadResult, ReplicationError, SINGLES_AT_ONCE, WriteResult,
    combining::key_queue,
    driver::multiplexer::Source,
    protocol::{
        in_place::{AfterRead, InPlace},
        operation::without_client,
        request::{Condition, WriteRequest},
        write::AGAIN_MAX,
    },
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
    by_request: AtomicU64,
    renewed: AtomicU64,
    renewals_refused: AtomicU64,
    renewals_failed: AtomicU64,
    pub lag_ms: AtomicU64,
}

impl Coordinator {
    /// Fails unless values may have deadlines.
    pub fn check_deadlines_accepted(&self) -> Result<(), ReplicationError> {
        let is_accepted = self.inner.topology()?.accepts_deadlines;
        is_accepted
            .then_some(())
            .ok_or(ReplicationError::DeadlinesNotAccepted)
    }

    /// The moment from which the `ttl` of a request counts, in Unix milliseconds. It asks other members.
    pub async fn time_for_deadlines(&self, timeout: Duration) -> Result<u64, ReplicationError> {
        let _slot = self.inner.admit()?;
        self.check_deadlines_accepted()?;
        self.inner
            .time_for_deadlines(Instant::now() + timeout)
            .await
    }

    /// The time in Unix milliseconds, as far as this node knows without asking.
    pub fn time_to_show(&self) -> u64 {
        self.inner.time_to_show()
    }

    /// The time that is left until a deadline, as far as this node knows without asking.
    pub fn time_left(&self, deadline: u64) -> Duration {
        Duration::from_millis(deadline.saturating_sub(self.inner.time_to_show()))
    }

    /// Lets the newest value of a key live at least until `deadline`, if the condition holds.
    pub async fn renew(
        &self,
        key: Key,
        condition: Condition,
        deadline: u64,
        timeout: Duration,
    ) -> WriteResult {
        let (inner, until) = (&self.inner, Instant::now() + timeout);
        let _slot = inner.admit()?;
        let attempt = |time| {
            let condition = condition.clone();
            let request = WriteRequest {
                condition,
                time,
                ..without_client(key.clone())
            };
            let renewal = InPlace::Renewal { deadline };
            key_queue::change_in_place(inner, request, renewal, Source::SingleRequests, until)
        };
        let first = attempt(inner.remembered_time()).await;
        let result = inner.repeat_while_due(&key, first, until, attempt).await;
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

impl Inner {
    pub async fn time_for_deadlines(&self, until: Instant) -> Result<u64, ReplicationError> {
        let time = self.ask_time(until).await?;
        time.for_deadlines().map_err(|difference| {
            ReplicationError::NoTime(format!(
                "only two members report their clocks, and these differ by {} s; correct the wrong one, or start a third member",
                difference / 1000
            ))
        })
    }

    /// Expires what is due at `now`, which two clocks have confirmed. Returns the record, as a quorum read would.
    pub async fn expire(
        self: &Arc<Self>,
        key: Key,
        now: u64,
        until: Instant,
        source: Source,
    ) -> Result<Arc<Record>, ReplicationError> {
        let expiry = InPlace::Expiry { now };
        let counter = match source {
            Source::Background => &self.expiries.by_sweep,
            Source::SingleRequests | Source::Batch => &self.expiries.by_request,
        };
        match key_queue::change_in_place(self, without_client(key), expiry, source, until).await {
            Ok(outcome) => {
                counter.fetch_add(outcome.fence.is_some().into(), Relaxed);
                Ok(outcome.record)
            }
            Err(mut error) => {
                // the client's own request has stored nothing
                if let ReplicationError::Deadline {
                    may_have_written, ..
                } = &mut error
                {
                    *may_have_written = false;
                }
                Err(error)
            }
        }
    }

    /// While the condition of a request meets a value that may be due: expires that if it is, and attempts the request
    /// again with the time.
    pub async fn repeat_while_due<F: Future<Output = WriteResult>>(
        self: &Arc<Self>,
        key: &Key,
        mut result: WriteResult,
        until: Instant,
        attempt: impl Fn(Option<u64>) -> F,
    ) -> WriteResult {
        for _ in 0..AGAIN_MAX {
            let Err(ReplicationError::MayBeDue { deadline }) = result else {
                break;
            };
            let now = self.ask_time(until).await?.earlier;
            if deadline <= now {
                self.expire(key.clone(), now, until, Source::SingleRequests)
                    .await?;
            }
            result = attempt(Some(now)).await;
        }
        result
    }

    /// Takes the values that are due out of the results of reads.
    pub async fn remove_due(
        self: &Arc<Self>,
        keys: Vec<Key>,
        results: &mut [Option<ReadResult>],
        consistency: Consistency,
        until: Instant,
    ) {
        let deadline_of = |result: &ReadResult| result.as_ref().ok()?.record.earliest_deadline();
        let first = results.iter().flatten().filter_map(deadline_of).min();
        let time = match self.remembered_time() {
            Some(now) if first > Some(now) => return,
            Some(now) if consistency == Consistency::One => Ok(now),
            None if consistency == Consistency::One => Ok(self.time_to_show()),
            _ => self.ask_time(until).await.map(|time| time.earlier),
        };
        let mut expiring = Vec::new();
        for (key, result) in keys.into_iter().zip(results) {
            let Some(result) = result
                .as_mut()
                .filter(|result| deadline_of(result).is_some())
            else {
                continue;
            };
            match (&time, &mut *result) {
                (Ok(now), Ok(found)) => match AfterRead::of(&found.record, consistency, *now) {
                    AfterRead::Answer => {}
                    AfterRead::Hide(record) => found.record = Arc::new(record),
                    AfterRead::Expire => {
                        expiring.push(self.expire_for_read(key, *now, until, result));
                    }
                },
                (Err(error), _) => *result = Err(error.clone()),
                (Ok(_), Err(_)) => {}
            }
        }
        stream::iter(expiring)
            .buffer_unordered(SINGLES_AT_ONCE)
            .collect::<()>()
            .await;
    }

    async fn expire_for_read(
        self: &Arc<Self>,
        key: Key,
        now: u64,
        until: Instant,
        result: &mut ReadResult,
    ) {
        match (
            self.expire(key, now, until, Source::SingleRequests).await,
            &mut *result,
        ) {
            (Ok(record), Ok(found)) => found.record = record,
            (Err(error), _) => *result = Err(error),
            (Ok(_), Err(_)) => {}
        }
    }
}
