//! The time limit of a wait for a lock. It also ends the requests that are running, so it holds in an outage.

use std::time::Duration;

use tokio::time::{Instant, timeout};

/// An attempt that is running when the timeout ends gets this much more.
const GRACE: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
pub struct Wait {
    began: Instant,
    timeout: Duration,
}

impl Wait {
    /// Without a timeout, it never ends.
    pub fn begin(timeout: Option<Duration>) -> Self {
        Self {
            began: Instant::now(),
            timeout: timeout.unwrap_or(Duration::MAX),
        }
    }

    pub(super) fn left(self) -> Duration {
        self.timeout.saturating_sub(self.began.elapsed())
    }

    /// `None` if the time ends first. A timeout of 0 is no wait, so its one attempt has the time of any other request.
    pub(super) async fn limit<T>(self, request: impl Future<Output = T>) -> Option<T> {
        if self.timeout.is_zero() {
            return Some(request.await);
        }
        let limit = self.timeout.saturating_add(GRACE);
        let left = limit.saturating_sub(self.began.elapsed());
        timeout(left, request).await.ok()
    }
}
