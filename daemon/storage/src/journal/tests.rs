use std::{fs, path::Path, time::Duration};

use ringd_base::{failpoints::while_broken, time::unix_ms};
use ringmaster_shared::{api::versions::Keys, clock::Hlc, version::Record};

use super::{
    JournalConfig,
    entry::{Entry, Kind},
};
use crate::{
    Store, StoreConfig,
    testing::{expiring, key, record, tombstone},
};

const LIMIT: u64 = 256 << 10;
const DAY_MS: u64 = 24 * 3600 * 1000;

fn open(dir: &Path, prefixes: &[&str]) -> Store {
    let history = JournalConfig {
        prefixes: prefixes.iter().map(ToString::to_string).collect(),
        bytes_max: LIMIT,
        max_age: Duration::from_millis(DAY_MS),
    };
    let config = StoreConfig {
        history,
        ..StoreConfig::for_tests(dir, 8)
    };
    Store::open(config).expect("opens").0
}

async fn write(store: &Store, name: &str, record: Record) {
    store.merge(key(name), record).await.expect("stored");
}

/// For each entry of the key, the counters of its versions; negative without a value.
fn entries(store: &Store, name: &str) -> Vec<Vec<i64>> {
    let mut all = Vec::new();
    let reader = store.journals().reader(name);
    let mut add = |entry| {
        if let Entry::Versions(versions) = entry {
            let siblings = versions.iter().map(|version| &version.sibling);
            all.push(
                siblings
                    .map(|s| s.dot.counter.cast_signed() * if s.value.is_some() { 1 } else { -1 })
                    .collect(),
            );
        }
    };
    for entries in reader.entries(&key(name), Kind::Versions) {
        reader.read(&key(name), &entries, &mut add);
    }
    all
}

fn complete_since(store: &Store, prefix: &str) -> u64 {
    store
        .journals()
        .reader(prefix)
        .complete_since()
        .expect("covered")
}

/// A time after all that has happened.
fn later() -> u64 {
    let before = unix_ms();
    std::iter::repeat_with(unix_ms)
        .find(|now| *now > before + 1)
        .expect("time passes")
}

fn files(dir: &Path) -> Vec<Vec<u8>> {
    let all = fs::read_dir(dir.join("store/history"))
        .expect("listed")
        .flatten();
    all.map(|file| fs::read(file.path()).expect("read"))
        .collect()
}

#[tokio::test]
async fn it_keeps_lasting_values_of_covered_keys_with_what_they_replaced() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(dir.path(), &["c/"]);
    let session = |counter| expiring(record("a", counter, counter, 1), u64::MAX >> 20);
    let cases = [
        ("other", vec![record("a", 1, 1, 1)], vec![]),
        (
            "c/plain",
            vec![
                record("a", 1, 1, 1),
                record("a", 2, 2, 1),
                tombstone("a", 3, 3),
            ],
            vec![vec![1], vec![1, 2], vec![2, -3]],
        ),
        (
            "c/late",
            vec![record("a", 2, 2, 1), record("a", 1, 1, 1)],
            vec![vec![2], vec![2, 1]],
        ),
        ("c/missed", vec![tombstone("a", 2, 2)], vec![vec![-2]]),
        (
            "c/session",
            vec![session(1), session(2), tombstone("a", 3, 3)],
            vec![],
        ),
        (
            "c/mixed",
            vec![session(1), record("a", 2, 2, 1), session(3)],
            vec![vec![1, 2], vec![2, 3]],
        ),
    ];
    for (name, records, kept) in cases {
        for record in records {
            write(&store, name, record).await;
        }
        assert_eq!(entries(&store, name), kept, "{name}");
    }
    for counter in [1, 1, 2] {
        let repair = vec![(key("c/repaired"), record("a", counter, counter, 1))];
        store
            .merge_many_issued(repair, Hlc(u64::MAX))
            .await
            .expect("stored");
    }
    assert_eq!(entries(&store, "c/repaired"), [[1, 2]]);
    store
        .raise_gc_watermarks((0..8).map(|p| (p, Hlc(9))).collect())
        .await
        .expect("raised");
    let refused = store.merge_issued(key("c/refused"), record("a", 1, 1, 1), Hlc(1));
    refused.await.expect_err("stale");
    assert!(entries(&store, "c/refused").is_empty());
    // by the second round, the index has all keys
    for _ in 0..2 {
        assert_eq!(entries(&store, "c/missed"), [[-2]]);
        assert_eq!(entries(&store, "c/repaired"), [[1, 2]]);
    }
}

