//! The held locks with the processes that wait for them, and which of them may be forgotten.

use std::{collections::BTreeMap, time::Duration};

use jiff::Timestamp;
use ringmaster_client::Claim;
use ringmaster_shared::api::top::{WatchKind, Watchers};

use crate::format;

/// A lock without a TTL may be forgotten once it is held this long,
const LONG: Duration = Duration::from_secs(600);
/// or this long while processes wait for it.
const LONG_WITH_WAITERS: Duration = Duration::from_secs(60);

/// A lock with its holder.
#[derive(Debug, Clone, PartialEq)]
pub struct Held {
    pub key: String,
    pub claim: Claim,
    /// Seconds until it expires, unless its holder renews it.
    pub ttl: Option<f64>,
    /// A delete on this condition releases no later holder's lock.
    pub context: String,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Locks {
    pub held: Vec<Held>,
    /// Too few replicas of some partition have reported.
    pub is_partial: bool,
    /// The blocking reads of each key; `None` if they could not be counted.
    pub waiters: Option<BTreeMap<String, u64>>,
}

impl Locks {
    pub fn waiters_of(&self, lock: &Held) -> Option<u64> {
        Some(self.waiters.as_ref()?.get(&lock.key).copied().unwrap_or(0))
    }

    pub fn may_be_forgotten(&self, lock: &Held, now: Timestamp) -> bool {
        let long = match self.waiters_of(lock) {
            Some(1..) => LONG_WITH_WAITERS,
            _ => LONG,
        };
        lock.ttl.is_none() && format::between(lock.claim.since, now) >= long
    }
}

pub fn waiters(watches: Vec<Watchers>) -> BTreeMap<String, u64> {
    let mut waiters = BTreeMap::new();
    for watch in watches {
        if let (WatchKind::Wait, Some(key)) = (watch.kind, watch.key) {
            *waiters.entry(key).or_default() += watch.count;
        }
    }
    waiters
}
