//! Clients that upload or download slowly while the node restarts.
//!
//! Once the server has stopped, new connections queue until the next process accepts them. So the node waits for slow
//! clients before that, while it still answers others, and disconnects those that remain.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::task::TaskTracker;

use super::client_connection::sending_half::SendingHalf;

/// A client is slow if the node waits for it at two looks that are this far apart.
const LOOK_EVERY: Duration = Duration::from_millis(50);

#[derive(Clone)]
pub struct SlowClients(TaskTracker);

impl SlowClients {
    pub fn new() -> Self {
        let tracker = TaskTracker::new();
        // so that `wait` returns whenever it is empty
        tracker.close();
        Self(tracker)
    }

    /// Counts this client whenever it is slow. Never returns.
    pub async fn follow(&self, client: &SendingHalf) {
        loop {
            until_slow(client).await;
            let _counted = self.0.token();
            while client.waits_for_client() {
                sleep(LOOK_EVERY).await;
            }
        }
    }

    /// Returns when no client is slow, or at the deadline.
    pub async fn wait(&self, deadline: Instant) {
        let _ = timeout_at(deadline, self.0.wait()).await;
    }
}

pub async fn until_slow(client: &SendingHalf) {
    loop {
        let was_waiting = client.waits_for_client();
        sleep(LOOK_EVERY).await;
        if was_waiting && client.waits_for_client() {
            return;
        }
    }
}