#[tokio::test]
async fn a_busy_prefix_stays_within_its_bytes_and_evicts_no_other() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(dir.path(), &["busy/", "calm/"]);
    write(&store, "calm/k", record("a", 1, 1, 1)).await;
    let began = later();
    for counter in 1..200 {
        write(&store, "busy/k", record("a", counter, counter, 3000)).await;
    }
    write(&store, "busy/larger", record("a", 1, 1, 2 * LIMIT as usize)).await;
    assert!(files(dir.path()).concat().len() < LIMIT as usize);
    assert!(complete_since(&store, "calm/") < began && complete_since(&store, "busy/") > began);
    assert_eq!(entries(&store, "calm/k"), [[1]]);
    assert_eq!(
        store
            .stats()
            .journals
            .iter()
            .map(|journal| journal.full)
            .collect::<Vec<_>>(),
        [true, false]
    );
}

#[tokio::test]
async fn a_prefix_that_left_the_setting_keeps_its_journal_until_that_is_too_old() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(dir.path(), &["c/"]);
    write(&store, "c/k", record("a", 1, 1, 1)).await;
    let began = later();
    drop(store);
    let store = open(dir.path(), &["c/"]);
    assert!(complete_since(&store, "c/") < began, "a crash is no gap");
    store.close().await.expect("closed");
    drop(store);
    drop(open(dir.path(), &["other/"]));
    assert!(complete_since(&open(dir.path(), &["c/"]), "c/") >= began);
    let store = open(dir.path(), &[]);
    store.journals().remove_old(began + DAY_MS - 1);
    assert_eq!(entries(&store, "c/k"), [[1]]);
    store.journals().remove_old(began + DAY_MS + DAY_MS / 16);
    assert!(entries(&store, "c/k").is_empty() && !store.journals().has_files());
}

#[tokio::test]
async fn a_journal_that_cannot_be_written_fails_neither_a_start_nor_a_write() {
    let dir = tempfile::tempdir().expect("a directory");
    drop(open(dir.path(), &[]));
    let place = dir.path().join("store/history");
    fs::write(&place, "no directory").expect("written");
    let (store, began) = (open(dir.path(), &[""]), later());
    write(&store, "k", record("a", 1, 1, 1)).await;
    assert!(complete_since(&store, "") > began && store.stats().journals[0].error.is_some());
    fs::remove_file(place).expect("removed");
    write(&store, "k", record("a", 2, 2, 1)).await;
    assert_eq!(
        (entries(&store, "k"), &store.stats().journals[0].error),
        (vec![vec![1, 2]], &None)
    );
}

#[tokio::test]
async fn a_gap_ends_after_its_writes_although_the_clock_is_behind() {
    let dir = tempfile::tempdir().expect("a directory");
    write(&open(dir.path(), &[]), "c/k", record("a", 1, 1, 1)).await;
    let written = unix_ms() + 3_600_000;
    let segments = crate::commit_log::files::list_segments(&dir.path().join("store/log"));
    let segment = fs::File::open(&segments.expect("listed")[0].path).expect("opened");
    let time = std::time::UNIX_EPOCH + Duration::from_millis(written);
    segment.set_modified(time).expect("dated");
    assert!(complete_since(&open(dir.path(), &["c/"]), "c/") >= written);
}

