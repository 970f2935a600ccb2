//! The long poll of one replica, which all caches of this node share. One poll counts at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ringd_base::backoff::Backoff;
use ringd_storage::ChangeCursor;

use super::{CacheId, Time, turns::Turns};

const HOLD: Duration = Duration::from_secs(2);
/// Between two polls, when changes come faster than the answers.
const BUSY_INTERVAL: Duration = Duration::from_millis(5);
const BACKOFF: Backoff = Backoff::from_millis(50, 1_000);
/// After a failed read or scan.
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Default)]
pub struct Link {
    /// The number of caches for which the replica counts.
    pub caches: usize,
    /// Caches that were added after the latest answer. The pending poll may pass over their changes.
    added: BTreeSet<CacheId>,
    /// Caches with a watcher that waits until `heard` has reached this time.
    awaiting: BTreeMap<CacheId, Time>,
    /// The latest read for a report of this replica has failed.
    pub has_failed_read: bool,
    pub to_scan: Turns,
    pub scans: usize,
    cursor: Option<ChangeCursor>,
    /// When the latest answered poll was sent. The replica has reported all that it stored before.
    heard: Time,
    pending: Option<Poll>,
    /// A poll that was sent at this time or later must be answered without a hold.
    wanted: Time,
    not_before: Time,
    /// Reads and scans wait until `heard` has reached this.
    paused_at: Time,
    failure: Option<Failure>,
}

#[derive(Debug, Clone, Copy)]
pub struct Poll {
    pub sent: Time,
    pub cursor: Option<ChangeCursor>,
    pub hold: Duration,
}

struct Failure {
    sent: Time,
    retries: u32,
    why: String,
}

impl Link {
    pub fn heard(&self) -> Time {
        self.heard
    }

    pub fn is_paused(&self) -> bool {
        self.heard < self.paused_at
    }

    /// Why the latest poll failed, if that was sent at `since` or later.
    pub fn failure_since(&self, since: Time) -> Option<&str> {
        let failure = self.failure.as_ref().filter(|f| f.sent >= since)?;
        Some(&failure.why)
    }

    pub fn add_cache(&mut self, cache: CacheId, now: Time) {
        self.caches += 1;
        self.added.insert(cache);
        self.await_answer(cache, now);
        self.want_answer(now);
    }

    pub fn remove_cache(&mut self, cache: CacheId) {
        self.caches -= 1;
        self.added.remove(&cache);
        self.awaiting.remove(&cache);
        self.to_scan.remove(cache);
    }

    pub fn want_answer(&mut self, now: Time) {
        self.wanted = now;
    }

    pub fn await_answer(&mut self, cache: CacheId, time: Time) {
        if time > self.heard {
            let latest = self.awaiting.entry(cache).or_default();
            *latest = time.max(*latest);
        }
    }

    /// The caches that wait for the result of a poll. Those for which the latest answer suffices are named once.
    pub fn take_awaiting(&mut self) -> Vec<CacheId> {
        let all = self.awaiting.keys().copied().collect();
        self.awaiting.retain(|_, time| *time > self.heard);
        all
    }

    /// A read or scan has failed. So that it does not hold up its keys again, the replica must answer a poll first.
    pub fn pause(&mut self, now: Time) {
        (self.wanted, self.paused_at) = (now, now);
        self.not_before = self.not_before.max(now + PAUSE);
    }

    /// When the next poll is due. It replaces one that is held; one without a hold is awaited.
    pub fn due(&self) -> Option<Time> {
        let may_send = |pending: Poll| !pending.hold.is_zero() && self.wanted > pending.sent;
        (self.caches > 0 && self.pending.is_none_or(may_send)).then_some(self.not_before)
    }

    pub fn poll(&mut self, now: Time) -> Option<Poll> {
        self.due().filter(|due| *due <= now)?;
        let is_urgent = self.wanted > self.heard;
        self.pending = Some(Poll {
            sent: now,
            cursor: self.cursor,
            hold: if is_urgent { Duration::ZERO } else { HOLD },
        });
        self.pending
    }

    /// Ends the poll that was sent then. `false` if another one has replaced it.
    pub fn end_poll(&mut self, sent: Time) -> bool {
        self.pending.take_if(|poll| poll.sent == sent).is_some()
    }

    pub fn failed(&mut self, sent: Time, why: String, now: Time) {
        let retries = self
            .failure
            .as_ref()
            .map_or(0, |f| f.retries.saturating_add(1));
        self.failure = Some(Failure { sent, retries, why });
        (self.wanted, self.paused_at) = (now, now);
        self.not_before = now + BACKOFF.delay(retries);
    }

    /// Returns the caches whose changes the replica reports from this cursor on.
    pub fn answered(
        &mut self,
        sent: Time,
        cursor: ChangeCursor,
        changes: usize,
    ) -> BTreeSet<CacheId> {
        (self.heard, self.cursor, self.failure) = (sent, Some(cursor), None);
        if changes > 1 {
            self.not_before = self.not_before.max(sent + BUSY_INTERVAL);
        }
        std::mem::take(&mut self.added)
    }
}
