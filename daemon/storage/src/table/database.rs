//! The sled database behind the table. A [compaction] can replace it while it serves.
//!
//! Every write to sled passes through a [`Tree`]. It counts the live bytes, and queues its key for a
//! running compaction. It also waits for the disk every few MiB, because sled queues its buffers without a limit.

use std::{
    collections::VecDeque,
    fs::File,
    io,
    ops::{RangeBounds, RangeFull},
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
};

use parking_lot::{Mutex, RwLock};
use ringd_base::durable::sync_dir;
use sled::IVec;

use super::{
    TableError,
    compaction::{self, FileState},
    open_with_retries, truncations, write_through,
};

/// The name that stands for sled's default tree.
pub(super) const DEFAULT_TREE: &str = "";
/// All trees. A compaction copies no others.
pub(super) const TREES: [&str; 8] = [
    DEFAULT_TREE,
    "records",
    "records-bodies",
    "hints",
    "hints-bodies",
    "proposals",
    "proposals-bodies",
    "notes",
];
/// The key in the default tree under which a checkpoint stores its LSN and the live bytes.
const LIVE_BYTES: &[u8] = b"live-bytes";
/// About what sled adds to each item in a page, bytes.
const ITEM_OVERHEAD: usize = 8;

/// The changes that may be ahead of the disk. sled queues several times as much, because it rewrites whole pages.
const UNFLUSHED_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// What a change counts beside its items: even the smallest may rewrite a page of large ones.
const CHANGE_BYTES: u64 = 256;

/// The live bytes of one item.
pub(super) fn item_bytes(key: &[u8], value: &[u8]) -> usize {
    key.len() + value.len() + ITEM_OVERHEAD
}

pub(crate) struct Database {
    pub dir: PathBuf,
    pub(super) cache_bytes: u64,
    /// sled's writes reach the disk in their order.
    pub is_written_through: bool,
    /// A write holds the read lock until its key is in `changed`.
    pub(super) writing: RwLock<()>,
    /// Never held across I/O.
    pub(super) current: RwLock<Arc<Instance>>,
    /// `Some` while a compaction runs.
    pub(super) changed: Mutex<Option<Changed>>,
    /// Whether a start would open the file of `current`. Held during a sync, and during a switch.
    pub(super) in_place: Mutex<bool>,
    /// [`compaction::files_of_sled`] since the last open or compaction.
    pub(super) expected_files: Mutex<Vec<FileState>>,
}

/// The keys that were written since a compaction last looked, each with the index of its tree.
#[derive(Default)]
pub(super) struct Changed {
    pub keys: VecDeque<(usize, IVec)>,
    pub bytes: usize,
}

impl Changed {
    /// The memory that a queued key takes.
    pub fn bytes_of(key: &[u8]) -> usize {
        key.len() + size_of::<(usize, IVec)>()
    }
}

/// One open sled.
pub(super) struct Instance {
    /// In the order of [`TREES`].
    pub trees: Vec<sled::Tree>,
    pub db: sled::Db,
    /// A second descriptor of sled's file: fsync covers writes through any descriptor.
    pub file: File,
    /// The live bytes when it was opened, once they are known.
    pub live_at_open: OnceLock<i64>,
    live_since: AtomicI64,
    /// The bytes of all changes so far, and of those that a flush has written.
    changed_bytes: AtomicU64,
    flushed_bytes: AtomicU64,
    /// The descriptor through which a copy finds its directory. Closed last.
    pub directory: Option<OwnedFd>,
}

/// Holds the table's cache and the lock of its file. Freeing a cache takes about a second for each GiB, so a process
/// that is about to end never drops this.
pub struct KeptTable {
    _instance: Arc<Instance>,
}

impl Instance {
    pub fn open(dir: &Path, cache_bytes: u64) -> Result<Self, TableError> {
        let db = open_with_retries(dir, cache_bytes)?;
        let tree = |name: &&str| match *name {
            DEFAULT_TREE => Ok(sled::Tree::clone(&db)),
            name => db.open_tree(name),
        };
        Ok(Self {
            trees: TREES.iter().map(tree).collect::<Result<_, _>>()?,
            file: File::options().write(true).open(dir.join("db"))?,
            db,
            live_at_open: OnceLock::new(),
            live_since: AtomicI64::new(0),
            changed_bytes: AtomicU64::new(0),
            flushed_bytes: AtomicU64::new(0),
            directory: None,
        })
    }

