//! Whether other nodes replay hints to this one.
//!
//! Anti-entropy would transfer the same records at the same time. So while hints arrive, this node neither compares
//! nor is compared; its own run follows at once. It is postponed for a limited time, because anti-entropy also
//! repairs what no hint covers.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// Longer than a replay pauses between two messages.
const PAUSE: Duration = Duration::from_secs(2);
/// Hints that arrive after a longer break belong to another replay. Longer than the interval between replays.
const BREAK: Duration = Duration::from_secs(10);
/// Longest time for which one replay postpones anti-entropy.
const POSTPONED_MAX: Duration = Duration::from_secs(60);

/// Clones share the state.
#[derive(Clone, Default)]
pub struct IncomingHints(Arc<Mutex<Option<Replay>>>);

#[derive(Clone, Copy)]
struct Replay {
    began: Instant,
    latest: Instant,
}

impl IncomingHints {
    pub fn arrived(&self) {
        let now = Instant::now();
        let mut replay = self.0.lock();
        let began = replay
            .filter(|replay| now.duration_since(replay.latest) < BREAK)
            .map_or(now, |replay| replay.began);
        *replay = Some(Replay { began, latest: now });
    }

    pub fn postpone_repair(&self) -> bool {
        let now = Instant::now();
        let replay = *self.0.lock();
        replay.is_some_and(|replay| {
            now.duration_since(replay.latest) < PAUSE
                && now.duration_since(replay.began) < POSTPONED_MAX
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn hints_postpone_repair_but_not_forever() {
        let hints = IncomingHints::default();
        assert!(!hints.postpone_repair());
        hints.arrived();
        assert!(hints.postpone_repair());
        advance(PAUSE).await;
        assert!(!hints.postpone_repair(), "the replay has ended");

        let postponed = async || {
            hints.arrived();
            let postponed = hints.postpone_repair();
            advance(Duration::from_secs(1)).await;
            postponed
        };
        let mut seconds = 0;
        while postponed().await {
            seconds += 1;
            assert!(seconds <= POSTPONED_MAX.as_secs());
        }
        assert!(!postponed().await, "the same replay");
        advance(BREAK).await;
        assert!(postponed().await, "another replay");
    }
}
