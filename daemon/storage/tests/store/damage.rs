//! Damaged records with valid heads: how they are found, and what may replace them.

use proptest::prelude::*;
use ringmaster_shared::{
    clock::Hlc,
    version::{Actor, Dot, Record, Sibling, VersionVector},
};

use super::{PARTITIONS, key_in, open};
use crate::{
    StorageError, Store,
    testing::{key, node, record},
};

const LARGE: usize = 100_000;

fn large(actor: &str, counter: u64) -> Record {
    record(actor, counter, counter, LARGE)
}

/// A store that has this record under `k`, but lost its body.
async fn lost(dir: &std::path::Path, held: &Record) -> Store {
    let (store, _) = open(dir);
    let stored = store.merge(key("k"), held.clone()).await;
    assert_eq!(stored, Ok(true));
    store.delete_body(&key("k"));
    store
}

#[tokio::test]
async fn a_scan_that_meets_damage_fails_and_records_all_of_it() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = open(dir.path());
    let partition = 3;
    let mut keys: Vec<_> = (0..6).map(|n| key_in(partition, n)).collect();
    keys.sort_unstable();
    for key in &keys {
        let stored = store.merge(key.clone(), large("a", 1)).await;
        assert_eq!(stored, Ok(true));
    }
    for at in [1, 2, 5] {
        store.delete_body(&keys[at]);
    }
    let root = store.digest_root(partition);
    // two of the three are in the first page
    let page = store.scan_partition(partition, None, 3 * LARGE);
    let Err(StorageError::Read { what, .. }) = page else {
        panic!("{page:?}");
    };
    let hash = format!("{:016x}", keys[1].hash());
    assert!(
        what.starts_with("2 of the records") && what.contains(&hash),
        "{what}"
    );
    // the scan searches the next page for damage too
    let of = |at: &[usize]| at.iter().map(|n| keys[*n].clone()).collect::<Vec<_>>();
    assert_eq!(store.damaged_keys(None, 9, |_| true), of(&[1, 2, 5]));
    assert_eq!(
        store.damaged_keys(Some(&keys[1]), 1, |key| *key != keys[2]),
        of(&[5])
    );
    assert_ne!(
        store.digest_root(partition),
        root,
        "anti-entropy sees the damage"
    );
    store.damage_found().await;

    let (mut sound, mut damaged, mut after) = (Vec::new(), Vec::new(), None);
    loop {
        let page = store
            .scan_sound(partition, after.as_ref(), 1)
            .expect("read");
        assert_eq!(page.entries.len() + page.damaged.len(), 1);
        sound.extend(page.entries.into_iter().map(|(key, _)| key));
        damaged.extend(page.damaged.into_iter().map(|(key, _)| key));
        match page.next {
            Some(next) => after = Some(next),
            None => break,
        }
    }
    assert_eq!((sound, damaged), (of(&[0, 3, 4]), of(&[1, 2, 5])));
    assert!(store.scan_partition(PARTITIONS - 1, None, 1).is_ok());
}

#[tokio::test]
async fn a_record_that_dominates_a_damaged_one_replaces_it() {
    let held = large("a", 1);
    let concurrent = large("c", 1);
    let both = held.merge(&concurrent);
    // (stored record, incoming record, whether it replaces the stored one)
    let cases = [
        (&held, &both, true),
        (&held, &held, true),
        (&both, &both, true),
        (&held, &concurrent, false),
        (&both, &held, false),
        (&both, &both.merge(&large("d", 1)), true),
    ];
    for (n, (held, incoming, replaces)) in cases.into_iter().enumerate() {
        let dir = tempfile::tempdir().expect("temp dir");
        let store = lost(dir.path(), held).await;
        let merged = store.merge(key("k"), incoming.clone()).await;
        let read = store.get(&key("k"));
        if replaces {
            assert_eq!(merged, Ok(true), "case {n}");
            assert_eq!(read, Ok(Some(incoming.clone())), "case {n}");
            assert_eq!(store.damaged(), 0, "case {n}");
        } else {
            assert!(matches!(merged, Err(StorageError::Read { .. })), "case {n}");
            assert!(read.is_err() && store.damaged() == 1, "case {n}");
        }
    }
}

