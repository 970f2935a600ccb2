//! Remembers complete scans, so that a retry does not repeat them.
//!
//! A complete scan stays valid for its whole epoch and purpose. A replica serves scans only after all
//! requests of earlier epochs have ended, requests of this epoch include this node as a replica, and
//! no tombstone is dropped before this node has its data. When the first step of a ring change is
//! committed again at a new epoch, scans for a bootstrap stay valid as well.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use jiff::Timestamp;
use parking_lot::Mutex;
use ringmaster_shared::{
    api::health::CopyProgress,
    id::{NodeId, PartitionId},
    topology::Topology,
};

/// Cheap to clone.
#[derive(Clone, Default)]
pub struct Scans(Arc<Mutex<Complete>>);

#[derive(Default)]
struct Complete {
    /// The topology, and whether the scans recover lost data.
    of: Option<(Arc<Topology>, bool)>,
    by: BTreeMap<PartitionId, BTreeSet<NodeId>>,
    /// Records that were new here.
    keys: usize,
    progress: Option<CopyProgress>,
}

impl Scans {
    /// Begins to copy so many partitions, and discards the scans of another epoch or purpose.
    pub(super) fn begin(&self, ring: &Arc<Topology>, recovery: bool, partitions: usize) {
        let mut complete = self.0.lock();
        let still_valid = complete.of.as_ref().is_some_and(|(before, what)| {
            *what == recovery
                && (before.epoch == ring.epoch || !recovery && ring.repeats_step_of(before))
        });
        if !still_valid {
            *complete = Complete::default();
        }
        complete.of = Some((Arc::clone(ring), recovery));
        let since = complete.progress.map(|progress| progress.since);
        complete.progress = (partitions > 0).then(|| CopyProgress {
            partitions,
            copied: 0,
            since: since.unwrap_or_else(Timestamp::now),
        });
    }

    /// One more partition is complete.
    pub(super) fn copied(&self) {
        if let Some(progress) = &mut self.0.lock().progress {
            progress.copied += 1;
        }
    }

    /// There is nothing to copy. Complete scans stay valid.
    pub(super) fn idle(&self) {
        self.0.lock().progress = None;
    }

    pub fn progress(&self) -> Option<CopyProgress> {
        self.0.lock().progress
    }

    pub(super) fn of(&self, partition: PartitionId) -> BTreeSet<NodeId> {
        let complete = self.0.lock();
        complete.by.get(&partition).cloned().unwrap_or_default()
    }

    pub(super) fn add(&self, partition: PartitionId, id: &NodeId, keys: usize) {
        let mut complete = self.0.lock();
        let by = complete.by.entry(partition).or_default();
        by.insert(id.clone());
        complete.keys += keys;
    }

    /// Ends the transfer and returns the number of records that were new here.
    pub(super) fn end(&self) -> usize {
        std::mem::take(&mut *self.0.lock()).keys
    }
}
