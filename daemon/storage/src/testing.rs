//! Records for the tests of this module, and stores for those of others.

use std::{path::Path, time::Duration};

use bytes::Bytes;
use ringd_base::jobs::Jobs;
use ringmaster_shared::{
    clock::Hlc,
    id::NodeId,
    key::Key,
    version::{Actor, Dot, Record, Sibling, Value, VersionVector},
};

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
        }
    }
}

impl super::Store {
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

    pub fn flush_table(&self) {
        self.inner.core.table.flush();
    }

    /// Large bodies that the next checkpoint syncs.
    pub fn unsynced_bodies(&self) -> Vec<u64> {
        self.inner.core.table.records.unsynced_bodies()
    }
}

pub fn node(name: &str) -> NodeId {
    NodeId::new(name).expect("valid")
}

pub fn key(name: &str) -> Key {
    Key::new(name).expect("valid")
}

fn written(name: &str, counter: u64, hlc: u64, value: Option<Value>) -> Record {
    let actor = Actor {
        node: node(name),
        epoch: 1,
    };
    let covered = VersionVector([(actor.clone(), counter.saturating_sub(1))].into());
    let dot = Dot { actor, counter };
    let hlc = Hlc(hlc);
    Record::after_write(&Record::default(), &covered, Sibling::new(dot, hlc, value))
}

/// The `counter`-th write of actor `name`, superseding the earlier ones, `len` bytes.
pub fn record(name: &str, counter: u64, hlc: u64, len: usize) -> Record {
    let fill = (counter as u8).wrapping_mul(31).wrapping_add(len as u8);
    let value = Value::Raw(Bytes::from(vec![fill; len]));
    written(name, counter, hlc, Some(value))
}

pub fn tombstone(name: &str, counter: u64, hlc: u64) -> Record {
    written(name, counter, hlc, None)
}

/// A record with about `actors` actors in its version vector.
pub fn wide_clock(actors: u64) -> Record {
    (0..actors).fold(record("a", 1, 10, 10), |wide, n| {
        wide.merge(&Record {
            clock: VersionVector(
                [(
                    Actor {
                        node: node(&format!("some-node-{n}")),
                        epoch: n,
                    },
                    n,
                )]
                .into(),
            ),
            siblings: Vec::new(),
        })
    })
}

/// The record with this deadline for all its values.
pub fn expiring(mut record: Record, deadline: u64) -> Record {
    for sibling in &mut record.siblings {
        sibling.value = sibling.value.as_ref().map(|value| value.until(deadline));
    }
    record
}
