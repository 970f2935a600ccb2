//! A disk that fills up and is cleared again: a small file system.

use std::{
    fs::{self, File},
    io::Write,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use tempfile::TempDir;

use crate::{
    StorageError, Store, StoreConfig,
    space::guard::free_bytes,
    testing::{key, node, record},
};

const MIB: u64 = 1 << 20;
const PATIENCE: Duration = Duration::from_secs(60);

/// A mounted tmpfs, unmounted when dropped.
pub(crate) struct SmallDisk {
    dir: TempDir,
}

impl SmallDisk {
    pub(crate) fn mount(mib: u64) -> Self {
        test_base::process::require_root();
        let dir = tempfile::tempdir().expect("temp dir");
        let size = format!("size={mib}m");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &size, "tmpfs"]);
        let done = mount.arg(dir.path()).output();
        assert!(done.as_ref().is_ok_and(|o| o.status.success()), "{done:?}");
        Self { dir }
    }

    pub(super) fn path(&self) -> &Path {
        self.dir.path()
    }

    fn filler(&self) -> PathBuf {
        self.path().join("foreign-file")
    }

    pub(super) fn free(&self) -> u64 {
        free_bytes(self.path()).expect("a file system")
    }

    /// Another program takes all but `leave` bytes. It does not take a reserve that the store releases while it writes.
    pub(crate) fn fill(&self, leave: u64) {
        let mut file = File::options()
            .create(true)
            .append(true)
            .open(self.filler())
            .expect("created");
        let mut left = u64::MAX;
        loop {
            left = left.min(self.free().saturating_sub(leave));
            let block = vec![1; left.min(MIB) as usize];
            if block.is_empty() || file.write_all(&block).is_err() {
                return;
            }
            left -= block.len() as u64;
        }
    }

    fn clear(&self) {
        fs::remove_file(self.filler()).expect("there");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // lazily, because a failed test may still have the store open
        let _ = Command::new("umount").arg("-l").arg(self.path()).status();
    }
}

pub(crate) fn config(disk: &SmallDisk) -> StoreConfig {
    StoreConfig {
        dir: disk.path().join("store"),
        segment_bytes: 256 << 10,
        cache_bytes: 2 << 20,
        hint_bytes_max: 8 * MIB,
        reserve_bytes: 4 * MIB,
        min_free_bytes: 6 * MIB,
        ..super::config(disk.path())
    }
}

async fn write(store: &Store, n: u64) -> Result<bool, StorageError> {
    let name = key(&format!("k{:04}", n % 500));
    store.merge(name, record("a", n, n, 1500)).await
}

