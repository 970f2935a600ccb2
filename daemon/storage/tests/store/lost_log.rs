//! Other programs delete or change the files of the log. The table of accidents in the workspace's `tests/process/faults` has
//! the common cases with real nodes.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{
    config, copy_dir,
    crash::{fill, holds, picture},
    disk_full::until,
    only_segment, open, reopen, used,
};
use crate::{
    Contents, LogEnd, StorageError, Store, StoreConfig, checkpoint,
    commit_log::files::list_segments,
    last_entry,
    testing::{key, record},
};

const ID: &str = "00000000000000aa";

fn segments(dir: &Path) -> Vec<PathBuf> {
    let all = list_segments(&dir.join("store/log")).expect("listed");
    all.into_iter().map(|segment| segment.path).collect()
}

fn flip(file: &Path, at: usize) {
    let mut bytes = fs::read(file).expect("readable");
    bytes[at] ^= 1;
    fs::write(file, bytes).expect("written");
}

fn contents(dir: &Path) -> Contents {
    Contents::of(&dir.join("store")).expect("readable")
}

/// As a node without replicas does it. Returns whether the log had lost its end.
fn open_as_it_is(dir: &Path) -> (Store, bool) {
    let accepts_lost_end = contents(dir).log_end != LogEnd::Intact;
    let (store, report) = Store::open(StoreConfig {
        accepts_lost_end,
        ..config(dir)
    })
    .expect("opens");
    assert!(!report.lost_data, "{report:?}");
    (store, accepts_lost_end || report.was_table_ahead)
}

type Accident = fn(&Path);

/// To the only segment.
const ACCIDENTS: [Accident; 6] = [
    |segment| fs::remove_file(segment).expect("removed"),
    |segment| fs::remove_dir_all(segment.parent().expect("the log")).expect("removed"),
    // NFS does this to a deleted file that is open
    |segment| fs::rename(segment, segment.with_file_name(".nfs0001")).expect("renamed"),
    |segment| fs::write(segment, "").expect("truncated"),
    |segment| fs::write(segment, vec![0; 1 << 20]).expect("zeroed"),
    |segment| {
        let bytes = fs::read(segment).expect("readable");
        fs::write(segment, &bytes[..used(segment).0 as usize - 1]).expect("truncated");
    },
];

#[tokio::test]
async fn the_next_write_replaces_a_lost_segment() {
    for (n, accident) in ACCIDENTS.into_iter().enumerate() {
        let dir = tempfile::tempdir().expect("temp dir");
        let (store, _) = open(dir.path());
        fill(&store, 20).await;
        accident(&only_segment(dir.path()));
        fill(&store, 25).await;
        let before = picture(&store);
        drop(store);
        let (store, _) = reopen(dir.path());
        assert!(
            holds(&store, 25) && picture(&store) == before,
            "accident {n}"
        );
    }
}

#[tokio::test]
async fn a_start_reports_a_lost_segment_unless_the_table_has_all_its_entries() {
    let cases = [true, false].map(|is_closed| ACCIDENTS.map(|accident| (is_closed, accident)));
    for (n, (is_closed, accident)) in cases.into_iter().flatten().enumerate() {
        let dir = tempfile::tempdir().expect("temp dir");
        let (store, _) = open(dir.path());
        store.mark_in_use(ID).expect("marked");
        fill(&store, 20).await;
        if is_closed {
            store.close().await.expect("closed");
        }
        drop(store);
        accident(&only_segment(dir.path()));
        let (store, has_lost_end) = open_as_it_is(dir.path());
        assert_eq!(
            (has_lost_end, holds(&store, 20)),
            (!is_closed, is_closed),
            "case {n}"
        );
        fill(&store, 25).await;
        drop(store);
        assert!(holds(&reopen(dir.path()).0, 25), "case {n}");
    }
}

/// As after a power failure, or an upgrade.
#[tokio::test]
async fn without_the_note_a_log_with_no_visible_end_is_a_loss() {
    for (n, accident) in ACCIDENTS[..5].iter().enumerate() {
        let dir = tempfile::tempdir().expect("temp dir");
        let (store, _) = open(dir.path());
        store.mark_in_use(ID).expect("marked");
        fill(&store, 1).await;
        drop(store);
        accident(&only_segment(dir.path()));
        fs::remove_file(dir.path().join("store/last-entry")).expect("removed");
        assert_eq!(
            contents(dir.path()).log_end,
            LogEnd::Unknown,
            "accident {n}"
        );
    }
}

/// In old data, a later process may have left the note as it found it.
#[tokio::test]
async fn the_note_of_an_earlier_close_proves_nothing() {
    let dir = tempfile::tempdir().expect("temp dir");
    let note = dir.path().join("store/last-entry");
    let (store, _) = open(dir.path());
    fill(&store, 5).await;
    store.close().await.expect("closed");
    drop(store);
    let earlier = fs::read(&note).expect("readable");
    fill(&reopen(dir.path()).0, 10).await;
    fs::write(&note, earlier).expect("written");
    fs::remove_file(only_segment(dir.path())).expect("removed");
    assert_eq!(contents(dir.path()).log_end, LogEnd::Unknown);
}

