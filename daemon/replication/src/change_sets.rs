//! Change sets: a client uploads a plan for many keys of a prefix, and commits it with one conditional write. The nodes
//! then write the keys.
//!
//! - No key changes before the commit, and after it the client is not needed.
//! - Change sets of overlapping prefixes never interleave.
//! - A key that has changed since the client compared it keeps its value.
//!
//! `register`, `record`, `plan` and `retention` decide without I/O, and `ledger` stores them in hidden keys.
//! `docs/design/change-sets.md` has the rules.

mod applier;
mod cleanup;
mod ledger;
pub(crate) mod plan;
mod record;
pub(crate) mod register;
mod requests;
mod retention;
mod takeover;
#[cfg(test)]
#[path = "../tests/change_sets/mod.rs"]
mod tests;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use ringd_storage::Store;
use thiserror::Error;
use tokio::sync::Notify;

pub(crate) use self::ledger::Plans;
pub use self::{
    ledger::Ledger,
    plan::{Line, Write},
    record::Record,
    requests::Beginning,
};
use crate::coordinator::ReplicationError;

#[derive(Debug, Clone, Error)]
pub enum ChangeSetError {
    #[error(transparent)]
    Replication(#[from] ReplicationError),
    #[error("no change set has this ID; it may have expired")]
    Unknown,
    /// The change set cannot take effect.
    #[error("{0}")]
    Refused(String),
    /// The request can be repeated when other change sets have ended.
    #[error("{0}")]
    Busy(String),
    #[error("{0}")]
    TooLarge(String),
    #[error("the stored state of change sets cannot be decoded: {0}")]
    Damaged(String),
}

type Result<T> = std::result::Result<T, ChangeSetError>;

#[derive(Debug, Clone, Copy)]
pub struct ChangeSetSettings {
    /// `history.max_age`.
    pub max_age: Duration,
    /// `history.bytes`.
    pub plan_bytes: u64,
    /// A replica of the register waits this long for progress, and then applies a change set itself.
    pub takeover_after: Duration,
}

impl ChangeSetSettings {
    pub const TAKEOVER_AFTER: Duration = Duration::from_secs(10);
}

/// The change sets of the cluster, as one node serves and applies them. Cheap to clone.
#[derive(Clone)]
pub struct ChangeSets(Arc<Shared>);

struct Shared {
    ledger: Ledger,
    settings: ChangeSetSettings,
    /// The change sets that this node is applying, by their IDs.
    appliers: Mutex<BTreeMap<String, applier::Status>>,
    applier_ended: Notify,
    cleanup_wanted: Notify,
}

impl ChangeSets {
    /// Its tasks run until the coordinator stops.
    pub fn start(ledger: Ledger, settings: ChangeSetSettings) -> Self {
        let sets = Self(Arc::new(Shared {
            ledger,
            settings,
            appliers: Mutex::default(),
            applier_ended: Notify::new(),
            cleanup_wanted: Notify::new(),
        }));
        let context = sets.ledger().context();
        context.spawn_worker("change set takeover", sets.clone().take_over_stalled());
        context.spawn_worker("change set cleanup", sets.clone().keep_clean());
        let store = context.replica.store.clone();
        sets.spawn(async move { store.off_thread(Store::find_hidden_keys).await });
        sets
    }

    pub fn ledger(&self) -> &Ledger {
        &self.0.ledger
    }

    /// Runs a task that outlives its request, but not the node's generation.
    fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> tokio::task::JoinHandle<Option<T>> {
        let stop = self.ledger().context().stop.clone();
        tokio::spawn(stop.run_until_cancelled_owned(work))
    }
}
