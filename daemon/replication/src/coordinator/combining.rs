//! The way of a write from its request to the [driver](super::driver), and how writes are combined on it.
//!
//! 1. It waits for the lock of its key, in [`key_queue`].
//! 2. Writes of one key that have waited together become one: [`coalescing`] for plain writes, [`chains`] for updates.
//! 3. [`due_values`] repeats it if its condition meets a value that has to expire first.
//! 4. Writes of different keys that are ready together share their messages, in [`groups`].
//!
//! The keys of a client's batch share their messages without these steps: see [`batches`].

pub mod batches;
pub mod chains;
pub mod coalescing;
pub mod due_values;
pub mod groups;
pub mod key_queue;

use std::time::Duration;

use tokio::{sync::oneshot, time::Instant};

use super::{ReplicationError, interrupted};

/// Everything that waits on its way to the driver.
#[derive(Default)]
pub struct Queues {
    keys: key_queue::KeyQueues,
    groups: groups::GroupQueue,
    turns: batches::Turns,
    expiries: due_values::RunningExpiries,
}

type Answer<T> = Result<T, ReplicationError>;
type Ended<T> = Box<dyn FnOnce(&Answer<T>) + Send>;

/// The request that waits for a write. The write continues when the request is dropped.
pub struct Caller<T> {
    began: Instant,
    /// The whole timeout of the request, and its end.
    timeout: Duration,
    deadline: Instant,
    ended: Ended<T>,
    answer: oneshot::Sender<Answer<T>>,
}

impl<T> Caller<T> {
    /// A caller and its answer. `ended` runs when the write has ended, even if that future was dropped.
    pub fn new(
        arrived: Instant,
        timeout: Duration,
        ended: impl FnOnce(&Answer<T>) + Send + 'static,
    ) -> (Self, impl Future<Output = Answer<T>>) {
        let (answer, result) = oneshot::channel();
        let caller = Self {
            began: Instant::now(),
            timeout,
            deadline: arrived + timeout,
            ended: Box::new(ended),
            answer,
        };
        (caller, async {
            result.await.unwrap_or_else(|_| Err(interrupted()))
        })
    }

    fn answer(self, result: Answer<T>) {
        (self.ended)(&result);
        let _ = self.answer.send(result);
    }
}
