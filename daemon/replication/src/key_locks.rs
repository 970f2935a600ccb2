//! One operation at a time per key.
//!
//! Correctness depends on it. A version vector entry covers all lower dots of its actor, so a coordinator
//! must have a dot of a key acknowledged or abandoned before it issues the next one (see
//! `shared/src/version.rs`). A replica must not promise a ballot while it accepts a lower one.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use ringmaster_shared::key::Key;
use tokio::sync::OwnedMutexGuard;

/// Operations that may wait for one key; more are refused.
const WAITERS_MAX: usize = 256;

#[derive(Debug, Default)]
pub struct KeyLocks {
    keys: Mutex<HashMap<Key, KeyLock>>,
}

#[derive(Debug, Default)]
struct KeyLock {
    lock: Arc<tokio::sync::Mutex<()>>,
    /// Holder and waiters.
    users: usize,
}

/// Too many operations already wait for this key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooManyWaiters;

/// Locks the key until dropped.
pub struct KeyGuard {
    // dropped first: the lock is released before the entry may be removed
    _held: OwnedMutexGuard<()>,
    _ticket: Ticket,
}

/// Counts one user of an entry, holding or waiting; the last one to drop removes the entry.
struct Ticket {
    locks: Arc<KeyLocks>,
    key: Key,
}

impl KeyLocks {
    /// Locks the key, in order of arrival. The caller sets the deadline.
    pub async fn lock(self: &Arc<Self>, key: &Key) -> Result<KeyGuard, TooManyWaiters> {
        let (lock, ticket) = self.enter(key)?;
        Ok(KeyGuard {
            _held: lock.lock_owned().await,
            _ticket: ticket,
        })
    }

    /// Locks the key unless an operation holds its lock, or waits for it.
    pub fn try_lock(self: &Arc<Self>, key: &Key) -> Option<KeyGuard> {
        let (lock, ticket) = self.enter(key).ok()?;
        Some(KeyGuard {
            // a released lock passes to the first waiter, so this overtakes none
            _held: lock.try_lock_owned().ok()?,
            _ticket: ticket,
        })
    }

    /// Whether an operation holds the key's lock, or waits for it.
    pub fn is_locked(&self, key: &Key) -> bool {
        let keys = self.keys.lock();
        keys.contains_key(key)
    }

    fn enter(
        self: &Arc<Self>,
        key: &Key,
    ) -> Result<(Arc<tokio::sync::Mutex<()>>, Ticket), TooManyWaiters> {
        let mut keys = self.keys.lock();
        let entry = keys.entry(key.clone()).or_default();
        if entry.users > WAITERS_MAX {
            return Err(TooManyWaiters);
        }
        entry.users += 1;
        let ticket = Ticket {
            locks: self.clone(),
            key: key.clone(),
        };
        Ok((entry.lock.clone(), ticket))
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut keys = self.locks.keys.lock();
        if let Some(entry) = keys.get_mut(&self.key) {
            entry.users -= 1;
            if entry.users == 0 {
                keys.remove(&self.key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn each_key_has_one_holder_and_unused_entries_are_removed() {
        let locks = Arc::new(KeyLocks::default());
        let (a, b) = (Key::new("a").expect("valid"), Key::new("b").expect("valid"));
        let held = locks.lock(&a).await.expect("free");
        assert!(
            locks.lock(&b).now_or_never().is_some(),
            "other keys are independent"
        );

        let mut waiting = Box::pin(locks.lock(&a));
        assert!((&mut waiting).now_or_never().is_none());
        let cancelled = locks.lock(&a).now_or_never();
        assert!(cancelled.is_none());
        drop(held);
        assert!(locks.try_lock(&a).is_none(), "the waiter is next");
        let held = waiting.await.expect("released");
        drop(held);
        assert!(locks.keys.lock().is_empty());
    }

    #[tokio::test]
    async fn too_many_waiters_are_refused() {
        let locks = Arc::new(KeyLocks::default());
        let key = Key::new("a").expect("valid");
        let tickets: Vec<_> = (0..=WAITERS_MAX).map(|_| locks.enter(&key)).collect();
        assert!(tickets.iter().all(Result::is_ok));
        assert!(locks.lock(&key).await.is_err());
    }
}
