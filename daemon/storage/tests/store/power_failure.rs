//! A power failure loses everything that was not synced.

use std::{
    fs::{File, OpenOptions},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;
use test_base::process::{require, require_root};

use super::{commit_order::open_watched, config, copy_dir, reopen};
use crate::{
    Store,
    commit_log::disk::{FileDisk, LogDisk, LogFile},
    table::Table,
    testing::{key, record},
};

/// Keeps a second copy of the log, which gets only what was synced.
struct WithStableCopy {
    files: FileDisk,
    /// The store directory of the copy.
    stable: PathBuf,
}

struct CopiedFile {
    file: Box<dyn LogFile>,
    stable: File,
    synced_to: u64,
    unsynced: Vec<u8>,
}

impl WithStableCopy {
    fn copied(&self, path: &Path, file: Box<dyn LogFile>, at: u64) -> io::Result<Box<dyn LogFile>> {
        let name = path.file_name().expect("a segment has a name");
        let mut options = OpenOptions::new();
        let options = options.write(true).create(true).truncate(false);
        Ok(Box::new(CopiedFile {
            file,
            stable: options.open(self.stable.join("log").join(name))?,
            synced_to: at,
            unsynced: Vec::new(),
        }))
    }
}

impl LogDisk for WithStableCopy {
    fn create(&mut self, path: &Path) -> io::Result<Box<dyn LogFile>> {
        let file = self.files.create(path)?;
        self.copied(path, file, 0)
    }

    fn reopen(&mut self, path: &Path, at: u64) -> io::Result<Box<dyn LogFile>> {
        let file = self.files.reopen(path, at)?;
        self.copied(path, file, at)
    }

    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        self.files.rename(from, to)
    }

    fn sync_dir(&mut self, dir: &Path) -> io::Result<()> {
        self.files.sync_dir(dir)
    }
}

impl LogFile for CopiedFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.unsynced.extend_from_slice(bytes);
        self.file.append(bytes)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.file.sync()?;
        self.stable.write_all_at(&self.unsynced, self.synced_to)?;
        self.synced_to += self.unsynced.len() as u64;
        self.unsynced.clear();
        Ok(())
    }

    fn cut(&mut self, len: u64) -> io::Result<()> {
        self.unsynced.clear();
        self.synced_to = len;
        self.stable.set_len(len)?;
        self.file.cut(len)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_a_killed_process_had_not_synced_is_durable_once_a_restart_relies_on_it() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (stable, after_kill) = (dir.path().join("stable"), dir.path().join("after-kill"));
    let (store, watched) = open_watched(&dir.path().join("first"));
    let early = store.merge(key("early"), record("a", 1, 1, 10)).await;
    early.expect("stored");
    copy_dir(&dir.path().join("first"), &stable);

    // the process is killed between the write of the frame and its sync
    watched.with(|d| d.stalled = true);
    let late = record("a", 2, 2, 10);
    let writing = {
        let (store, late) = (store.clone(), late.clone());
        tokio::spawn(async move { store.merge(key("late"), late).await })
    };
    let syncing = watched.clone();
    let waits = tokio::task::spawn_blocking(move || syncing.wait_until(|d| d.waiting));
    waits.await.expect("it syncs");
    copy_dir(&dir.path().join("first"), &after_kill);
    watched.with(|d| d.stalled = false);
    writing.await.expect("ran").expect("stored");

    let disk = WithStableCopy {
        files: FileDisk::new(1 << 20),
        stable: stable.join("store"),
    };
    let (restarted, _) = Store::open_on(&config(&after_kill), Box::new(disk)).expect("opens");
    let repeated = restarted.merge(key("late"), late.clone()).await;
    assert_eq!(repeated, Ok(false), "acknowledged without another entry");
    drop(restarted);

    // the power fails
    let (store, _) = reopen(&stable);
    assert_eq!(store.get(&key("late")), Ok(Some(late)));
    assert_eq!(store.get(&key("early")), Ok(Some(record("a", 1, 1, 10))));
}

/// Fails when the log is written again.
struct BrokenDisk;

impl LogDisk for BrokenDisk {
    fn create(&mut self, _: &Path) -> io::Result<Box<dyn LogFile>> {
        unreachable!("there is a segment")
    }

    fn reopen(&mut self, _: &Path, _: u64) -> io::Result<Box<dyn LogFile>> {
        Err(io::Error::other("broken"))
    }

    fn rename(&mut self, _: &Path, _: &Path) -> io::Result<()> {
        unreachable!("there is a segment")
    }

    fn sync_dir(&mut self, _: &Path) -> io::Result<()> {
        Ok(())
    }
}