/// A copy of old data has no note, so that of the later store remains.
#[tokio::test]
async fn a_copy_that_is_restored_over_a_later_store_opens() {
    let (dir, copy) = (
        tempfile::tempdir().expect("temp dir"),
        tempfile::tempdir().expect("temp dir"),
    );
    for keys in [5, 10] {
        let (store, _) = reopen(dir.path());
        fill(&store, keys).await;
        store.close().await.expect("closed");
        drop(store);
        if keys == 5 {
            copy_dir(dir.path(), copy.path());
        }
    }
    fs::remove_file(copy.path().join("store/last-entry")).expect("removed");
    fs::remove_dir_all(dir.path().join("store/table")).expect("removed");
    copy_dir(copy.path(), dir.path());
    assert_eq!(reopen(dir.path()).0.stats().keys, 5);
}

/// The table has bodies whose LSNs the log would use again.
#[tokio::test]
async fn a_store_whose_table_is_ahead_of_its_log_keeps_every_value() {
    let value = |n: u64| {
        (
            key(&format!("sized-{n}")),
            record("a", n, n, [20_000, 70_000][n as usize % 2]),
        )
    };
    for has_note in [true, false] {
        let (dir, copy) = (
            tempfile::tempdir().expect("temp dir"),
            tempfile::tempdir().expect("temp dir"),
        );
        let write = async |store: &Store, numbers: std::ops::Range<u64>| {
            for (key, record) in numbers.map(value) {
                store.merge(key, record).await.expect("stored");
            }
        };
        let (store, _) = open(dir.path());
        write(&store, 1..3).await;
        copy_dir(&dir.path().join("store/log"), copy.path());
        write(&store, 3..7).await;
        store.inner.core.table.checkpoint(6).expect("synced");
        drop(store);
        copy_dir(copy.path(), &dir.path().join("store/log"));
        if !has_note {
            fs::remove_file(dir.path().join("store/last-entry")).expect("removed");
        }

        let (store, has_lost_end) = open_as_it_is(dir.path());
        assert_eq!((has_lost_end, store.stats().keys), (true, 6));
        write(&store, 7..11).await;
        drop(store);
        let (store, has_lost_end) = open_as_it_is(dir.path());
        assert!(!has_lost_end);
        for (key, record) in (1..11).map(value) {
            assert!(store.get(&key) == Ok(Some(record)), "{key}");
        }
    }
}

#[tokio::test]
async fn a_copy_without_a_checkpoint_opens_under_that_of_a_later_store() {
    let (dir, copy) = (
        tempfile::tempdir().expect("temp dir"),
        tempfile::tempdir().expect("temp dir"),
    );
    fill(&open(dir.path()).0, 5).await;
    copy_dir(dir.path(), copy.path());
    let (store, _) = reopen(dir.path());
    fill(&store, 10).await;
    store.close().await.expect("closed");
    drop(store);
    copy_dir(copy.path(), dir.path());
    let (store, has_lost_end) = open_as_it_is(dir.path());
    assert!(has_lost_end && holds(&store, 5));
}

#[tokio::test]
async fn the_inventory_of_a_close_shows_what_a_copy_lacks() {
    let dir = tempfile::tempdir().expect("temp dir");
    let path = |name: &str| dir.path().join("store").join(name);
    let write_and_close = async |n: u64| {
        let (store, _) = reopen(dir.path());
        store
            .merge(key(&format!("large-{n}")), record("a", n, n, 70_000))
            .await
            .expect("stored");
        assert!(Contents::are_in_use(&path("")));
        store.close().await.expect("closed");
    };
    let closed = || contents(dir.path()).closed.expect("closed");
    write_and_close(1).await;
    let earlier = fs::read(path("last-entry")).expect("readable");
    assert_eq!(
        (closed().missing_values, closed().is_table_older),
        (Some(0), false)
    );
    fs::write(path("table/bodies/records/0000000000000001"), "half").expect("truncated");
    assert_eq!(closed().missing_values, Some(1));
    assert_eq!(
        reopen(dir.path()).0.keys_of_lost_values(false),
        Ok(vec![key("large-1")])
    );

    write_and_close(2).await;
    let db = fs::File::options()
        .write(true)
        .open(path("table/db"))
        .expect("opens");
    db.set_len(1)
        .and(db.set_modified(std::time::UNIX_EPOCH))
        .expect("changed");
    assert!(closed().is_table_smaller && closed().is_table_older);

    // old data: a later note before a stale inventory
    let note = fs::read(path("last-entry")).expect("readable");
    fs::write(path("last-entry"), [&note[..32], &earlier[32..]].concat()).expect("written");
    assert_eq!(closed().missing_values, None);
}

/// sled keeps the name of its snapshot as long as little is written.
#[tokio::test]
async fn the_note_of_a_close_counts_only_with_its_checkpoint() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = open(dir.path());
    fill(&store, 5).await;
    store.close().await.expect("closed");
    drop(store);
    let store = dir.path().join("store");
    assert!(last_entry::read(&store).is_some());
    checkpoint::write(&store, 3).expect("written");
    assert_eq!(last_entry::read(&store), None);
}

