//! The dots that this node gives to new versions. They are leased in the identity file, so none is issued twice,
//! not even after a crash or a lost store.

use parking_lot::MutexGuard;
use ringmaster_shared::version::{Actor, Dot};

use super::{IdentityError, IdentityStore, file::Persisted};
use crate::{failpoints::broken, time::unix_ms};

/// Dots leased at a time; a crash wastes at most as many.
pub(super) const DOT_LEASE: u64 = 1_000_000;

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
        let mut epoch = 0;
        self.update(|state| {
            epoch = unix_ms().max(state.actor_epoch.saturating_add(1));
            state.actor_epoch = epoch;
            state.dots_leased_to = DOT_LEASE;
        })?;
        let mut dots = self.dots();
        // a data loss recorded during the write has switched to a newer one
        if dots.actor.epoch < epoch {
            dots.reset_for(epoch);
        }
        Ok(())
    }

    /// The actor, if it has issued a dot since [`Self::mark_writes_resolved`], in this process or an earlier one.
    pub fn unresolved_actor(&self) -> Option<Actor> {
        let dots = self.dots();
        (!dots.resolved).then(|| dots.actor.clone())
    }

    /// Records that each dot of the actor is on a write quorum, or on no replica.
    pub fn mark_writes_resolved(&self) -> Result<(), IdentityError> {
        let mut dots = self.dots();
        self.update(|state| state.writes_resolved = true)?;
        dots.resolved = true;
        Ok(())
    }

    /// The last of `count` consecutive dots that were never issued before, not even before a restart. Writes the
    /// file for the first dot and then once in a million, and fails only if that write does.
    pub fn next_dots(&self, count: u64) -> Result<Dot, IdentityError> {
        let mut dots = self.dots();
        if dots.resolved {
            self.update(|state| state.writes_resolved = false)?;
            dots.resolved = false;
        }
        let counter = dots.next + count.saturating_sub(1);
        if counter > dots.leased_to {
            let to = dots.leased_to.saturating_add(DOT_LEASE).max(counter);
            // the file may already hold the lease of the next actor
            self.update(|state| state.dots_leased_to = state.dots_leased_to.max(to))?;
            dots.leased_to = to;
        }
        dots.next = counter + 1;
        Ok(Dot {
            actor: dots.actor.clone(),
            counter,
        })
    }

    pub(super) fn dots(&self) -> MutexGuard<'_, Dots> {
        self.inner.dots.lock()
    }

    /// [`Self::update`] that also switches to a new actor.
    pub(super) fn update_as_new_actor(
        &self,
        change: impl FnOnce(&mut Persisted),
    ) -> Result<(), IdentityError> {
        let mut dots = self.dots();
        let mut epoch = dots.actor.epoch;
        self.update(|state| {
            change(state);
            if !broken("reuse-actor") {
                // `renew_actor` may have written an actor that it has not switched to yet
                epoch = unix_ms().max(state.actor_epoch.max(epoch).saturating_add(1));
            }
            state.actor_epoch = epoch;
            state.dots_leased_to = DOT_LEASE;
        })?;
        dots.reset_for(epoch);
        Ok(())
    }
}
