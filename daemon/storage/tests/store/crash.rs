//! Starts after crashes, torn writes and clean closes.

use std::{
    fs::{self, OpenOptions},
    io::Write,
    time::Duration,
};

use ringmaster_shared::clock::Hlc;

use super::{
    all_leaves, config, copy_dir, disk_full::until, key_in, only_segment, open, reopen, used,
};
use crate::{
    StorageError, Store, StoreConfig, summary,
    testing::{key, node, record, tombstone},
};

pub(super) async fn fill(store: &Store, keys: u64) {
    for n in 0..keys {
        let r = record("a", 1, n, 50);
        store.merge(key(&format!("k{n}")), r).await.expect("stored");
    }
}

pub(super) fn holds(store: &Store, keys: u64) -> bool {
    let whole = |n| store.get(&key(&format!("k{n}"))) == Ok(Some(record("a", 1, n, 50)));
    (0..keys).all(whole)
}

/// Digests and counters of the whole content, to compare before and after.
pub(super) fn picture(store: &Store) -> (Vec<Vec<u64>>, u64, u64) {
    let leaves = (0..super::PARTITIONS)
        .map(|p| all_leaves(store, p))
        .collect();
    let stats = store.stats();
    (leaves, stats.keys, stats.tombstones)
}

#[tokio::test]
async fn a_crash_image_of_a_running_store_has_all_acknowledged_writes() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = open(dir.path());
    fill(&store, 300).await;
    store
        .merge(key("k5"), tombstone("a", 2, 999))
        .await
        .expect("stored");
    store
        .merge(key("large"), record("a", 1, 1, 300_000))
        .await
        .expect("stored");
    store
        .merge(key("large"), record("a", 2, 2, 200_000))
        .await
        .expect("stored");
    store
        .hint_add(&node("n"), key("h"), record("a", 1, 1, 9))
        .await
        .expect("kept");
    let image = tempfile::tempdir().expect("temp dir");
    copy_dir(dir.path(), image.path());
    let (copy, report) = reopen(image.path());
    assert_eq!(report.torn_bytes, 0);
    assert_eq!(picture(&copy), picture(&store));
    assert_eq!(
        copy.get(&key("large")),
        Ok(Some(record("a", 2, 2, 200_000)))
    );
    assert_eq!(copy.pending_hints(), store.pending_hints());
    // again, from what the replay left behind without a checkpoint
    drop(copy);
    let (copy, _) = reopen(image.path());
    assert_eq!(picture(&copy), picture(&store));
}

