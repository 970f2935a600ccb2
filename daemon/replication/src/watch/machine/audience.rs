//! The watchers of one cache, and what each of them waits for.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::watch::{Time, WatcherId, cache::Cache, position::WakeUp};

#[derive(Default)]
pub struct Audience {
    watchers: usize,
    idle_until: Option<Time>,
    /// The machine's count of results when the cache last advanced for a watcher.
    pub results_seen: u64,
    on_change: BTreeSet<WatcherId>,
    on_current: BTreeMap<WatcherId, Time>,
    /// The last number and the gaps of the cache at the latest wake-up.
    announced: (u64, u64),
}

impl Audience {
    pub fn watchers(&self) -> usize {
        self.watchers
    }

    pub fn idle_until(&self) -> Option<Time> {
        self.idle_until
    }

    /// If the cache was idle, returns when it would have ended.
    pub fn join(&mut self) -> Option<Time> {
        self.watchers += 1;
        self.idle_until.take()
    }

    /// Returns whether the cache is idle from now on.
    pub fn leave(&mut self, watcher: WatcherId, idle_until: Time) -> bool {
        self.watchers -= 1;
        self.on_change.remove(&watcher);
        self.on_current.remove(&watcher);
        self.idle_until = (self.watchers == 0).then_some(idle_until);
        self.idle_until.is_some()
    }

    pub fn park(&mut self, watcher: WatcherId, wake_up: WakeUp) {
        if wake_up.on_change {
            self.on_change.insert(watcher);
        }
        self.on_current
            .extend(wake_up.on_current.map(|time| (watcher, time)));
    }

    pub fn awaits_current(&self) -> bool {
        !self.on_current.is_empty()
    }

    pub fn wake_for_changes(&mut self, cache: &Cache, woken: &mut VecDeque<WatcherId>) {
        let changes = (cache.contents.last_number(), cache.gaps);
        if std::mem::replace(&mut self.announced, changes) != changes {
            woken.extend(std::mem::take(&mut self.on_change));
        }
    }

    /// Wakes the watchers that wait for a time up to `current`.
    pub fn wake_up_to(&mut self, current: Time, woken: &mut VecDeque<WatcherId>) {
        self.on_current.retain(|watcher, time| {
            let is_reached = *time <= current;
            woken.extend(is_reached.then_some(*watcher));
            !is_reached
        });
    }

    pub fn wake_all(&mut self, woken: &mut VecDeque<WatcherId>) {
        woken.extend(std::mem::take(&mut self.on_change));
        self.wake_up_to(Time::MAX, woken);
    }
}
