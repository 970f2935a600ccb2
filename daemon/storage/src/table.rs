//! The table: records, hints and proposals in sled, fed from the commit log. Only this module uses sled.
//!
//! Workarounds for flaws of sled 0.34.7, found in its source:
//! - Its flush is not an fsync, so [`Table::checkpoint`] syncs the file itself.
//! - A kill while it opens can leave an unfinished snapshot, which it then refuses. These are set aside
//!   first.
//! - It never syncs its files for large pages, so everything is stored in small items or in files of
//!   our own.
//! - It overwrites old copies of pages before the new ones are sure to be on disk, so its file is
//!   written through: see [`write_through`].
//! - Its file does not shrink after deletes, so a [`compaction`] copies the live items into a new one.
//! - On a slow disk, a truncation of its file can deadlock with its writes: see [`truncations`].
//! - For a moment after a handle was dropped, opening fails with a lock error, so it is retried.
//! - It may panic on damaged files, so panics are caught while it opens.

pub(super) mod compaction;
pub(super) mod copy;
mod database;
mod files;
mod memtable;
pub(super) mod page_cache;
mod rows;
mod truncations;

use std::{
    fs::{self, File},
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    thread,
    time::{Duration, Instant, UNIX_EPOCH},
};

use ringd_base::durable::sync_dir;
use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
use sled::Db;

use self::{
    database::{DEFAULT_TREE, Database, Tree},
    rows::RecordTree,
};
use super::{own_files::Directory, space::guard::is_full};

pub use self::database::KeptTable;
pub(super) use self::rows::Row;

/// The key under which a checkpoint stores its LSN.
const MARKER: &[u8] = b"checkpoint-lsn";
/// sled's own flush makes nothing durable (checkpoints do), and costs an fsync even if nothing was
/// written. It only keeps sled's cleanup running.
const FLUSH_EVERY_MS: u64 = 5_000;
const LOCK_PATIENCE: Duration = Duration::from_secs(5);
const LOCK_RETRY: Duration = Duration::from_millis(50);

/// Why the table could not be opened or used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum TableError {
    /// The files are damaged; a retry will not help.
    Damaged(String),
    /// No space.
    Full(String),
    /// Another I/O error, such as missing permissions or a held lock.
    Failed(String),
}

impl TableError {
    pub fn why(&self) -> &str {
        match self {
            Self::Damaged(why) | Self::Full(why) | Self::Failed(why) => why,
        }
    }
}

impl From<sled::Error> for TableError {
    fn from(e: sled::Error) -> Self {
        match &e {
            sled::Error::Io(io) if is_full(io) => Self::Full(io.to_string()),
            sled::Error::Io(io) if io.kind() != io::ErrorKind::UnexpectedEof => {
                Self::Failed(io.to_string())
            }
            _ => Self::Damaged(e.to_string()),
        }
    }
}

impl From<io::Error> for TableError {
    fn from(e: io::Error) -> Self {
        if is_full(&e) {
            return Self::Full(e.to_string());
        }
        Self::Failed(e.to_string())
    }
}

/// The open table.
pub(super) struct Table {
    pub records: RecordTree,
    pub hints: RecordTree,
    /// See `proposals`.
    pub proposals: RecordTree,
    pub notes: Notes,
    pub db: Arc<Database>,
    /// Why a checkpoint failed. The kernel reports a failed write once, and considers it written from
    /// then on, so no later checkpoint can be trusted.
    failed: OnceLock<TableError>,
}

impl Table {
    pub fn open(dir: &Path, cache_bytes: u64) -> Result<Self, TableError> {
        compaction::recover_successor(dir)?;
        remove_damaged_settings(dir)?;
        let db = Database::open(dir, cache_bytes)?;
        Ok(Self {
            records: RecordTree::open(&db, dir, "records")?,
            hints: RecordTree::open(&db, dir, "hints")?,
            proposals: RecordTree::open(&db, dir, "proposals")?,
            notes: Notes(db.tree("notes")?),
            failed: OnceLock::new(),
            db,
        })
    }

