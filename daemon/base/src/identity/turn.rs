//! Writes of the identity file for requests. They take turns, so a slow disk occupies one blocking thread.

use tokio::{sync::OwnedMutexGuard, task::spawn_blocking};

use super::{IdentityError, IdentityStore};
use crate::failpoints::broken;

pub struct Turn {
    pub(super) identity: IdentityStore,
    pub(super) _held: OwnedMutexGuard<()>,
}

impl Turn {
    /// The turn lasts until `set` has ended, also if the caller is gone.
    pub async fn write<T: Send + 'static>(
        self,
        set: impl FnOnce(&IdentityStore) -> Result<T, IdentityError> + Send + 'static,
    ) -> Result<T, IdentityError> {
        let identity = self.identity.clone();
        if broken("sync-off-thread") {
            return set(&identity);
        }
        let setting = spawn_blocking(move || {
            let turn = self;
            set(&turn.identity)
        });
        setting
            .await
            .map_err(|ended| identity.inner.file.not_written(ended.into()))?
    }
}
