//! The limits that operators have set, and this node's part of each rate. The caller passes the time of [`Limits::now`].
//!
//! Limits live only in memory. While any is known, the members exchange them every second, with the demand that each
//! has seen. The later change of a selector wins, and a removed limit is remembered until it would have ended.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed},
};

use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use ringmaster_shared::api::limits::{
    ActiveLimits, LIMITS_MAX, LOCK_ALLOWANCE, Limit, LimitOrder, Selector,
};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::Client;

/// A bucket holds the tokens of this many seconds.
const BURST_S: f64 = 0.5;
/// Removed limits that are remembered.
const REMOVED_MAX: usize = 256;

/// Part of the protocol between nodes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Entry {
    limit: Limit,
    changed: Timestamp,
    /// Until then it must outrank the earlier changes of its selector.
    kept_until: Timestamp,
    /// The sender's matching requests a second, admitted or not.
    demand: f64,
}

#[derive(Debug)]
struct State {
    entry: Entry,
    /// This node's part of the rate.
    share: f64,
    requests: Bucket,
    of_locks: Bucket,
    /// Matching requests since `counted_since`.
    count: u32,
    counted_since: Timestamp,
}

#[derive(Debug, Default)]
struct Bucket {
    /// Tokens that were taken, and have not been refilled.
    used: f64,
    at: Timestamp,
}

impl Bucket {
    fn has_token(&mut self, rate: f64, now: Timestamp) -> bool {
        let seconds = now.duration_since(self.at).as_secs_f64().max(0.0);
        let size = (rate * BURST_S).max(1.0);
        (self.used, self.at) = ((self.used - seconds * rate).clamp(0.0, size), now);
        rate > 0.0 && self.used + 1.0 <= size
    }
}

impl State {
    fn admits(&mut self, may_keep_lock: bool, now: Timestamp) -> bool {
        self.count = self.count.saturating_add(1);
        let within_rate = self.requests.has_token(self.share, now);
        if may_keep_lock {
            return self
                .of_locks
                .has_token(self.share + f64::from(LOCK_ALLOWANCE), now);
        }
        within_rate
    }
}

#[derive(Debug, Default)]
pub struct Limits {
    all: Mutex<BTreeMap<Selector, State>>,
    /// Spares requests the lock.
    has_any: AtomicBool,
    pub(crate) added: Notify,
    /// How far the cluster's time is ahead of this node's clock.
    clock_error_s: AtomicI64,
}

impl Limits {
    /// By its own clock, a node could end a limit early, or set one that has ended for the others.
    pub fn now(&self) -> Timestamp {
        Timestamp::now() + SignedDuration::from_secs(self.clock_error_s.load(Relaxed))
    }

    pub(crate) fn set_time(&self, cluster_ms: u64) {
        let error_ms = cluster_ms.cast_signed() - Timestamp::now().as_millisecond();
        // in whole seconds, so that the noise of readings refills no bucket
        if error_ms.abs_diff(1000 * self.clock_error_s.load(Relaxed)) > 2000 {
            self.clock_error_s.store(error_ms / 1000, Relaxed);
        }
    }

    pub fn has_any(&self) -> bool {
        self.has_any.load(Relaxed)
    }

    /// Counts a request for these keys, or returns the limit that refuses it. With `only_prefixes`, the limits without a
    /// prefix have counted it already.
    pub fn admit(
        &self,
        client: Client<'_>,
        keys: &[&str],
        kind: Kind,
        now: Timestamp,
    ) -> Result<(), Box<Limit>> {
        let mut all = self.all.lock();
        let applies = |limit: &Limit| {
            let (selector, prefix) = (&limit.selector, limit.selector.prefix.as_ref());
            let has_prefix = |prefix: &String| keys.iter().any(|key| key.starts_with(prefix));
            now < limit.until
                && selector.matches_client(client.token, client.address, client.agent)
                && prefix.map_or(!kind.only_prefixes, has_prefix)
        };
        let mut states: Vec<_> = all
            .values_mut()
            .filter(|s| applies(&s.entry.limit))
            .collect();
        for state in &mut states {
            if !state.admits(kind.may_keep_lock, now) {
                return Err(Box::new(state.entry.limit.clone()));
            }
        }
        for state in states {
            state.requests.used += 1.0;
            state.of_locks.used += f64::from(u8::from(kind.may_keep_lock));
        }
        Ok(())
    }