    /// The LSN of the last checkpoint in this table.
    pub fn marker(&self) -> Result<Option<u64>, TableError> {
        let Some(bytes) = self.db.tree(DEFAULT_TREE)?.get(MARKER)? else {
            return Ok(None);
        };
        let bytes = bytes.as_ref().try_into();
        let bytes =
            bytes.map_err(|_| TableError::Damaged("its checkpoint LSN is malformed".to_owned()))?;
        Ok(Some(u64::from_le_bytes(bytes)))
    }

    /// Makes everything written so far durable, with `lsn` as the LSN of the checkpoint. After one
    /// failure it fails until the table is reopened.
    pub fn checkpoint(&self, lsn: u64) -> Result<(), TableError> {
        if let Some(failed) = self.failed.get() {
            return Err(failed.clone());
        }
        self.make_durable(lsn)
            .map_err(|why| self.failed.get_or_init(|| why).clone())
    }

    fn make_durable(&self, lsn: u64) -> Result<(), TableError> {
        for tree in self.trees() {
            tree.flush_through(lsn)?;
        }
        self.db
            .tree(DEFAULT_TREE)?
            .insert(MARKER, &lsn.to_le_bytes())?;
        for tree in self.trees() {
            tree.sync_files()?;
        }
        self.db.sync(lsn)
    }

    /// What the flusher and sled do in time: hands all data to the kernel and syncs no bodies.
    #[cfg(test)]
    pub fn flush(&self) {
        for tree in self.trees() {
            tree.flush_through(u64::MAX).expect("flushed");
        }
        self.db.current().db.flush().expect("flushed");
    }

    /// Whether an orphaned body could not be removed.
    pub fn is_littered(&self) -> bool {
        self.trees().iter().any(|tree| tree.has_orphans())
    }

    pub fn cache_bytes(&self) -> u64 {
        self.db.cache_bytes
    }

    pub fn size_on_disk(&self) -> Option<u64> {
        Some(self.db.current().db.size_on_disk().ok()? + self.body_bytes())
    }

    /// Bytes of the large bodies, which are files of their own.
    pub fn body_bytes(&self) -> u64 {
        self.trees().iter().map(|tree| tree.file_bytes()).sum()
    }

    fn trees(&self) -> [&RecordTree; 3] {
        [&self.records, &self.hints, &self.proposals]
    }
}

/// Named numbers, a few per partition, each with a checksum that also covers its name.
pub(super) struct Notes(Tree);

const NOTE_LEN: usize = 8 + 4;

impl Notes {
    pub fn set(&self, name: &[u8], value: u64) -> Result<(), TableError> {
        let mut bytes = [0; NOTE_LEN];
        let value = value.to_le_bytes();
        bytes[..8].copy_from_slice(&value);
        bytes[8..].copy_from_slice(&note_checksum(name, &value).to_le_bytes());
        self.0.insert(name, &bytes)?;
        Ok(())
    }

    pub fn remove(&self, name: &[u8]) -> Result<(), TableError> {
        self.0.remove(name)?;
        Ok(())
    }

    /// Passes every note to `each`.
    pub fn visit(
        &self,
        mut each: impl FnMut(&[u8], u64) -> Result<(), TableError>,
    ) -> Result<(), TableError> {
        for note in self.0.items() {
            let (name, bytes) = note?;
            let damaged = || TableError::Damaged("a note does not match its checksum".to_owned());
            let bytes: [u8; NOTE_LEN] = bytes.as_ref().try_into().map_err(|_| damaged())?;
            let (value, crc) = bytes.split_at(8);
            if crc != note_checksum(&name, value).to_le_bytes() {
                return Err(damaged());
            }
            let value = value.try_into().map_err(|_| damaged())?;
            each(&name, u64::from_le_bytes(value))?;
        }
        Ok(())
    }
}

fn note_checksum(name: &[u8], value: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(name);
    crc.update(value);
    crc.finalize()
}

/// Shows whether a table has been used since the stamp was taken.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct TableStamp {
    /// When sled's file was last written, Unix nanoseconds. sled may write for a moment after the store has closed.
    pub modified: u64,
    /// The checksum of the names of its snapshots. sled writes a new one when it opens a table that has changed.
    pub snapshots: u32,
}

