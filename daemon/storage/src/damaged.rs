//! Damaged records with valid heads, until they are replaced.
//!
//! Digests are computed from the heads, so anti-entropy would never notice the damage. Therefore other
//! nodes see another fingerprint for these records. The list is in memory only: after a restart, reads
//! find the damage again.

use std::{
    collections::HashMap,
    sync::atomic::{AtomicUsize, Ordering},
};

use parking_lot::Mutex;
use ringmaster_shared::key::Key;
use tokio::sync::Notify;

/// Maximum number of records; further damage is recorded once some of these are repaired.
pub const MAX: usize = 10_000;

#[derive(Default)]
pub(super) struct Damaged {
    /// With the fingerprint in the head of each.
    keys: Mutex<HashMap<Key, u64>>,
    /// Avoids the lock while there are none.
    count: AtomicUsize,
    found: Notify,
    /// Recorded since the start, including repaired ones.
    seen: AtomicUsize,
}

impl Damaged {
    /// Whether it is new.
    pub fn note(&self, key: &Key, fingerprint: u64) -> bool {
        let mut keys = self.keys.lock();
        if keys.len() >= MAX || keys.contains_key(key) {
            return false;
        }
        keys.insert(key.clone(), fingerprint);
        self.count.store(keys.len(), Ordering::Release);
        self.seen.fetch_add(1, Ordering::Release);
        self.found.notify_one();
        true
    }

    /// Waits until a record is added after the last return; supports one waiter.
    pub async fn found(&self) {
        self.found.notified().await;
    }

    pub fn seen(&self) -> usize {
        self.seen.load(Ordering::Acquire)
    }

    /// The first `limit` keys after `after`, in order, that are `wanted`.
    pub fn first(
        &self,
        after: Option<&Key>,
        limit: usize,
        wanted: impl Fn(&Key) -> bool,
    ) -> Vec<Key> {
        let mut keys: Vec<Key> = self.keys.lock().keys().cloned().collect();
        keys.retain(|key| after.is_none_or(|after| key > after) && wanted(key));
        keys.sort_unstable();
        keys.truncate(limit);
        keys
    }

    /// Removes a key; returns its fingerprint if it was recorded.
    pub fn forget(&self, key: &Key) -> Option<u64> {
        if self.count.load(Ordering::Acquire) == 0 {
            return None;
        }
        let mut keys = self.keys.lock();
        let was = keys.remove(key);
        self.count.store(keys.len(), Ordering::Release);
        was
    }

    pub fn len(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    pub fn is(&self, key: &Key, fingerprint: u64) -> bool {
        self.count.load(Ordering::Acquire) > 0 && self.keys.lock().get(key) == Some(&fingerprint)
    }

    /// The fingerprint that other nodes see instead of this one.
    pub fn shown(fingerprint: u64) -> u64 {
        !fingerprint
    }
}