#[tokio::test]
async fn after_a_purge_no_segment_has_the_value_or_gets_it_again() {
    // in the second case, the value's timestamp is after the purge
    for (rule, through) in [("", Hlc(1)), ("", Hlc(0)), ("history-purge", Hlc(1))] {
        let dir = tempfile::tempdir().expect("a directory");
        let store = open(dir.path(), &[""]);
        let secret = record("a", 1, 1, 100);
        let bytes = secret.siblings[0]
            .value
            .clone()
            .expect("a value")
            .bytes()
            .clone();
        let is_kept = || {
            files(dir.path())
                .concat()
                .windows(bytes.len())
                .any(|part| part == bytes)
        };
        write(&store, "secret", secret).await;
        write(&store, "secret2", record("a", 1, 1, 1)).await;
        let (began, purged) = (later(), Keys::Key("secret".into()));
        assert!(is_kept());
        assert_eq!(
            while_broken(rule, || store.journals().purge(&purged, through, false)).ok(),
            Some(1)
        );
        assert!(!is_kept());
        drop(store);
        let store = open(dir.path(), &[""]);
        write(&store, "secret", record("a", 2, 2, 1)).await;
        assert_eq!(is_kept(), !rule.is_empty());
        assert!(!rule.is_empty() || entries(&store, "secret") == [vec![-1], vec![-1, 2]]);
        assert_eq!(entries(&store, "secret2"), [[1]]);
        assert!(complete_since(&store, "") < began);
    }
}

#[tokio::test]
async fn a_purge_that_keeps_the_current_value_refuses_only_the_replaced_ones() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let [purging, stale] = dirs.each_ref().map(|dir| open(dir.path(), &[""]));
    for store in [&purging, &stale] {
        write(store, "k", record("a", 1, 1, 1)).await;
    }
    write(&purging, "k", record("a", 2, 2, 1)).await;
    let journals = purging.journals();
    assert_eq!(
        journals.purge(&Keys::Key("k".into()), Hlc(2), true).ok(),
        Some(2)
    );
    assert_eq!(
        stale.journals().learn_purges(vec![journals.purges()]).ok(),
        Some(1)
    );
    drop(stale);
    let stale = open(dirs[1].path(), &[""]);
    write(&stale, "k", record("a", 2, 2, 1)).await;
    for store in [&purging, &stale] {
        write(store, "k", tombstone("a", 3, 3)).await;
        assert_eq!(entries(store, "k"), [vec![-1], vec![-1, -2], vec![2, -3]]);
    }
}

#[tokio::test]
async fn the_purges_of_a_file_with_one_field_are_remembered() {
    let dir = tempfile::tempdir().expect("a directory");
    write(&open(dir.path(), &[""]), "k", record("a", 1, 1, 1)).await;
    let purges = postcard::to_allocvec(&vec![(Keys::Key("k".into()), Hlc(1))]).expect("encoded");
    fs::write(dir.path().join("store/history/purges"), purges).expect("written");
    assert_eq!(entries(&open(dir.path(), &[""]), "k"), [[-1]]);
}

#[tokio::test]
async fn a_wider_or_narrower_prefix_stays_complete_for_the_keys_of_both() {
    for (first, second) in [("c/", ""), ("", "c/")] {
        let dir = tempfile::tempdir().expect("a directory");
        write(&open(dir.path(), &[first]), "c/k", record("a", 1, 1, 1)).await;
        let began = later();
        drop(open(dir.path(), &[second]));
        let store = open(dir.path(), &[second]);
        assert!(complete_since(&store, "c/") < began);
        assert_eq!(entries(&store, "c/k"), [[1]]);
        assert!(first.is_empty() || complete_since(&store, "") >= began);
        store.journals().note_merge();
        assert!(
            complete_since(&store, "c/") >= began,
            "a gap of the successor counts"
        );
    }
    let dir = tempfile::tempdir().expect("a directory");
    write(&open(dir.path(), &[""]), "other", record("a", 1, 1, 1)).await;
    write(&open(dir.path(), &["c/"]), "other", record("a", 2, 2, 1)).await;
    let began = later();
    assert!(complete_since(&open(dir.path(), &[""]), "other") >= began);
}

#[tokio::test]
async fn an_index_that_grows_in_steps_has_each_entry_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(dir.path(), &[""]);
    for counter in 1..=60 {
        // some are larger than a part
        let size = if counter % 20 == 0 { 9_000 } else { 100 };
        write(&store, "k", record("a", counter, counter, size)).await;
        assert!(!store.journals().prepare("k", Duration::ZERO));
        assert_eq!(entries(&store, "k").len() as u64, counter);
        assert!(store.journals().prepare("k", Duration::ZERO));
    }
}
