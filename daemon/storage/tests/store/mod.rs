//! The engine as a whole, on real files.

mod bad_files;
mod basics;
mod bench;
mod commit_order;
mod compaction;
mod crash;
mod damage;
mod deadlines;
pub(super) mod disk_full;
mod foreign_files;
mod forgetting;
mod kill;
mod lost_log;
mod memtable;
mod model;
mod power_failure;
mod proposals;
mod rare_keys;
mod read_only;
mod salvage;
mod slow_disk;

use std::{fs, path::Path, time::Duration};

use super::{BRANCHES, RecoveryReport, Store, StoreConfig, commit_log::frame, testing::key};

pub(super) const PARTITIONS: u16 = 8;

pub(super) fn config(dir: &Path) -> StoreConfig {
    StoreConfig {
        accepts_lost_end: false,
        dir: dir.join("store"),
        partition_count: PARTITIONS,
        segment_bytes: 1 << 20,
        cache_bytes: 16 << 20,
        hint_bytes_max: 1 << 20,
        reserve_bytes: 1 << 20,
        min_free_bytes: 4 << 20,
        quiet: Duration::from_secs(3600),
        jobs: ringd_base::jobs::Jobs::default(),
        history: crate::JournalConfig::default(),
    }
}

pub(super) fn open(dir: &Path) -> (Store, RecoveryReport) {
    Store::open(config(dir)).expect("opens")
}

/// All leaves of a partition.
pub(super) fn all_leaves(store: &Store, partition: u16) -> Vec<u64> {
    let branches = 0..u16::try_from(BRANCHES).expect("few");
    branches
        .flat_map(|branch| store.digest_leaves(partition, branch))
        .collect()
}

/// Opens a store, and asserts that nothing was lost or set aside.
pub(super) fn reopen(dir: &Path) -> (Store, RecoveryReport) {
    let (store, report) = open(dir);
    assert!(
        !report.lost_data && report.set_aside.is_empty(),
        "{report:?}"
    );
    (store, report)
}

/// The one segment file of a small store.
pub(super) fn only_segment(dir: &Path) -> std::path::PathBuf {
    let log = dir.join("store/log");
    let mut files = fs::read_dir(log)
        .expect("readable")
        .map(|e| e.expect("readable").path())
        .filter(|path| path.extension().is_some_and(|e| e == "log"));
    let only = files.next().expect("a segment");
    assert!(files.next().is_none(), "more than one segment");
    only
}

/// Bytes in use in a segment, and the length of an incomplete frame after them.
pub(super) fn used(segment: &Path) -> (u64, u64) {
    let bytes = fs::read(segment).expect("readable");
    let first = segment.file_stem().and_then(|s| s.to_str()?.parse().ok());
    let scan = frame::scan(&bytes, first.expect("a number"), None);
    (scan.sound_len as u64, scan.torn_len as u64)
}

pub(super) fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("created");
    for entry in fs::read_dir(from).expect("readable") {
        let entry = entry.expect("readable");
        let target = to.join(entry.file_name());
        if entry.file_type().expect("readable").is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("copied");
        }
    }
}

/// A key of the given partition, different for each `n`.
pub(super) fn key_in(partition: u16, n: usize) -> ringmaster_shared::key::Key {
    (0..10_000)
        .map(|i| key(&format!("p{partition}-{n:05}-{i}")))
        .find(|k| k.partition(PARTITIONS) == partition)
        .expect("one in eight fits")
}
