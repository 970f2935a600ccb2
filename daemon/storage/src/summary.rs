//! The store summary: digests, counters and hint totals at the LSN of a checkpoint. The log entries
//! after it say what has changed since, so a start need not scan the whole table.
//!
//! It is removed when a read of the table fails. One that is damaged, has another format, or does not
//! belong to the last checkpoint is ignored.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use ringd_base::durable::{self, sync_dir};
use ringmaster_shared::id::{NodeId, PartitionId};
use serde::{Deserialize, Serialize};

use super::{digest::DIGEST_LEAVES, hints::PendingHints, rare_keys::Indexes};

const NAME: &str = "summary";
const MAGIC: &[u8; 7] = b"RINGSUM";
/// Another one for any change of [`Summary`].
const FORMAT: u8 = 5;
const HEADER: usize = 8 + 4;

/// The digests and counters of a store at an LSN.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Summary {
    /// The last entry included.
    pub lsn: u64,
    /// [`boot`] when it was written.
    pub boot: String,
    pub partition_count: u16,
    pub tombstones: u64,
    /// By partition.
    pub keys_in: Vec<u64>,
    /// By partition.
    pub expiring_in: Vec<u64>,
    /// By partition.
    pub tombstones_in: Vec<u32>,
    /// Leaves of all partitions, in order.
    pub leaves: Vec<u64>,
    pub hints: BTreeMap<NodeId, PendingHints>,
    /// By partition.
    pub rare_keys: Vec<Indexes>,
}

impl Summary {
    /// Whether it is of a store with so many partitions.
    pub fn fits(&self, partition_count: u16) -> bool {
        let count = usize::from(partition_count);
        self.partition_count == partition_count
            && self.keys_in.len() == count
            && self.expiring_in.len() == count
            && self.tombstones_in.len() == count
            && self.rare_keys.len() == count
            && self.leaves.len() == count * DIGEST_LEAVES
    }

    /// Makes a partition count as empty.
    pub fn clear(&mut self, partition: PartitionId) {
        let at = usize::from(partition);
        self.tombstones -= u64::from(std::mem::take(&mut self.tombstones_in[at]));
        self.keys_in[at] = 0;
        self.expiring_in[at] = 0;
        self.rare_keys[at] = Indexes::default();
        self.leaves[at * DIGEST_LEAVES..][..DIGEST_LEAVES].fill(0);
    }
}

/// Identifies the run of the operating system; empty if unknown.
pub(super) fn boot() -> String {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id");
    id.map_or_else(|_| String::new(), |id| id.trim().to_owned())
}

pub(super) fn path(dir: &Path) -> PathBuf {
    dir.join(NAME)
}

/// Durable when it returns.
pub(super) fn write(dir: &Path, summary: &Summary) -> io::Result<()> {
    let payload = postcard::to_stdvec(summary).map_err(io::Error::other)?;
    let crc = crc32fast::hash(&payload).to_le_bytes();
    let bytes = [&MAGIC[..], &[FORMAT], &crc, &payload].concat();
    durable::replace(dir, NAME, &format!("{NAME}.new"), &bytes)
}

pub(super) fn read(dir: &Path) -> Option<Summary> {
    let bytes = fs::read(path(dir)).ok()?;
    let crc: [u8; 4] = bytes.get(8..HEADER)?.try_into().ok()?;
    let payload = bytes.get(HEADER..)?;
    let sound = bytes.starts_with(MAGIC) && crc32fast::hash(payload).to_le_bytes() == crc;
    if sound && bytes[MAGIC.len()] != FORMAT {
        tracing::info!("another version wrote the store summary; scanning the whole table instead");
        return None;
    }
    if !sound {
        tracing::warn!("the store summary is damaged; scanning the whole table instead");
        return None;
    }
    postcard::from_bytes(payload).ok()
}

/// Durable when it returns.
pub(super) fn remove(dir: &Path) -> io::Result<()> {
    match fs::remove_file(path(dir)) {
        Ok(()) => sync_dir(dir),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(e) => Err(e),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::node;

    #[test]
    fn it_reads_back_whole_or_not_at_all() {
        let dir = tempfile::tempdir().expect("temp dir");
        assert_eq!(read(dir.path()), None);
        remove(dir.path()).expect("nothing to remove");
        let summary = Summary {
            lsn: 7,
            boot: boot(),
            partition_count: 2,
            tombstones: 1,
            keys_in: vec![3, 0],
            expiring_in: vec![2, 0],
            tombstones_in: vec![1, 0],
            leaves: vec![1, 0, u64::MAX],
            hints: [(node("n"), PendingHints::default())].into(),
            rare_keys: vec![Indexes::default(); 2],
        };
        write(dir.path(), &summary).expect("written");
        assert_eq!(read(dir.path()), Some(summary));
        let good = fs::read(path(dir.path())).expect("readable");
        for i in 0..good.len() {
            let mut bad = good.clone();
            bad[i] ^= 1;
            fs::write(path(dir.path()), &bad).expect("written");
            assert_eq!(read(dir.path()), None, "byte {i}");
            fs::write(path(dir.path()), &good[..i]).expect("written");
            assert_eq!(read(dir.path()), None, "cut at {i}");
        }
        remove(dir.path()).expect("removed");
        assert!(!path(dir.path()).exists());
    }
}