#[tokio::test]
async fn damage_that_costs_no_entry_after_the_checkpoint_is_left_behind() {
    // the magic, the salt, and two frames
    for at in [3, 20, 60, 400] {
        let dir = tempfile::tempdir().expect("temp dir");
        let (store, _) = open(dir.path());
        fill(&store, 20).await;
        store.close().await.expect("closed");
        drop(store);
        fill(&reopen(dir.path()).0, 30).await;
        let damaged = only_segment(dir.path());
        flip(&damaged, at);
        let (store, report) = reopen(dir.path());
        assert!(report.replayed == 10 && holds(&store, 30), "byte {at}");
        until("the segment is removed", async || !damaged.exists()).await;
        fill(&store, 35).await;
        drop(store);
        assert!(holds(&reopen(dir.path()).0, 35), "byte {at}");
    }
}

/// As `find -mtime +7 -delete` does.
#[tokio::test]
async fn an_idle_store_notices_the_loss_of_a_closed_segment() {
    let dir = tempfile::tempdir().expect("temp dir");
    let config = StoreConfig {
        quiet: Duration::from_secs(10),
        ..config(dir.path())
    };
    let (store, _) = Store::open(config).expect("opens");
    let large = record("a", 1, 1, 1 << 20);
    store
        .merge(key("large"), large.clone())
        .await
        .expect("stored");
    fill(&store, 5).await;
    let [closed, _] = &segments(dir.path())[..] else {
        panic!("not two segments");
    };
    fs::remove_file(closed).expect("removed");
    until("the log forgets the segment", async || {
        store
            .inner
            .core
            .log_bytes
            .load(std::sync::atomic::Ordering::Relaxed)
            < 1 << 20
    })
    .await;
    drop(store);
    let (store, _) = reopen(dir.path());
    assert!(holds(&store, 5) && store.get(&key("large")) == Ok(Some(large)));
}

#[tokio::test]
async fn a_store_whose_log_disk_is_gone_still_closes_with_all_its_data() {
    let dir = tempfile::tempdir().expect("temp dir");
    let disk = dir.path().join("disk");
    fs::create_dir(&disk).expect("made");
    fs::create_dir(dir.path().join("store")).expect("made");
    std::os::unix::fs::symlink(&disk, dir.path().join("store/log")).expect("linked");
    let (store, _) = open(dir.path());
    fill(&store, 5).await;
    fs::remove_dir_all(&disk).expect("removed");
    store.close().await.expect("closed");
    drop(store);
    fs::create_dir(&disk).expect("made");
    assert!(holds(&reopen(dir.path()).0, 5));
}

#[tokio::test]
async fn a_store_without_its_directory_acknowledges_no_write_and_creates_no_file() {
    let accidents: [Accident; 2] = [
        |store| fs::remove_dir_all(store).expect("removed"),
        |store| fs::rename(store, store.with_file_name("moved")).expect("moved"),
    ];
    for accident in accidents {
        let dir = tempfile::tempdir().expect("temp dir");
        // a new ballast could get in the way of the removal
        let config = StoreConfig {
            reserve_bytes: 0,
            ..config(dir.path())
        };
        let (store, _) = Store::open(config).expect("opens");
        accident(&dir.path().join("store"));
        let written = store.merge(key("k"), record("a", 1, 1, 10)).await;
        assert!(
            matches!(written, Err(StorageError::Poisoned(_))),
            "{written:?}"
        );
        assert!(!dir.path().join("store").exists());
    }
}

#[tokio::test]
async fn a_store_writes_no_checkpoint_into_a_copy_that_has_replaced_it() {
    let (dir, copy) = (
        tempfile::tempdir().expect("temp dir"),
        tempfile::tempdir().expect("temp dir"),
    );
    fill(&open(dir.path()).0, 5).await;
    copy_dir(dir.path(), copy.path());
    let (store, _) = reopen(dir.path());
    fill(&store, 10).await;
    fs::rename(dir.path().join("store"), dir.path().join("old")).expect("moved");
    fs::rename(copy.path().join("store"), dir.path().join("store")).expect("moved");
    assert!(store.close().await.is_err());
    drop(store);
    assert_eq!(reopen(dir.path()).0.stats().keys, 5);
}

/// As a job that truncates old logs does.
#[tokio::test]
async fn unreadable_segments_at_the_end_of_the_log_are_no_hole() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = open(dir.path());
    fill(&store, 5).await;
    store.close().await.expect("closed");
    drop(store);
    fill(&reopen(dir.path()).0, 8).await;
    let first = only_segment(dir.path());
    for segment in [first.with_file_name("00000000000000000009.log"), first] {
        fs::write(segment, "").expect("truncated");
    }
    assert!(!contents(dir.path()).has_hole);
    let (store, has_lost_end) = open_as_it_is(dir.path());
    assert!(has_lost_end && holds(&store, 5));
    fill(&store, 10).await;
    drop(store);
    assert!(holds(&reopen(dir.path()).0, 10));
}
