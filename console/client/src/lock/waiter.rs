//! Waits for the release of a lock: by a blocking read, or by a pause where the nodes serve none.
//!
//! It decides only when the next attempt begins. The attempt reads the key itself, so a wrong wake-up does no harm.

use std::time::Duration;

use rand::Rng;
use tokio::time::{Instant, sleep, timeout};

use super::PAUSE_MAX;
use crate::{Client, ErrorCode, node::Waited, retry::Backoff};

/// Of one blocking read.
const WAIT: Duration = Duration::from_secs(5);
/// A node that is silent for so long may be frozen. The read of the next attempt is hedged, and finds another one.
const SILENCE: Duration = Duration::from_secs(6);
/// All waiters learn of a release together. Spread over this time, most find the next holder and write nothing.
const JITTER_MAX: Duration = Duration::from_millis(50);
/// So long a process polls after the nodes have refused a blocking read.
const POLL_FOR: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Waiter {
    refused: Option<Instant>,
}

impl Waiter {
    /// Returns when the key may have left `version`, and at the latest when `backoff` is exhausted.
    pub(super) async fn wait(
        &mut self,
        client: &Client,
        key: &str,
        version: &str,
        backoff: &mut Backoff,
    ) {
        let began = Instant::now();
        if self.refused.is_none_or(|at| at.elapsed() >= POLL_FOR) {
            let read = client.wait_once(key, Some(version), WAIT);
            match timeout(SILENCE.min(backoff.left()), read).await {
                Ok(Ok(Waited::Changed(_))) => {
                    let jitter = JITTER_MAX.mul_f64(rand::rng().random());
                    return sleep(jitter).await;
                }
                // the nodes or too many replicas are older, or the limit of watchers is reached
                Ok(Err(error)) if !error.is_unreachable() && !error.is(ErrorCode::NotServing) => {
                    self.refused = Some(Instant::now());
                }
                _ => {}
            }
        }
        if began.elapsed() < PAUSE_MAX {
            backoff.pause().await;
        }
    }
}