impl TableStamp {
    pub fn of(dir: &Path) -> Option<Self> {
        let modified = fs::metadata(dir.join("db")).ok()?.modified().ok()?;
        let mut names = crc32fast::Hasher::new();
        for name in compaction::snapshots(dir).ok()? {
            names.update(name.as_encoded_bytes());
        }
        Some(Self {
            modified: modified.duration_since(UNIX_EPOCH).ok()?.as_nanos() as u64,
            snapshots: names.finalize(),
        })
    }
}

/// Moves the snapshots that sled would refuse to where it ignores them: those that a kill left unfinished, and damaged
/// ones. Returns their new paths. Without a snapshot, sled reads its file up to the first cleared segment.
pub(super) fn set_aside_unusable_snapshots(dir: &Path, aside: &Path) -> io::Result<Vec<PathBuf>> {
    let mut moved = Vec::new();
    for (path, own) in Directory::Table.entries(dir)? {
        if let Some(name) = own.and(path.file_name())
            && name.as_encoded_bytes().starts_with(b"snap.")
            && !is_whole_snapshot(&path)?
        {
            let move_to = |aside: &Path| {
                fs::create_dir_all(aside)?;
                let to = aside.join(name);
                fs::rename(&path, &to).map(|()| to)
            };
            moved.push(match move_to(aside) {
                // the table has a file system of its own
                Err(e) if e.kind() == io::ErrorKind::CrossesDevices => {
                    move_to(&dir.join("set-aside"))?
                }
                moved => moved?,
            });
        }
    }
    if !moved.is_empty() {
        sync_dir(dir)?;
    }
    Ok(moved)
}

/// A snapshot ends with its length (u64) and the checksum of what comes before that.
fn is_whole_snapshot(path: &Path) -> io::Result<bool> {
    if path.extension().is_some_and(|e| e == "generating") {
        return Ok(false);
    }
    let bytes = fs::read(path)?;
    let matches = |(pages, end): (&[u8], &[u8; 12])| {
        !pages.is_empty() && end.ends_with(&crc32fast::hash(pages).to_le_bytes())
    };
    Ok(bytes.split_last_chunk().is_some_and(matches))
}

/// sled refuses a damaged `conf`, but writes a missing one again. Its content is the same for every table.
fn remove_damaged_settings(dir: &Path) -> io::Result<()> {
    let path = dir.join("conf");
    let Ok(bytes) = fs::read(&path) else {
        return Ok(());
    };
    match bytes.split_last_chunk() {
        Some((settings, crc)) if crc32fast::hash(settings).to_le_bytes() == *crc => Ok(()),
        _ => fs::remove_file(path),
    }
}

fn open_with_retries(dir: &Path, cache_bytes: u64) -> Result<Db, TableError> {
    truncations::guard();
    let config = sled::Config::new()
        .path(dir)
        .cache_capacity(cache_bytes)
        .flush_every_ms(Some(FLUSH_EVERY_MS));
    let started = Instant::now();
    loop {
        let opened = catch_unwind(AssertUnwindSafe(|| config.open()))
            .map_err(|_| TableError::Damaged("sled panicked while it opened".to_owned()))?;
        match opened {
            Ok(db) => return Ok(db),
            Err(sled::Error::Io(e)) if is_lock(&e) && started.elapsed() < LOCK_PATIENCE => {
                thread::sleep(LOCK_RETRY);
            }
            Err(e) => return Err(e.into()),
        }
    }
}

/// Makes every write to sled's file durable before it returns, through any descriptor.
///
/// sled moves live pages out of mostly empty segments, and then reuses these. In between it calls
/// `sync_file_range`, which flushes neither the disk's cache nor the new length of the file. So a power
/// failure could leave a reused segment without the pages that were moved out of it, although a
/// checkpoint covered them.
fn write_through(file: &File) -> io::Result<()> {
    let flags = ioctl_getflags(file)?;
    if !flags.contains(IFlags::SYNC) {
        ioctl_setflags(file, flags | IFlags::SYNC)?;
    }
    Ok(())
}

fn is_lock(e: &io::Error) -> bool {
    e.kind() == io::ErrorKind::WouldBlock || e.to_string().contains("could not acquire lock")
}