/// Digests and counters come from the last checkpoint and the log, or else from a scan.
#[tokio::test]
async fn a_start_scans_the_table_only_without_a_summary_that_fits() {
    let dir = tempfile::tempdir().expect("temp dir");
    let place = dir.path().join("store");
    let (store, report) = open(dir.path());
    assert!(report.counted, "there is nothing yet");
    let write = async |store: &Store, keys, n| {
        fill(store, keys).await;
        let gone = tombstone("a", n, 999 + n);
        store.merge(key("k5"), gone).await.expect("stored");
        let hint = record("a", n, 1, 9);
        let kept = store.hint_add(&node("n"), key("h"), hint).await;
        kept.expect("kept");
    };
    let look = |store: &Store| (picture(store), store.pending_hints());
    write(&store, 200, 2).await;
    let before = look(&store);
    store.close().await.expect("closed");
    drop(store);
    let first = fs::read(place.join("summary")).expect("written");

    // a crash without a write, then one with some
    for keys in [0, 300] {
        let (store, report) = reopen(dir.path());
        assert_eq!((report.replayed, report.counted), (0, false));
        assert_eq!(look(&store), before);
        if keys > 0 {
            write(&store, keys, 3).await;
            let later = look(&store);
            drop(store);
            let (store, report) = reopen(dir.path());
            assert!(report.replayed > 0 && !report.counted);
            assert_eq!(look(&store), later);
        }
    }

    // after a reboot, only a file that no record owns causes a scan
    let mut summary = summary::read(&place).expect("kept");
    summary.boot = "another".to_owned();
    summary::write(&place, &summary).expect("written");
    let (store, report) = reopen(dir.path());
    assert_eq!(
        report.counted,
        !store.inner.core.table.db.is_written_through
    );
    let later = look(&store);
    drop(store);
    let orphan = place.join("table/bodies/records/00000000000fffff");
    fs::write(&orphan, "replaced").expect("written");
    let (store, report) = reopen(dir.path());
    assert!(report.counted && !orphan.exists());
    assert_eq!(look(&store), later);
    store.close().await.expect("closed");
    drop(store);
    let mut summary = summary::read(&place).expect("written");
    summary.boot = "another".to_owned();
    summary::write(&place, &summary).expect("written");
    let (store, report) = reopen(dir.path());
    assert!(!report.counted, "a checkpoint covers everything");
    assert_eq!(look(&store), later);

    // the log does not say what a drop removed, so that partition is counted
    store.drop_partition(3).await.expect("dropped");
    let later = look(&store);
    drop(store);
    let (store, report) = reopen(dir.path());
    assert!(!report.counted);
    assert_eq!(look(&store), later);
    store.close().await.expect("closed");
    drop(store);

    // that of an earlier checkpoint, and a damaged one
    let mut damaged = fs::read(place.join("summary")).expect("written");
    damaged[40] ^= 1;
    for bad in [first, damaged] {
        fs::write(place.join("summary"), &bad).expect("written");
        let (store, report) = reopen(dir.path());
        assert!(report.counted);
        assert_eq!(look(&store), later);
    }
}

/// A store without writes makes a checkpoint, so that the next start has nothing to replay.
#[tokio::test]
async fn a_quiet_store_starts_quickly_after_a_crash() {
    let dir = tempfile::tempdir().expect("temp dir");
    let quiet = StoreConfig {
        quiet: Duration::from_millis(50),
        ..config(dir.path())
    };
    let (store, _) = Store::open(quiet.clone()).expect("opens");
    fill(&store, 200).await;
    // a slow disk may have been quiet between two writes, too
    let covers_all = || {
        let summary = crate::summary::read(&dir.path().join("store"));
        summary.is_some_and(|summary| summary.lsn == store.last_lsn())
    };
    until("a summary", async || covers_all()).await;
    let before = picture(&store);
    drop(store);
    let (store, report) = reopen(dir.path());
    assert_eq!((report.replayed, report.counted), (0, false));
    assert_eq!(picture(&store), before);
}

#[tokio::test]
async fn a_tail_torn_at_any_byte_is_truncated_and_writes_continue() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = open(dir.path());
    fill(&store, 3).await;
    let (before, _) = used(&only_segment(dir.path()));
    store
        .merge(key("last"), record("a", 1, 9, 4))
        .await
        .expect("stored");
    drop(store);
    let segment = only_segment(dir.path());
    let mut whole = fs::read(&segment).expect("readable");
    whole.truncate(used(&segment).0 as usize);
    // without the table, so that everything comes from the log
    fs::remove_dir_all(dir.path().join("store/table")).expect("removed");
    for end in before as usize..whole.len() {
        fs::write(&segment, &whole[..end]).expect("written");
        // a torn frame was never synced, so the note would not name it
        fs::remove_file(dir.path().join("store/last-entry")).expect("removed");
        let (store, report) = reopen(dir.path());
        assert_eq!(report.torn_bytes, end as u64 - before, "cut at {end}");
        assert!(holds(&store, 3));
        assert_eq!(store.get(&key("last")), Ok(None));
        if end % 16 == 0 {
            store
                .merge(key("next"), record("a", 1, 9, 4))
                .await
                .expect("stored");
            drop(store);
            let (store, report) = reopen(dir.path());
            assert_eq!(report.torn_bytes, 0);
            assert!(store.get(&key("next")).expect("readable").is_some());
            drop(store);
            fs::remove_dir_all(dir.path().join("store/table")).expect("removed");
        }
    }
}

