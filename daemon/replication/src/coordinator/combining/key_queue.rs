//! How writes get the locks of their keys.
//!
//! - A single write waits for its lock. Plain writes that wait together [share a round](crate::coordinator::shared_round).
//!   With the lock, it runs in a [group](super::grouping).
//! - A batch waits for no lock, so it cannot deadlock, and holds up no key for another one. It writes the keys that are
//!   free together, and then the others as single writes.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use ringmaster_shared::key::Key;
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

use super::{
    chains::UpdateQueues,
    groups::{self, Grouping},
    shared_round::{OpenRounds, Role, earlier_context},
    turns::Turns,
};
use crate::{
    coordinator::{
        Ended, Inner, ReplicationError, SINGLES_AT_ONCE, WriteOutcome, WriteResult,
        driver::{
            multiplexer::Source,
            writing::{Locked, Purpose, Writes},
        },
        interrupted,
        protocol::{in_place::InPlace, operation::without_client, request::WriteRequest},
    },
    key_locks::KeyGuard,
};

/// The writes that wait for the locks of their keys or for their group, and the batches that wait for their turns.
pub struct WaitingWrites {
    rounds: Mutex<OpenRounds<SingleWrite>>,
    /// Time zero of `rounds`.
    began: Instant,
    pub grouping: Grouping,
    pub updates: UpdateQueues,
    turns: Turns,
}

impl Default for WaitingWrites {
    fn default() -> Self {
        Self {
            rounds: Mutex::default(),
            began: Instant::now(),
            grouping: Grouping::default(),
            updates: UpdateQueues::default(),
            turns: Turns::default(),
        }
    }
}

struct SingleWrite {
    request: WriteRequest,
    caller: Caller,
}

impl AsRef<WriteRequest> for SingleWrite {
    fn as_ref(&self) -> &WriteRequest {
        &self.request
    }
}

struct Caller {
    began: Instant,
    /// Runs even if the caller is gone.
    ended: Ended,
    answer: oneshot::Sender<WriteResult>,
}

impl Caller {
    fn answer(self, result: WriteResult) {
        (self.ended)(&result);
        let _ = self.answer.send(result);
    }
}

/// Starts one write, which continues when the caller stops waiting.
pub fn write(
    inner: &Arc<Inner>,
    request: WriteRequest,
    ended: Ended,
) -> impl Future<Output = WriteResult> + use<> {
    let (answer, result) = oneshot::channel();
    let began = Instant::now();
    let caller = Caller {
        began,
        ended,
        answer,
    };
    let write = SingleWrite { request, caller };
    if let Some(lock) = inner.ctx.replica.own_writes.try_lock(&write.request.key) {
        start_round(inner, write, Vec::new(), lock);
    } else {
        let waiting = &inner.waiting;
        let role = waiting.rounds.lock().wait(write, began - waiting.began);
        match role {
            Role::Leader(write) => drop(tokio::spawn(wait(Arc::clone(inner), write, true))),
            Role::Alone(write) => drop(tokio::spawn(wait(Arc::clone(inner), write, false))),
            Role::Follower => {}
        }
    }
    async { result.await.unwrap_or_else(|_| Err(interrupted())) }
}

async fn wait(inner: Arc<Inner>, write: SingleWrite, is_leader: bool) {
    let deadline = write.caller.began + write.request.timeout;
    let lock = lock_until(&inner, &write.request.key, deadline).await;
    let followers = if is_leader {
        inner.waiting.rounds.lock().close(&write.request)
    } else {
        Vec::new()
    };
    match lock {
        Ok(lock) => start_round(&inner, write, followers, lock),
        Err(error) => {
            for write in followers.into_iter().chain([write]) {
                write.caller.answer(Err(error.clone()));
            }
        }
    }
}

/// Waiting for the key until the deadline counts as too busy, like too many waiters.
pub async fn lock_until(
    inner: &Inner,
    key: &Key,
    deadline: Instant,
) -> Result<KeyGuard, ReplicationError> {
    let locked = timeout_at(deadline, inner.ctx.replica.own_writes.lock(key)).await;
    let lock = locked.ok().and_then(Result::ok);
    lock.ok_or(ReplicationError::TooBusy)
}

