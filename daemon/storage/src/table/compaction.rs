//! Copies the live items of sled into a new file while the table serves, and switches to that file.
//!
//! Items are copied as bytes, so a damaged record stays damaged. Large bodies stay where they are.
//!
//! **Invariant in memory.** Up to the cursor, the copy equals the current sled, except for the keys in
//! the queue of changes. The switch empties that queue while it excludes writers.
//!
//! **Invariant on disk.** `db` holds all that the last checkpoint covers, as long as it has its snapshots. They are
//! deleted only after the synced copy is renamed to [`SUCCESSOR`], and no checkpoint runs until that has replaced `db`.
//! So a start deletes [`DIRECTORY`], and installs a successor only if there is no snapshot.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs::{self, File},
    io,
    ops::Bound,
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::fs::MetadataExt,
    },
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::{Duration, SystemTime},
};

use parking_lot::MutexGuard;
use ringd_base::durable::{create_successor, sync_dir};
use rustix::io::{DupFlags, dup3};
use sled::IVec;

use super::{
    TableError,
    database::{Changed, Database, Instance, TREES, item_bytes},
    write_through,
};
use crate::own_files::Directory;

/// The directory of the copy, inside that of the table, which may be a file system of its own.
pub(crate) const DIRECTORY: &str = "compaction";
/// The complete copy in the table's directory, until it has replaced `db`.
pub(crate) const SUCCESSOR: &str = "db.new";
/// Live bytes that one step copies from the scan.
pub(crate) const STEP_BYTES: usize = 256 << 10;
/// Live bytes that one step copies for changed keys: more, so that the queue drains.
const CATCH_UP_BYTES: usize = 4 * STEP_BYTES;
/// With more bytes in the queue of changes, the compaction is aborted.
const CHANGED_BYTES_MAX: usize = 32 << 20;
/// A file is freed in steps of this size, because the syncs of the log may have to wait for each.
const FREE_STEP_BYTES: u64 = 64 << 20;
const SCAN_POLL: Duration = Duration::from_millis(10);

/// Deletes what an interrupted compaction left in the table's directory.
pub(crate) fn remove_leftovers(table: &Path) -> io::Result<()> {
    let dir = table.join(DIRECTORY);
    if dir.exists() {
        Directory::Table.wipe(&dir)?;
        // fails if it has foreign files
        let _ = fs::remove_dir(dir);
    }
    Ok(())
}

/// A running compaction. Dropping it before the switch aborts it.
pub(crate) struct Compaction<'a> {
    copy: Instance,
    /// The scan goes on in this one of [`TREES`], after this key.
    cursor: (usize, Option<IVec>),
    is_behind: bool,
    cleanup: Cleanup<'a>,
}

/// Ends a compaction, after its copy is closed or has become the current sled.
struct Cleanup<'a> {
    database: &'a Database,
    /// The file to free: the copy, or the old file once it is replaced.
    unused: Option<File>,
}

/// The copy serves, but a start would still open the old file. Checkpoints wait.
pub(crate) struct Switched<'a> {
    old: Arc<Instance>,
    old_blobs: BTreeSet<OsString>,
    in_place: MutexGuard<'a, bool>,
    cleanup: Cleanup<'a>,
}

/// The old file has no name any more, but scans may still read it.
pub(crate) struct Replaced<'a> {
    old: Arc<Instance>,
    old_blobs: BTreeSet<OsString>,
    cleanup: Cleanup<'a>,
}

impl<'a> Compaction<'a> {
    /// Only one may run at a time.
    pub fn begin(database: &'a Database) -> Result<Self, TableError> {
        let dir = database.dir.join(DIRECTORY);
        remove_leftovers(&database.dir)?;
        let mut cleanup = Cleanup {
            database,
            unused: None,
        };
        fs::create_dir_all(&dir)?;
        let file = create_successor(&database.dir.join("db"), &dir.join("db"))?;
        // where this fails, the start has logged it
        let _ = write_through(&file);
        cleanup.unused = Some(file);
        // sled keeps this path for its blobs, and the switch has to point it to the table's directory
        let directory = OwnedFd::from(File::open(&dir)?);
        let path = PathBuf::from(format!("/proc/self/fd/{}", directory.as_raw_fd()));
        fs::metadata(&path)
            .map_err(|e| TableError::Failed(format!("{}: {e}; mount /proc", path.display())))?;
        let mut copy = Instance::open(&path, database.cache_bytes)?;
        copy.directory = Some(directory);
        copy.live_at_open = 0.into();
        *database.changed.lock() = Some(Changed::default());
        Ok(Self {
            copy,
            cursor: (0, None),
            is_behind: false,
            cleanup,
        })
    }

    /// The file of the copy.
    pub fn file(&self) -> &File {
        &self.copy.file
    }