#[tokio::test]
async fn an_unreadable_record_does_not_block_other_writes() {
    let dir = tempfile::tempdir().expect("temp dir");
    let store = lost(dir.path(), &large("a", 1)).await;
    let entries = ["i", "k", "m"].map(|name| (key(name), record("c", 1, 1, 10)));
    let merged = store.merge_many(entries.to_vec()).await;
    assert!(
        matches!(merged, Err(StorageError::Read { .. })),
        "{merged:?}"
    );
    // the other two are committed with this write at the latest
    store
        .merge(key("z"), record("c", 1, 1, 10))
        .await
        .expect("stored");
    for name in ["i", "m"] {
        assert_eq!(
            store.get(&key(name)),
            Ok(Some(record("c", 1, 1, 10))),
            "{name}"
        );
    }
}

#[tokio::test]
async fn a_damaged_hint_does_not_hide_others() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = open(dir.path());
    let target = node("t");
    for name in ["i", "k", "m"] {
        let kept = store.hint_add(&target, key(name), large("a", 1)).await;
        assert_eq!(kept, Ok(true));
    }
    store.delete_hint_body(&target, &key("k"));
    let page = store.hints_after(&target, None, 9).expect("read");
    let found: Vec<_> = page.found.into_iter().map(|(key, _)| key).collect();
    assert_eq!(found, [key("i"), key("m")]);
    assert_eq!(page.damaged, [(key("k"), large("a", 1).fingerprint())]);
    assert_eq!(page.last, Some(key("m")));
    let version = store.hint_version(&target, &key("k")).expect("its head");
    assert_eq!(version.map(|v| v.clock), Some(large("a", 1).clock));
    store
        .drop_hints(&target, page.damaged)
        .await
        .expect("dropped");
    let partition = key("k").partition(PARTITIONS);
    assert_eq!(store.dirty()[&target], [partition]);
    assert_eq!(store.hints_for(&target, 9).expect("sound").len(), 2);
}

/// Records as they arise on replicas: written by a few actors that saw all or part of a state, and
/// merged.
fn pool(steps: Vec<(u8, u8, u8, bool)>) -> Vec<Record> {
    let mut pool = vec![Record::default()];
    let mut counters = [0_u64; 3];
    for (n, (base, other, actor, write)) in steps.into_iter().enumerate() {
        let at = |n: u8| &pool[usize::from(n) % pool.len()];
        let (base, other) = (at(base), at(other));
        let next = if write {
            let actor = usize::from(actor) % counters.len();
            counters[actor] += 1;
            let dot = Dot {
                actor: Actor {
                    node: node(&format!("n{actor}")),
                    epoch: 1,
                },
                counter: counters[actor],
            };
            let (hlc, value) = (Hlc(n as u64 + 1), None);
            Record::after_write(base, &other.clock, Sibling::new(dot, hlc, value))
        } else {
            base.merge(other)
        };
        pool.push(next);
    }
    pool
}

proptest! {
    /// Why the replacement loses nothing: it has every sibling that a merge would keep.
    #[test]
    fn a_dominating_record_has_every_sibling_that_a_merge_keeps(
        steps in prop::collection::vec(any::<(u8, u8, u8, bool)>(), 1..24),
    ) {
        let dots = |record: &Record| -> Vec<Dot> {
            record.siblings.iter().map(|s| s.dot.clone()).collect()
        };
        let pool = pool(steps);
        for damaged in &pool {
            for incoming in pool.iter().filter(|i| i.clock.dominates(&damaged.clock)) {
                let join = damaged.merge(incoming);
                prop_assert_eq!(&join.clock, &incoming.clock);
                let held = dots(incoming);
                prop_assert!(dots(&join).iter().all(|dot| held.contains(dot)));
            }
        }
    }
}

/// A vector too large for the head is lost with the body. Then only the same record may replace it.
#[tokio::test]
async fn without_its_vector_a_damaged_record_is_replaced_only_by_itself() {
    let wide = crate::testing::wide_clock(200).merge(&large("z", 1));
    let dir = tempfile::tempdir().expect("temp dir");
    let store = lost(dir.path(), &wide).await;
    let later = Record::after_write(
        &wide,
        &VersionVector::default(),
        large("y", 1).siblings.remove(0),
    );
    assert!(store.merge(key("k"), later).await.is_err());
    assert_eq!(store.merge(key("k"), wide.clone()).await, Ok(true));
    assert_eq!(store.get(&key("k")), Ok(Some(wide)));
}
