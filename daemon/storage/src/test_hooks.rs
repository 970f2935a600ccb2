//! What the tests of other crates do to a store. It needs the store's private parts.

use std::{path::Path, time::Duration};

use ringd_base::jobs::Jobs;
use ringmaster_shared::{clock::Hlc, id::NodeId, key::Key, version::Record};

use super::StorageError;

impl super::StoreConfig {
    /// A small store in a node's data directory, without limits on disk space.
    pub fn for_tests(data_dir: &Path, partition_count: u16) -> Self {
        Self {
            dir: data_dir.join("store"),
            partition_count,
            segment_bytes: 4 << 20,
            cache_bytes: 4 << 20,
            hint_bytes_max: 4 << 20,
            reserve_bytes: 0,
            min_free_bytes: 0,
            quiet: Duration::from_secs(3600),
            jobs: Jobs::default(),
            history: super::JournalConfig::default(),
            accepts_lost_end: false,
        }
    }
}

impl super::Store {
    /// [`Self::merge_many_issued`] that is never stale.
    pub async fn merge_many(&self, entries: Vec<(Key, Record)>) -> Result<usize, StorageError> {
        let merged = self.merge_many_issued(entries, Hlc(u64::MAX)).await?;
        Ok(merged.changed)
    }

    /// The first hints for `target`; fails if one is damaged.
    pub fn hints_for(
        &self,
        target: &NodeId,
        limit: usize,
    ) -> Result<Vec<(Key, Record)>, StorageError> {
        let page = self.hints_after(target, None, limit)?;
        match page.damaged.first() {
            Some((key, _)) => Err(StorageError::Read {
                what: format!("a hint in the table (key hash {:016x})", key.hash()),
                why: "it is damaged".to_owned(),
            }),
            None => Ok(page.found),
        }
    }

    /// Makes the stored record of this key unreadable.
    pub fn spoil(&self, key: &Key) {
        let core = &self.inner.core;
        core.table.records.spoil(&core.record_item(key));
    }

    /// Blocks new requests until the returned permit is dropped.
    pub async fn stall(&self) -> tokio::sync::OwnedSemaphorePermit {
        let budget = self.inner.budget.clone();
        let all = budget.acquire_many_owned(super::QUEUE_KIB).await;
        all.expect("an open store")
    }

    /// Deletes the file with the body of this key.
    pub fn delete_body(&self, key: &Key) {
        let core = &self.inner.core;
        core.table.records.lose_body(&core.record_item(key));
    }

    /// Deletes the file with the body of this hint.
    #[cfg(test)]
    pub fn delete_hint_body(&self, target: &NodeId, key: &Key) {
        let item = super::hints::item_key(target, key);
        self.inner.core.table.hints.lose_body(&item);
    }

    /// Compacts the table on this thread, whether that is due or not.
    #[cfg(test)]
    pub(crate) fn compact(&self) -> Result<bool, super::TableError> {
        let (core, guard) = (self.inner.core.clone(), self.inner.guard.clone());
        super::compactor::Compactor::new(core, guard, Duration::MAX, Jobs::default()).compact()
    }

    #[cfg(test)]
    pub fn flush_table(&self) {
        self.inner.core.table.flush();
    }

    /// Large bodies that the next checkpoint syncs.
    #[cfg(test)]
    pub fn unsynced_bodies(&self) -> Vec<u64> {
        self.inner.core.table.records.unsynced_bodies()
    }
}
