//! Clients that upload or download slowly while the node restarts.
//!
//! Once the server has stopped, new connections queue until the next process accepts them. So the node waits for its slow
//! clients before that, while it still answers others. It does not wait for those that become slow during this wait,
//! which might never end. They keep their connection after the stop. But if the wait has used up its time, they lose it as
//! soon as they stall.

use std::{
    future::pending,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::client_connection::sending_half::SendingHalf;

/// Two consecutive polls must agree on whether a client is slow.
const POLL_EVERY: Duration = Duration::from_millis(50);
/// An upload that pauses for so long has stalled.
const PAUSE_MAX: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub struct SlowClients {
    awaited: TaskTracker,
    wait_began: CancellationToken,
    timed_out: CancellationToken,
}

impl SlowClients {
    pub fn new() -> Self {
        let awaited = TaskTracker::new();
        // so that `wait` returns whenever it is empty
        awaited.close();
        Self {
            awaited,
            wait_began: CancellationToken::new(),
            timed_out: CancellationToken::new(),
        }
    }

    /// Has [`Self::wait`] wait until this client is not slow, and keeps `is_slow` current until then. Never returns.
    pub async fn follow(&self, client: &SendingHalf, is_slow: &AtomicBool) {
        if !self.wait_began.is_cancelled() {
            let _token = self.awaited.token();
            self.wait_began.cancelled().await;
            loop {
                let before = client.waits_for_client();
                sleep(POLL_EVERY).await;
                let now = client.waits_for_client();
                is_slow.store(before && now, Relaxed);
                if !before && !now {
                    break;
                }
            }
        }
        pending::<()>().await;
    }

    /// Returns when the clients that are slow now have ended, or at the deadline.
    pub async fn wait(&self, deadline: Instant) {
        self.wait_began.cancel();
        let deadline = deadline.max(Instant::now() + 2 * POLL_EVERY);
        if timeout_at(deadline, self.awaited.wait()).await.is_err() {
            self.timed_out.cancel();
        }
    }

    /// Returns when [`Self::wait`] has timed out, and this client's upload has stalled.
    pub async fn until_stalled(&self, client: &SendingHalf) {
        self.timed_out.cancelled().await;
        while client.upload_pause() < PAUSE_MAX {
            sleep(POLL_EVERY).await;
        }
    }
}
