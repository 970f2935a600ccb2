//! Hinted handoff: hints for nodes that missed a write, and the partitions to compare because hints
//! were dropped.

use std::collections::BTreeMap;

use ringmaster_shared::{
    id::{NodeId, PartitionId},
    key::Key,
    version::{Record, RecordVersion},
};

use super::{StorageError, Store, committer::request::Request, hints, weight};

impl Store {
    /// Stores a hint, durably. `false`: it is over budget or the store is read-only, so the hint was
    /// dropped and the partition marked dirty for the target.
    pub async fn hint_add(
        &self,
        target: &NodeId,
        key: Key,
        record: Record,
    ) -> Result<bool, StorageError> {
        self.core()?;
        let bytes = weight(&key, &record);
        self.keep_hint(bytes, target, key, Some(record)).await
    }

    /// Marks the partition of a dropped hint dirty, durably.
    pub async fn hint_dropped(&self, target: &NodeId, key: Key) -> Result<(), StorageError> {
        self.core()?;
        let bytes = key.as_str().len() + 64;
        self.keep_hint(bytes, target, key, None).await.map(drop)
    }

    async fn keep_hint(
        &self,
        bytes: usize,
        target: &NodeId,
        key: Key,
        record: Option<Record>,
    ) -> Result<bool, StorageError> {
        let target = target.clone();
        self.ask(bytes, |reply| Request::HintAdd {
            target,
            key,
            record,
            reply,
        })
        .await
    }

    /// Number of pending hints by target.
    pub fn pending_hints(&self) -> BTreeMap<NodeId, u64> {
        self.inner.core.hint_totals.counts()
    }

    /// The version in the head of a hint, whose body may be damaged.
    pub fn hint_version(
        &self,
        target: &NodeId,
        key: &Key,
    ) -> Result<Option<RecordVersion>, StorageError> {
        let item = hints::item_key(target, key);
        self.read(self.core()?.table.hints.version(&item))
    }

    /// Removes delivered hints whose stored record still has this fingerprint.
    pub async fn hints_done(
        &self,
        target: &NodeId,
        delivered: Vec<(Key, u64)>,
    ) -> Result<(), StorageError> {
        self.remove_hints(target, delivered, false).await
    }

    /// Drops undelivered hints, and marks their partitions dirty for the target.
    pub async fn drop_hints(
        &self,
        target: &NodeId,
        hints: Vec<(Key, u64)>,
    ) -> Result<(), StorageError> {
        self.remove_hints(target, hints, true).await
    }

    async fn remove_hints(
        &self,
        target: &NodeId,
        delivered: Vec<(Key, u64)>,
        dropped: bool,
    ) -> Result<(), StorageError> {
        self.core()?;
        let bytes = delivered
            .iter()
            .map(|(key, _)| key.as_str().len() + 32)
            .sum();
        let target = target.clone();
        self.ask(bytes, |reply| Request::HintsDone {
            target,
            delivered,
            dropped,
            reply,
        })
        .await
    }

    /// Partitions that must be compared with a member, because hints for it were dropped.
    pub fn dirty(&self) -> BTreeMap<NodeId, Vec<PartitionId>> {
        self.inner.core.dirty.all()
    }

    /// [`Self::dirty`] with the numbers that [`Self::clear_dirty`] needs.
    pub fn dirty_marks(&self) -> BTreeMap<NodeId, BTreeMap<PartitionId, u64>> {
        self.inner.core.dirty.numbered()
    }

    /// Clears partitions that were compared with the member after their marks had these numbers. Those
    /// in which a hint was dropped since then stay dirty.
    pub async fn clear_dirty(
        &self,
        target: &NodeId,
        partitions: BTreeMap<PartitionId, u64>,
    ) -> Result<(), StorageError> {
        self.core()?;
        let target = target.clone();
        self.ask(partitions.len() * 64, |reply| Request::ClearDirty {
            target,
            partitions,
            reply,
        })
        .await
    }
}
