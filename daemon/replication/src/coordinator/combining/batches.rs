//! Writes the keys of a client's batch.
//!
//! A batch waits for no lock, so it cannot deadlock, and holds up no key for another one. It writes the keys that are
//! free together, and then the others as single writes.

mod parts;
mod turns;

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use tokio::{sync::oneshot, time::Instant};

pub use self::{parts::batch_parts, turns::Turns};
use super::{Caller, groups, key_queue};
use crate::coordinator::{
    Inner, ReplicationError, SINGLES_AT_ONCE, WriteRequest, WriteResult,
    driver::{
        multiplexer::Source,
        writing::{Ending, Locked, Purpose, Writes},
    },
    interrupted,
};

/// Writes each key, and returns the results in their order. The keys differ, and the timeouts are equal.
pub async fn write(
    inner: &Arc<Inner>,
    requests: Vec<WriteRequest>,
    arrived: Instant,
) -> Vec<WriteResult> {
    let mut results = if inner.ctx.replica.jobs.clients().has_single_writes() {
        let write = |some| write_free_keys(inner, some, arrived);
        inner.queues.turns.write(&requests, arrived, write).await
    } else {
        write_free_keys(inner, &requests, arrived).await
    };
    let others = results.iter_mut().zip(requests);
    let others = others.filter(|(result, _)| result.is_none());
    stream::iter(others)
        .for_each_concurrent(SINGLES_AT_ONCE, |(result, request)| async move {
            let (caller, answer) = Caller::new(arrived, request.timeout, |_| {});
            key_queue::write(inner, request, caller);
            *result = Some(answer.await);
        })
        .await;
    results.into_iter().flatten().collect()
}

/// `None` for the requests that were left out, were skipped or outbid before their proposal, or have met a value that may
/// be due.
async fn write_free_keys(
    inner: &Arc<Inner>,
    requests: &[WriteRequest],
    arrived: Instant,
) -> Vec<Option<WriteResult>> {
    let mut results = vec![None; requests.len()];
    let Some(first) = requests.first() else {
        return results;
    };
    let time = inner.remembered_time();
    let lock = |(at, request): (usize, &WriteRequest)| {
        if request.value.is_some() != first.value.is_some() {
            return None;
        }
        let locked = Locked {
            lock: inner.ctx.replica.own_writes.try_lock(&request.key)?,
            request: WriteRequest {
                time,
                ..request.clone()
            },
            purpose: Purpose::Write { dots: 1 },
        };
        Some((at, locked))
    };
    let (indexes, locked): (Vec<_>, Vec<_>) = requests.iter().enumerate().filter_map(lock).unzip();
    // each single write reports why this failed
    let deadline = arrived + first.timeout;
    let Ok(mut writes) = Writes::new(Arc::clone(inner), locked, Source::Batch, deadline) else {
        return results;
    };
    let mut proposed = Vec::new();
    let report = |at: usize, ending| match ending {
        Ending::Ended(result) => results[indexes[at]] = Some(result),
        Ending::Alone(alone) if !alone.can_be_repeated() => {
            let (reply, result) = oneshot::channel();
            tokio::spawn(groups::run_alone(
                Arc::clone(inner),
                Source::Batch,
                alone,
                reply,
            ));
            proposed.push((indexes[at], result));
        }
        // its record may be large, so it waits for its turn
        Ending::Alone(_) | Ending::Finished => {}
    };
    writes.run(report).await;
    tokio::spawn(writes.tail());
    for (at, result) in proposed {
        results[at] = Some(result.await.unwrap_or_else(|_| Err(interrupted())));
    }
    for result in &mut results {
        result.take_if(|r| matches!(r, Err(ReplicationError::MayBeDue { .. })));
    }
    results
}
