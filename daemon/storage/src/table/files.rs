//! Large bodies, each in a file of its own next to sled.
//!
//! A file is named by the LSN of the write that made it. It is written before the head that refers to
//! it, and removed after that head was replaced. Readers check its length and checksum, which are in
//! the head.
//!
//! The next checkpoint syncs new files; until then the log has their content. So the replay after a
//! crash rewrites all of them, even those that read well: they may be in the page cache only, and no
//! later checkpoint would sync them. Leftover files are removed as orphans.
//!
//! A new file stays open until it is synced. The kernel may write it back before that, and report a
//! failure only to descriptors that were open then (`fsync(2)`).

use std::{
    collections::VecDeque,
    fs::{self, File},
    io::{self, ErrorKind, Write},
    mem,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;
use ringd_base::durable::sync_dir;

pub(super) struct Files {
    dir: PathBuf,
    /// Total size of all files.
    bytes: AtomicU64,
    /// Written or removed since the last [`Self::sync`].
    changed: Mutex<Changed>,
}

/// Files that wait for a sync; beyond that, the oldest are synced at once.
const UNSYNCED_MAX: usize = 64;

#[derive(Default)]
struct Changed {
    written: VecDeque<(u64, File)>,
    any: bool,
    /// Why an early sync failed. No later one can be trusted.
    failed: Option<String>,
}

impl Files {
    /// Opens the directory, which is created if missing.
    pub fn open(dir: &Path) -> io::Result<Self> {
        if !dir.is_dir() {
            fs::create_dir_all(dir)?;
            // the new directories must be durable too
            for above in dir.ancestors().skip(1).take(2) {
                sync_dir(above)?;
            }
        }
        let files = Self {
            dir: dir.to_owned(),
            bytes: AtomicU64::new(0),
            // removals before a restart may not be durable
            changed: Mutex::new(Changed {
                any: true,
                ..Changed::default()
            }),
        };
        let mut bytes = 0;
        for entry in fs::read_dir(dir)? {
            bytes += entry?.metadata()?.len();
        }
        files.bytes.store(bytes, Ordering::Relaxed);
        Ok(files)
    }

    fn path(&self, lsn: u64) -> PathBuf {
        self.dir.join(format!("{lsn:016x}"))
    }

    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// `None`: it is not there (any more).
    pub fn read(&self, lsn: u64) -> io::Result<Option<Vec<u8>>> {
        unless_missing(fs::read(self.path(lsn)))
    }

    /// Whether the file exists with this length.
    pub fn has(&self, lsn: u64, len: u32) -> bool {
        fs::metadata(self.path(lsn)).is_ok_and(|file| file.len() == u64::from(len))
    }

    /// Writes the file, and replaces one that an interrupted write left.
    pub fn write(&self, lsn: u64, body: &[u8]) -> io::Result<()> {
        self.remove(lsn)?;
        let path = self.path(lsn);
        let mut file = File::create_new(&path)?;
        if let Err(e) = file.write_all(body) {
            // free the space it takes
            drop(fs::remove_file(&path));
            return Err(e);
        }
        self.bytes.fetch_add(body.len() as u64, Ordering::Relaxed);
        let mut changed = self.changed.lock();
        changed.any = true;
        changed.written.push_back((lsn, file));
        if changed.written.len() > UNSYNCED_MAX
            && let Some((_, oldest)) = changed.written.pop_front()
        {
            // under the lock, so that no checkpoint overlooks it
            oldest
                .sync_data()
                .inspect_err(|e| changed.failed = Some(e.to_string()))?;
        }
        Ok(())
    }

    /// Returns whether it existed.
    pub fn remove(&self, lsn: u64) -> io::Result<bool> {
        let path = self.path(lsn);
        let Some(found) = unless_missing(fs::metadata(&path))? else {
            return Ok(false);
        };
        fs::remove_file(&path)?;
        // a file left by a failed write was never counted
        let left = |bytes: u64| Some(bytes.saturating_sub(found.len()));
        let _ = self
            .bytes
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, left);
        let mut changed = self.changed.lock();
        changed.any = true;
        // it need not be synced any more, and frees its space only once it is closed
        changed.written.retain(|(written, _)| *written != lsn);
        Ok(true)
    }

    #[cfg(test)]
    pub fn unsynced(&self) -> Vec<u64> {
        self.changed
            .lock()
            .written
            .iter()
            .map(|(lsn, _)| *lsn)
            .collect()
    }

    /// Makes all earlier writes and removals durable. After an error their state is unknown, and another
    /// call does not retry them.
    pub fn sync(&self) -> io::Result<()> {
        let mut changed = self.changed.lock();
        if let Some(why) = &changed.failed {
            let why = format!("the sync of a large value failed: {why}");
            return Err(io::Error::other(why));
        }
        let Changed { written, any, .. } = mem::take(&mut *changed);
        drop(changed);
        for (_, file) in written {
            file.sync_data()?;
        }
        if any { sync_dir(&self.dir) } else { Ok(()) }
    }

    /// The LSNs of all files, unordered; foreign files are ignored.
    pub fn lsns(&self) -> io::Result<Vec<u64>> {
        let mut lsns = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let name = entry?.file_name();
            let lsn = name.to_str().filter(|name| name.len() == 16);
            lsns.extend(lsn.and_then(|s| u64::from_str_radix(s, 16).ok()));
        }
        Ok(lsns)
    }
}

