//! Runs a write that has its lock. If its condition meets a value that is due, it expires that and writes again.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use ringmaster_shared::{key::Key, version::Record};
use tokio::time::Instant;

use super::groups;
use crate::coordinator::{
    Inner, ReplicationError, WriteRequest, WriteResult,
    driver::{
        multiplexer::Source,
        writing::{Locked, Purpose},
    },
    protocol::{in_place::InPlace, write::AGAIN_MAX},
};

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
    for _ in 0..AGAIN_MAX {
        let Err(ReplicationError::MayBeDue { deadline }) = result else {
            break;
        };
        let now = inner.ask_time(until).await?.earlier;
        if deadline <= now {
            expire(
                inner,
                request.key.clone(),
                now,
                until,
                Source::SingleRequests,
            )
            .await?;
        }
        request.time = Some(now);
        let locked = inner.lock(request.clone(), purpose, until).await?;
        result = groups::run(inner, locked, Source::SingleRequests, until).await;
    }
    result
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
