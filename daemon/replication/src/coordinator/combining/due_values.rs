//! Runs a write that has its lock. If its condition meets a value that is due, it expires that and writes again.
//!
//! All requests that meet the same due value on this node share one expiry.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::{Arc, atomic::Ordering::Relaxed},
};

use parking_lot::Mutex;
use ringmaster_shared::{key::Key, version::Record};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::groups;
use crate::coordinator::{
    Inner, ReplicationError, WriteRequest, WriteResult,
    driver::{
        multiplexer::Source,
        writing::{Locked, Purpose},
    },
    protocol::in_place::InPlace,
};

/// The keys that a request is expiring. Each token is cancelled when that has ended.
pub type RunningExpiries = Mutex<HashMap<Key, CancellationToken>>;

struct Running<'a>(&'a RunningExpiries, &'a Key);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        if let Some(ended) = self.0.lock().remove(self.1) {
            ended.cancel();
        }
    }
}

pub async fn write(inner: &Arc<Inner>, mut locked: Locked, until: Instant) -> WriteResult {
    if locked.depends_on_value() {
        locked.request.time = inner.remembered_time();
    }
    let again = locked
        .request
        .depends_on_value()
        .then(|| (locked.request.clone(), locked.purpose));
    let result = groups::run(inner, locked, Source::SingleRequests, until).await;
    match again {
        Some((request, purpose)) if matches!(result, Err(ReplicationError::MayBeDue { .. })) => {
            // rare, so boxed: its state would enlarge the future of every write
            Box::pin(repeat_while_due(inner, request, purpose, result, until)).await
        }
        _ => result,
    }
}

async fn repeat_while_due(
    inner: &Arc<Inner>,
    mut request: WriteRequest,
    purpose: Purpose,
    mut result: WriteResult,
    until: Instant,
) -> WriteResult {
    let began = Instant::now();
    while let Err(ReplicationError::MayBeDue { deadline }) = result
        && Instant::now() < until
    {
        let now = inner.ask_time(until).await?.earlier;
        if deadline <= now {
            expire_once(inner, &request.key, now, until).await?;
        }
        request.time = Some(now);
        let locked = inner.lock(request.clone(), purpose, until).await?;
        let waited = began.elapsed();
        result = groups::run(inner, locked, Source::SingleRequests, until).await;
        if let Ok(outcome) = &mut result {
            outcome.waited += waited;
        }
    }
    result
}

/// As [`expire`], for a request. If another one is expiring the key, this waits for that and returns `None`: the
/// caller must look again.
pub async fn expire_once(
    inner: &Arc<Inner>,
    key: &Key,
    now: u64,
    until: Instant,
) -> Result<Option<Arc<Record>>, ReplicationError> {
    let running = &inner.queues.expiries;
    let other = match running.lock().entry(key.clone()) {
        Entry::Occupied(other) => Some(other.get().clone()),
        Entry::Vacant(free) => {
            free.insert(CancellationToken::new());
            None
        }
    };
    if let Some(ended) = other {
        let waited = timeout_at(until, ended.cancelled()).await;
        return waited.map(|()| None).map_err(|_| ReplicationError::TooBusy);
    }
    let _running = Running(running, key);
    expire(inner, key.clone(), now, until, Source::SingleRequests)
        .await
        .map(Some)
}

/// Expires what is due at `now`, which two clocks have confirmed. Returns the record, as a quorum read would.
pub async fn expire(
    inner: &Arc<Inner>,
    key: Key,
    now: u64,
    until: Instant,
    source: Source,
) -> Result<Arc<Record>, ReplicationError> {
    let expiry = Purpose::Change(InPlace::Expiry { now });
    let locked = inner
        .lock(WriteRequest::without_client(key), expiry, until)
        .await?;
    let mut result = groups::run(inner, locked, source, until).await;
    if let Err(ReplicationError::Deadline {
        may_have_written, ..
    }) = &mut result
    {
        // the client's own request has stored nothing
        *may_have_written = false;
    }
    let outcome = result?;
    let counter = match source {
        Source::Background => &inner.expiries.by_sweep,
        Source::SingleRequests | Source::Batch => &inner.expiries.by_request,
    };
    counter.fetch_add(outcome.fence.is_some().into(), Relaxed);
    Ok(outcome.record)
}
