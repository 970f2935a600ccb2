//! The dots that this node gives to new versions. They are leased in the identity file, so none is issued twice,
//! not even after a crash or a lost store.

use parking_lot::MutexGuard;
use ringmaster_shared::version::{Actor, Dot};

use super::{IdentityError, IdentityStore, file::Persisted};
use crate::{failpoints::broken, time::unix_ms};

/// Dots leased at a time. Starts in quick succession must not lease faster than [`DOTS_PER_MS`].
pub(super) const DOT_LEASE: u64 = 1_000_000;
/// A start skips so many counters for each millisecond of its actor's age. No node issues dots that fast.
pub(super) const DOTS_PER_MS: u64 = 16_384;

/// The unused dot counters of an actor.
pub(super) struct Dots {
    pub actor: Actor,
    pub next: u64,
    /// The last counter that may be used before the file is written again.
    pub leased_to: u64,
    /// The file says that all writes are resolved, and must be written before the next dot is used.
    pub resolved: bool,
}

impl Dots {
    fn reset_for(&mut self, epoch: u64) {
        self.actor.epoch = epoch;
        self.next = 1;
        self.leased_to = DOT_LEASE;
    }
}

impl IdentityStore {
    /// The actor of the next dot.
    pub fn actor(&self) -> Actor {
        self.dots().actor.clone()
    }

    /// Switches to a new actor. Until that is durable, which this waits for, the old one keeps
    /// issuing dots.
    pub fn renew_actor(&self) -> Result<(), IdentityError> {
        let _leasing = self.inner.leasing.lock();
        let epoch = self.update(|state| {
            state.actor_epoch = unix_ms().max(state.actor_epoch.saturating_add(1));
            state.dots_leased_to = DOT_LEASE;
            state.actor_epoch
        })?;
        self.dots().reset_for(epoch);
        Ok(())
    }

    /// The actor, if it may have issued a dot since [`Self::mark_writes_resolved`], in this process or an earlier one.
    pub fn unresolved_actor(&self) -> Option<Actor> {
        let dots = self.dots();
        (!dots.resolved).then(|| dots.actor.clone())
    }

    /// Records that each dot of the actor is on a write quorum, or on no replica.
    pub fn mark_writes_resolved(&self) -> Result<(), IdentityError> {
        let _leasing = self.inner.leasing.lock();
        self.dots().resolved = true;
        self.update(|state| state.writes_resolved = true)
    }

    /// The last of `count` consecutive dots that were never issued before, not even before a restart. Writes the
    /// file for the first dot and then once in a million, and fails only if that write does.
    pub fn next_dots(&self, count: u64) -> Result<Dot, IdentityError> {
        let _leasing = self.inner.leasing.lock();
        loop {
            if let Some(dot) = self.leased_dots(count) {
                return Ok(dot);
            }
            self.lease(count.max(DOT_LEASE))?;
        }
    }

    /// Renews the lease before a write has to wait for that. From then on the actor counts as unresolved.
    pub fn lease_dots_ahead(&self) -> Result<(), IdentityError> {
        let _leasing = self.inner.leasing.lock();
        self.lease(DOT_LEASE)
    }

    /// Whether to [renew the lease](Self::lease_dots_ahead) after `count` dots up to `last`: twice in each lease.
    pub fn is_lease_due(last: &Dot, count: u64) -> bool {
        last.counter % (DOT_LEASE / 2) < count
    }

    /// The caller holds `leasing`.
    fn lease(&self, count: u64) -> Result<(), IdentityError> {
        let to = self.dots().next.saturating_add(count - 1);
        self.update(|state| {
            state.writes_resolved = false;
            state.dots_leased_to = state.dots_leased_to.max(to);
        })?;
        let mut dots = self.dots();
        (dots.resolved, dots.leased_to) = (false, to);
        Ok(())
    }

    /// [`Self::next_dots`], unless that has to write the file.
    pub fn leased_dots(&self, count: u64) -> Option<Dot> {
        let mut dots = self.dots();
        let counter = dots.next + count.saturating_sub(1);
        if dots.resolved || counter > dots.leased_to {
            return None;
        }
        dots.next = counter + 1;
        Some(Dot {
            actor: dots.actor.clone(),
            counter,
        })
    }

    pub(super) fn dots(&self) -> MutexGuard<'_, Dots> {
        self.inner.dots.lock()
    }

    /// [`Self::update`] that also switches to a new actor.
    pub(super) fn update_as_new_actor<T>(
        &self,
        change: impl FnOnce(&mut Persisted) -> T,
    ) -> Result<T, IdentityError> {
        let _leasing = self.inner.leasing.lock();
        // the old actor issues no further dot
        self.dots().leased_to = 0;
        let mut epoch = self.actor().epoch;
        let result = self.update(|state| {
            let result = change(state);
            if !broken("reuse-actor") {
                epoch = unix_ms().max(state.actor_epoch.max(epoch).saturating_add(1));
            }
            state.actor_epoch = epoch;
            state.dots_leased_to = DOT_LEASE;
            result
        })?;
        self.dots().reset_for(epoch);
        Ok(result)
    }
}