fn unless_missing<T>(found: io::Result<T>) -> io::Result<Option<T>> {
    match found {
        Ok(found) => Ok(Some(found)),
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
        Err(e) => Err(e),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read_counted_and_removed() {
        let dir = tempfile::tempdir().expect("temp dir");
        let place = dir.path().join("bodies/records");
        let files = Files::open(&place).expect("opens");
        files.write(7, b"a body").expect("written");
        files.write(u64::MAX, b"another").expect("written");
        assert_eq!(files.read(7).expect("readable"), Some(b"a body".to_vec()));
        assert_eq!(files.bytes(), 13);
        files
            .write(7, b"body")
            .expect("a replay writes the whole file");
        assert_eq!(files.read(7).expect("readable"), Some(b"body".to_vec()));
        assert_eq!(files.bytes(), 11);
        files.sync().expect("synced");

        fs::write(place.join("not ours"), b"xy").expect("written");
        let again = Files::open(&place).expect("opens again");
        assert_eq!(again.bytes(), 13, "foreign files count too");
        let mut lsns = again.lsns().expect("listed");
        lsns.sort_unstable();
        assert_eq!(lsns, [7, u64::MAX]);
        assert!(again.remove(7).expect("removed"));
        assert!(!again.remove(7).expect("gone already"));
        assert_eq!(again.read(7).expect("looked for"), None);
        assert_eq!(again.bytes(), 9);
        again.sync().expect("synced");
    }

    #[test]
    fn a_file_may_be_removed_before_it_is_synced() {
        let dir = tempfile::tempdir().expect("temp dir");
        let files = Files::open(dir.path()).expect("opens");
        files.write(1, b"short lived").expect("written");
        files.remove(1).expect("removed");
        files.sync().expect("synced");
        let changed = files.changed.lock();
        assert!(changed.written.is_empty() && !changed.any);
    }

    /// Otherwise a failed write-back might never be reported.
    #[test]
    fn files_stay_open_until_they_are_synced() {
        let dir = tempfile::tempdir().expect("temp dir");
        let open = || {
            let all = fs::read_dir("/proc/self/fd").expect("listed");
            let targets = all.filter_map(|fd| fs::read_link(fd.ok()?.path()).ok());
            targets.filter(|to| to.starts_with(dir.path())).count()
        };
        let files = Files::open(dir.path()).expect("opens");
        let many = UNSYNCED_MAX as u64 + 10;
        for lsn in 1..=many {
            files.write(lsn, b"a body").expect("written");
            assert_eq!(open(), UNSYNCED_MAX.min(lsn as usize));
        }
        files.remove(many).expect("removed");
        assert_eq!(open(), UNSYNCED_MAX - 1);
        files.sync().expect("synced");
        assert_eq!(open(), 0);
    }

    #[test]
    fn the_first_sync_covers_removals_before_a_restart() {
        let dir = tempfile::tempdir().expect("temp dir");
        let files = Files::open(dir.path()).expect("opens");
        assert!(files.changed.lock().any);
    }

    #[test]
    fn uncounted_bytes_are_not_subtracted() {
        let dir = tempfile::tempdir().expect("temp dir");
        let files = Files::open(dir.path()).expect("opens");
        fs::write(files.path(3), b"left by a write that failed").expect("written");
        files.write(3, b"a body").expect("written");
        assert_eq!(files.bytes(), 6);
    }
}
