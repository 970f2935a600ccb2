//! The sizes of keys with a value, for estimates of what fills the store. No body of a record is read.

use std::ops::Bound;

use ringmaster_shared::{id::PartitionId, key::Key, version::Value};

use crate::{
    StorageError, Store,
    core::{Core, item_key, split_item_key},
    rare_keys::is_large,
    table::{Row, TableError},
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SizedKey {
    pub key: Key,
    /// Of the key and its values. Above 4 KiB, their versions are included.
    pub bytes: u64,
    pub expires: bool,
    /// [`Store::large_keys`] has it.
    pub is_large: bool,
}

/// Where [`Store::visit_sizes`] continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Visit {
    Next,
    /// After all keys that share this many bytes with the visited one.
    SkipPrefix(usize),
}

impl Core {
    fn sized(&self, row: Row) -> Result<Option<SizedKey>, TableError> {
        let meta = row.meta;
        if !meta.presence.has_value() {
            return Ok(None);
        }
        let (_, key) = split_item_key(row.key.as_ref())?;
        let value_bytes = if let Some(body) = meta.body {
            body.len as usize
        } else {
            let siblings = self.table.records.load(row)?.unwrap_or_default().siblings;
            let values = siblings.iter().filter_map(|s| s.value.as_ref());
            values.map(Value::len).sum()
        };
        Ok(Some(SizedKey {
            bytes: (key.as_str().len() + value_bytes) as u64,
            key,
            expires: meta.presence.deadline().is_some(),
            is_large: is_large(&meta),
        }))
    }
}

impl Store {
    /// Visits the keys of a partition with this prefix, in byte order. Returns the rows read, tombstones included.
    pub fn visit_sizes(
        &self,
        partition: PartitionId,
        prefix: &str,
        mut visit: impl FnMut(SizedKey) -> Visit,
    ) -> Result<usize, StorageError> {
        let core = self.core()?;
        let prefix = item_key(partition, prefix.as_bytes());
        let (mut from, mut rows) = (Some(prefix.clone()), 0);
        while let Some(first) = from.take() {
            for row in core.table.records.range(Bound::Included(first), &prefix) {
                rows += 1;
                let Some(sized) = self.read(row.and_then(|row| core.sized(row)))? else {
                    continue;
                };
                let key = sized.key.clone();
                if let Visit::SkipPrefix(length) = visit(sized) {
                    // no UTF-8 contains this byte
                    let behind = [&key.as_str().as_bytes()[..length], &[0xFF]].concat();
                    from = Some(item_key(partition, &behind));
                    break;
                }
            }
        }
        Ok(rows)
    }

    /// The large keys of a partition with this prefix, without a scan. `None` if they are too many for that.
    pub fn large_keys(
        &self,
        partition: PartitionId,
        prefix: &str,
    ) -> Result<Option<Vec<SizedKey>>, StorageError> {
        let core = self.core()?;
        let Some(keys) = core.rare_keys.large(partition) else {
            return Ok(None);
        };
        let mut found = Vec::new();
        for key in keys.iter().filter(|key| key.as_str().starts_with(prefix)) {
            if let Some(row) = self.read(core.row(key))?.filter(|row| is_large(&row.meta)) {
                found.extend(self.read(core.sized(row))?);
            }
        }
        Ok(Some(found))
    }
}
