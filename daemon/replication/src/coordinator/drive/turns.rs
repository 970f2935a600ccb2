//! While clients write single keys, batches take turns, with a few keys in each. So little work is ahead of a single
//! write.

use std::{pin::pin, time::Duration};

use tokio::{runtime::Handle, sync::Semaphore, time::timeout};

use crate::coordinator::WriteRequest;

/// Keys that a batch writes in one turn.
const TURN_KEYS: usize = 32;
/// Then the turn passes on, so that slow or distant replicas hold up no other batch.
const TURN_TIME: Duration = Duration::from_millis(10);

/// One for every two threads that serve requests.
pub struct Turns(Semaphore);

impl Default for Turns {
    fn default() -> Self {
        let threads = Handle::current().metrics().num_workers();
        Self(Semaphore::new(threads.div_ceil(2)))
    }
}

impl Turns {
    /// Passes the requests to `write`, a few in each turn. Returns all results, in their order.
    pub async fn write<'a, T, F: Future<Output = Vec<T>>>(
        &self,
        requests: &'a [WriteRequest],
        write: impl Fn(&'a [WriteRequest]) -> F,
    ) -> Vec<T> {
        let mut results = Vec::with_capacity(requests.len());
        for some in requests.chunks(TURN_KEYS) {
            let turn = self.0.acquire().await;
            let mut writing = pin!(write(some));
            let in_time = timeout(TURN_TIME, &mut writing).await;
            drop(turn);
            results.extend(match in_time {
                Ok(written) => written,
                Err(_) => writing.await,
            });
        }
        results
    }
}
