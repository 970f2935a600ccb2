//! Migrates the identity of a data directory from formats 1 to 5.
//!
//! The store needs no conversion, because each record format includes the earlier ones. Only the topologies change, and
//! they keep their epochs. Every node computes the same result, so the nodes agree without a vote.
//!
//! Reading the file migrates it in memory. The first write of a start makes that durable, in one atomic replacement and
//! before the store is opened. From then on, a release that lacks format 6 refuses the directory.

use ringmaster_shared::id::Epoch;

use super::{IdentityStore, file::Persisted};

impl Persisted {
    pub(super) fn migrate(&mut self) {
        let mut latest = self.migrated_epoch;
        for topology in self.topologies_mut().filter(|t| !t.accepts_format_6) {
            topology.accepts_format_6 = true;
            latest = latest.max(Some(topology.epoch));
        }
        self.migrated_epoch = latest;
    }
}

impl IdentityStore {
    /// Whether a member that has not migrated may have this epoch in an older format.
    pub fn is_migrated_epoch(&self, epoch: Epoch) -> bool {
        Some(epoch) <= self.state().migrated_epoch
    }
}
