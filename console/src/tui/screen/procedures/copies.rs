//! How many copies the keys had over time. The nodes keep no history of that.

use std::{collections::VecDeque, ops::Range};

use ringmaster_ops::cluster::LinkState;

use crate::tui::{
    context::{Context, push_bounded},
    view::ring_view::{Copies, RingView},
};

/// Changes that are kept; each restarted node causes about two.
const CHANGES_MAX: usize = 512;
const SAMPLE_MS: u64 = 100;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CopiesLog {
    /// Unix milliseconds, and the worst class of keys from then on; `None` while it is unknown.
    changes: VecDeque<(i64, Option<Copies>)>,
    /// Console clock.
    next_sample_ms: u64,
}

impl CopiesLog {
    pub fn sample(&mut self, ctx: &Context) {
        if ctx.now_ms < self.next_sample_ms {
            return;
        }
        self.next_sample_ms = ctx.now_ms + SAMPLE_MS;
        let cluster = &ctx.cluster;
        let is_known = ctx.link.state != LinkState::Disconnected
            && !cluster.is_stale(ctx.now_ms)
            && cluster.isolated_viewer(ctx.now_ms).is_none();
        let ring = is_known.then(|| RingView::of(cluster));
        let worst = ring.filter(|r| !r.is_empty()).map(|ring| ring.worst());
        self.record(ctx.utc.as_millisecond(), worst);
    }

    pub fn record(&mut self, unix_ms: i64, worst: Option<Copies>) {
        if self.changes.back().is_some_and(|(_, last)| *last == worst) {
            return;
        }
        push_bounded(&mut self.changes, CHANGES_MAX, (unix_ms, worst));
    }

    /// The worst class in these Unix milliseconds; `None` if none is known.
    pub fn worst(&self, during: &Range<i64>) -> Option<Copies> {
        let after = self.changes.partition_point(|(at, _)| *at <= during.start);
        let changes = self.changes.iter().skip(after.saturating_sub(1));
        let changes = changes.take_while(|(at, _)| *at < during.end);
        changes.filter_map(|(_, worst)| *worst).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Copies::{All, Short};

    #[test]
    fn a_short_loss_of_copies_shows_in_its_span() {
        let mut log = CopiesLog::default();
        for (at, worst) in [
            (10, Some(All)),
            (25, Some(Short)),
            (26, Some(All)),
            (40, None),
        ] {
            log.record(at, worst);
        }
        let spans = [0, 10, 20, 30, 40].map(|from| log.worst(&(from..from + 10)));
        assert_eq!(spans, [None, Some(All), Some(Short), Some(All), None]);
    }
}
