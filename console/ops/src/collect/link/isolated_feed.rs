//! The feed of a node that sees only itself. It stays open while the other endpoints are tried, becomes
//! active if none of them delivers, and is closed when one does.

use super::{Feed, Link, Live, Output};

#[derive(Debug, Clone)]
pub(super) struct IsolatedFeed {
    pub(super) live: Live,
    /// Whether it is the active feed.
    pub(super) taken: bool,
}

impl Link {
    /// Activates the feed after its node has begun to see the others.
    pub(super) fn promote_spare(&mut self, now_ms: u64, out: &mut Vec<Output>) {
        let Some(spare) = self.spare.clone() else {
            return;
        };
        self.go_live(spare.live, now_ms, out);
        if !spare.taken {
            // its snapshot was ignored
            self.poll_at_ms = Some(now_ms);
        }
    }

    /// Activates the feed after a whole round without a better one.
    pub(super) fn activate_isolated(&mut self, now_ms: u64) {
        let Some(spare) = self.spare.as_mut().filter(|spare| !spare.taken) else {
            return;
        };
        spare.taken = true;
        let address = spare.live.address.clone();
        self.use_endpoint(&address, now_ms);
        // its snapshot may have been ignored
        self.poll_at_ms = Some(now_ms);
    }

    pub(super) fn lose_spare(&mut self, reason: &str, now_ms: u64) {
        let Some(spare) = self.spare.take() else {
            return;
        };
        self.endpoints.ws_down(&spare.live.address, reason);
        if spare.taken {
            self.poll_at_ms = Some(now_ms);
            self.rtt_ms = None;
            if let Feed::Resting { until_ms } = &mut self.feed {
                *until_ms = now_ms;
            }
        }
    }
}
