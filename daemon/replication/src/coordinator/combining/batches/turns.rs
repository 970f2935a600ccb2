//! While clients write single keys, batches take turns, with a few keys in each. So little work is ahead of a single
//! write.

use std::{pin::pin, time::Duration};

use tokio::{
    runtime::Handle,
    sync::Semaphore,
    time::{Instant, timeout},
};

use crate::coordinator::protocol::request::WriteRequest;

/// Keys that a batch writes in one turn.
const TURN_KEYS: usize = 32;
/// Then the turn passes on, so that slow or distant replicas hold up no other batch.
const TURN_TIME: Duration = Duration::from_millis(10);

/// One for every two threads that serve requests. A permit is a key, so small batches share a turn.
pub struct Turns(Semaphore);

impl Default for Turns {
    fn default() -> Self {
        let threads = Handle::current().metrics().num_workers();
        Self(Semaphore::new(threads.div_ceil(2) * TURN_KEYS))
    }
}

impl Turns {
    /// Passes the requests to `write`, a few in each turn. Returns all results, in their order.
    ///
    /// All turns share one deadline. So after a tenth of the timeout, the remaining keys go together.
    pub async fn write<'a, T, F: Future<Output = Vec<T>>>(
        &self,
        mut requests: &'a [WriteRequest],
        arrived: Instant,
        write: impl Fn(&'a [WriteRequest]) -> F,
    ) -> Vec<T> {
        let mut results = Vec::with_capacity(requests.len());
        while let Some(first) = requests.first() {
            let keys = requests.len().min(TURN_KEYS);
            let turn = self.0.acquire_many(keys as u32).await;
            let is_late = arrived.elapsed() > first.timeout / 10;
            let some;
            (some, requests) = requests.split_at(if is_late { requests.len() } else { keys });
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

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;
    use crate::testing::lab::{PATIENCE, plain};

    #[tokio::test(start_paused = true)]
    async fn small_batches_share_a_turn() {
        const WRITE_TIME: Duration = Duration::from_millis(2);
        for (batches, keys, expected) in [(16, 2, 1), (17, 2, 2), (3, 32, 3), (1, 33, 2)] {
            let (turns, began) = (Turns::default(), Instant::now());
            let requests = vec![plain("k", None); keys];
            let write = |_| async {
                sleep(WRITE_TIME).await;
                vec![()]
            };
            join_all((0..batches).map(|_| turns.write(&requests, began, write))).await;
            assert_eq!(
                began.elapsed(),
                WRITE_TIME * expected,
                "{batches} of {keys} keys"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_with_distant_replicas_takes_no_further_turns() {
        let requests = vec![plain("k", None); 256];
        let write = |some: &[WriteRequest]| {
            let keys = some.len();
            async move {
                sleep(PATIENCE / 5).await;
                vec![keys]
            }
        };
        let turns = Turns::default();
        assert_eq!(
            turns.write(&requests, Instant::now(), write).await,
            [32, 224]
        );
    }
}
