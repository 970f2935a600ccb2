//! The time that a value has left. It runs by the console's monotonic clock from the node's `ttl`, so a wrong wall
//! clock does not change it.

use std::time::Duration;

use jiff::Timestamp;
use ringmaster_ops::format;

use super::{Answered, Data};
use crate::tui::{context::Context, message::DataOutcome, view::View};

/// A value that is still there after its countdown has ended is read again this often.
const OVERDUE_EVERY_MS: u64 = 1_000;
/// Two readings of one deadline differ by less, because answers take time.
const SAME_MS: u64 = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Countdown {
    /// Both by the console clock.
    pub read_ms: u64,
    pub ends_ms: u64,
}

impl Countdown {
    /// Of the `ttl` in an answer that arrived at `read_ms`.
    pub fn of(ttl: Option<f64>, read_ms: u64) -> Option<Self> {
        let ends_ms = read_ms.saturating_add(format::whole(ttl? * 1_000.0));
        Some(Self { read_ms, ends_ms })
    }

    /// It stands still while the view is frozen.
    pub fn left(self, ctx: &Context) -> Duration {
        let now_ms = ctx.frozen.as_ref().map_or(ctx.now_ms, |f| f.since_ms);
        Duration::from_millis(self.ends_ms.saturating_sub(now_ms.max(self.read_ms)))
    }

    /// Whether only a read can tell if the value has expired or was renewed.
    pub fn is_overdue(self, now_ms: u64) -> bool {
        now_ms >= self.ends_ms.max(self.read_ms + OVERDUE_EVERY_MS)
    }
}

/// `8s`, `21m 40s`. Rounded up, so `0s` means that the deadline has passed.
pub fn text(left: Duration) -> String {
    match left.as_millis().div_ceil(1_000) as u64 {
        seconds @ ..60 => format!("{seconds}s"),
        seconds => format::age(Duration::from_secs(seconds)),
    }
}

/// As the time of an event, but with the year if that is not the present one.
pub fn deadline_text(deadline: Timestamp, view: &View) -> String {
    let [then, now] = [deadline, view.utc].map(|time| view.ctx.times.zoned(time));
    if then.year() == now.year() {
        view.time(deadline)
    } else {
        then.date().to_string()
    }
}

impl Answered {
    /// The index of the sibling whose deadline counts while this one is displayed. A delete has none of its own.
    pub fn valued(&self, sibling: usize) -> usize {
        let displayed = self.siblings().get(sibling);
        let has_value = displayed.is_some_and(|s| s.value.is_some());
        if has_value { sibling } else { 0 }
    }

    /// Of a sibling, if it expires. The winner is the first.
    pub fn deadline(&self, sibling: usize) -> Option<(Timestamp, Countdown)> {
        let (deadline, ttl) = match self.answer.result.as_ref().ok()? {
            DataOutcome::Read(read) => match self.siblings().get(self.valued(sibling)) {
                Some(sibling) => (sibling.expires_at, sibling.ttl),
                None => (read.expires_at, read.ttl),
            },
            DataOutcome::Written(written) => (written.expires_at, written.ttl),
        };
        deadline.zip(Countdown::of(ttl, self.at_ms))
    }
}

impl Data {
    /// Whether the selected key may have been renewed since its read. No watch reports that.
    pub fn has_old_deadline(&self, ctx: &Context) -> bool {
        let Some((_, own)) = self.displayed().and_then(|shown| shown.deadline(0)) else {
            return false;
        };
        let listed = self.browser.countdown(&self.key);
        let is_moved = listed.is_some_and(|listed| {
            listed.read_ms > own.read_ms && listed.ends_ms.abs_diff(own.ends_ms) >= SAME_MS
        });
        ctx.frozen.is_none() && (is_moved || own.is_overdue(ctx.now_ms))
    }
}
