//! Reads what the files of damaged stores still hold, and changes none of them.
//!
//! All records of the tables and of the logs are merged by their versions in a scratch table. So the order does not
//! matter, and memory holds only sled's caches and one segment. Entries that remove records are ignored: a collected
//! tombstone is still needed to supersede what an older entry or another store has.
//! Only [`Salvage::without_dropped`] obeys the drops of partitions.

use std::{
    fs::{File, TryLockError},
    io,
    ops::Bound,
    path::{Path, PathBuf},
};

use ringmaster_shared::{
    id::PartitionId,
    key::{Key, PARTITION_COUNT_DEFAULT},
    version::Record,
};

use crate::{
    StorageError, checkpoint,
    commit_log::{LogOp, survey::Survey},
    core::{item_key, key_part, split_item_key},
    last_entry::{self, LastEntry},
    recovery::{log_dir, set_aside},
    table::{
        Table, TableError,
        copy::{Found, TableCopy},
    },
};

/// Of the scratch table, and of the table that is read.
const CACHE_BYTES: u64 = 8 << 20;
/// sled buffers writes without limit, so the scratch table is flushed after so many bytes.
const FLUSH_BYTES: u64 = 8 << 20;

/// What a store has lost.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Unreadable {
    /// Entries that are neither in the log nor in the table. Each was a write, a delete or bookkeeping.
    pub log_entries: u64,
    /// The log may have had more entries than its files show.
    pub is_end_unknown: bool,
    /// Records of the table that are damaged, and that the log does not have.
    pub records: u64,
    /// Pages of the table, each with an unknown number of records.
    pub pages: u64,
    /// Why the table does not open as it is. An earlier state of it may still have been read.
    pub table: Option<String>,
}

pub struct Salvage {
    scratch_dir: PathBuf,
    merged: Table,
    /// Of the store, if the drops in its log count.
    partition_count: Option<u16>,
    /// Names the bodies in `merged`.
    writes: u64,
    unflushed: u64,
}

/// The latest store that the store in `dir` has set aside.
pub fn latest_set_aside(dir: &Path) -> Option<PathBuf> {
    set_aside::stores(dir).next()
}

/// Whether `dir` has the log or the table of a store.
pub fn is_store(dir: &Path) -> bool {
    log_dir(dir).is_dir() || dir.join("table").is_dir()
}

fn failed(dir: &Path, error: &TableError) -> StorageError {
    let (what, why) = (dir.display().to_string(), error.why());
    // sled passes some errors on as text
    let why = if matches!(error, TableError::Full(_)) || why.contains("StorageFull") {
        "no space for the scratch files; set TMPDIR to a larger disk".to_owned()
    } else {
        why.to_owned()
    };
    StorageError::Read { what, why }
}

impl Salvage {
    /// `scratch_dir` is an empty directory. The caller removes it.
    pub fn new(scratch_dir: &Path) -> Result<Self, StorageError> {
        let merged = Table::open(&scratch_dir.join("merged"), CACHE_BYTES);
        Ok(Self {
            scratch_dir: scratch_dir.to_owned(),
            merged: merged.map_err(|e| failed(scratch_dir, &e))?,
            partition_count: None,
            writes: 0,
            unflushed: 0,
        })
    }

    /// For one store whose records are served again. It has missed the deletes in a partition since it dropped that.
    pub(crate) fn without_dropped(mut self, partition_count: u16) -> Self {
        self.partition_count = Some(partition_count);
        self
    }

    /// Adds the records of the store in `dir`. Damage is no error, but a file that the system cannot read is.
    pub fn add(&mut self, dir: &Path) -> Result<Unreadable, StorageError> {
        self.try_add(dir).map_err(|e| failed(dir, &e))
    }

