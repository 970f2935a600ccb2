use ringd_storage::StoreConfig;
use ringmaster_shared::{clock::Hlc, version::Record};

use super::*;
use crate::{
    fixtures::storage::{expiring, key, record, tombstone},
    queries::sizes::merged,
};

const PARTITIONS: u16 = 64;

struct Filled {
    store: Store,
    _dir: tempfile::TempDir,
}

async fn filled(entries: impl IntoIterator<Item = (String, Record)>) -> Filled {
    let dir = tempfile::tempdir().expect("a directory");
    let opened = Store::open(StoreConfig::for_tests(dir.path(), PARTITIONS));
    let (store, _) = opened.expect("opens");
    let entries: Vec<_> = entries.into_iter().map(|(k, r)| (key(&k), r)).collect();
    for part in entries.chunks(1000) {
        let stored = store.merge_many_issued(part.to_vec(), Hlc(u64::MAX));
        stored.await.expect("stored");
    }
    Filled { store, _dir: dir }
}

fn values(prefix: &str, keys: usize, bytes: usize) -> impl Iterator<Item = (String, Record)> {
    (0..keys).map(move |n| (format!("{prefix}{n:05}"), record("a", 1, 10, bytes)))
}

fn sample(store: &Store, scope: &Scope, go_on: impl FnMut() -> bool) -> Report {
    let all: Vec<_> = (0..PARTITIONS).collect();
    of(store, scope, &all, 10, go_on).expect("readable")
}

fn size_of(sizes: &SizesResponse, prefix: &str) -> Size {
    let row = sizes.prefixes.iter().find(|row| row.prefix == prefix);
    row.unwrap_or_else(|| panic!("{prefix}: {sizes:?}")).size
}

fn is_near(size: Size, bytes: u64) -> bool {
    size.estimated && size.bytes.abs_diff(bytes) < bytes / 10
}

#[tokio::test]
async fn a_large_folder_is_sampled_and_small_ones_and_large_values_are_exact() {
    let sessions = values("s/", 30, 3).map(|(key, record)| (key, expiring(record, u64::MAX / 2)));
    let entries = values("u:", 8000, 13)
        .chain(values("u:big", 3, 50_000))
        .chain(sessions)
        .chain(values("loose", 2, 0))
        .chain([("gone:1".to_owned(), tombstone("a", 1, 10))]);
    let filled = filled(entries).await;
    let sizes = sample(&filled.store, &Scope::default(), || true).sizes;
    assert!(
        is_near(size_of(&sizes, "u:"), 8000 * 20 + 150_000),
        "{sizes:?}"
    );
    let exact = |keys, bytes, expiring| Size {
        keys,
        bytes,
        expiring,
        estimated: false,
    };
    assert_eq!(size_of(&sizes, "s/"), exact(30, 300, 30));
    assert_eq!(size_of(&sizes, ""), exact(2, 20, 0));
    assert_eq!(sizes.prefixes.len(), 3);
    assert!(
        sizes.largest[..3]
            .iter()
            .all(|k| k.key.starts_with("u:big"))
    );

    let within = |prefix: &str| {
        let scope = Scope {
            prefix: prefix.to_owned(),
            readable: Some(vec!["s/".to_owned()]),
        };
        sample(&filled.store, &scope, || true).sizes
    };
    let seen = within("");
    assert_eq!((seen.prefixes.len(), seen.total), (1, sizes.total));
    assert!(seen.largest.iter().all(|k| k.key.starts_with("s/")));
    assert_eq!(within("u:"), SizesResponse::default());
}

#[tokio::test]
async fn tiny_folders_are_not_scaled_up_but_count_in_the_total() {
    let tiny = (0..6000).map(|n| (format!("{n:05}:"), record("a", 1, 10, 14)));
    let filled = filled(tiny.chain(values("t:", 200, 993))).await;
    // the search is cut short once, as by its limit
    let mut calls = 0;
    let report = sample(&filled.store, &Scope::default(), || {
        calls += 1;
        calls != 16
    });
    assert!(!report.lists_all);
    let sizes = report.sizes;
    assert_eq!(size_of(&sizes, "t:").bytes, 200_000);
    assert!(sizes.prefixes[1..].iter().all(|row| row.size.keys == 1));
    assert!(is_near(sizes.total, 320_000), "{:?}", sizes.total);
}

#[tokio::test]
async fn partitions_without_a_report_are_extrapolated() {
    let filled = filled(values("u:", 2000, 13)).await;
    let half: Vec<_> = (0..PARTITIONS / 2).collect();
    let report = of(&filled.store, &Scope::default(), &half, 10, || true).expect("readable");
    assert!(!report.sizes.total.estimated);
    let sizes = merged(vec![report], (1, 2), 10);
    assert!(is_near(size_of(&sizes, "u:"), 40_000), "{sizes:?}");
}