    /// Sets or removes a limit on this node. `once` in `queries/limits.rs` spreads it.
    pub fn change(
        &self,
        order: LimitOrder,
        set_by: Option<String>,
        now: Timestamp,
    ) -> Result<Limit, String> {
        let LimitOrder {
            selector,
            rate,
            seconds,
        } = order;
        let in_force = self.in_force(now);
        let is_new = in_force.iter().all(|limit| limit.selector != selector);
        if is_new && seconds == 0 {
            return Err("no reachable node has such a limit".to_owned());
        }
        if is_new && in_force.len() >= LIMITS_MAX {
            return Err(format!(
                "{LIMITS_MAX} limits are in force; remove one first"
            ));
        }
        let until = now + SignedDuration::from_secs(seconds.cast_signed());
        let earlier = self.all.lock().get(&selector).map(|s| s.entry.clone());
        let (changed, kept_until) = earlier.map_or((now, until), |earlier| {
            // also if its node's clock was ahead
            let after = earlier.changed + SignedDuration::from_millis(1);
            (now.max(after), until.max(earlier.kept_until))
        });
        // a removal holds on nodes whose clocks are behind
        let until = if seconds == 0 {
            Timestamp::UNIX_EPOCH
        } else {
            until
        };
        let limit = Limit {
            selector,
            rate,
            until,
            set_by,
        };
        let entry = Entry {
            limit: limit.clone(),
            changed,
            kept_until,
            demand: 0.0,
        };
        self.merge(&[entry], now);
        Ok(limit)
    }

    /// Takes over the later changes, and forgets what has ended.
    pub(crate) fn merge(&self, entries: &[Entry], now: Timestamp) {
        let mut all = self.all.lock();
        for entry in entries {
            let known = all.get(&entry.limit.selector).map(|state| &state.entry);
            let rank = |e: &Entry| (e.changed, e.limit.until, e.limit.rate);
            if known.is_none_or(|known| rank(known) < rank(entry)) {
                let kept_until =
                    known.map_or(entry.kept_until, |k| k.kept_until.max(entry.kept_until));
                let state = State {
                    entry: Entry {
                        demand: 0.0,
                        kept_until,
                        ..entry.clone()
                    },
                    // until the next exchange has divided it
                    share: entry.limit.rate.into(),
                    requests: Bucket::default(),
                    of_locks: Bucket::default(),
                    count: 0,
                    counted_since: now,
                };
                all.insert(entry.limit.selector.clone(), state);
            }
        }
        let has_room = all.len() <= LIMITS_MAX + REMOVED_MAX;
        all.retain(|_, State { entry, .. }| {
            now < entry.limit.until || (has_room && now < entry.kept_until)
        });
        if !self.has_any.swap(!all.is_empty(), Relaxed) && !all.is_empty() {
            self.added.notify_one();
        }
    }

    pub(crate) fn entries(&self) -> Vec<Entry> {
        self.all
            .lock()
            .values()
            .map(|state| state.entry.clone())
            .collect()
    }

    /// Ends the count of the demand.
    pub(crate) fn measure(&self, now: Timestamp) {
        for state in self.all.lock().values_mut() {
            let since = std::mem::replace(&mut state.counted_since, now);
            let seconds = now.duration_since(since).as_secs_f64().max(BURST_S);
            state.entry.demand = f64::from(std::mem::take(&mut state.count)) / seconds;
        }
    }

    /// Divides each rate by the demand of this node and of the `others`, and what is left equally.
    pub(crate) fn divide(&self, others: &[Vec<Entry>]) {
        for (selector, state) in self.all.lock().iter_mut() {
            let (own, rate) = (state.entry.demand, f64::from(state.entry.limit.rate));
            let same = others
                .iter()
                .flatten()
                .filter(|e| e.limit.selector == *selector);
            let demand = own + same.map(|entry| entry.demand).sum::<f64>();
            state.share = if demand > rate {
                rate * own / demand
            } else {
                own + (rate - demand) / (others.len() + 1) as f64
            };
        }
    }

    pub fn in_force(&self, now: Timestamp) -> Vec<Limit> {
        let limits = self.entries().into_iter().map(|entry| entry.limit);
        limits.filter(|limit| now < limit.until).collect()
    }

    pub fn active(&self, now: Timestamp) -> Option<ActiveLimits> {
        let limits = self.in_force(now);
        Some(ActiveLimits {
            count: limits.len(),
            until: limits.iter().map(|limit| limit.until).max()?,
        })
    }
}

/// What matters about a request beside its client and keys.
#[derive(Debug, Clone, Copy, Default)]
pub struct Kind {
    /// It may renew or release a lock.
    pub may_keep_lock: bool,
    pub only_prefixes: bool,
}

#[cfg(test)]
mod tests;
