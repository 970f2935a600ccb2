//! Queues the [updates](crate::coordinator::update) of each key, and runs those that have waited together as one chain.
//!
//! A chain is complete before it reads a clock or a replica. Otherwise an update could miss a write that was
//! acknowledged before it was sent, or get a deadline that counts from an earlier moment.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use ringmaster_shared::{key::Key, version::Value};
use tokio::{
    sync::{OwnedSemaphorePermit, oneshot},
    time::Instant,
};

use super::{
    groups,
    key_queue::{lock_until, write_again},
    shared_round::TIMEOUT_PARTS,
};
use crate::{
    coordinator::{
        Coordinator, Inner, ReplicationError,
        driver::{
            multiplexer::Source,
            writing::{Locked, Purpose},
        },
        interrupted,
        protocol::{
            operation::without_client,
            request::{Condition, WriteRequest},
            update::{Chain, Update},
        },
    },
    key_locks::KeyGuard,
};

/// Bounds the time for which a chain computes, and the values that it holds.
const CHAIN_MAX: usize = 256;

/// The arguments with which an update has taken effect.
#[derive(Debug, Clone)]
pub struct Updated {
    pub found: Option<Value>,
    pub now: u64,
    /// Time spent waiting for other writes of the same key, also through other nodes.
    pub waited: Duration,
}

/// A queue exists while a task runs it.
#[derive(Default)]
pub struct UpdateQueues(Mutex<HashMap<QueueId, VecDeque<Caller>>>);

#[derive(Clone, PartialEq, Eq, Hash)]
struct QueueId {
    key: Key,
    /// A full disk takes deletes, and refuses values.
    only_deletes: bool,
}

struct Caller {
    update: Arc<dyn Update>,
    began: Instant,
    timeout: Duration,
    answer: oneshot::Sender<Result<Updated, ReplicationError>>,
    _slot: OwnedSemaphorePermit,
}

impl Coordinator {
    /// Applies an update atomically, and at most once. It continues when the caller stops waiting.
    pub async fn update(
        &self,
        key: Key,
        update: Arc<dyn Update>,
        timeout: Duration,
    ) -> Result<Updated, ReplicationError> {
        let slot = self.inner.admit()?;
        // such a cluster also holds elections
        self.check_deadlines_accepted()?;
        let only_deletes = update.only_deletes();
        let (answer, result) = oneshot::channel();
        let caller = Caller {
            update,
            began: Instant::now(),
            timeout,
            answer,
            _slot: slot,
        };
        enqueue(&self.inner, QueueId { key, only_deletes }, caller);
        result.await.unwrap_or_else(|_| Err(interrupted()))
    }
}

fn enqueue(inner: &Arc<Inner>, id: QueueId, caller: Caller) {
    let mut queues = inner.waiting.updates.0.lock();
    let queue = queues.entry(id).or_insert_with_key(|id| {
        tokio::spawn(run_queue(Arc::clone(inner), id.clone()));
        VecDeque::new()
    });
    queue.push_back(caller);
}

impl UpdateQueues {
    /// That of the first update. Removes an empty queue.
    fn next_deadline(&self, id: &QueueId) -> Option<Instant> {
        let mut queues = self.0.lock();
        let deadline = queues.get(id)?.front().map(|c| c.began + c.timeout);
        if deadline.is_none() {
            queues.remove(id);
        }
        deadline
    }

    /// The first updates that lose little of their timeout if they end by this deadline.
    fn take_chain(&self, id: &QueueId, deadline: Instant) -> Vec<Caller> {
        let mut queues = self.0.lock();
        let Some(queue) = queues.get_mut(id) else {
            return Vec::new();
        };
        let fits = |c: &&Caller| c.began + c.timeout <= deadline + c.timeout / TIMEOUT_PARTS;
        let count = queue.iter().take(CHAIN_MAX).take_while(fits).count();
        queue.drain(..count).collect()
    }
}

async fn run_queue(inner: Arc<Inner>, id: QueueId) {
    let queues = &inner.waiting.updates;
    while let Some(deadline) = queues.next_deadline(&id) {
        let lock = lock_until(&inner, &id.key, deadline).await;
        let (callers, started) = (queues.take_chain(&id, deadline), Instant::now());
        let updates = callers.iter().map(|c| Arc::clone(&c.update)).collect();
        let result = match lock {
            Ok(lock) => run_chain(&inner, &id.key, updates, lock, deadline).await,
            Err(error) => Err(error),
        };
        for (at, caller) in callers.into_iter().enumerate() {
            let answer = result.clone().map(|chain| Updated {
                found: chain.values[at].clone(),
                now: chain.now,
                waited: started - caller.began + chain.waited,
            });
            let _ = caller.answer.send(answer);
        }
    }
}

#[derive(Clone)]
struct ChainOutcome {
    /// The one that each update has found.
    values: Arc<[Option<Value>]>,
    now: u64,
    /// For other coordinators.
    waited: Duration,
}

async fn run_chain(
    inner: &Arc<Inner>,
    key: &Key,
    updates: Vec<Arc<dyn Update>>,
    lock: KeyGuard,
    deadline: Instant,
) -> Result<ChainOutcome, ReplicationError> {
    let now = if updates.iter().any(|update| update.may_set_deadline()) {
        inner.time_for_deadlines(deadline).await?
    } else {
        inner.time_to_show()
    };
    let chain = Chain::new(updates, now);
    let request = WriteRequest {
        condition: Condition::ChangedBy(Arc::clone(&chain)),
        time: inner.remembered_time(),
        ..without_client(key.clone())
    };
    let locked = Locked {
        request: request.clone(),
        purpose: Purpose::Write { dots: 1 },
        lock,
    };
    let first = groups::run(inner, locked, Source::SingleRequests, deadline).await;
    let again = |time| write_again(inner, &request, time, deadline);
    let outcome = inner.repeat_while_due(key, first, deadline, again).await?;
    Ok(ChainOutcome {
        values: chain.values(outcome.found.as_ref()),
        now,
        waited: outcome.waited,
    })
}
