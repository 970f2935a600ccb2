//! Reads all that a damaged table still holds. sled writes to every table that it opens, so it gets a copy.

use std::{
    fs::{self, File},
    io,
    ops::Bound::{self, Excluded, Unbounded},
    os::unix::fs::symlink,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
};

use ringmaster_shared::{
    id::PartitionId,
    key::{Key, PARTITION_COUNT_DEFAULT},
    version::{Record, VersionVector},
};
use sled::IVec;

use super::{Table, TableError, compaction::snapshots, rows::Row, set_aside_unusable_snapshots};
use crate::{
    core::split_item_key,
    own_files::{Directory, Own},
};

pub(crate) enum Found {
    Record(Key, Record),
    /// The values of the record are damaged.
    Version(Key, VersionVector),
    DamagedRecord,
    DamagedPage,
}

/// Nothing may be written to it, because the files of large bodies are those of the original.
pub(crate) struct TableCopy {
    table: Table,
    _dir: Scratch,
}

/// Removes the copy, whether it has opened or not.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.0));
    }
}

impl TableCopy {
    /// Copies the table in `dir` to a new directory in `scratch`. Without its snapshot, sled finds whichever versions
    /// of the pages are intact, so it may get past damage, but may show an earlier state.
    pub fn open(
        dir: &Path,
        scratch: &Path,
        cache_bytes: u64,
        with_snapshot: bool,
    ) -> Result<Self, TableError> {
        let copy = Scratch(scratch.join(format!("table-{:016x}", rand::random::<u64>())));
        copy_files(Directory::Table, dir, &copy.0)?;
        copy_files(Directory::Blobs, &dir.join("blobs"), &copy.0.join("blobs"))?;
        set_aside_unusable_snapshots(&copy.0, &copy.0.join("set-aside"))?;
        if !with_snapshot {
            for name in snapshots(&copy.0)? {
                fs::remove_file(copy.0.join(name))?;
            }
        }
        let bodies = dir.join("bodies/records");
        if bodies.is_dir() {
            fs::create_dir(copy.0.join("bodies"))?;
            symlink(fs::canonicalize(bodies)?, copy.0.join("bodies/records"))?;
        }
        Ok(Self {
            table: without_panic(|| Table::open(&copy.0, cache_bytes))?,
            _dir: copy,
        })
    }

    /// The table has all entries up to this one; 0 if that is unknown.
    pub fn checkpoint_lsn(&self) -> u64 {
        without_panic(|| self.table.marker())
            .ok()
            .flatten()
            .unwrap_or(0)
    }

    /// sled cannot step over a damaged page. So each partition is read by itself, and after an error also backwards.
    pub fn each(
        &self,
        mut each: impl FnMut(Found) -> Result<(), TableError>,
    ) -> Result<(), TableError> {
        let first_key = |partition: PartitionId| IVec::from(&partition.to_be_bytes());
        for next in 1..=PARTITION_COUNT_DEFAULT {
            let mut from = Excluded(first_key(next - 1));
            let to = if next < PARTITION_COUNT_DEFAULT {
                Excluded(first_key(next))
            } else {
                Unbounded
            };
            let heads =
                |from: &Bound<IVec>| self.table.records.stored_heads((from.clone(), to.clone()));
            if let Some(last_read) = self.read(heads(&from), &mut each)? {
                each(Found::DamagedPage)?;
                from = last_read.map_or(from, Excluded);
                self.read(heads(&from).rev(), &mut each)?;
            }
        }
        Ok(())
    }

    /// If a damaged page ends the items early, returns the last key before it.
    #[allow(clippy::option_option)] // the first page may be damaged
    fn read(
        &self,
        mut items: impl Iterator<Item = sled::Result<(IVec, IVec)>>,
        each: &mut impl FnMut(Found) -> Result<(), TableError>,
    ) -> Result<Option<Option<IVec>>, TableError> {
        let mut last_read = None;
        loop {
            match without_panic(|| Ok(items.next().transpose()?)) {
                Ok(None) => return Ok(None),
                Ok(Some((item, head))) => {
                    each(self.load(&item, &head)?)?;
                    last_read = Some(item);
                }
                Err(TableError::Damaged(_)) => return Ok(Some(last_read)),
                Err(other) => return Err(other),
            }
        }
    }

    fn load(&self, item: &IVec, head: &IVec) -> Result<Found, TableError> {
        let row = || Row::checked(item.clone(), head.clone());
        let Ok((_, key)) = row().and_then(|_| split_item_key(item)) else {
            return Ok(Found::DamagedRecord);
        };
        let records = &self.table.records;
        Ok(match without_panic(|| records.load(row()?)) {
            Ok(record) => Found::Record(key, record.unwrap_or_default()),
            Err(TableError::Damaged(_)) => match without_panic(|| records.version_of(row()?)) {
                Ok(Some(version)) => Found::Version(key, version.clock),
                _ => Found::DamagedRecord,
            },
            Err(other) => return Err(other),
        })
    }
}

fn without_panic<T>(read: impl FnOnce() -> Result<T, TableError>) -> Result<T, TableError> {
    let panicked = |_| Err(TableError::Damaged("sled panicked on it".to_owned()));
    catch_unwind(AssertUnwindSafe(read)).unwrap_or_else(panicked)
}

/// The copies are writable, whatever the mode of the originals.
fn copy_files(directory: Directory, from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for (path, own) in directory.entries(from)? {
        if let (Some(Own::File(_)), Some(name)) = (own, path.file_name()) {
            io::copy(&mut File::open(&path)?, &mut File::create(to.join(name))?)?;
        }
    }
    Ok(())
}
