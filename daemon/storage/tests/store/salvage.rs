//! What a salvage reads from damaged files, and what it counts.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use ringmaster_shared::{clock::Hlc, key::Key, version::Record};

use super::{PARTITIONS, config, crash::fill, key_in, only_segment, open, used};
use crate::{
    Fallback, Store, StoreConfig,
    salvage::{Salvage, Unreadable, latest_set_aside},
    testing::{key, record, tombstone},
};

fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("readable") {
        let path = entry.expect("readable").path();
        match fs::read(&path) {
            Ok(bytes) => drop(files.insert(path, bytes)),
            Err(_) => files.extend(contents(&path).into_iter().chain([(path, Vec::new())])),
        }
    }
    files
}

/// Also checks that no file changes.
fn salvage(stores: &[PathBuf]) -> (BTreeMap<Key, Record>, Unreadable) {
    let scratch = tempfile::tempdir().expect("temp dir");
    let mut salvage = Salvage::new(scratch.path()).expect("opens");
    let mut lost = Unreadable::default();
    for store in stores {
        let before = contents(store);
        lost = salvage.add(store).expect("read");
        assert!(before == contents(store));
    }
    let records = salvage.records().map(|found| found.expect("readable"));
    (records.collect(), lost)
}

/// sled's threads may write for a moment after the store is dropped, and hold the lock of its file until then.
fn await_sled(store: Store, dir: &Path) {
    drop(store);
    let file = fs::File::open(dir.join("store/table/db")).expect("opens");
    file.lock().expect("locked");
}

#[tokio::test]
async fn a_flipped_bit_in_the_log_costs_only_its_frame() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = open(dir.path());
    let segment = only_segment(dir.path());
    let mut frames = Vec::new();
    for n in 0..3 {
        let start = used(&segment).0 as usize;
        fill(&store, n + 1).await;
        frames.push((key(&format!("k{n}")), start..used(&segment).0 as usize));
    }
    await_sled(store, dir.path());
    fs::remove_dir_all(dir.path().join("store/table")).expect("removed");
    let good = fs::read(&segment).expect("readable");
    let headers = [0, 9, 17, 25].into_iter();
    for at in headers.chain(
        frames
            .iter()
            .flat_map(|(_, bytes)| [bytes.start, bytes.end - 1]),
    ) {
        let mut bad = good.clone();
        bad[at] ^= 4;
        fs::write(&segment, bad).expect("written");
        let (found, lost) = salvage(&[dir.path().join("store")]);
        let kept = frames.iter().filter(|(_, bytes)| !bytes.contains(&at));
        assert!(found.keys().eq(kept.map(|(key, _)| key)), "byte {at}");
        assert_eq!(lost.log_entries as usize, 3 - found.len(), "byte {at}");
    }
}

#[tokio::test]
async fn a_key_stays_deleted_although_its_tombstone_was_collected_or_a_replica_missed_it() {
    let (current, outdated) = (
        tempfile::tempdir().expect("temp dir"),
        tempfile::tempdir().expect("temp dir"),
    );
    for dir in [&current, &outdated] {
        let (store, _) = open(dir.path());
        fill(&store, 2).await;
        store.close().await.expect("closed");
        await_sled(store, dir.path());
    }
    let (store, _) = open(current.path());
    let (deleted, gone) = (key("k0"), tombstone("a", 2, 5));
    store
        .merge(deleted.clone(), gone.clone())
        .await
        .expect("stored");
    let collected = vec![(deleted.clone(), gone.fingerprint())];
    let collected = store.forget_tombstones(deleted.partition(PARTITIONS), collected, Hlc(9));
    collected.await.expect("collected");
    await_sled(store, current.path());
    let (found, lost) = salvage(&[&current, &outdated].map(|dir| dir.path().join("store")));
    assert_eq!(
        (&found[&deleted], &found[&key("k1")]),
        (&gone, &record("a", 1, 1, 50))
    );
    assert_eq!(lost, Unreadable::default());
}