/// Otherwise the table could be ahead of the log after a power failure, and no summary would fit it.
#[tokio::test]
async fn the_table_never_shows_an_entry_before_the_log_has_it() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (running, killed) = (dir.path().join("running"), dir.path().join("killed"));
    let (store, _) = reopen(&running);
    let stored = store.merge(key("k"), record("a", 1, 1, 10)).await;
    stored.expect("stored");
    // before the checkpoint, so the entry is in the log only
    copy_dir(
        &running.join("store").join("log"),
        &killed.join("store").join("log"),
    );
    let failed = Store::open_on(&config(&killed), Box::new(BrokenDisk));
    assert!(failed.is_err(), "{:?}", failed.map(|(_, report)| report));
    let table = Table::open(&killed.join("store").join("table"), 8 << 20).expect("opens");
    let mut rows = table.records.range(std::ops::Bound::Unbounded, &[]);
    assert!(rows.next().is_none());
    drop(rows);
    drop(table);
    let (restarted, report) = reopen(&killed);
    assert_eq!(report.replayed, 1);
    assert_eq!(restarted.get(&key("k")), Ok(Some(record("a", 1, 1, 10))));
}

/// An ext4 file system in a file, unmounted when dropped. The file has what reached the disk.
pub(super) struct DiskImage {
    dir: TempDir,
}

impl DiskImage {
    pub(super) fn create(mib: u64) -> Self {
        require_root();
        require("mkfs.ext4");
        let disk = Self {
            dir: tempfile::tempdir().expect("temp dir"),
        };
        let image = File::create(disk.image()).expect("created");
        image.set_len(mib << 20).expect("sparse");
        let made = Command::new("mkfs.ext4")
            .arg("-q")
            .arg(disk.image())
            .output();
        if let Err(why) = disk.mount() {
            panic!("mount: {why}; mkfs.ext4: {made:?}");
        }
        disk
    }

    fn image(&self) -> PathBuf {
        self.dir.path().join("image")
    }

    pub(super) fn path(&self) -> PathBuf {
        self.dir.path().join("mounted")
    }

    fn mount(&self) -> Result<(), String> {
        std::fs::create_dir(self.path()).map_err(|e| e.to_string())?;
        let mut mount = Command::new("mount");
        // the file system writes nothing of its own accord for five minutes
        mount.args(["-o", "loop,commit=300"]);
        let done = mount.arg(self.image()).arg(self.path()).output();
        match done {
            Ok(done) if done.status.success() => Ok(()),
            other => Err(format!("{other:?}")),
        }
    }

    /// The disk as a power failure at this moment would leave it.
    pub(super) fn after_power_failure(&self) -> Self {
        let copy = Self {
            dir: tempfile::tempdir().expect("temp dir"),
        };
        let mut cp = Command::new("cp");
        let copied = cp.arg("--sparse=always").args([self.image(), copy.image()]);
        assert!(copied.status().expect("started").success());
        copy.mount().expect("mounted");
        copy
    }
}

impl Drop for DiskImage {
    fn drop(&mut self) {
        // lazily, because a failed test may still have files open
        let _ = Command::new("umount").arg("-l").arg(self.path()).status();
    }
}

#[test]
#[ignore = "needs root and mkfs.ext4"]
fn the_table_keeps_what_a_checkpoint_covers_when_the_power_fails_later() {
    const KEYS: u64 = 20_000;
    let disk = DiskImage::create(160);
    let open = |disk: &DiskImage| Table::open(&disk.path().join("table"), 8 << 20);
    let table = open(&disk).expect("opens");
    let put = |n: u64, round: u64| {
        let (name, value) = (format!("{n:08}"), record("a", round, round, 200));
        let lsn = round * KEYS + n;
        let stored = table.records.put_in_memtable(name.as_bytes(), &value, lsn);
        stored.expect("stored");
    };
    (0..KEYS).for_each(|n| put(n, 1));
    table.checkpoint(2 * KEYS).expect("durable");
    // a fifth of the pages never changes, and is moved when the pages around it are replaced
    let is_still = |n: &u64| (n / 100).is_multiple_of(5);
    for round in 2..5 {
        (0..KEYS)
            .filter(|n| !is_still(n))
            .for_each(|n| put(n, round));
        table.records.flush_through(u64::MAX).expect("flushed");
        let after = disk.after_power_failure();
        let table = open(&after).expect("opens");
        let lost = (0..KEYS).filter(is_still).filter(|n| {
            let found = table.records.get(format!("{n:08}").as_bytes());
            found != Ok(Some(record("a", 1, 1, 200)))
        });
        assert_eq!(lost.count(), 0, "in round {round}");
    }
}
