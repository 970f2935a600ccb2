//! A restart inside the process: the store stays open, and passes to the next generation.
//!
//! **Two generations never share the store,** because two tables of promises would break Paxos. Every part that votes or
//! writes holds the `IdentityStore`, so the next generation begins only after its last handle is gone.

use std::time::Duration;

use ringd_base::identity::IdentityStore;
use ringd_replication::clock::HybridClock;
use ringd_storage::Store;
use tokio::time::sleep;

use crate::{Node, SharedNode, config::ConfigFile, data_dir::STORE_DIR, stage::Stage, start};

const POLL_EVERY: Duration = Duration::from_millis(1);

/// Why a clean restart has to replace the process, if so.
pub fn obstacle(node: &Node) -> Option<&'static str> {
    if node.restarted.failure.is_some() {
        Some("the last restart was incomplete")
    } else if node.program.is_replaced() {
        Some("the binary has changed")
    } else if node
        .config
        .file
        .as_ref()
        .is_some_and(ConfigFile::has_changed)
    {
        Some("the settings have changed")
    } else {
        let dir = node.config.data_dir.join(STORE_DIR);
        node.stage().store()?.needs_reopening(&dir)
    }
}

/// Returns when nothing is left of the stopped generation with this identity.
pub async fn ended(identity: IdentityStore, store: &Store) {
    while !(identity.is_last_handle() && store.is_idle()) {
        store.interrupt_polls();
        sleep(POLL_EVERY).await;
    }
}

/// Gives the store to a new generation. Fails unless that simply returns to its ring: other starts may wipe the store,
/// or set it aside.
pub fn take_over(node: &SharedNode, store: Store) -> Result<(), &'static str> {
    let identity = &node.identity;
    let returns = identity.topology().is_some()
        && identity.adopting().is_none()
        && identity.successor().is_none()
        && identity.store_id() == Store::marked_id(&node.config.data_dir.join(STORE_DIR));
    if !returns {
        return Err("the data directory has changed");
    }
    start::store::attach(node, &store, HybridClock::default());
    node.enter(Stage::Isolated(store));
    Ok(())
}
