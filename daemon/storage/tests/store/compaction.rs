//! Disk space returns by itself, and a compaction changes nothing else.

use std::{
    collections::BTreeMap,
    fs,
    ops::{Bound, Range},
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::Path,
    time::Duration,
};

use rand::{Rng, SeedableRng, rngs::StdRng};
use ringmaster_shared::{key::Key, version::Record};

use super::{
    PARTITIONS, config, copy_dir,
    disk_full::{self, SmallDisk, until},
    power_failure::DiskImage,
    reopen,
};
use crate::{
    StorageError, Store, StoreConfig,
    table::{
        Table, TableError,
        compaction::{Compaction, DIRECTORY, SUCCESSOR, Switched},
    },
    testing::{key, node, record, tombstone},
};

const MIB: u64 = 1 << 20;
/// With values of [`VALUE`] bytes, sled's file has about 30 MiB.
const KEYS: u64 = 5_000;
const VALUE: usize = 3_000;

fn eager(config: StoreConfig) -> StoreConfig {
    StoreConfig {
        quiet: Duration::from_millis(200),
        hint_bytes_max: 1 << 30,
        ..config
    }
}

fn named(n: u64) -> Key {
    key(&format!("key-{n:06}"))
}

fn value(n: u64) -> Record {
    record("a", 1, n + 1, VALUE)
}

async fn write(store: &Store, keys: Range<u64>, record: impl Fn(u64) -> Record) {
    let entries: Vec<_> = keys.map(|n| (named(n), record(n))).collect();
    for part in entries.chunks(100) {
        store.merge_many(part.to_vec()).await.expect("stored");
    }
    store.flush_table();
}

async fn delete(store: &Store, keys: Range<u64>) {
    write(store, keys, |_| tombstone("a", 2, 2 * KEYS)).await;
}

fn file(dir: &Path) -> fs::Metadata {
    fs::metadata(dir.join("store/table/db")).expect("sled's file")
}

async fn shrinks_below(dir: &Path, bytes: u64) {
    until("a compaction", async || {
        file(dir).len() < bytes && !dir.join("store/table").join(DIRECTORY).exists()
    })
    .await;
}

fn assert_kept(store: &Store, keys: Range<u64>) {
    assert_eq!(store.stats().keys, keys.end - keys.start);
    for n in keys {
        assert_eq!(store.get(&named(n)), Ok(Some(value(n))), "key {n}");
    }
}

#[tokio::test]
async fn deletes_free_their_space_before_the_tombstones_are_collected() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = Store::open(eager(config(dir.path()))).expect("opens");
    let private = fs::Permissions::from_mode(0o600);
    fs::set_permissions(dir.path().join("store/table/db"), private).expect("set");
    write(&store, 0..KEYS, value).await;
    let full = file(dir.path()).len();
    delete(&store, 500..KEYS).await;
    shrinks_below(dir.path(), full / 3).await;
    assert_kept(&store, 0..500);
    assert_eq!(file(dir.path()).mode() & 0o777, 0o600);
    drop(store);
    let (store, _) = reopen(dir.path());
    assert_kept(&store, 0..500);
    assert_eq!(store.stats().tombstones, KEYS - 500);
}

#[tokio::test]
async fn delivered_hints_free_their_space() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = Store::open(eager(config(dir.path()))).expect("opens");
    let (target, hint) = (node("n"), record("a", 1, 1, 50_000));
    for n in 0..300 {
        let kept = store.hint_add(&target, named(n), hint.clone()).await;
        assert_eq!(kept, Ok(true));
    }
    assert!(file(dir.path()).len() > 16 * MIB);
    let delivered = (0..300).map(|n| (named(n), hint.fingerprint()));
    let done = store.hints_done(&target, delivered.collect()).await;
    done.expect("removed");
    shrinks_below(dir.path(), 8 * MIB).await;
}