#[tokio::test]
async fn an_interrupted_drop_is_finished_by_the_next_one() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = open(dir.path());
    let entries = (0..1000)
        .map(|n| (key_in(2, n), record("a", 1, 1, 10)))
        .collect();
    store.merge_many(entries).await.expect("stored");
    let dropping = store.clone();
    let job = tokio::spawn(async move { dropping.drop_partition(2).await });
    while store.stats().log_records < 1001 {
        tokio::task::yield_now().await;
    }
    job.abort();
    drop(job.await);
    let image = tempfile::tempdir().expect("temp dir");
    drop(store);
    copy_dir(dir.path(), image.path());
    let (store, _) = reopen(image.path());
    assert!(store.stats().keys < 1000);
    store
        .merge(key_in(2, 0), record("b", 1, 1, 10))
        .await
        .expect("stored");
    store.drop_partition(2).await.expect("dropped");
    assert_eq!((store.stats().keys, store.digest_root(2)), (0, 0));
    store
        .merge(key_in(2, 0), record("b", 2, 2, 10))
        .await
        .expect("stored");
    drop(store);
    let (store, _) = reopen(image.path());
    assert_eq!(store.get(&key_in(2, 0)), Ok(Some(record("b", 2, 2, 10))));
    assert_eq!(store.stats().keys, 1);
}

#[tokio::test]
async fn another_partition_count_is_refused_without_changes() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = open(dir.path());
    fill(&store, 50).await;
    store.close().await.expect("closed");
    drop(store);
    let mut other = config(dir.path());
    other.partition_count = 4;
    let Err(StorageError::Open { why, .. }) = Store::open(other) else {
        panic!("opened with another partition count");
    };
    assert!(why.contains("partitions"), "{why}");
    let (store, _) = reopen(dir.path());
    assert!(holds(&store, 50));
}

#[tokio::test]
async fn an_unusable_path_is_reported() {
    let dir = tempfile::tempdir().expect("temp dir");
    let mut file = OpenOptions::new()
        .create_new(true)
        .write(true)
        .open(dir.path().join("store"))
        .expect("created");
    file.write_all(b"a file in place of the directory")
        .expect("written");
    let Err(StorageError::Open { path, why }) = Store::open(config(dir.path())) else {
        panic!("opened on a file");
    };
    assert!(path.ends_with("store") && !why.is_empty());
}

/// Watermarks and dirty partitions are in the table; a start without a scan must load them too.
#[tokio::test]
async fn a_clean_close_keeps_watermarks_dirty_partitions_and_tombstone_counts() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = open(dir.path());
    let partition = key("gone").partition(super::PARTITIONS);
    let gone = tombstone("a", 2, 5);
    store.merge(key("gone"), gone).await.expect("stored");
    store
        .raise_gc_watermarks(vec![(3, Hlc(77)), (4, Hlc(5))])
        .await
        .expect("raised");
    let hint = record("a", 1, 1, 10);
    let fingerprint = hint.fingerprint();
    store
        .hint_add(&node("n"), key("h"), hint)
        .await
        .expect("kept");
    store
        .drop_hints(&node("n"), vec![(key("h"), fingerprint)])
        .await
        .expect("dropped");
    let look = |store: &Store| {
        let watermarks: Vec<Hlc> = (0..super::PARTITIONS)
            .map(|p| store.gc_watermark(p))
            .collect();
        (watermarks, store.dirty(), store.tombstones_in(partition))
    };
    let before = look(&store);
    assert_eq!((before.0[3], before.1.len(), before.2), (Hlc(77), 1, 1));
    store.close().await.expect("closed");
    drop(store);
    let (store, report) = reopen(dir.path());
    assert!(!report.counted);
    assert_eq!(look(&store), before);
    drop(store);
    fs::remove_file(dir.path().join("store/summary")).expect("removed");
    let (store, report) = reopen(dir.path());
    assert!(report.counted);
    assert_eq!(look(&store), before);
}

