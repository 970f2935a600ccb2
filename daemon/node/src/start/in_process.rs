//! A restart inside the process: the store stays open, and passes to the next generation.
//!
//! **Two generations never share the store,** because two tables of promises would break Paxos. Every part that votes or
//! writes holds the `IdentityStore`, so the next generation begins only after its last handle is gone.

use std::time::Duration;

use ringd_base::identity::IdentityStore;
use ringd_replication::clock::HybridClock;
use ringd_storage::Store;
use tokio::time::sleep;

use crate::{SharedNode, data_dir::STORE_DIR, lifecycle::preflight, stage::Stage};

const POLL_EVERY: Duration = Duration::from_millis(1);

/// Returns when nothing is left of the stopped generation with this identity.
pub async fn ended(identity: IdentityStore, store: &Store) {
    while !(identity.is_last_handle() && store.is_idle()) {
        store.interrupt_polls();
        sleep(POLL_EVERY).await;
    }
}

/// Gives the store to a new generation, or fails with the reason why that takes a new process.
pub fn take_over(node: &SharedNode, store: Store) -> Result<(), &'static str> {
    let marked = Store::marked_id(&node.config.data_dir.join(STORE_DIR));
    if node.identity.store_id() != marked || !preflight::keeps_store(&node.identity.recorded()) {
        return Err("the data directory has changed");
    }
    super::store::attach(node, &store, HybridClock::default());
    node.enter(Stage::Isolated(store));
    Ok(())
}