#[tokio::test]
async fn damage_in_the_table_is_counted_and_hides_no_other_records() {
    const KEYS: usize = 3000;
    let dir = tempfile::tempdir().expect("temp dir");
    let small_segments = StoreConfig {
        segment_bytes: 1 << 16,
        ..config(dir.path())
    };
    let (store, _) = Store::open(small_segments.clone()).expect("opens");
    let entries = (0..KEYS).map(|n| (key(&format!("k{n}")), record("a", 1, 1, 100)));
    store.merge_many(entries.collect()).await.expect("stored");
    for name in ["large", "last", "lost body"] {
        let len = if name == "last" { 10 } else { 100_000 };
        store
            .merge(key(name), record("a", 1, 1, len))
            .await
            .expect("stored");
    }
    // in a new segment, so that the checkpoint removes all others
    store
        .merge(key("logged"), record("a", 1, 1, 100_000))
        .await
        .expect("stored");
    for name in ["lost body", "logged"] {
        store.delete_body(&key(name));
    }
    store.spoil(&key("last"));
    store.close().await.expect("closed");
    await_sled(store, dir.path());
    let place = dir.path().join("store");
    let (found, lost) = salvage(std::slice::from_ref(&place));
    assert_eq!((found.len(), lost.records, lost.pages), (KEYS + 2, 2, 0));

    // with a snapshot, sled reads a page only when it is needed
    drop(crate::table::Table::open(&place.join("table"), 1 << 20).expect("opens"));
    let file = fs::File::open(place.join("table/db")).expect("opens");
    file.lock().expect("locked");
    let good = fs::read(place.join("table/db")).expect("readable");
    let mut bytes = good.clone();
    let stored = crate::core::item_key(key("k77").partition(PARTITIONS), b"k77");
    let head = crate::record::encode(&stored, &record("a", 1, 1, 100), 0)
        .expect("encodes")
        .head;
    let copies: Vec<usize> = (0..bytes.len())
        .filter(|at| bytes[*at..].starts_with(&head))
        .collect();
    for at in copies {
        bytes[at] ^= 1;
    }
    fs::write(place.join("table/db"), bytes).expect("written");
    let (found, lost) = salvage(std::slice::from_ref(&place));
    assert!(
        lost.pages > 0 && !found.contains_key(&key("k77")),
        "{lost:?}"
    );
    assert!(found.len() > KEYS - 50, "{} records", found.len());

    // the snapshot points behind the end of the file
    let used = good.iter().rposition(|byte| *byte != 0).expect("data");
    fs::write(place.join("table/db"), &good[..used * 3 / 4]).expect("written");
    let (found, lost) = salvage(&[place]);
    assert!(
        found.len() > KEYS / 10 && lost != Unreadable::default(),
        "{}: {lost:?}",
        found.len()
    );
}

#[tokio::test]
async fn a_store_in_use_is_refused_and_one_with_linked_directories_is_found() {
    let dir = tempfile::tempdir().expect("temp dir");
    let place = dir.path().join("store");
    fs::create_dir(&place).expect("made");
    for part in ["log", "table"] {
        fs::create_dir(dir.path().join(part)).expect("made");
        std::os::unix::fs::symlink(dir.path().join(part), place.join(part)).expect("linked");
    }
    let (store, _) = open(dir.path());
    fill(&store, 5).await;
    let scratch = tempfile::tempdir().expect("temp dir");
    let refused = Salvage::new(scratch.path()).expect("opens").add(&place);
    assert!(refused.is_err_and(|why| why.to_string().contains("a node is using it")));
    await_sled(store, dir.path());
    Store::set_aside(&place).expect("set aside");
    let aside = latest_set_aside(&place).expect("a store");
    assert_eq!(salvage(&[aside]).0.len(), 5);
}

#[tokio::test]
async fn a_crash_while_a_store_is_set_aside_leaves_it_in_one_piece() {
    let parts = ["table", "log", "checkpoint", "summary", "last-entry"];
    for moved in 0..=parts.len() {
        let dir = tempfile::tempdir().expect("temp dir");
        let (store, _) = open(dir.path());
        fill(&store, 5).await;
        store.close().await.expect("closed");
        await_sled(store, dir.path());
        let (place, aside) = (
            dir.path().join("store"),
            dir.path().join("store/set-aside/1"),
        );
        fs::create_dir_all(&aside).expect("made");
        fs::write(aside.join("unfinished"), "").expect("written");
        for part in &parts[..moved] {
            fs::rename(place.join(part), aside.join(part)).expect("moved");
        }
        assert!(open(dir.path()).1.lost_data, "after {moved} parts");
        assert_eq!(latest_set_aside(&place), Some(aside.clone()));
        assert!(parts.iter().all(|part| aside.join(part).exists()));
        assert!(!open(dir.path()).1.lost_data, "only once");
    }
}

#[tokio::test]
async fn a_fallback_lacks_what_its_store_has_dropped_and_a_salvage_has_it() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = open(dir.path());
    let [dropped, regained, kept] = [key_in(3, 0), key_in(3, 1), key_in(4, 0)];
    let write = async |keys: &[&Key]| {
        let entries = keys
            .iter()
            .map(|key| ((*key).clone(), record("a", 1, 1, 10)));
        store.merge_many(entries.collect()).await.expect("stored");
    };
    write(&[&dropped, &regained, &kept]).await;
    store.drop_partition(3).await.expect("dropped");
    write(&[&regained]).await;
    await_sled(store, dir.path());

    let fallback = Fallback {
        path: dir.path().join("store"),
        last_write: None,
    };
    let mut found = Vec::new();
    let read = fallback.read(PARTITIONS, |key, _| {
        found.push(key);
        true
    });
    read.expect("readable");
    assert_eq!(found, [regained, kept]);
    assert!(salvage(&[fallback.path]).0.contains_key(&dropped));
}
