//! Changes to the data directory of a node. None of them blocks an async thread.

use std::{fmt::Display, path::PathBuf};

use ringd_base::{failure::Failure, identity::IdentityStore};
use ringd_storage::Store;
use ringmaster_shared::event::EventCode;

use crate::Node;

/// Subdirectory of the data directory for the store.
pub const STORE_DIR: &str = "store";

pub(crate) async fn mark_data_lost(node: &Node, why: &str) -> Result<(), Failure> {
    let message = format!("{why}; its data is copied back from the other replicas");
    node.events
        .warn(EventCode::StorageRecovered, Some(&node.facts.id), message);
    on_disk(node, IdentityStore::mark_data_lost).await
}

/// Changes the identity file.
pub(crate) async fn on_disk<T: Send + 'static, E: Display + Send + 'static>(
    node: &Node,
    change: impl FnOnce(&IdentityStore) -> Result<T, E> + Send + 'static,
) -> Result<T, Failure> {
    let identity = node.identity.clone();
    tokio::task::spawn_blocking(move || change(&identity))
        .await
        .map_err(|e| Failure::Failed(format!("writing the identity failed: {e}")))?
        .map_err(|e| Failure::Failed(format!("{e:#}")))
}

/// Moves an outdated store out of the way, and returns its new path.
pub(crate) async fn set_store_aside(node: &Node) -> Result<PathBuf, Failure> {
    let store = node.config.data_dir.join(STORE_DIR);
    let moved = tokio::task::spawn_blocking(move || Store::set_aside(&store)).await;
    moved
        .map_err(|e| Failure::Failed(format!("setting the store aside failed: {e}")))?
        .map_err(|e| Failure::Failed(format!("cannot set the outdated store aside: {e}")))
}