    /// Whether the last step left changed keys in the queue.
    pub fn is_behind(&self) -> bool {
        self.is_behind
    }

    /// Copies some more. `true`: the copy is ready for [`Self::switch`].
    pub fn step(&mut self) -> Result<bool, TableError> {
        let source = self.cleanup.database.current();
        self.is_behind = !self.catch_up(&source)?;
        self.scan(&source)?;
        // so that the pause after a step is one for the disk too
        self.copy.flush()?;
        Ok(!self.is_behind && self.cursor.0 == TREES.len())
    }

    fn scan(&mut self, source: &Instance) -> Result<(), TableError> {
        let mut bytes = 0;
        while let Some(tree) = source.trees.get(self.cursor.0) {
            let after = self.cursor.1.clone();
            let from = after.map_or(Bound::Unbounded, Bound::Excluded);
            // a new iterator for each step: an old one has cached items whose changes were skipped
            for item in tree.range((from, Bound::Unbounded)) {
                let (key, value) = item?;
                bytes += item_bytes(&key, &value);
                self.copy.set(self.cursor.0, &key, Some(value))?;
                if bytes >= STEP_BYTES {
                    self.cursor.1 = Some(key);
                    return Ok(());
                }
            }
            self.cursor = (self.cursor.0 + 1, None);
        }
        Ok(())
    }

    /// Copies some changed keys again. `true`: the queue is empty.
    fn catch_up(&self, source: &Instance) -> Result<bool, TableError> {
        let mut bytes = 0;
        while bytes < CATCH_UP_BYTES {
            let Some((tree, key)) = self.next_changed()? else {
                return Ok(true);
            };
            // the scan will come to the others
            if (tree, Some(&key)) <= (self.cursor.0, self.cursor.1.as_ref()) {
                let value = source.trees[tree].get(&key)?;
                bytes += item_bytes(&key, value.as_deref().unwrap_or_default());
                self.copy.set(tree, &key, value)?;
            }
        }
        Ok(false)
    }

    fn next_changed(&self) -> Result<Option<(usize, IVec)>, TableError> {
        let mut changed = self.cleanup.database.changed.lock();
        let Some(changed) = changed.as_mut() else {
            return Ok(None);
        };
        if changed.bytes > CHANGED_BYTES_MAX {
            let why = "writes come faster than they can be copied";
            return Err(TableError::Failed(why.to_owned()));
        }
        let next = changed.keys.pop_front();
        changed.bytes -= next.as_ref().map_or(0, |(_, key)| Changed::bytes_of(key));
        Ok(next)
    }

    /// Lets the copy serve. Writers wait only for the last changed keys, not for a sync.
    /// After an error the old sled goes on.
    pub fn switch(mut self) -> Result<Switched<'a>, TableError> {
        let database = self.cleanup.database;
        let mut in_place = database.in_place.lock();
        self.copy.sync()?;
        let old_blobs = self.share_blobs()?;
        let old = database.current();
        while !self.catch_up(&old)? {}
        let _writing = database.writing.write();
        while !self.catch_up(&old)? {}
        *database.changed.lock() = None;
        *in_place = false;
        self.cleanup.unused = None;
        *database.current.write() = Arc::new(self.copy);
        Ok(Switched {
            old,
            old_blobs,
            in_place,
            cleanup: self.cleanup,
        })
    }

    /// Lets the copy keep its blobs in the table's directory. Returns the blobs of the old sled.
    /// Only index pages over very long keys become blobs. Each is named by its position in sled's log.
    fn share_blobs(&mut self) -> io::Result<BTreeSet<OsString>> {
        let table = &self.cleanup.database.dir;
        let (from, to) = (table.join(DIRECTORY).join("blobs"), table.join("blobs"));
        let old = blobs(&to)?;
        let new = || match blobs(&from)? {
            new if new.is_disjoint(&old) => Ok(new),
            _ => Err(io::Error::other("both files have a blob of the same name")),
        };
        // first, because an aborted copy may remove its blobs by name
        new()?;
        if let Some(directory) = &mut self.copy.directory {
            dup3(File::open(table)?, directory, DupFlags::CLOEXEC)?;
        }
        for name in new()? {
            File::open(from.join(&name))?.sync_all()?;
            fs::rename(from.join(&name), to.join(&name))?;
        }
        sync_dir(&to)?;
        Ok(old)
    }
}

impl<'a> Switched<'a> {
    /// The old file.
    pub fn file(&self) -> &File {
        &self.old.file
    }

