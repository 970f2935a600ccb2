//! A read-only store acknowledges what it has already, takes deletes, and refuses the rest without a write to the log.

use ringmaster_shared::{
    clock::Hlc,
    proposal::{Proposal, WriteBallot},
    version::Record,
};

use super::{
    commit_order::{Watched, open_watched},
    config,
    disk_full::until,
    open, reopen,
};
use crate::{
    Merged, StorageError, Store, StoreConfig,
    testing::{expiring, key, node, record, tombstone},
};

/// Waits until this many requests are queued.
async fn queued(store: &Store, wanted: usize) {
    let started = std::time::Instant::now();
    let queue = store.inner.queue.as_ref().expect("open");
    while queue.max_capacity() - queue.capacity() < wanted {
        assert!(started.elapsed().as_secs() < 60, "they were not queued");
        tokio::task::yield_now().await;
    }
}

fn refused<T: std::fmt::Debug>(answer: &Result<T, StorageError>) -> bool {
    matches!(answer, Err(StorageError::ReadOnly(_)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_only_store_acknowledges_what_it_has_without_a_log_write() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = open(dir.path());
    let value = |n| record("a", n, 100 + n, 10);
    for name in ["k", "l"] {
        store.merge(key(name), value(2)).await.expect("stored");
    }
    let kept = store.hint_add(&node("n"), key("k"), value(2)).await;
    assert_eq!(kept, Ok(true));
    store.close().await.expect("closed");
    drop(store);

    let watched = Watched::default();
    let full = StoreConfig {
        min_free_bytes: u64::MAX / 4,
        ..config(dir.path())
    };
    let disk = Box::new(watched.clone());
    let (store, _) = Store::open_on(&full, disk).expect("opens");
    assert!(store.read_only().is_some());
    watched.with(|d| d.steps.clear());
    for held in [1, 2] {
        assert_eq!(store.merge(key("k"), value(held)).await, Ok(false));
    }
    let both = vec![(key("k"), value(1)), (key("l"), value(2))];
    assert_eq!(store.merge_many(both.clone()).await, Ok(0));
    let with_more = [both, vec![(key("l"), value(3))]].concat();
    assert!(refused(&store.merge_many(with_more).await));
    assert!(refused(&store.merge(key("new"), value(1)).await));
    let target = node("n");
    let hint = |name: &str, n| store.hint_add(&target, key(name), value(n));
    assert_eq!(hint("k", 2).await, Ok(true));
    assert_eq!(watched.with(|d| d.steps.clone()), Vec::<&str>::new());
    assert_eq!(store.get(&key("l")), Ok(Some(value(2))));

    // dirty marks are written, which take only a few bytes
    for (name, n) in [("k", 3), ("new", 1)] {
        assert_eq!(hint(name, n).await, Ok(false));
        let p = key(name).partition(config(dir.path()).partition_count);
        assert!(store.dirty()[&target].contains(&p), "{name}");
    }
    assert_eq!(store.hints_for(&target, 9).expect("read").len(), 1);
    watched.with(|d| d.steps.clear());
    assert_eq!(hint("k", 3).await, Ok(false));
    assert_eq!(watched.with(|d| d.steps.clone()), Vec::<&str>::new());

    // stale writes are reported as such: they would be refused on an empty disk too
    let watermark = Hlc(500);
    let p = key("new").partition(config(dir.path()).partition_count);
    store
        .raise_gc_watermarks(vec![(p, watermark)])
        .await
        .expect("raised");
    let late = store.merge_many_issued(vec![(key("new"), value(1))], Hlc(400));
    let stale = Merged {
        stale: 1,
        ..Merged::default()
    };
    assert_eq!(late.await, Ok(stale));
}

#[tokio::test]
async fn a_read_only_store_takes_what_adds_no_value() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = open(dir.path());
    let (value, sibling) = (record("a", 1, 1, 10), record("b", 1, 1, 10));
    let stored = ["plain", "behind a value", "siblings"].map(|k| (key(k), value.merge(&sibling)));
    store.merge_many(stored.to_vec()).await.expect("stored");
    store.close().await.expect("closed");
    drop(store);
    let full = StoreConfig {
        min_free_bytes: u64::MAX / 4,
        ..config(dir.path())
    };
    let (store, _) = Store::open(full).expect("opens");

    let of_one = tombstone("a", 2, 2);
    let of_both = of_one.merge(&tombstone("b", 2, 2));
    assert_eq!(store.merge(key("plain"), of_both.clone()).await, Ok(true));
    assert_eq!(store.merge(key("missed"), of_both.clone()).await, Ok(true));
    let keeps_sibling = of_one.merge(&sibling);
    assert!(refused(
        &store.merge(key("new"), keeps_sibling.clone()).await
    ));
    assert_eq!(store.merge(key("siblings"), keeps_sibling).await, Ok(true));
    let mixed = vec![(key("new"), value), (key("behind a value"), of_both)];
    assert!(refused(&store.merge_many(mixed).await));
    let stats = store.stats();
    assert_eq!((stats.keys, stats.tombstones), (0, 4));
}

/// A read-only store with this record under the key `k`.
async fn read_only_with(dir: &std::path::Path, stored: Record) -> Store {
    let (store, _) = open(dir);
    store.merge(key("k"), stored).await.expect("stored");
    store.close().await.expect("closed");
    drop(store);
    let full = StoreConfig {
        min_free_bytes: u64::MAX / 4,
        ..config(dir)
    };
    Store::open(full).expect("opens").0
}

#[tokio::test]
async fn a_read_only_store_takes_a_renewal_from_a_coordinator_but_not_from_repair() {
    let dir = tempfile::tempdir().expect("temp dir");
    let session = |counter, deadline| expiring(record("a", counter, counter, 10), deadline);
    let store = read_only_with(dir.path(), session(1, 10)).await;
    for (name, new_value) in [("k", session(2, 20)), ("missed", session(1, 20))] {
        assert!(refused(&store.merge(key(name), new_value).await), "{name}");
    }
    let repair = vec![(key("k"), session(1, 20))];
    assert!(refused(&store.merge_many(repair).await));

    assert_eq!(store.merge(key("k"), session(1, 20)).await, Ok(true));
    let write_back = vec![(key("k"), session(1, 30))];
    let written = store.merge_each(write_back, Hlc(u64::MAX)).await;
    assert_eq!(written, [Ok(true)]);
}

#[tokio::test]
async fn a_read_only_store_takes_the_record_of_its_open_proposal() {
    let dir = tempfile::tempdir().expect("temp dir");
    let value = |counter| record("a", counter, counter, 10);
    let store = read_only_with(dir.path(), value(1)).await;
    assert!(refused(&store.merge(key("k"), value(2)).await));
    let (ballot, record) = (WriteBallot { round: 1, tie: 0 }, value(2));
    let proposing = store.propose(key("k"), Proposal { ballot, record }, Hlc(u64::MAX));
    assert_eq!(proposing.await, Ok(()));
    assert!(refused(&store.merge(key("k"), value(3)).await));
    assert_eq!(store.merge(key("k"), value(2)).await, Ok(true));
}

#[tokio::test]
async fn a_read_only_store_frees_its_log_after_each_segment() {
    let dir = tempfile::tempdir().expect("temp dir");
    let session = |deadline| expiring(record("a", 1, 1, 100_000), deadline);
    let store = read_only_with(dir.path(), session(1)).await;
    // three segments, which a writable store would keep
    for deadline in 2..32 {
        assert_eq!(store.merge(key("k"), session(deadline)).await, Ok(true));
    }
    let first = dir.path().join(format!("store/log/{:020}.log", 1));
    until("a checkpoint", async || !first.exists()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_that_finds_no_space_refuses_only_what_would_add_something() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, watched) = open_watched(dir.path());
    let value = |n| record("a", n, n, 10);
    for name in ["held", "grows"] {
        store.merge(key(name), value(1)).await.expect("stored");
    }
    watched.with(|d| d.stalled = true);
    let write = |name: &'static str, n| {
        let store = store.clone();
        tokio::spawn(async move { store.merge(key(name), value(n)).await })
    };
    let first = write("first", 1);
    let waiting = watched.clone();
    let stalled = tokio::task::spawn_blocking(move || waiting.wait_until(|d| d.waiting));
    stalled.await.expect("stalled");
    // all of these are one batch
    let grows = write("grows", 2);
    queued(&store, 1).await;
    let others = [write("held", 1), write("first", 1), write("grows", 2)];
    queued(&store, 4).await;
    watched.with(|d| (d.full, d.stalled) = (true, false));
    assert_eq!(first.await.expect("ran"), Ok(true));
    assert!(refused(&grows.await.expect("ran")));
    let [held, same_as_before, depends] = others;
    assert_eq!(held.await.expect("ran"), Ok(false));
    assert_eq!(same_as_before.await.expect("ran"), Ok(false));
    assert!(
        refused(&depends.await.expect("ran")),
        "it saw an aborted write"
    );
    assert_eq!(store.get(&key("grows")), Ok(Some(value(1))));
    drop(store);
    let (store, _) = reopen(dir.path());
    assert_eq!(store.get(&key("grows")), Ok(Some(value(1))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watermark_that_found_no_space_is_written_again() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, watched) = open_watched(dir.path());
    watched.with(|d| d.full = true);
    let raise = || store.raise_gc_watermarks(vec![(3, Hlc(70))]);
    let answer = raise().await;
    assert!(
        matches!(answer, Err(StorageError::ReadOnly(_))),
        "{answer:?}"
    );
    watched.with(|d| d.full = false);
    raise().await.expect("raised");
    drop(store);
    let (store, _) = reopen(dir.path());
    assert_eq!(
        store.gc_watermark(3),
        Hlc(70),
        "it was acknowledged as durable"
    );
}
