//! Locks and large values are found without a scan, after any kind of start.

use std::ops::ControlFlow;

use ringmaster_shared::{
    clock::Hlc,
    key::Key,
    version::{Record, Value},
};

use super::*;
use crate::testing::{record, tombstone};

fn json(text: &'static str) -> Record {
    let mut record = record("a", 1, 10, 0);
    record.siblings[0].value = Some(Value::Json(text.into()));
    record
}

fn lock() -> Record {
    json(r#"{"holder":"web-1","pid":7}"#)
}

async fn store_all(store: &Store, entries: impl IntoIterator<Item = (Key, Record)>) {
    let merged = store.merge_many_issued(entries.into_iter().collect(), Hlc(u64::MAX));
    merged.await.expect("stored");
}

fn found(store: &Store) -> (Vec<Key>, Vec<Key>) {
    let large = store.large_keys(0, "").expect("readable").expect("few");
    let large = large.into_iter().map(|sized| sized.key).collect();
    store.rebuild_lock_indexes().expect("readable");
    (visited(store, None, usize::MAX), large)
}

fn visited(store: &Store, first: Option<&Key>, most: usize) -> Vec<Key> {
    let mut locks = Vec::new();
    let visit = |key: &Key, is_lock: bool| {
        locks.extend(is_lock.then(|| key.clone()));
        if locks.len() == most {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    };
    store.visit_locks(0, first, visit).expect("readable");
    locks
}

#[tokio::test]
async fn they_are_known_after_a_crash_a_clean_stop_and_a_scan() {
    let (dir, crashed) = (
        tempfile::tempdir().expect("dir"),
        tempfile::tempdir().expect("dir"),
    );
    let keys: Vec<Key> = (0..6).map(|n| key_in(0, n)).collect();
    let at = |n: usize| keys[n].clone();
    let (store, _) = open(dir.path());
    let first = [
        (at(0), lock()),
        (at(1), lock()),
        (at(2), record("a", 1, 10, 20_000)),
        (at(3), json(r#"{"holder":"of an account"}"#)),
    ];
    store_all(&store, first).await;
    store_all(&store, [(at(1), tombstone("a", 2, 11))]).await;
    store.close().await.expect("closed");
    drop(store);

    let (store, report) = reopen(dir.path());
    assert!(!report.counted);
    assert_eq!(found(&store), (vec![at(0)], vec![at(2)]));
    store_all(
        &store,
        [(at(4), lock()), (at(5), record("a", 1, 10, 20_000))],
    )
    .await;
    let all = (vec![at(0), at(4)], vec![at(2), at(5)]);
    assert_eq!(found(&store), all);
    // the table has the last writes, and the summary does not
    store.flush_table();
    copy_dir(dir.path(), crashed.path());
    let (copy, report) = reopen(crashed.path());
    assert!(!report.counted);
    assert_eq!(found(&copy), all);

    store.close().await.expect("closed");
    drop(store);
    fs::remove_file(dir.path().join("store/summary")).expect("removed");
    let (store, report) = reopen(dir.path());
    assert!(report.counted);
    assert_eq!(found(&store), all);
}

#[tokio::test]
async fn more_locks_than_an_index_holds_are_all_found() {
    let dir = tempfile::tempdir().expect("dir");
    let (store, _) = open(dir.path());
    let candidates = (0..).map(|n| Key::new(&format!("{n:0200}")).expect("a key"));
    let count = store.keys_by_partition().len() as u16;
    let keys = candidates.filter(|key| key.partition(count) == 0);
    let keys: Vec<Key> = keys.take(400).collect();
    store_all(&store, keys.iter().map(|key| (key.clone(), lock()))).await;
    assert_eq!(found(&store).0, keys);
    assert_eq!(visited(&store, Some(&keys[7]), 3), keys[7..10]);
    let released = keys[1..]
        .iter()
        .map(|key| (key.clone(), tombstone("a", 2, 11)));
    store_all(&store, released).await;
    assert_eq!(visited(&store, None, 9), keys[..1], "by a scan");
    assert_eq!(found(&store).0, keys[..1], "from the index");
}
