//! The memtable and the filters, beside the threads that flush and build them.

use std::sync::atomic::{AtomicU64, Ordering};

use ringmaster_shared::{clock::Hlc, key::Key};

use super::{
    PARTITIONS, config,
    disk_full::{SmallDisk, until},
    key_in, reopen,
};
use crate::{
    StorageError, Store, StoreConfig,
    testing::{key, record},
};

fn named(n: u64) -> Key {
    key(&format!("k{n:06}"))
}

async fn write(store: &Store, keys: std::ops::Range<u64>) {
    let entries = keys.map(|n| (named(n), record("a", 1, n, 100)));
    store.merge_many(entries.collect()).await.expect("stored");
}

fn memtable_bytes(store: &Store) -> usize {
    store.inner.core.table.records.memtable_bytes()
}

#[tokio::test]
async fn readers_find_every_acknowledged_key_during_flushes_and_new_filters() {
    const KEYS: u64 = 6000;
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = reopen(dir.path());
    let acknowledged = std::sync::Arc::new(AtomicU64::new(0));
    let reader = {
        let (store, acknowledged) = (store.clone(), acknowledged.clone());
        std::thread::spawn(move || {
            let partitions: Vec<u16> = (0..PARTITIONS).collect();
            let mut known = 0;
            while known < KEYS {
                known = acknowledged.load(Ordering::Acquire);
                let listed = store.list_keys(&partitions, "", None, known as usize);
                assert_eq!(listed, Ok((0..known).map(named).collect()));
                for n in 0..known {
                    assert_eq!(store.get(&named(n)), Ok(Some(record("a", 1, n, 100))));
                }
            }
        })
    };
    for first in (0..KEYS).step_by(50) {
        write(&store, first..first + 50).await;
        acknowledged.store(first + 50, Ordering::Release);
    }
    reader.join().expect("it found all");
    assert_eq!(store.stats().keys, KEYS);
}

#[tokio::test]
async fn the_memtable_keeps_its_limit_without_the_flusher() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = reopen(dir.path());
    store.inner.core.flusher.end();
    write(&store, 0..2000).await;
    let (bytes, most) = (memtable_bytes(&store), store.inner.core.memtable_bytes_max);
    assert!(most / 2 < bytes && bytes < most + 1000, "{bytes} of {most}");
}

#[tokio::test]
async fn a_stored_key_enters_the_memtable_when_it_is_hot_and_no_body_is_involved() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = reopen(dir.path());
    write(&store, 0..1).await;
    store.close().await.expect("closed");
    drop(store);
    let (store, _) = reopen(dir.path());
    let writes = [
        (10, false),
        (10, true),
        (100_000, false),
        (10, false),
        (10, true),
    ];
    for (n, (len, is_in_memtable)) in (2..).zip(writes) {
        let value = record("a", n, n, len);
        assert_eq!(store.merge(named(0), value.clone()).await, Ok(true));
        assert_eq!(store.get(&named(0)), Ok(Some(value)));
        assert_eq!(memtable_bytes(&store) > 0, is_in_memtable, "write {n}");
    }
    assert_eq!(store.inner.core.table.body_bytes(), 0);
}

#[tokio::test]
async fn the_flusher_makes_room_before_the_memtable_is_full() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = reopen(dir.path());
    write(&store, 0..2000).await;
    let most = store.inner.core.memtable_bytes_max;
    until("a flush", async || memtable_bytes(&store) <= most / 4 * 3).await;
}