/// After a crash, as in a directory of an earlier release, no checkpoint has the live bytes.
#[tokio::test]
async fn partitions_that_were_dropped_before_a_restart_free_their_space() {
    for crash in [false, true] {
        let dir = tempfile::tempdir().expect("temp dir");
        let (store, _) = reopen(dir.path());
        let database = &store.inner.core.table.db;
        database.count_live_bytes(|| false).expect("counted");
        write(&store, 0..KEYS, value).await;
        for partition in 1..PARTITIONS {
            store.drop_partition(partition).await.expect("dropped");
        }
        let (full, keys) = (file(dir.path()).len(), store.stats().keys);
        if !crash {
            store.close().await.expect("closed");
        }
        drop(store);
        let (store, _) = reopen(dir.path());
        let restored = store.inner.core.table.db.live_bytes();
        assert_eq!(restored.is_none(), crash, "a clean start needs no scan");
        drop(store);
        let (store, _) = Store::open(eager(config(dir.path()))).expect("opens");
        shrinks_below(dir.path(), full / 3).await;
        assert_eq!(store.stats().keys, keys);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn a_store_that_small_values_made_read_only_takes_writes_after_deletes() {
    let disk = SmallDisk::mount(64);
    let config = StoreConfig {
        min_free_bytes: 20 * MIB,
        ..eager(disk_full::config(&disk))
    };
    let (store, _) = Store::open(config).expect("opens");
    write(&store, 0..4_000, value).await;
    disk.fill(16 * MIB);
    until("read-only", async || store.is_read_only()).await;
    let refused = store.merge(named(KEYS), value(0)).await;
    assert!(matches!(refused, Err(StorageError::ReadOnly(_))));
    delete(&store, 400..4_000).await;
    until("writing", async || !store.is_read_only()).await;
    assert_kept(&store, 0..400);
    write(&store, KEYS..KEYS + 1, value).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_compaction_that_runs_out_of_space_is_aborted_and_the_store_stays_writable() {
    let disk = SmallDisk::mount(64);
    let (store, _) = Store::open(disk_full::config(&disk)).expect("opens");
    write(&store, 0..3_000, value).await;
    let guard = &store.inner.guard;
    guard.look();
    disk.fill(8 * MIB);
    let before = file(disk.path()).ino();
    let aborted = std::thread::scope(|scope| {
        let compacting = scope.spawn(|| store.compact());
        while !compacting.is_finished() {
            guard.look();
        }
        compacting.join().expect("no panic")
    });
    assert!(matches!(aborted, Err(TableError::Full(_))), "{aborted:?}");
    assert_eq!((store.times_read_only(), store.poisoned()), (0, None));
    assert_eq!(file(disk.path()).ino(), before);
    assert!(disk.free() > 7 * MIB, "{} bytes free", disk.free());
    assert_kept(&store, 0..3_000);
}

#[tokio::test]
async fn damaged_records_stay_damaged() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = reopen(dir.path());
    write(&store, 0..1, value).await;
    write(&store, 1..3, |_| record("a", 1, 1, 100_000)).await;
    store.spoil(&named(0));
    store.delete_body(&named(1));
    assert_eq!(store.compact(), Ok(true));
    for n in [0, 1] {
        let read = store.get(&named(n));
        assert!(matches!(read, Err(StorageError::Read { .. })), "{read:?}");
    }
    assert_eq!(store.get(&named(2)), Ok(Some(record("a", 1, 1, 100_000))));
}

/// A table that is written at random, and what it must hold.
struct Written {
    table: Table,
    records: parking_lot::Mutex<(BTreeMap<Vec<u8>, Record>, StdRng, u64)>,
}

impl Written {
    fn open(dir: &Path) -> Self {
        let table = open_table(dir);
        let records = (BTreeMap::new(), StdRng::seed_from_u64(1), 0).into();
        Self { table, records }
    }

    /// Writes and removes records, some with bodies in sled.
    fn change(&self, count: usize) {
        let (records, random, lsn) = &mut *self.records.lock();
        for _ in 0..count {
            *lsn += 1;
            let key = format!("{:04}", random.random_range(0..1500)).into_bytes();
            if random.random_bool(0.2) {
                self.table.records.remove(&key).expect("removed");
                records.remove(&key);
            } else {
                let record = record("a", *lsn, *lsn, random.random_range(0..5000));
                self.table.records.put(&key, &record, *lsn).expect("stored");
                records.insert(key, record);
            }
        }
        self.table.flush();
    }

    fn checkpoint(&self) {
        let lsn = self.records.lock().2;
        self.table.checkpoint(lsn).expect("durable");
    }

    fn assert_equals(&self, table: &Table, when: &str) {
        let rows = table.records.range(Bound::Unbounded, &[]);
        let found = rows.map(|row| {
            let row = row.expect("readable");
            let key = row.key.as_ref().to_vec();
            let record = table.records.load(row).expect("readable");
            (key, record.expect("stored"))
        });
        assert!(found.eq(self.records.lock().0.clone()), "{when}");
    }
}

pub(super) fn open_table(dir: &Path) -> Table {
    Table::open(&dir.join("table"), 8 << 20).expect("opens")
}

fn copied(table: &Table) -> Compaction<'_> {
    let mut compaction = Compaction::begin(&table.db).expect("begun");
    while !compaction.step().expect("copied") {}
    compaction
}

fn finish(compaction: Compaction) {
    let replaced = compaction.switch().and_then(Switched::replace);
    replaced.expect("replaced").free(|| false);
}

#[test]
fn writes_between_all_steps_are_in_the_copy() {
    let dir = tempfile::tempdir().expect("temp dir");
    let mut written = Written::open(dir.path());
    written.change(2000);
    let database = &written.table.db;
    database.count_live_bytes(|| false).expect("counted");
    let mut compaction = Compaction::begin(database).expect("begun");
    while !compaction.step().expect("copied") {
        written.change(60);
    }
    written.change(600);
    let live = database.live_bytes();
    let switched = compaction.switch().expect("switched");
    assert_eq!(database.live_bytes(), live);
    written.assert_equals(&written.table, "after the switch");
    written.change(60);
    switched.replace().expect("replaced").free(|| false);
    written.checkpoint();
    drop(written.table);
    written.table = open_table(dir.path());
    written.assert_equals(&written.table, "after a restart");
}

#[test]
#[ignore = "needs root and mkfs.ext4"]
fn a_power_failure_at_each_step_leaves_all_that_the_checkpoint_covers() {
    let disk = DiskImage::create(96);
    let mut written = Written::open(&disk.path());
    // each start writes a snapshot, and the writes reuse segments
    for _ in 0..2 {
        written.change(1500);
        written.checkpoint();
        drop(written.table);
        written.table = open_table(&disk.path());
    }
    let survives = |when: &str| {
        let after = disk.after_power_failure();
        written.assert_equals(&open_table(&after.path()), when);
    };
    let mut compaction = Compaction::begin(&written.table.db).expect("begun");
    compaction.step().expect("copied");
    survives("during the copy");
    while !compaction.step().expect("copied") {}
    written.change(200);
    written.checkpoint();
    let switched = compaction.switch().expect("switched");
    survives("after the switch");
    let replaced = switched.replace().expect("replaced");
    survives("after the rename");
    replaced.free(|| false);
    written.change(200);
    written.checkpoint();
    survives("after the next checkpoint");
}

/// A start clears sled's segments without live pages. From then on, sled needs its snapshot to find the others.
#[test]
fn a_crash_at_the_switch_right_after_a_start_loses_nothing() {
    let dir = tempfile::tempdir().expect("temp dir");
    let mut written = Written::open(dir.path());
    for round in 0..12 {
        for _ in 0..5 {
            let (records, _, lsn) = &mut *written.records.lock();
            *lsn += 1;
            let record = record("a", *lsn, *lsn, 60_000);
            written
                .table
                .records
                .put(b"k", &record, *lsn)
                .expect("stored");
            records.insert(b"k".to_vec(), record);
        }
        written.checkpoint();
        drop(written.table);
        written.table = open_table(dir.path());
        let crashed = [(); 3].map(|()| tempfile::tempdir().expect("temp dir"));
        let switched = copied(&written.table).switch().expect("switched");
        for after in &crashed {
            copy_dir(dir.path(), after.path());
        }
        drop(switched);
        // the second crash comes after the first rename, and the third after the snapshots are deleted
        for after in &crashed[1..] {
            let table = after.path().join("table");
            fs::rename(table.join(DIRECTORY).join("db"), table.join(SUCCESSOR)).expect("renamed");
        }
        for entry in fs::read_dir(crashed[2].path().join("table")).expect("readable") {
            let entry = entry.expect("readable");
            if entry.file_name().to_string_lossy().starts_with("snap.") {
                fs::remove_file(entry.path()).expect("removed");
            }
        }
        for after in &crashed {
            written.assert_equals(&open_table(after.path()), &format!("round {round}"));
        }
        drop(written.table);
        written.table = open_table(dir.path());
    }
}

#[test]
fn a_copy_never_replaces_a_table_that_an_earlier_release_has_used_since() {
    for has_snapshot in [false, true] {
        let dir = tempfile::tempdir().expect("temp dir");
        let (table, copy) = (dir.path().join("table"), dir.path().join("copy"));
        let mut written = Written::open(dir.path());
        written.change(100);
        written.checkpoint();
        if has_snapshot {
            drop(written.table);
            written.table = open_table(dir.path());
        }
        let switched = copied(&written.table).switch().expect("switched");
        fs::rename(table.join(DIRECTORY).join("db"), &copy).expect("renamed");
        drop(switched);
        drop(written.table);

        // as a binary without compaction, which does not see the copy
        written.table = open_table(dir.path());
        written.change(100);
        written.checkpoint();
        drop(written.table);
        fs::rename(&copy, table.join(SUCCESSOR)).expect("renamed");

        written.table = open_table(dir.path());
        written.assert_equals(&written.table, "after the next upgrade");
        assert!(!table.join(SUCCESSOR).exists());
    }
}

#[test]
fn no_checkpoint_vouches_for_a_copy_that_is_not_in_place() {
    let dir = tempfile::tempdir().expect("temp dir");
    let mut written = Written::open(dir.path());
    written.change(100);
    written.checkpoint();
    let switched = copied(&written.table).switch().expect("switched");
    fs::remove_file(dir.path().join("table").join(DIRECTORY).join("db")).expect("removed");
    assert!(switched.replace().is_err());
    assert!(written.table.checkpoint(101).is_err());
    drop(written.table);
    written.table = open_table(dir.path());
    written.assert_equals(&written.table, "after a restart");
}

#[test]
fn a_scan_keeps_the_old_file_until_it_ends() {
    let dir = tempfile::tempdir().expect("temp dir");
    let written = Written::open(dir.path());
    written.change(1000);
    let old = fs::File::open(dir.path().join("table/db")).expect("there");
    let is_freed = || old.metadata().expect("open").len() == 0;
    let mut scan = Some(written.table.records.range(Bound::Unbounded, &[]));
    let switched = copied(&written.table).switch().expect("switched");
    let mut rows = 0;
    switched.replace().expect("replaced").free(|| {
        assert!(!is_freed());
        rows += scan.take().into_iter().flatten().flatten().count();
        false
    });
    assert_eq!(rows, written.records.lock().0.len());
    assert!(is_freed());
}

#[test]
fn pages_that_sled_keeps_in_blobs_survive_compactions() {
    let dir = tempfile::tempdir().expect("temp dir");
    let blobs = || fs::read_dir(dir.path().join("table/blobs")).map_or(0, Iterator::count);
    // index pages cannot shorten these keys
    let long = |n: u64| format!("{:02}{}{n:05}", n / 400, "k".repeat(1000)).into_bytes();
    let put = |table: &Table, keys: Range<u64>| {
        for n in keys {
            let stored = table.records.put(&long(n), &record("a", 1, 1, 1), n + 1);
            stored.expect("stored");
        }
        table.checkpoint(u64::MAX).expect("durable");
    };
    let table = open_table(dir.path());
    // the waste that a compaction is for, so the blobs of both files have different positions
    for lsn in 1..400 {
        let waste = table
            .records
            .put(b"waste", &record("a", lsn, lsn, 60_000), lsn);
        waste.expect("stored");
    }
    put(&table, 0..2000);
    assert!(blobs() > 0);
    finish(copied(&table));
    assert!(blobs() > 0);
    put(&table, 2000..4000);
    drop(table);
    let table = open_table(dir.path());
    assert!((0..4000).all(|n| matches!(table.records.get(&long(n)), Ok(Some(_)))));
}
