//! Finds the records whose large value has lost its file, before a client reads them.

use std::ops::Bound;

use ringmaster_shared::key::Key;

use crate::{
    StorageError, Store,
    core::{Core, split_item_key},
    table::TableError,
};

impl Store {
    /// For a store that takes no writes yet. A partition with more large records than its index holds is skipped, unless
    /// `may_scan`. Blocking.
    pub fn keys_of_lost_values(&self, may_scan: bool) -> Result<Vec<Key>, StorageError> {
        self.read(find(self.core()?, may_scan))
    }
}

fn find(core: &Core, may_scan: bool) -> Result<Vec<Key>, TableError> {
    let (records, mut lost) = (&core.table.records, Vec::new());
    for partition in 0..core.partition_count {
        if let Some(indexed) = core.rare_keys.large(partition) {
            for key in indexed {
                let meta = records.meta(&core.record_item(&key))?;
                lost.extend(meta.filter(|meta| records.lacks_file(meta)).map(|_| key));
            }
        } else if may_scan {
            let prefix = partition.to_be_bytes();
            for row in records.range(Bound::Included(prefix.to_vec()), &prefix) {
                let row = row?;
                if records.lacks_file(&row.meta) {
                    lost.push(split_item_key(row.key.as_ref())?.1);
                }
            }
        }
    }
    Ok(lost)
}