#[tokio::test]
async fn listings_of_a_small_folder_lead_to_filters_that_hide_no_key() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = reopen(dir.path());
    let all: Vec<u16> = (0..PARTITIONS).collect();
    let listed = |prefix| store.list_keys(&all, prefix, None, 100).expect("readable");
    write(&store, 0..500).await;
    let old = key("a/b:c/d/e/f");
    assert_eq!(
        store.merge(old.clone(), record("a", 1, 1, 1)).await,
        Ok(true)
    );
    until("the filters", async || {
        assert_eq!(listed("a/"), std::slice::from_ref(&old));
        store.inner.core.partitions_with("a/", &all).len() == 1
    })
    .await;
    for prefix in ["a", "a/b", "a/b:", "a/b:c/d/", "a/b:c/d/e/", "a/b:c/d/e/f"] {
        assert_eq!(listed(prefix), std::slice::from_ref(&old), "{prefix}");
    }
    let new: Vec<Key> = (10..50).map(|n| key(&format!("a/new/{n}"))).collect();
    let entries = new.iter().map(|key| (key.clone(), record("a", 1, 1, 1)));
    store.merge_many(entries.collect()).await.expect("stored");
    assert_eq!(listed("a/new/"), new);
    assert_eq!(
        store.versions(&all, "a/", None, 100).map(|v| v.len()),
        Ok(41)
    );
}

#[tokio::test]
async fn lookups_of_new_keys_lead_to_a_filter_that_has_the_keys_from_before_the_start() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = reopen(dir.path());
    write(&store, 0..500).await;
    store.close().await.expect("closed");
    drop(store);
    let (store, _) = reopen(dir.path());
    write(&store, 500..520).await;
    for partition in 0..PARTITIONS {
        let absent = key_in(partition, 0);
        until("a filter", async || {
            (1..50).for_each(|n| assert_eq!(store.version(&key_in(partition, n)), Ok(None)));
            !store
                .inner
                .core
                .filters
                .may_contain(partition, absent.hash())
        })
        .await;
    }
    // and a large one, which bypasses the memtable
    let large = record("a", 1, 1, 10_000);
    let stored = store.merge(key("large"), large.clone()).await;
    assert_eq!(stored, Ok(true));
    assert_eq!(store.get(&key("large")), Ok(Some(large)));
    for n in 0..520 {
        assert_eq!(store.get(&named(n)), Ok(Some(record("a", 1, n, 100))));
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_full_memtable_fits_into_the_reserve_of_a_full_disk() {
    let disk = SmallDisk::mount(48);
    let config = StoreConfig {
        segment_bytes: 4 << 20,
        cache_bytes: 64 << 20,
        ..super::disk_full::config(&disk)
    };
    let (store, _) = Store::open(config.clone()).expect("opens");
    store.inner.core.flusher.end();
    write(&store, 0..600).await;
    // or sled might write its buffer between the filling and the release of the reserve
    store.inner.core.table.flush();
    write(&store, 600..2000).await;
    store.inner.guard.look();
    assert!(memtable_bytes(&store) > 400_000);
    disk.fill(0);
    store.close().await.expect("closed");
    drop(store);
    let (store, report) = Store::open(config).expect("opens");
    assert_eq!(report.replayed, 0, "the checkpoint succeeded");
    for n in 0..2000 {
        assert_eq!(store.get(&named(n)), Ok(Some(record("a", 1, n, 100))));
    }
}

#[tokio::test]
async fn each_entry_of_a_merge_has_its_own_result() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = Store::open(config(dir.path())).expect("opens");
    let small = record("a", 1, 1, 10);
    let [known, damaged, stale, new] = [0, 1, 2, 3].map(|partition| key_in(partition, 0));
    for key in [&known, &damaged] {
        assert_eq!(store.merge(key.clone(), small.clone()).await, Ok(true));
    }
    store.spoil(&damaged);
    let raised = store.raise_gc_watermarks(vec![(2, Hlc(9))]).await;
    raised.expect("raised");
    // the large one ends the first request
    let large = (key_in(4, 0), record("a", 1, 1, crate::REQUEST_BYTES_MAX));
    let [known, damaged, stale, new] = [known, damaged, stale, new].map(|k| (k, small.clone()));
    let entries = vec![known, damaged, large, stale, new];
    let results = store.merge_each(entries, Hlc(5)).await;
    let as_expected = matches!(
        results[..],
        [
            Ok(false),
            Err(StorageError::Read { .. }),
            Ok(true),
            Err(StorageError::Stale { watermark: Hlc(9) }),
            Ok(true),
        ]
    );
    assert!(as_expected, "{results:?}");
}