/// The node may gain the partition again as soon as it is empty.
#[tokio::test]
async fn a_write_queued_after_a_drop_is_kept() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = open(dir.path());
    store
        .merge(key_in(2, 0), record("a", 1, 1, 10))
        .await
        .expect("stored");
    // both are queued, in this order, before either is done
    let (dropped, written) = tokio::join!(
        biased;
        store.drop_partition(2),
        store.merge(key_in(2, 1), record("b", 1, 1, 10)),
    );
    dropped.expect("dropped");
    written.expect("stored");
    store.drop_partition(3).await.expect("the queue is empty");
    assert_eq!(store.get(&key_in(2, 0)), Ok(None));
    assert_eq!(
        store.get(&key_in(2, 1)),
        Ok(Some(record("b", 1, 1, 10))),
        "an acknowledged write is gone"
    );
}

/// After a full step a drop cannot know whether that was all, so it needs another one.
#[tokio::test]
async fn a_drop_of_full_steps_ends_and_keeps_later_writes() {
    for rows in [255, 256, 257, 512] {
        let dir = tempfile::tempdir().expect("temp dir");
        let (store, _) = open(dir.path());
        let entries = (0..rows)
            .flat_map(|n| [2, 5].map(|p| (key_in(p, n), record("a", 1, 1, 10))))
            .collect();
        store.merge_many(entries).await.expect("stored");
        let other = store.digest_root(5);
        // a node that gains the partition again drops it first, behind the running drop
        let gained = async {
            store.drop_partition(2).await.expect("dropped again");
            assert_eq!(store.digest_root(2), 0, "of {rows}");
            let written = store.merge(key_in(2, 0), record("b", 1, 1, 10)).await;
            written.expect("stored");
        };
        let dropped = async {
            store.drop_partition(2).await.expect("dropped");
            assert_eq!(store.digest_root(2), 0, "of {rows}");
        };
        tokio::join!(biased; dropped, gained);
        let picture = |store: &Store| {
            let page = store.scan_partition(2, None, usize::MAX).expect("readable");
            assert_eq!(
                page.entries,
                [(key_in(2, 0), record("b", 1, 1, 10))],
                "of {rows}"
            );
            assert_eq!(store.digest_root(5), other);
            assert_eq!(store.stats().keys, rows as u64 + 1);
        };
        store.drop_partition(7).await.expect("the queue is empty");
        picture(&store);
        drop(store);
        let (store, _) = reopen(dir.path());
        picture(&store);
    }
}

#[tokio::test]
async fn a_crash_after_tombstone_gc_causes_no_scan() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = open(dir.path());
    fill(&store, 100).await;
    let gone = tombstone("a", 2, 5);
    store
        .merge(key("before"), gone.clone())
        .await
        .expect("stored");
    store
        .inner
        .core
        .table
        .db
        .count_live_bytes(|| false)
        .expect("counted");
    store.close().await.expect("closed");
    drop(store);
    let (store, _) = reopen(dir.path());
    store
        .merge(key("after"), gone.clone())
        .await
        .expect("stored");
    for key in ["before", "after"].map(key) {
        let partition = key.partition(super::PARTITIONS);
        store
            .forget_tombstones(partition, vec![(key, gone.fingerprint())], Hlc(9))
            .await
            .expect("collected");
    }
    let before = picture(&store);
    drop(store);
    let (store, report) = reopen(dir.path());
    assert!(report.replayed > 0 && !report.counted);
    assert!(store.inner.core.table.db.live_bytes().is_some());
    assert_eq!((picture(&store), store.stats().tombstones), (before, 0));
}
