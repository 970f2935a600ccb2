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
    clock::Hlc,
    id::{NodeId, PartitionId},
    topology::Topology,
};

use super::copying::Scanned;

/// Cheap to clone.
#[derive(Clone, Default)]
pub struct Scans(Arc<Mutex<Complete>>);

#[derive(Default)]
pub(super) struct Complete {
    /// The topology, and whether the scans recover lost data.
    of: Option<(Arc<Topology>, bool)>,
    /// The scanned replicas, with their tombstone GC watermarks.
    by: BTreeMap<PartitionId, BTreeMap<NodeId, Hlc>>,
    /// Records that were new here.
    pub keys: usize,
    progress: Option<CopyProgress>,
}

impl Complete {
    /// The highest one among the scanned replicas of a partition, apart from those in `except`.
    pub fn gc_watermark(&self, partition: PartitionId, except: &BTreeSet<NodeId>) -> Hlc {
        let scanned = self.by.get(&partition).into_iter().flatten();
        let others = scanned.filter(|(id, _)| !except.contains(*id));
        others.map(|(_, at)| *at).max().unwrap_or_default()
    }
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
        let scanned = complete.by.get(&partition).into_iter();
        scanned.flat_map(BTreeMap::keys).cloned().collect()
    }

    pub(super) fn add(&self, partition: PartitionId, id: &NodeId, scanned: Scanned) {
        let mut complete = self.0.lock();
        let by = complete.by.entry(partition).or_default();
        by.insert(id.clone(), scanned.gc_watermark);
        complete.keys += scanned.keys;
    }

    /// Ends the transfer.
    pub(super) fn end(&self) -> Complete {
        std::mem::take(&mut *self.0.lock())
    }
}
