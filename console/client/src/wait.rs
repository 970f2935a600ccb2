//! The blocking read: waits for the next change of one key.

use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep_until};

use crate::{
    Client, Context, Entry, Result, call::Call, lock::is_outage, node::Waited, retry::Retry,
};

/// Of one request. A node that freezes is noticed only after it.
const WAIT: Duration = Duration::from_secs(10);
/// From one request to the next. A node that only forwards the read answers early.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

impl Client {
    /// Waits until the key differs from the version `known`, and returns it as [`Self::get`] does.
    ///
    /// With `None` it waits until the key has a value. It returns at once if the change has already happened.
    /// The read is always from a quorum, and has no time limit: wrap it in `tokio::time::timeout` for one.
    /// It outlasts an outage, and fails only with an error that cannot pass.
    pub async fn wait_for_change<T: DeserializeOwned>(
        &self,
        key: &str,
        known: Option<&Context>,
    ) -> Result<Option<Entry<T>>> {
        let known = known.map(Context::as_str);
        let mut failing = None;
        loop {
            let began = Instant::now();
            match self.wait_once(key, known, WAIT).await {
                Ok(Waited::Changed(read)) => {
                    return read.map(|read| read.into_typed(key)).transpose();
                }
                Ok(Waited::Unchanged) => {
                    failing = None;
                    sleep_until(began + INTERVAL_MIN).await;
                }
                Err(error) if is_outage(&error) => {
                    let backoff = failing.get_or_insert_with(|| Retry::new(Duration::MAX).begin());
                    backoff.pause().await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// One blocking read of whole seconds, at the first node that serves it.
    pub(crate) async fn wait_once(
        &self,
        key: &str,
        known: Option<&str>,
        time: Duration,
    ) -> Result<Waited> {
        let call = Call::new(self);
        let wait = self.hold(&call, call.order(), |node| node.wait(key, known, time));
        wait.await
    }
}