/// Polls until `wanted`.
pub(super) async fn until(what: &str, mut wanted: impl AsyncFnMut() -> bool) {
    let started = Instant::now();
    while !wanted().await {
        assert!(started.elapsed() < PATIENCE, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn ballast(disk: &SmallDisk) -> u64 {
    fs::metadata(disk.path().join("store/ballast")).map_or(0, |m| m.len())
}

fn open(disk: &SmallDisk) -> Store {
    let (store, report) = Store::open(config(disk)).expect("opens");
    assert!(
        !report.lost_data && report.set_aside.is_empty(),
        "{report:?}"
    );
    store
}

/// The newest write of each key that was acknowledged, checked against the store.
#[derive(Default)]
struct Model {
    acknowledged: std::collections::BTreeMap<u64, u64>,
    next: u64,
}

impl Model {
    async fn write(&mut self, store: &Store) -> Result<(), StorageError> {
        self.next += 1;
        let n = self.next;
        write(store, n).await?;
        self.acknowledged.insert(n % 500, n);
        Ok(())
    }

    async fn write_until_refused(&mut self, store: &Store, most: u64) -> Option<StorageError> {
        for _ in 0..most {
            if let Err(e) = self.write(store).await {
                return Some(e);
            }
        }
        None
    }

    fn check(&self, store: &Store) {
        for (k, n) in &self.acknowledged {
            let stored = store.get(&key(&format!("k{k:04}"))).expect("readable");
            assert_eq!(stored, Some(record("a", *n, *n, 1500)), "write {n}");
        }
        assert_eq!(store.stats().keys, self.acknowledged.len() as u64);
    }
}

/// Without the thread that checks the disk, the writes themselves lead to a check.
#[tokio::test]
#[ignore = "needs root"]
async fn writes_notice_that_other_programs_fill_the_disk() {
    let disk = SmallDisk::mount(64);
    let config = StoreConfig {
        reserve_bytes: MIB,
        min_free_bytes: MIB,
        ..config(&disk)
    };
    let store = Store::open(config).expect("opens").0;
    let sees = |free| {
        store
            .stats()
            .disk_free_bytes
            .is_some_and(|seen| seen <= free)
    };
    until("the reserve", async || ballast(&disk) == MIB).await;
    disk.fill(50 * MIB);
    until("a check", async || sees(50 * MIB)).await;
    store.inner.guard.stop();
    disk.fill(20 * MIB);
    for n in 0..2_000 {
        write(&store, n).await.expect("enough space");
    }
    assert!(sees(20 * MIB), "{:?}", store.stats());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn a_full_disk_makes_the_store_read_only_until_space_is_freed() {
    let disk = SmallDisk::mount(40);
    let store = open(&disk);
    let mut model = Model::default();
    assert_eq!(model.write_until_refused(&store, 300).await, None);
    let target = node("n");
    let hint = store.hint_add(&target, key("h"), record("a", 1, 1, 10));
    hint.await.expect("kept");
    until("the reserve", async || ballast(&disk) == 4 * MIB).await;

    // below the limit, but far from full
    disk.fill(5 * MIB);
    until("read-only", async || store.read_only().is_some()).await;
    // a store stops if the last byte goes during a checkpoint
    until("its checkpoint", async || !store.inner.guard.is_dirty()).await;
    let refused = model.write(&store).await;
    let Err(StorageError::ReadOnly(why)) = refused else {
        panic!("{refused:?}");
    };
    assert!(why.contains("nearly full"), "{why}");
    let hint = store.hint_add(&target, key("h2"), record("a", 1, 1, 10));
    assert_eq!(hint.await, Ok(false), "dropped, and marked dirty");
    model.check(&store);
    // removals still work
    let fingerprint = store.hints_for(&target, 1).expect("readable")[0]
        .1
        .fingerprint();
    store
        .hints_done(&target, vec![(key("h"), fingerprint)])
        .await
        .expect("removed");
    assert!(store.pending_hints().is_empty());
    assert_eq!(ballast(&disk), 4 * MIB, "no write needed it");

    // full to the last byte, and restarted
    until("the reserve", async || ballast(&disk) == 4 * MIB).await;
    disk.fill(0);
    model.check(&store);
    store.close().await.expect("closed");
    drop(store);
    let store = open(&disk);
    assert!(store.read_only().is_some(), "{} bytes free", disk.free());
    model.check(&store);
    assert!(matches!(
        model.write(&store).await,
        Err(StorageError::ReadOnly(_))
    ));
    assert_eq!(store.poisoned(), None);

    disk.clear();
    until("writing", async || store.read_only().is_none()).await;
    assert_eq!(model.write_until_refused(&store, 600).await, None);
    until("the reserve", async || ballast(&disk) == 4 * MIB).await;
    model.check(&store);
    drop(store);
    model.check(&open(&disk));
}

/// Without a minimum of free space the log itself fills the disk. The space of the ballast is enough to
/// finish the writes that have begun.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn a_store_that_fills_the_disk_itself_loses_nothing() {
    let disk = SmallDisk::mount(24);
    let tight = StoreConfig {
        min_free_bytes: 0,
        segment_bytes: 64 * MIB,
        ..config(&disk)
    };
    let (store, _) = Store::open(tight.clone()).expect("opens");
    until("the reserve", async || ballast(&disk) == 4 * MIB).await;
    let mut model = Model::default();
    model.write_until_refused(&store, 500).await;
    // another program leaves space for only a few more writes
    disk.fill(2 * MIB);
    let refused = model.write_until_refused(&store, 20_000).await;
    let why = refused.expect("the disk is full");
    assert!(matches!(why, StorageError::ReadOnly(_)), "{why:?}");
    model.check(&store);
    drop(store);
    let (store, report) = Store::open(tight.clone()).expect("opens");
    assert!(!report.lost_data, "{report:?}");
    model.check(&store);
    disk.clear();
    until("writing", async || store.read_only().is_none()).await;
    assert_eq!(model.write_until_refused(&store, 100).await, None);
    drop(store);
    let (store, _) = Store::open(tight).expect("opens");
    model.check(&store);
}
