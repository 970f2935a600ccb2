//! Runs the writes that have the locks of their keys, in groups that share their messages: see [`division`].
//!
//! The first write that is queued spawns a task, `run_queued`. If other requests are running, that first lets the ready
//! tasks run. Then it takes all queued writes. So a lone write waits for no other, and groups grow with the load.

mod division;

use std::sync::Arc;

use parking_lot::Mutex;
use ringmaster_shared::version::Value;
use tokio::{
    sync::{Semaphore, oneshot},
    task::yield_now,
    time::Instant,
};

use self::division::{Kind, Profile};
use crate::coordinator::{
    Inner, SINGLES_AT_ONCE, WriteResult,
    driver::{
        multiplexer::Source,
        writing::{Ending, Locked, Writes},
    },
    interrupted,
};

/// Gets the result of a write, after its lock is released.
type Reply = oneshot::Sender<WriteResult>;

pub struct GroupQueue {
    queued: Mutex<Vec<(Profile, (Locked, Reply))>>,
    /// For the writes of jobs that continue alone. They may hold large records, and have passed no admission control.
    background_singles: Semaphore,
}

impl Default for GroupQueue {
    fn default() -> Self {
        Self {
            queued: Mutex::default(),
            background_singles: Semaphore::new(SINGLES_AT_ONCE),
        }
    }
}

/// Queues the write at once. It continues when the caller stops waiting.
pub fn run(
    inner: &Arc<Inner>,
    write: Locked,
    source: Source,
    deadline: Instant,
) -> impl Future<Output = WriteResult> + use<> {
    let (reply, result) = oneshot::channel();
    let request = &write.request;
    let profile = Profile {
        kind: Kind {
            source,
            is_delete: write.is_delete(),
            depends_on_value: write.depends_on_value(),
            needs_time: request.needs_time(),
        },
        deadline,
        bytes: request.key.as_str().len() + request.value.as_ref().map_or(0, Value::len),
    };
    let mut queued = inner.queues.groups.queued.lock();
    queued.push((profile, (write, reply)));
    let is_first = queued.len() == 1;
    drop(queued);
    if is_first {
        // boxed, because tokio copies the state of a task several times
        tokio::spawn(Box::pin(run_queued(Arc::clone(inner), source)));
    }
    async { result.await.unwrap_or_else(|_| Err(interrupted())) }
}

async fn run_queued(inner: Arc<Inner>, first: Source) {
    // for a lone request, this would only poll the sockets once more and wake another thread
    if first != Source::SingleRequests || inner.running_operations() > 1 {
        yield_now().await;
    }
    let queued = std::mem::take(&mut *inner.queues.groups.queued.lock());
    let mut groups = division::divide(queued).into_iter();
    let own = groups.next();
    for (first, group) in groups {
        tokio::spawn(Box::pin(run_group(Arc::clone(&inner), first, group)));
    }
    if let Some((first, group)) = own {
        run_group(inner, first, group).await;
    }
}

/// Answers each write when it ends, and then serves the remaining replicas.
async fn run_group(inner: Arc<Inner>, first: Profile, group: Vec<(Locked, Reply)>) {
    let waiting = group.into_iter().map(|(write, reply)| (write, Some(reply)));
    let (locked, mut replies): (Vec<_>, Vec<_>) = waiting.unzip();
    let source = first.kind.source;
    let mut writes = match Writes::new(Arc::clone(&inner), locked, source, first.deadline) {
        Ok(writes) => writes,
        Err(error) => {
            for reply in replies.into_iter().flatten() {
                let _ = reply.send(Err(error.clone()));
            }
            return;
        }
    };
    let report = |at: usize, ending| match (replies[at].take(), ending) {
        (Some(reply), Ending::Ended(result)) => drop(reply.send(result)),
        (Some(reply), Ending::Alone(alone)) => {
            tokio::spawn(run_alone(Arc::clone(&inner), source, alone, reply));
        }
        _ => {}
    };
    writes.run(report).await;
    writes.tail().await;
}

pub(super) async fn run_alone(
    inner: Arc<Inner>,
    source: Source,
    mut write: Box<Writes>,
    reply: Reply,
) {
    let singles = &inner.queues.groups.background_singles;
    let turn = match source {
        // the turns may be taken by keys without a quorum, and clients must not wait for those
        Source::Background => match write.wait_unlocked(singles.acquire()).await {
            Ok(turn) => turn.ok(),
            Err(error) => return drop(reply.send(Err(error))),
        },
        Source::SingleRequests | Source::Batch => None,
    };
    let result = write.run_to_result().await;
    drop(turn);
    let _ = reply.send(result.unwrap_or_else(|| Err(interrupted())));
    write.tail().await;
}
