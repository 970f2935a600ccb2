//! Changes to the data directory of a node. None of them blocks an async thread.

use std::{
    fmt::Display,
    path::{Path, PathBuf},
};

use ringd_base::{
    events::Events,
    failure::Failure,
    identity::{IdentityStore, Recorded},
};
use ringd_storage::{Contents, Fallback, Store};
use ringmaster_shared::event::EventCode;

use crate::lifecycle::judge::{Expected, Verdict, judge};

/// Subdirectory of the data directory for the store.
pub const STORE_DIR: &str = "store";

pub(crate) async fn mark_data_lost(
    identity: &IdentityStore,
    events: &Events,
    why: &str,
) -> Result<(), Failure> {
    let message =
        format!("{why}; its data is copied back from the other replicas, if there are any");
    events.warn(
        EventCode::StorageRecovered,
        Some(identity.node_id()),
        message,
    );
    on_disk(identity, IdentityStore::mark_data_lost).await
}

/// What the store lacked is repaired, or the operator has accepted its loss.
pub(crate) async fn dismiss_loss(identity: &IdentityStore) -> Result<(), Failure> {
    on_disk(identity, IdentityStore::dismiss_loss).await
}

/// Before a node stops: it has its identity in memory, but the next start has only the file.
pub async fn restore_identity_file(identity: &IdentityStore, store: Option<&Store>) {
    // a directory that was deleted or replaced as a whole stays as the operator left it
    if store.is_none_or(Store::has_lost_directory) {
        return;
    }
    match on_disk(identity, IdentityStore::restore_file).await {
        Ok(false) => {}
        Ok(true) => {
            tracing::warn!("another program deleted or changed identity.json; it was restored");
        }
        Err(why) => tracing::error!("cannot restore the lost identity file: {why}"),
    }
}

/// Changes the identity file.
pub(crate) async fn on_disk<T: Send + 'static, E: Display + Send + 'static>(
    identity: &IdentityStore,
    change: impl FnOnce(&IdentityStore) -> Result<T, E> + Send + 'static,
) -> Result<T, Failure> {
    let identity = identity.clone();
    let written = blocking("writing the identity", move || change(&identity)).await?;
    written.map_err(|e| Failure::Failed(format!("{e:#}")))
}

/// Of a store that is open, or cannot be read, only the identity counts. Blocking.
pub fn verdict_at(data_dir: &Path, identity: &Recorded, expected: &Expected) -> Verdict {
    let dir = data_dir.join(STORE_DIR);
    let contents = (!Contents::are_in_use(&dir)).then(|| Contents::of(&dir).ok());
    judge(identity, contents.flatten().as_ref(), expected)
}

/// Moves the store out of the way, and returns its new path. One that lacks only its latest writes becomes a fallback.
///
/// A store that `was_recovering` does not take the place of the fallback of that recovery.
pub(crate) async fn set_store_aside(
    data_dir: &Path,
    verdict: Verdict,
    was_recovering: bool,
) -> Result<PathBuf, Failure> {
    let store = data_dir.join(STORE_DIR);
    let moving = blocking("setting the store aside", move || {
        let moved = Store::set_aside(&store)?;
        if verdict.leaves_fallback() && !(was_recovering && Fallback::of(&store).is_some()) {
            Fallback::mark(&moved, !matches!(verdict, Verdict::Incomplete(_)))?;
        }
        anyhow::Ok(moved)
    });
    let moved = moving.await?;
    moved.map_err(|e| Failure::Failed(format!("cannot set the store aside: {e}")))
}

/// Runs `work` on a blocking thread. Fails only if that thread does.
pub(crate) async fn blocking<T: Send + 'static>(
    what: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Failure> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|e| Failure::Failed(format!("{what} failed: {e}")))
}
