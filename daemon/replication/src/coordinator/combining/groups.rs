//! Runs the writes that have the locks of their keys, in [`groups`].
//!
//! The first write spawns a task. That lets the tasks run which are ready already, and then takes all queued writes.
//! So a lone write waits for no other, and groups grow with the load.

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
pub type OnEnd = Box<dyn FnOnce(WriteResult) + Send>;

pub struct Grouping {
    queued: Mutex<Vec<(Profile, (Locked, OnEnd))>>,
    /// For the writes of jobs that continue alone. They may hold large records, and have passed no admission control.
    background_singles: Semaphore,
}

impl Default for Grouping {
    fn default() -> Self {
        Self {
            queued: Mutex::default(),
            background_singles: Semaphore::new(SINGLES_AT_ONCE),
        }
    }
}

pub fn start(inner: &Arc<Inner>, write: Locked, source: Source, deadline: Instant, on_end: OnEnd) {
    let request = &write.request;
    let profile = Profile {
        kind: Kind {
            source,
            is_delete: write.is_delete(),
            depends_on_value: write.depends_on_value(),
        },
        deadline,
        bytes: request.key.as_str().len() + request.value.as_ref().map_or(0, Value::len),
    };
    let mut queued = inner.waiting.grouping.queued.lock();
    queued.push((profile, (write, on_end)));
    let is_first = queued.len() == 1;
    drop(queued);
    if is_first {
        tokio::spawn(run_queued(Arc::clone(inner)));
    }
}

/// As [`start`]. The write continues when the caller stops waiting.
pub async fn run(
    inner: &Arc<Inner>,
    write: Locked,
    source: Source,
    deadline: Instant,
) -> WriteResult {
    let (answer, result) = oneshot::channel();
    let on_end = Box::new(move |result| drop(answer.send(result)));
    start(inner, write, source, deadline, on_end);
    result.await.unwrap_or_else(|_| Err(interrupted()))
}

async fn run_queued(inner: Arc<Inner>) {
    yield_now().await;
    let queued = std::mem::take(&mut *inner.waiting.grouping.queued.lock());
    let mut groups = division::divide(queued).into_iter();
    let own = groups.next();
    for (first, group) in groups {
        tokio::spawn(run_group(Arc::clone(&inner), first, group));
    }
    if let Some((first, group)) = own {
        run_group(inner, first, group).await;
    }
}

/// Answers each write when it ends, and then serves the remaining replicas.
async fn run_group(inner: Arc<Inner>, first: Profile, group: Vec<(Locked, OnEnd)>) {
    let waiting = group.into_iter().map(|(write, end)| (write, Some(end)));
    let (locked, mut ends): (Vec<_>, Vec<_>) = waiting.unzip();
    let source = first.kind.source;
    let mut writes = match Writes::new(Arc::clone(&inner), locked, source, first.deadline) {
        Ok(writes) => writes,
        Err(error) => {
            for on_end in ends.into_iter().flatten() {
                on_end(Err(error.clone()));
            }
            return;
        }
    };
    let report = |at: usize, ending| match (ends[at].take(), ending) {
        (Some(on_end), Ending::Ended(result)) => on_end(result),
        (Some(on_end), Ending::Alone(alone)) => {
            tokio::spawn(run_alone(Arc::clone(&inner), source, alone, on_end));
        }
        _ => {}
    };
    writes.run(report).await;
    writes.tail().await;
}

async fn run_alone(inner: Arc<Inner>, source: Source, mut write: Box<Writes>, on_end: OnEnd) {
    let singles = &inner.waiting.grouping.background_singles;
    let turn = match source {
        // the turns may be taken by keys without a quorum, and clients must not wait for those
        Source::Background => match write.wait_unlocked(singles.acquire()).await {
            Ok(turn) => turn.ok(),
            Err(error) => return on_end(Err(error)),
        },
        Source::SingleRequests | Source::Batch => None,
    };
    let result = write.run_to_results().await.pop().flatten();
    drop(turn);
    on_end(result.unwrap_or_else(|| Err(interrupted())));
    write.tail().await;
}