    /// Puts the copy in the place of the old file. After an error no checkpoint succeeds, so the engine
    /// must stop. The next start finds one of the two files, and the log has the rest.
    pub fn replace(mut self) -> Result<Replaced<'a>, TableError> {
        let database = self.cleanup.database;
        let dir = &database.dir;
        database.current().sync()?;
        fs::rename(dir.join(DIRECTORY).join("db"), dir.join(SUCCESSOR))?;
        sync_dir(dir)?;
        install_successor(dir)?;
        *database.expected_files.lock() = files_of_sled(dir)?;
        *self.in_place = true;
        Ok(Replaced {
            old: self.old,
            old_blobs: self.old_blobs,
            cleanup: self.cleanup,
        })
    }
}

impl Replaced<'_> {
    /// Frees the old file once the scans that read it have ended. If `stopped` ends the wait, the file
    /// is freed when the last of them closes it.
    pub fn free(mut self, mut stopped: impl FnMut() -> bool) {
        while Arc::strong_count(&self.old) > 1 {
            if stopped() {
                return;
            }
            thread::sleep(SCAN_POLL);
        }
        // an operator may have moved the file, or made a hard link to it
        let has_no_name = |file: &File| file.metadata().is_ok_and(|found| found.nlink() == 0);
        self.cleanup.unused = self.old.file.try_clone().ok().filter(has_no_name);
        drop(self.old);
        for name in self.old_blobs {
            // sled may have removed it
            let _ = fs::remove_file(self.cleanup.database.dir.join("blobs").join(name));
        }
    }
}

impl Drop for Cleanup<'_> {
    fn drop(&mut self) {
        *self.database.changed.lock() = None;
        let freed = self.unused.as_ref().map_or(Ok(()), truncate);
        if let Err(e) = freed.and(remove_leftovers(&self.database.dir)) {
            tracing::warn!(
                "cannot remove the files of a compaction in {}: {e}; the next start will free their space",
                self.database.dir.display()
            );
        }
    }
}

/// Frees the space of a file at once, although sled's threads may close it later.
fn truncate(file: &File) -> io::Result<()> {
    let mut len = file.metadata()?.len();
    while len > 0 {
        len = len.saturating_sub(FREE_STEP_BYTES);
        file.set_len(len)?;
    }
    Ok(())
}

/// Completes or reverts a replacement of `db` that a crash has interrupted.
///
/// In old data, `db` may be far ahead of a successor that a binary without compaction ignored. sled leaves a snapshot
/// whenever it opens a file with data, so a snapshot shows that `db` is either untouched or in use again.
pub(super) fn recover_successor(table: &Path) -> io::Result<()> {
    let successor = table.join(SUCCESSOR);
    if !successor.try_exists()? {
        return Ok(());
    }
    if snapshots(table)?.is_empty() {
        return install_successor(table);
    }
    fs::remove_file(successor)?;
    sync_dir(table)
}

/// Replaces `db` by its successor.
///
/// A snapshot says where the pages are in the old file. That file is lost without it, because a start clears the
/// segments without live pages, and sled takes such a gap for the end of its log. The copy has seen no start.
fn install_successor(table: &Path) -> io::Result<()> {
    // the newest one last: `db` is intact only with that one
    for name in snapshots(table)? {
        fs::remove_file(table.join(name))?;
    }
    sync_dir(table)?;
    fs::rename(table.join(SUCCESSOR), table.join("db"))?;
    sync_dir(table)
}

/// What stays the same about a file while sled is open.
#[derive(PartialEq, Eq)]
pub(super) enum FileState {
    Db { inode: u64 },
    Snapshot { len: u64, modified: SystemTime },
}

/// The files without which a start cannot read the table.
pub(super) fn files_of_sled(table: &Path) -> io::Result<Vec<FileState>> {
    let mut files = Vec::new();
    if table.join("db").try_exists()? {
        let inode = fs::metadata(table.join("db"))?.ino();
        files.push(FileState::Db { inode });
    }
    for name in snapshots(table)? {
        let found = fs::metadata(table.join(name))?;
        let (len, modified) = (found.len(), found.modified()?);
        files.push(FileState::Snapshot { len, modified });
    }
    Ok(files)
}

/// sled's snapshots, the oldest first. Recovery has set the unfinished ones aside.
pub(super) fn snapshots(table: &Path) -> io::Result<BTreeSet<OsString>> {
    let mut names = own_names(Directory::Table, table)?;
    names.retain(|name| name.as_encoded_bytes().starts_with(b"snap."));
    Ok(names)
}

fn blobs(dir: &Path) -> io::Result<BTreeSet<OsString>> {
    own_names(Directory::Blobs, dir)
}

fn own_names(directory: Directory, path: &Path) -> io::Result<BTreeSet<OsString>> {
    let entries = directory.entries(path)?.into_iter();
    let names = entries.filter_map(|(path, own)| own.and(path.file_name().map(OsString::from)));
    Ok(names.collect())
}
