//! Tombstone GC and dirty marks: durable and atomic, with watermarks that never decrease.

use ringmaster_shared::{clock::Hlc, key::Key};

use super::{key_in, open, reopen};
use crate::{
    Merged, StorageError, Store,
    testing::{node, record, tombstone},
};

const P: u16 = 3;

/// Asserts that writes issued up to 30 are refused, and that the key is absent.
async fn refuses(store: &Store, k: &Key) {
    assert_eq!(
        (store.gc_watermark(P), store.highest_gc_watermark()),
        (Hlc(30), Hlc(30))
    );
    let late = store
        .merge_issued(k.clone(), record("a", 1, 10, 5), Hlc(30))
        .await;
    assert_eq!(late, Err(StorageError::Stale { watermark: Hlc(30) }));
    assert_eq!(store.get(k), Ok(None));
    // without an issue time the oldest sibling counts, not the newest
    let both = record("a", 1, 10, 5).merge(&record("b", 1, 99, 5));
    let hint = store
        .merge_many_issued(vec![(k.clone(), both)], Hlc(0))
        .await;
    let refused = Merged {
        changed: 0,
        stale: 1,
    };
    assert_eq!(hint, Ok(refused));
}

#[tokio::test]
async fn writes_issued_up_to_the_watermark_stay_refused() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = open(dir.path());
    let (k, other) = (key_in(P, 0), key_in(P, 1));
    let gone = record("a", 1, 10, 5).merge(&tombstone("a", 2, 20));
    assert!(gone.is_deleted());
    let kept = record("b", 1, 12, 5);
    store.merge(k.clone(), gone.clone()).await.expect("stored");
    store
        .merge(other.clone(), kept.clone())
        .await
        .expect("stored");

    let found = |until| {
        let page = store.tombstones(P, None, Hlc(until), (100, 100));
        let page = page.expect("readable");
        assert_eq!(page.next, None);
        page.found
    };
    assert_eq!(found(19), [], "it is newer");
    let confirmed = vec![(k.clone(), gone.fingerprint())];
    assert_eq!(found(20), confirmed);
    // a page ends after its rows, also at a record that it does not return
    let page = store.tombstones(P, None, Hlc(19), (1, 100));
    assert_eq!(
        page.expect("readable").next.as_ref(),
        Some((&k).min(&other))
    );

    // the record has changed: it stays, but the watermark rises
    let outdated = vec![(k.clone(), gone.fingerprint() ^ 1)];
    let dropped = store.forget_tombstones(P, outdated, Hlc(15)).await;
    dropped.expect("done");
    assert_eq!(store.get(&k), Ok(Some(gone)));
    assert_eq!(
        (store.gc_watermark(P), store.gc_watermark(P + 1)),
        (Hlc(15), Hlc(0))
    );

    let dropped = store.forget_tombstones(P, confirmed, Hlc(30)).await;
    dropped.expect("done");
    assert_eq!((store.stats().tombstones, store.tombstones_in(P)), (0, 0));
    assert_eq!(store.stats().tombstones_forgotten, 1);
    refuses(&store, &k).await;
    let lower = store.raise_gc_watermarks(vec![(P, Hlc(7))]).await;
    lower.expect("done");

    // replayed from the log, and then loaded from the table alone
    drop(store);
    let (store, report) = reopen(dir.path());
    assert!(report.replayed > 0);
    refuses(&store, &k).await;
    store.close().await.expect("closed");
    drop(store);
    let (store, report) = reopen(dir.path());
    assert_eq!(report.replayed, 0);
    refuses(&store, &k).await;

    // not refused: records that are stored already, newer writes, and other partitions
    let held = store.merge_issued(other.clone(), kept.clone(), Hlc(12));
    assert_eq!(held.await, Ok(false));
    let elsewhere = store.merge_issued(key_in(P + 1, 0), kept, Hlc(1));
    assert_eq!(elsewhere.await, Ok(true));
    let newer = record("a", 3, 31, 5);
    let again = store.merge_issued(k.clone(), newer.clone(), Hlc(31));
    assert_eq!(again.await, Ok(true));
    drop(store);
    let (store, _) = reopen(dir.path());
    assert_eq!(store.get(&k), Ok(Some(newer)));
    assert_eq!(store.tombstones_in(P), 0);
}

#[tokio::test]
async fn one_batch_removes_and_writes_in_order() {
    // all queued together: one group commit, most likely
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = open(dir.path());
    let k = key_in(P, 0);
    let gone = tombstone("a", 2, 20);
    let newer = record("c", 1, 40, 5);
    let (stored, dropped, late, fresh) = tokio::join!(
        store.merge_issued(k.clone(), gone.clone(), Hlc(20)),
        store.forget_tombstones(P, vec![(k.clone(), gone.fingerprint())], Hlc(30)),
        store.merge_issued(k.clone(), record("a", 1, 10, 5), Hlc(25)),
        store.merge_issued(k.clone(), newer.clone(), Hlc(40)),
    );
    assert_eq!((stored, dropped, fresh), (Ok(true), Ok(()), Ok(true)));
    assert!(matches!(late, Err(StorageError::Stale { .. })));
    assert_eq!(store.get(&k), Ok(Some(newer.clone())));
    drop(store);
    let (store, _) = reopen(dir.path());
    assert_eq!(
        store.get(&k),
        Ok(Some(newer)),
        "without the tombstone's vector"
    );
}

#[tokio::test]
async fn dropped_hints_mark_their_partitions_dirty() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = open(dir.path());
    let n = node("n");
    for (i, hlc) in [(0, 10), (1, 20), (2, 30)] {
        let kept = store.hint_add(&n, key_in(P, i), record("a", 1, hlc, 5));
        assert!(kept.await.expect("kept"));
    }
    let page = store.hints_before(&n, None, Hlc(25), 2).expect("readable");
    assert_eq!(page.found.len(), 2);
    let rest = store.hints_before(&n, page.next.as_ref(), Hlc(25), 2);
    let rest = rest.expect("readable");
    assert!(rest.found.is_empty() && rest.next.is_none());
    assert!(store.is_hinted(&key_in(P, 0)).expect("readable"));
    assert!(store.dirty().is_empty());
    store.drop_hints(&n, page.found).await.expect("done");
    assert!(!store.is_hinted(&key_in(P, 0)).expect("readable"));
    assert_eq!(store.pending_hints(), [(n.clone(), 1)].into());

    // over the budget of 1 MiB: refused, and marked as well
    let large = record("a", 1, 1, (1 << 20) + 1);
    let kept = store.hint_add(&n, key_in(P + 1, 0), large);
    assert!(!kept.await.expect("answered"));
    let marks = [(n.clone(), vec![P, P + 1])].into();
    assert_eq!(store.dirty(), marks);
    drop(store);
    let (store, _) = reopen(dir.path());
    assert_eq!(store.dirty(), marks, "replayed");
    store.close().await.expect("closed");
    drop(store);
    let (store, _) = reopen(dir.path());
    assert_eq!(store.dirty(), marks, "loaded from the table");
    // a hint is dropped while the replicas are compared: the comparison does not cover it
    let before = store.dirty_marks()[&n].clone();
    let large = record("b", 1, 1, (1 << 20) + 1);
    let kept = store.hint_add(&n, key_in(P + 1, 0), large);
    assert!(!kept.await.expect("answered"));
    store.clear_dirty(&n, before).await.expect("done");
    assert_eq!(store.dirty(), [(n.clone(), vec![P + 1])].into());
    drop(store);
    let (store, _) = reopen(dir.path());
    assert_eq!(store.dirty(), [(n, vec![P + 1])].into());
}
