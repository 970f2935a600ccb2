//! Takes a new actor when a write would otherwise cover an [unresolved](UnresolvedDots) one.
//!
//! Each actor adds a permanent entry to the version vectors of the keys written under it, and a context
//! holds only some hundreds. So the actor changes only when a write needs it, and a write that would need
//! too many changes is refused.

use std::{sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use ringd_base::identity::IdentityStore;
use ringmaster_shared::version::Actor;
use tokio::time::Instant;

use crate::coordinator::{ReplicationError, protocol::unresolved::UnresolvedDots};

/// Burst of actor changes, and the time after which one more is allowed.
const CHANGES_MAX: u32 = 32;
const CHANGE_EVERY: Duration = Duration::from_secs(120);

#[derive(Debug, Default)]
pub struct UnresolvedWrites {
    dots: Mutex<UnresolvedDots>,
    /// Held while the actor is changed.
    changes: Arc<tokio::sync::Mutex<Changes>>,
}

/// Rate limit of actor changes.
#[derive(Debug, Default)]
struct Changes {
    made: u32,
    /// Start of the current interval.
    since: Option<Instant>,
}

impl Changes {
    /// Takes one change from the budget; `false` when it is used up.
    fn take(&mut self, now: Instant) -> bool {
        let since = *self.since.get_or_insert(now);
        let elapsed = now.duration_since(since).as_secs() / CHANGE_EVERY.as_secs();
        let elapsed = u32::try_from(elapsed).unwrap_or(u32::MAX);
        if elapsed >= self.made {
            (self.made, self.since) = (0, Some(now));
        } else {
            self.made -= elapsed;
            self.since = Some(since + CHANGE_EVERY * elapsed);
        }
        let allowed = self.made < CHANGES_MAX;
        self.made += u32::from(allowed);
        allowed
    }
}

impl UnresolvedWrites {
    pub fn of_this_node(identity: &IdentityStore) -> Self {
        Self {
            dots: Mutex::new(UnresolvedDots::after_start(
                identity.actor(),
                identity.unresolved_actor().is_some(),
            )),
            changes: Arc::default(),
        }
    }

    /// Changes the actor of `identity` if a write needs that. The caller holds the key's lock and sets the deadline.
    pub async fn change_actor_if(
        &self,
        identity: &IdentityStore,
        is_needed: impl Fn(&Actor, &UnresolvedDots) -> bool,
    ) -> Result<(), ReplicationError> {
        if !is_needed(&identity.actor(), &self.dots()) {
            return Ok(());
        }
        let mut budget = self.changes.clone().lock_owned().await;
        // another write may have changed the actor while this one waited
        if !is_needed(&identity.actor(), &self.dots()) {
            return Ok(());
        }
        if !budget.take(Instant::now()) {
            return Err(ReplicationError::TooManyUnknownOutcomes);
        }
        let identity = identity.clone();
        let renewing = tokio::task::spawn_blocking(move || {
            let renewed = identity.renew_actor();
            // held until here even if the caller is gone, so that a stalled disk gets one request
            drop(budget);
            renewed
        });
        match renewing.await {
            Ok(renewed) => renewed.map_err(|error| ReplicationError::Storage(format!("{error:#}"))),
            Err(error) => Err(ReplicationError::Storage(error.to_string())),
        }
    }

    pub fn dots(&self) -> MutexGuard<'_, UnresolvedDots> {
        self.dots.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        coordinator::protocol::unresolved::DotState,
        testing::{id, key},
    };

    /// Each actor adds a permanent entry to the version vectors of its keys.
    #[test]
    fn actor_changes_are_rate_limited() {
        let begin = Instant::now();
        let mut changes = Changes::default();
        let taken = (0..100).filter(|_| changes.take(begin)).count();
        assert_eq!(taken, CHANGES_MAX as usize, "in a row");
        let mut later = 0;
        // asked every second for an hour
        for second in 1..=3600 {
            later += u32::from(changes.take(begin + Duration::from_secs(second)));
        }
        assert_eq!(later, 30, "one every two minutes");
        let days = begin + Duration::from_secs(3 * 24 * 3600);
        let taken = (0..100).filter(|_| changes.take(days)).count();
        assert_eq!(taken, CHANGES_MAX as usize, "the burst does not grow");
    }

    /// Writes of other keys continue.
    #[tokio::test(start_paused = true)]
    async fn a_write_that_needs_too_many_actor_changes_is_refused() {
        let dir = tempfile::tempdir().expect("a directory");
        let identity = IdentityStore::open(dir.path(), &id("me")).expect("opens");
        let unresolved = UnresolvedWrites::default();
        for n in 0..=CHANGES_MAX {
            let dot = identity.next_dots(1).expect("given");
            unresolved
                .dots()
                .record(&key("k"), &DotState::Unresolved(dot));
            let spared = unresolved
                .change_actor_if(&identity, |actor, dots| {
                    dots.is_at_risk(actor, &key("k"), |_| true)
                })
                .await;
            match spared {
                Ok(()) => assert!(n < CHANGES_MAX),
                Err(ReplicationError::TooManyUnknownOutcomes) => assert_eq!(n, CHANGES_MAX),
                Err(other) => panic!("{n}: {other}"),
            }
        }
        let other = unresolved
            .change_actor_if(&identity, |actor, dots| {
                dots.is_at_risk(actor, &key("other"), |_| true)
            })
            .await;
        other.expect("a key without unresolved writes");
    }
}
