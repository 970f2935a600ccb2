//! Searches the store for data that the other cluster cannot serve.

use ringd_storage::{StorageError, Store};
use ringmaster_shared::{
    database::RESERVED_PREFIX, id::PartitionId, topology::Topology, version::RecordFormat,
};

const PAGE_BYTES: usize = 1 << 20;

/// What the other cluster lacks, and this node's store may use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lacking {
    deadlines: bool,
    collections: bool,
    databases: bool,
}

impl Lacking {
    /// `format`: of the store. `ours` is `None` once the node has left its cluster.
    pub fn of(theirs: &Topology, ours: Option<&Topology>, format: RecordFormat) -> Self {
        Self {
            deadlines: format >= RecordFormat::Deadlines && !theirs.accepts_deadlines,
            collections: format >= RecordFormat::Six && !theirs.accepts_format_6,
            databases: ours.is_some_and(|ours| ours.has_redis_databases)
                && !theirs.has_redis_databases,
        }
    }

    pub fn is_nothing(self) -> bool {
        self == Self::default()
    }

    /// What the store holds of that, and the cure. It may read the whole store.
    pub fn find_in(
        self,
        store: &Store,
        partition_count: u16,
    ) -> Result<Option<&'static str>, StorageError> {
        let partitions: Vec<PartitionId> = (0..partition_count).collect();
        if self.databases
            && !store
                .list(&partitions, RESERVED_PREFIX, None, 1)?
                .is_empty()
        {
            return Ok(Some(
                "keys of Redis databases other than 0, and the other cluster has no databases: run `ringmaster enable-databases` there",
            ));
        }
        for partition in partitions.into_iter().filter(|_| self.collections) {
            if has_collection(store, partition)? {
                return Ok(Some(
                    "hashes or sorted sets, and the other cluster accepts none: upgrade its nodes and wait for the end of the rollback window",
                ));
            }
        }
        Ok(None)
    }
}

fn has_collection(store: &Store, partition: PartitionId) -> Result<bool, StorageError> {
    let mut after = None;
    loop {
        let page = store.scan_sound(partition, after.as_ref(), PAGE_BYTES)?;
        let is_found = page
            .entries
            .iter()
            .any(|(_, record)| record.format() >= RecordFormat::Six);
        if is_found || page.next.is_none() {
            return Ok(is_found);
        }
        after = page.next;
    }
}
