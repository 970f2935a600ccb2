//! The records that are due: all are found, with little memory, and after any kind of start.

use std::collections::BTreeSet;

use ringmaster_shared::{key::Key, version::Record};

use super::*;
use crate::testing::{expiring, record};

/// A window takes about a hundred keys.
fn open_small(dir: &Path) -> Store {
    let config = StoreConfig {
        cache_bytes: 256 << 10,
        ..config(dir)
    };
    Store::open(config).expect("opens").0
}

async fn store_all(store: &Store, entries: Vec<(Key, Record)>) {
    let merged = store.merge_many_issued(entries, ringmaster_shared::clock::Hlc(u64::MAX));
    merged.await.expect("stored");
}

/// Expires the due records of partition 0 page by page, except those that are `stuck`, and returns their keys.
async fn sweep(store: &Store, now: u64, stuck: &[Key]) -> BTreeSet<Key> {
    let mut swept = BTreeSet::new();
    loop {
        let mut page = Vec::new();
        for (deadline, key) in store.due(0, now, 32).expect("readable") {
            let record = store.get(&key).expect("readable").expect("stored");
            assert_eq!(record.earliest_deadline(), Some(deadline));
            if !stuck.contains(&key) {
                assert!(swept.insert(key.clone()));
                page.push((key, record.expired(now).expect("due")));
            }
        }
        if page.is_empty() {
            return swept;
        }
        store_all(store, page).await;
    }
}

#[tokio::test]
async fn every_due_record_is_found_although_few_deadlines_are_in_memory() {
    let dir = tempfile::tempdir().expect("temp dir");
    let keys: Vec<Key> = (0..900).map(|n| key_in(0, n)).collect();
    // a third of them at each time, and some with a body
    let entry = |(n, key): (usize, &Key)| {
        let len = if n % 100 == 0 { 5000 } else { 10 };
        (
            key.clone(),
            expiring(record("a", 1, 1, len), 10 + n as u64 % 3),
        )
    };
    let due_at = |time: usize| -> BTreeSet<Key> {
        keys.iter().skip(time - 10).step_by(3).cloned().collect()
    };
    let mut store = open_small(dir.path());
    store_all(&store, keys.iter().enumerate().map(entry).collect()).await;
    store_all(&store, vec![(key_in(0, 9999), record("a", 1, 1, 10))]).await;
    assert_eq!(store.due(0, 9, 32), Ok(Vec::new()));
    assert_eq!(sweep(&store, 10, &[]).await, due_at(10));
    assert_eq!(store.stats().expiring_keys, 600);

    // from the summary, and from it and the log
    store.close().await.expect("closed");
    drop(store);
    store = open_small(dir.path());
    let stuck = [keys[1].clone()];
    let mut swept = sweep(&store, 11, &stuck).await;
    swept.extend(stuck.clone());
    assert_eq!(swept, due_at(11));
    drop(store);
    store = open_small(dir.path());
    assert_eq!((store.expiring_in(0), store.stats().keys), (301, 302));

    // from a scan of the table
    store.scan_at_next_start();
    drop(store);
    store = open_small(dir.path());
    assert_eq!(store.expiring_in(0), 301);
    assert_eq!(sweep(&store, 12, &stuck).await, due_at(12));
}

#[tokio::test]
async fn a_renewed_or_rewritten_record_is_due_by_its_last_deadline() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, key) = (open_small(dir.path()), key_in(0, 1));
    let due = |now| store.due(0, now, 32).expect("readable");
    let first = expiring(record("a", 1, 1, 10), 10);
    store_all(&store, vec![(key.clone(), first.clone())]).await;
    store_all(
        &store,
        vec![(key.clone(), first.renewed(20).expect("expires"))],
    )
    .await;
    store_all(&store, vec![(key.clone(), first)]).await;
    assert_eq!((due(19), due(20)), (vec![], vec![(20, key.clone())]));
    assert_eq!(
        store.list(&[0], "", None, 9),
        Ok(vec![(key.clone(), Some(20))])
    );
    store_all(&store, vec![(key.clone(), record("a", 2, 2, 10))]).await;
    assert_eq!((due(u64::MAX - 1), store.expiring_in(0)), (vec![], 0));
}