    fn try_add(&mut self, dir: &Path) -> Result<Unreadable, TableError> {
        let _lock = lock_shared(dir)?;
        let mut lost = Unreadable::default();
        let survey = Survey::of(&log_dir(dir), 0)?;
        survey.each_entry(|_, op| match op {
            Some(LogOp::Put { key, record } | LogOp::Replace { key, record, .. }) => {
                self.merge(&key, &record)
            }
            Some(LogOp::Drop { partition, through }) if self.partition_count.is_some() => {
                self.drop_through(partition, &through)
            }
            Some(_) => Ok(()),
            None => {
                lost.log_entries += 1;
                Ok(())
            }
        })?;
        let in_table = self.add_table(dir, true, &mut lost)?;
        let checkpoint = checkpoint::read(dir).ok().flatten();
        if lost.table.is_some() || lost.pages > 0 || checkpoint > Some(in_table) {
            self.add_table(dir, false, &mut Unreadable::default())?;
        }
        let note = last_entry::read(dir);
        let end = note.map(LastEntry::lsn).max(checkpoint);
        for gap in survey.missing(end.unwrap_or(0)) {
            lost.log_entries += gap.end().saturating_sub(in_table.max(gap.start() - 1));
        }
        lost.is_end_unknown = !survey.has_end() && !matches!(note, Some(LastEntry::Closed { .. }));
        Ok(lost)
    }

    /// Returns the LSN up to which the table has all entries.
    fn add_table(
        &mut self,
        dir: &Path,
        with_snapshot: bool,
        lost: &mut Unreadable,
    ) -> Result<u64, TableError> {
        match TableCopy::open(
            &dir.join("table"),
            &self.scratch_dir,
            CACHE_BYTES,
            with_snapshot,
        ) {
            Ok(table) => {
                table.each(|found| self.add_found(found, lost))?;
                Ok(table.checkpoint_lsn())
            }
            Err(TableError::Damaged(why)) => {
                lost.table = Some(why);
                Ok(0)
            }
            Err(other) => Err(other),
        }
    }

    fn add_found(&mut self, found: Found, lost: &mut Unreadable) -> Result<(), TableError> {
        match found {
            Found::Record(key, record) => self.merge(&key, &record)?,
            Found::Version(key, clock) => {
                let logged = self.merged.records.version(&self.item_of(&key))?;
                lost.records += u64::from(logged.is_none_or(|v| !v.clock.dominates(&clock)));
            }
            Found::DamagedRecord => lost.records += 1,
            Found::DamagedPage => lost.pages += 1,
        }
        Ok(())
    }

    fn merge(&mut self, key: &Key, record: &Record) -> Result<(), TableError> {
        let item = self.item_of(key);
        let known = self.merged.records.get(&item)?;
        let merged = known.as_ref().map(|known| known.merge(record));
        if known.is_some() && merged == known {
            return Ok(());
        }
        self.writes += 1;
        let record = merged.as_ref().unwrap_or(record);
        self.unflushed += self
            .merged
            .records
            .put(&item, record, self.writes)?
            .1
            .stored_len;
        if self.unflushed >= FLUSH_BYTES {
            self.unflushed = 0;
            self.merged.checkpoint(self.writes)?;
        }
        Ok(())
    }

    fn drop_through(&self, partition: PartitionId, through: &Key) -> Result<(), TableError> {
        let (records, last) = (&self.merged.records, through.as_str().as_bytes());
        for row in records.rows(&partition.to_be_bytes(), None) {
            let item = row?.key;
            if key_part(item.as_ref()) > last {
                break;
            }
            records.remove(item.as_ref())?;
        }
        Ok(())
    }

    /// In the order of the table that is read, so that neighbours enter sled together.
    fn item_of(&self, key: &Key) -> Vec<u8> {
        let count = self.partition_count.unwrap_or(PARTITION_COUNT_DEFAULT);
        item_key(key.partition(count), key.as_str().as_bytes())
    }

    /// The merged record of each key, also of deleted ones.
    pub fn records(&self) -> impl Iterator<Item = Result<(Key, Record), StorageError>> {
        let records = &self.merged.records;
        let load = |row: Result<crate::table::Row, TableError>| {
            let row = row?;
            let (_, key) = split_item_key(row.key.as_ref())?;
            Ok((key, records.load(row)?.unwrap_or_default()))
        };
        let all = records.range(Bound::Unbounded, &[]).map(load);
        all.map(|found| found.map_err(|e| failed(&self.scratch_dir, &e)))
    }
}

/// Keeps a node from opening the store. One that was set aside has no lock.
fn lock_shared(dir: &Path) -> io::Result<Option<File>> {
    let Ok(lock) = File::open(dir.join("lock")) else {
        return Ok(None);
    };
    match lock.try_lock_shared() {
        Err(TryLockError::WouldBlock) => Err(io::Error::other(
            "a node is using it; stop that node, or use `ringmaster export`",
        )),
        _ => Ok(Some(lock)),
    }
}