/// Stores the last of these writes, and answers all of them.
fn start_round(
    inner: &Arc<Inner>,
    mut last: SingleWrite,
    followers: Vec<SingleWrite>,
    lock: KeyGuard,
) {
    let deadline = last.caller.began + last.request.timeout;
    let supersede = |next| std::mem::replace(&mut last, next).caller;
    let superseded: Vec<Caller> = followers.into_iter().map(supersede).collect();
    let mut again = None;
    if last.request.depends_on_value() {
        last.request.time = inner.remembered_time();
        again = Some((Arc::clone(inner), last.request.clone()));
    }
    let dots = superseded.len() as u64 + 1;
    let locked = Locked {
        request: last.request,
        purpose: Purpose::Write { dots },
        lock,
    };
    let started = Instant::now();
    let answer = move |result| answer_round(last.caller, superseded, started, result);
    let on_end = move |result| match again {
        Some((inner, request)) if matches!(result, Err(ReplicationError::MayBeDue { .. })) => {
            tokio::spawn(async move {
                let attempt = |time| write_again(&inner, &request, time, deadline);
                let repeating = inner.repeat_while_due(&request.key, result, deadline, attempt);
                answer(repeating.await);
            });
        }
        _ => answer(result),
    };
    let source = Source::SingleRequests;
    groups::start(inner, locked, source, deadline, Box::new(on_end));
}

fn answer_round(last: Caller, superseded: Vec<Caller>, started: Instant, mut result: WriteResult) {
    for (places, caller) in (1..).zip(superseded.into_iter().rev()) {
        let earlier = result.clone().map(|last| WriteOutcome {
            context: earlier_context(&last.record, places),
            waited: started - caller.began,
            ..last
        });
        caller.answer(earlier);
    }
    if let Ok(outcome) = &mut result {
        outcome.waited = started - last.began;
    }
    last.answer(result);
}

pub async fn write_again(
    inner: &Arc<Inner>,
    request: &WriteRequest,
    time: Option<u64>,
    deadline: Instant,
) -> WriteResult {
    let locked = Locked {
        lock: lock_until(inner, &request.key, deadline).await?,
        request: WriteRequest {
            time,
            ..request.clone()
        },
        purpose: Purpose::Write { dots: 1 },
    };
    groups::run(inner, locked, Source::SingleRequests, deadline).await
}

/// Runs an expiry or a renewal, which continues when the caller stops waiting.
pub async fn change_in_place(
    inner: &Arc<Inner>,
    request: WriteRequest,
    change: InPlace,
    source: Source,
    deadline: Instant,
) -> WriteResult {
    let began = Instant::now();
    let locked = Locked {
        lock: lock_until(inner, &request.key, deadline).await?,
        request,
        purpose: Purpose::Change(change),
    };
    let waited = began.elapsed();
    let outcome = groups::run(inner, locked, source, deadline).await?;
    Ok(WriteOutcome { waited, ..outcome })
}

/// Writes each key, and returns the results in their order. The keys differ, and the timeouts are equal.
pub async fn write_batch(inner: &Arc<Inner>, requests: Vec<WriteRequest>) -> Vec<WriteResult> {
    let mut results = if inner.ctx.replica.jobs.clients().has_single_writes() {
        let write = |some| write_free_keys(inner, some);
        inner.waiting.turns.write(&requests, write).await
    } else {
        write_free_keys(inner, &requests).await
    };
    let others = results.iter_mut().zip(requests);
    let others = others.filter(|(result, _)| result.is_none());
    stream::iter(others)
        .for_each_concurrent(SINGLES_AT_ONCE, |(result, request)| async move {
            *result = Some(write(inner, request, Box::new(|_| {})).await);
        })
        .await;
    results.into_iter().flatten().collect()
}

/// `None` for the requests that were left out, skipped by a replica, or have met a value that may be due.
async fn write_free_keys(
    inner: &Arc<Inner>,
    requests: &[WriteRequest],
) -> Vec<Option<WriteResult>> {
    let mut results = vec![None; requests.len()];
    let Some(first) = requests.first() else {
        return results;
    };
    let time = inner.remembered_time();
    let lock = |(at, request): (usize, &WriteRequest)| {
        let is_alike = request.value.is_some() == first.value.is_some();
        if !is_alike || request.needs_election() {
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
    let (places, locked): (Vec<_>, Vec<_>) = requests.iter().enumerate().filter_map(lock).unzip();
    // each single write reports why this failed
    let deadline = Instant::now() + first.timeout;
    let Ok(mut writes) = Writes::new(Arc::clone(inner), locked, Source::Batch, deadline) else {
        return results;
    };
    for (at, result) in places.into_iter().zip(writes.run_to_results().await) {
        results[at] = result.filter(|r| !matches!(r, Err(ReplicationError::MayBeDue { .. })));
    }
    tokio::spawn(writes.tail());
    results
}

/// Finishes the open proposal of a key, and repairs this node's copy.
pub async fn finish_proposal(
    inner: Arc<Inner>,
    key: Key,
    timeout: Duration,
) -> Result<(), ReplicationError> {
    let locked = Locked {
        lock: lock_until(&inner, &key, Instant::now() + timeout).await?,
        request: without_client(key),
        purpose: Purpose::Finish,
    };
    let deadline = Instant::now() + timeout;
    let mut writes = Writes::new(inner, vec![locked], Source::Background, deadline)?;
    let result = writes.run_to_results().await.pop().flatten();
    result.transpose().map(drop)
}