    /// Inserts or removes an item. Returns the old value.
    pub fn set(&self, tree: usize, key: &[u8], value: Option<IVec>) -> sled::Result<Option<IVec>> {
        truncations::check_guard()?;
        // first, so that an error leaves the item unchanged
        if self.unflushed_bytes() > UNFLUSHED_BYTES_MAX {
            self.flush()?;
        }
        let bytes = |value: Option<&IVec>| value.map_or(0, |v| item_bytes(key, v).cast_signed());
        let added = bytes(value.as_ref());
        let old = match value {
            Some(value) => self.trees[tree].insert(key, value)?,
            None => self.trees[tree].remove(key)?,
        };
        let removed = bytes(old.as_ref());
        let change = added - removed;
        self.live_since.fetch_add(change as i64, Ordering::Relaxed);
        let changed = (added + removed).cast_unsigned() as u64 + CHANGE_BYTES;
        self.changed_bytes.fetch_add(changed, Ordering::Relaxed);
        Ok(old)
    }

    fn unflushed_bytes(&self) -> u64 {
        let changed = self.changed_bytes.load(Ordering::Relaxed);
        changed.saturating_sub(self.flushed_bytes.load(Ordering::Relaxed))
    }

    /// Waits until sled has written all earlier changes.
    pub fn flush(&self) -> sled::Result<()> {
        let changed = self.changed_bytes.load(Ordering::Relaxed);
        self.db.flush()?;
        self.flushed_bytes.fetch_max(changed, Ordering::Relaxed);
        Ok(())
    }

    pub fn sync(&self) -> Result<(), TableError> {
        self.flush()?;
        Ok(self.file.sync_all()?)
    }

    fn live_since(&self) -> i64 {
        self.live_since.load(Ordering::Relaxed)
    }
}

impl Database {
    pub(super) fn open(dir: &Path, cache_bytes: u64) -> Result<Arc<Self>, TableError> {
        let instance = Instance::open(dir, cache_bytes)?;
        let written_through = write_through(&instance.file);
        if let Err(e) = &written_through {
            tracing::info!(
                "this file system cannot write the table through ({e}): a power failure may cost this node its data, which it then copies from other replicas"
            );
        }
        Ok(Arc::new(Self {
            dir: dir.to_owned(),
            cache_bytes,
            is_written_through: written_through.is_ok(),
            writing: RwLock::default(),
            current: RwLock::new(Arc::new(instance)),
            changed: Mutex::new(None),
            in_place: Mutex::new(true),
            expected_files: Mutex::new(compaction::files_of_sled(dir)?),
        }))
    }

    /// One of [`TREES`].
    pub(super) fn tree(self: &Arc<Self>, name: &str) -> Result<Tree, TableError> {
        let index = TREES.iter().position(|tree| *tree == name);
        Ok(Tree {
            index: index.ok_or_else(|| TableError::Failed(format!("there is no tree {name}")))?,
            database: Arc::clone(self),
        })
    }

    pub(super) fn current(&self) -> Arc<Instance> {
        Arc::clone(&self.current.read())
    }

    pub fn keep(&self) -> KeptTable {
        KeptTable {
            _instance: self.current(),
        }
    }

    /// Writes what sled has buffered, if anything, so that no read has to wait for that.
    pub fn write_buffer(&self) {
        // sled keeps the error, and returns it to the next write or checkpoint
        drop(self.current().flush());
    }

    /// Makes all earlier writes durable, for the checkpoint at `lsn`.
    pub(super) fn sync(self: &Arc<Self>, lsn: u64) -> Result<(), TableError> {
        let in_place = self.in_place.lock();
        if !*in_place {
            let why = "the compacted file did not replace the old one";
            return Err(TableError::Failed(why.to_owned()));
        }
        if let Some(live) = self.live_bytes() {
            let value = [lsn.to_le_bytes(), live.to_le_bytes()].concat();
            self.tree(DEFAULT_TREE)?.insert(LIVE_BYTES, value)?;
        }
        self.current().sync()?;
        Ok(sync_dir(&self.dir)?)
    }

    /// Whether another program has deleted or replaced sled's file, or changed its snapshot. sled does not notice
    /// that until the next start, so a compaction can still restore both.
    pub fn has_lost_files(&self) -> bool {
        let found = compaction::files_of_sled(&self.dir);
        found.is_ok_and(|found| found != *self.expected_files.lock())
    }

    /// The length of sled's file.
    pub fn file_bytes(&self) -> io::Result<u64> {
        Ok(self.current().file.metadata()?.len())
    }

    /// The bytes of all keys and values in sled. `None` until they are restored or counted.
    pub fn live_bytes(&self) -> Option<u64> {
        let current = self.current();
        let live = current.live_at_open.get()? + current.live_since();
        Some(live.try_into().unwrap_or(0))
    }

    /// Takes the live bytes from the checkpoint at `lsn`. They miss the later writes that sled had before the replay.
    pub fn restore_live_bytes(&self, lsn: u64) {
        let current = self.current();
        if let Ok(Some(stored)) = current.db.get(LIVE_BYTES)
            && let Some(live) = stored.strip_prefix(&lsn.to_le_bytes())
            && let Ok(live) = live.try_into()
        {
            current
                .live_at_open
                .get_or_init(|| i64::from_le_bytes(live));
        }
    }

    /// Counts the live bytes by a scan, unless `stopped` ends it.
    pub fn count_live_bytes(&self, stopped: impl Fn() -> bool) -> Result<(), TableError> {
        let current = self.current();
        let before = current.live_since();
        let mut sum = 0;
        for item in current.trees.iter().flat_map(sled::Tree::iter) {
            if stopped() {
                return Ok(());
            }
            let (key, value) = item?;
            sum += item_bytes(&key, &value).cast_signed() as i64;
        }
        // The scan saw some of the concurrent writes. Too low a count is the safe error: it can only
        // cause an early compaction, which corrects it.
        let seen = before.max(current.live_since());
        current.live_at_open.get_or_init(|| sum - seen);
        Ok(())
    }
}

/// A tree of whichever sled is current.
pub(super) struct Tree {
    database: Arc<Database>,
    /// In [`TREES`].
    index: usize,
}

impl Tree {
    pub fn get(&self, key: impl AsRef<[u8]>) -> sled::Result<Option<IVec>> {
        self.database.current().trees[self.index].get(key)
    }

    pub fn insert(
        &self,
        key: impl AsRef<[u8]>,
        value: impl Into<IVec>,
    ) -> sled::Result<Option<IVec>> {
        self.set(key.as_ref(), Some(value.into()))
    }

    pub fn remove(&self, key: impl AsRef<[u8]>) -> sled::Result<Option<IVec>> {
        self.set(key.as_ref(), None)
    }

    fn set(&self, key: &[u8], value: Option<IVec>) -> sled::Result<Option<IVec>> {
        let _writing = self.database.writing.read();
        let old = self.database.current().set(self.index, key, value);
        // after the write, so that the compaction reads its result
        if let Some(changed) = self.database.changed.lock().as_mut() {
            changed.keys.push_back((self.index, key.into()));
            changed.bytes += Changed::bytes_of(key);
        }
        old
    }

    /// The items in a range, in key order. After a switch it goes on in the old sled, so it misses later
    /// writes, as any scan may.
    pub fn range<K: AsRef<[u8]>, R: RangeBounds<K>>(&self, range: R) -> Items {
        let instance = self.database.current();
        Items {
            items: instance.trees[self.index].range(range),
            _instance: instance,
        }
    }

    pub fn items(&self) -> Items {
        self.range::<IVec, RangeFull>(..)
    }
}

/// See [`Tree::range`].
pub(super) struct Items {
    items: sled::Iter,
    /// Keeps a compaction from freeing the file.
    _instance: Arc<Instance>,
}

impl Iterator for Items {
    type Item = sled::Result<(IVec, IVec)>;

    fn next(&mut self) -> Option<Self::Item> {
        self.items.next()
    }
}

impl DoubleEndedIterator for Items {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.items.next_back()
    }
}

#[cfg(test)]
mod tests {
    use std::{env, process::Command};

    use super::*;

    fn open(dir: &Path) -> Instance {
        Instance::open(dir, 1024 * 1024).expect("opens")
    }

    #[test]
    fn writes_and_removals_are_never_far_ahead_of_the_disk() {
        const VALUE_BYTES: u64 = 6 * 1024;
        let dir = tempfile::tempdir().expect("a directory");
        let instance = open(dir.path());
        let value = IVec::from(vec![7; VALUE_BYTES as usize]);
        for value in [Some(value), None] {
            let flushed_before = instance.flushed_bytes.load(Ordering::Relaxed);
            for key in 0..=UNFLUSHED_BYTES_MAX / VALUE_BYTES {
                let set = instance.set(1, &key.to_be_bytes(), value.clone());
                set.expect("written");
                assert!(instance.unflushed_bytes() < UNFLUSHED_BYTES_MAX + 2 * VALUE_BYTES);
            }
            assert!(instance.flushed_bytes.load(Ordering::Relaxed) > flushed_before);
        }
    }

    /// In a process of its own, because the level of `log` is global.
    #[test]
    fn a_write_fails_if_the_guard_against_the_deadlock_is_disabled() {
        const IS_CHILD: &str = "RINGD_TEST_WITHOUT_GUARD";
        if env::var_os(IS_CHILD).is_none() {
            let mut child = Command::new(env::current_exe().expect("the test binary"));
            child.arg("if_the_guard_against_the_deadlock_is_disabled");
            let output = child.env(IS_CHILD, "1").output().expect("it runs");
            let printed = String::from_utf8_lossy(&output.stdout);
            assert!(printed.contains("ok. 1 passed"), "{printed}");
            return;
        }
        let dir = tempfile::tempdir().expect("a directory");
        let instance = open(dir.path());
        instance.set(1, b"k", None).expect("the guard works");
        log::set_max_level(log::LevelFilter::Info);
        let error = TableError::from(instance.set(1, b"k", None).expect_err("it is disabled"));
        // damage would set the store aside
        assert!(matches!(error, TableError::Failed(why) if why.contains("deadlock")));
    }
}
