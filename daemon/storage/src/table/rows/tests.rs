use std::fs;

use super::*;
use crate::{table::Table, testing::record};

/// Items and files that bodies take.
fn bodies(space: &RecordTree) -> (usize, usize) {
    let files = space.files.lsns().expect("listed");
    (space.chunks.items().count(), files.len())
}

#[test]
fn replacing_a_record_removes_its_body() {
    let dir = tempfile::tempdir().expect("temp dir");
    let table = Table::open(dir.path(), 16 << 20).expect("opens");
    let space = &table.records;
    let large = record("a", 1, 1, 100_000);
    let (old, _) = space.put(b"k", &large, 1).expect("stored");
    assert_eq!(old, None);
    assert_eq!(bodies(space), (0, 1));
    assert_eq!(space.get(b"k").expect("readable"), Some(large.clone()));
    assert!(table.size_on_disk().expect("counted") > 100_000);

    let middle = record("a", 2, 2, 20_000);
    space.put(b"k", &middle, 2).expect("stored");
    assert_eq!(bodies(space), (4, 0));
    assert_eq!(space.get(b"k").expect("readable"), Some(middle));
    space.put(b"k", &record("a", 3, 3, 10), 3).expect("stored");
    assert_eq!(bodies(space), (0, 0));

    space.put(b"k", &large, 4).expect("stored");
    space
        .put(b"k", &large, 4)
        .expect("a replayed write is the same write");
    assert_eq!(space.get(b"k").expect("readable"), Some(large));
    assert!(space.remove(b"k").expect("removed").is_some());
    assert_eq!((bodies(space), space.get(b"k")), ((0, 0), Ok(None)));
}

#[test]
fn a_write_succeeds_if_the_replaced_body_cannot_be_removed() {
    let dir = tempfile::tempdir().expect("temp dir");
    let table = Table::open(dir.path(), 16 << 20).expect("opens");
    let space = &table.records;
    let large = |n| record("a", n, n, 100_000);
    space.put(b"k", &large(1), 1).expect("stored");
    space.put(b"l", &large(1), 2).expect("stored");
    for lsn in [1, 2] {
        // a directory cannot be unlinked
        let file = dir.path().join(format!("bodies/records/{lsn:016x}"));
        fs::remove_file(&file).expect("removed");
        fs::create_dir(&file).expect("made");
    }
    assert!(!table.is_littered());
    let (old, _) = space.put(b"k", &large(2), 3).expect("stored");
    assert!(old.is_some(), "the replaced record is returned");
    assert!(table.is_littered());
    assert_eq!(space.get(b"k").expect("readable"), Some(large(2)));
    assert!(space.remove(b"l").expect("removed").is_some());
}

#[test]
fn after_a_failed_checkpoint_all_later_ones_fail() {
    let dir = tempfile::tempdir().expect("temp dir");
    let table = Table::open(dir.path(), 16 << 20).expect("opens");
    table.checkpoint(1).expect("durable");
    let large = record("a", 1, 1, 100_000);
    table.records.put(b"k", &large, 2).expect("stored");
    let (bodies, away) = (dir.path().join("bodies"), dir.path().join("away"));
    fs::rename(&bodies, &away).expect("renamed");
    let first = table.checkpoint(2).expect_err("the directory is missing");
    assert_eq!(table.checkpoint(2).expect_err("again"), first);
    fs::rename(&away, &bodies).expect("renamed");
    assert_eq!(table.checkpoint(3).expect_err("for good"), first);
}

#[test]
fn a_body_just_below_the_size_of_a_file_is_chunks() {
    let dir = tempfile::tempdir().expect("temp dir");
    let table = Table::open(dir.path(), 16 << 20).expect("opens");
    let space = &table.records;
    let most = LARGE_BYTES;
    let mut kinds = std::collections::HashSet::new();
    for (lsn, len) in (1..).zip(most - 60..most + 60) {
        let value = record("a", lsn, lsn, len);
        let (_, meta) = space.put(b"k", &value, lsn).expect("stored");
        let len = meta.body.expect("it is large").len;
        let expected = if (len as usize) < LARGE_BYTES {
            (11, 0)
        } else {
            (0, 1)
        };
        assert_eq!(bodies(space), expected, "{len}");
        assert_eq!(space.get(b"k").expect("readable"), Some(value));
        kinds.insert(expected);
    }
    assert_eq!(kinds.len(), 2, "both kinds occurred");
}

/// The format of earlier versions: chunks in the table, followed by empty items.
fn put_in_chunks(space: &RecordTree, key: &[u8], record: &Record, lsn: u64) {
    let encoded = record::encode(key, record, lsn).expect("encodes");
    let body = encoded.body.expect("it is large");
    let chunks: Vec<&[u8]> = body.chunks(CHUNK_BYTES).collect();
    let padding = std::iter::repeat_n([].as_slice(), PADDING as usize);
    for (index, chunk) in (0..).zip(chunks.into_iter().chain(padding)) {
        let key = chunk_key(lsn, index);
        space.chunks.insert(key, chunk).expect("stored");
    }
    space.heads.insert(key, encoded.head).expect("stored");
}

#[test]
fn large_bodies_of_earlier_versions_are_read_and_removed() {
    let dir = tempfile::tempdir().expect("temp dir");
    let table = Table::open(dir.path(), 16 << 20).expect("opens");
    let space = &table.records;
    for (lsn, key) in [(1, b"k"), (2, b"l")] {
        let large = record("a", lsn, lsn, 200_000);
        put_in_chunks(space, key, &large, lsn);
        assert_eq!(space.get(key).expect("readable"), Some(large));
    }
    let newer = record("a", 3, 3, 300_000);
    space.put(b"k", &newer, 3).expect("stored");
    assert_eq!(space.get(b"k").expect("readable"), Some(newer));
    assert!(space.remove(b"l").expect("removed").is_some());
    assert_eq!(bodies(space), (0, 1));
}

#[test]
fn orphans_are_removed_and_missing_bodies_are_damage() {
    let dir = tempfile::tempdir().expect("temp dir");
    let table = Table::open(dir.path(), 16 << 20).expect("opens");
    let space = &table.records;
    for (lsn, key, len) in [(1, b"k", 30_000), (2, b"l", 80_000), (3, b"m", 80_000)] {
        let value = record("a", lsn, lsn, len);
        space.put(key, &value, lsn).expect("stored");
    }
    space
        .chunks
        .insert(chunk_key(9, 0), b"left over")
        .expect("stored");
    space.files.write(10, b"left over").expect("stored");
    assert_eq!(space.remove_orphans(|lsn| lsn < 4), Ok(2));
    assert_eq!(bodies(space), (5, 2));
    for key in [b"k", b"l", b"m"] {
        assert!(space.get(key).expect("readable").is_some());
    }
    space.chunks.remove(chunk_key(1, 2)).expect("removed");
    space.files.remove(2).expect("removed");
    space.files.write(3, b"another").expect("stored");
    for key in [b"k", b"l", b"m"] {
        let read = space.get(key);
        assert!(matches!(read, Err(TableError::Damaged(_))), "{read:?}");
    }
}

/// Bytes that this process has handed to the system to write.
fn bytes_written() -> u64 {
    let io = fs::read_to_string("/proc/self/io").expect("the process's own counters");
    let line = io.lines().find_map(|line| line.strip_prefix("wchar: "));
    line.and_then(|n| n.parse().ok()).expect("a number")
}

/// In a process of its own, where nothing else writes.
#[test]
fn a_large_body_costs_the_disk_little_more_than_its_bytes() {
    const ALONE: &str = "RINGD_TEST_WRITES_ALONE";
    if std::env::var_os(ALONE).is_some() {
        return count_what_large_bodies_cost();
    }
    let name = "table::rows::tests::a_large_body_costs_the_disk_little_more_than_its_bytes";
    let done = std::process::Command::new(std::env::current_exe().expect("this program"))
        .args([name, "--exact", "--nocapture"])
        .env(ALONE, "1")
        .output()
        .expect("started");
    let output = String::from_utf8_lossy(&done.stderr);
    eprintln!("{output}");
    assert!(done.status.success(), "{output}");
    assert_eq!(
        output.matches("each byte was written").count(),
        2,
        "{output}"
    );
}

fn count_what_large_bodies_cost() {
    const BODY: usize = 1 << 20;
    const KEYS: u64 = 40;
    let dir = tempfile::tempdir().expect("temp dir");
    let table = Table::open(dir.path(), 64 << 20).expect("opens");
    // as chunks, a new body would be written at least 3.7 times, and a replacement 5 times
    for (round, most) in [(0, 1.1), (1, 1.1)] {
        let before = bytes_written();
        for n in 0..KEYS {
            let lsn = round * KEYS + n + 1;
            let value = record("a", lsn, lsn, BODY);
            let key = n.to_be_bytes();
            table.records.put(&key, &value, lsn).expect("stored");
        }
        table.checkpoint(round).expect("flushed");
        let written = bytes_written() - before;
        let times = written as f64 / (KEYS as usize * BODY) as f64;
        eprintln!("each byte was written {times:.2} times");
        assert!(times < most, "each byte was written {times:.2} times");
        assert!(times > 0.9, "not counted: {times:.2}");
    }
}

#[test]
fn items_stay_out_of_the_files_that_are_never_synced() {
    let dir = tempfile::tempdir().expect("temp dir");
    let table = Table::open(dir.path(), 16 << 20).expect("opens");
    let long = "k".repeat(1000);
    for round in 1..4_u64 {
        for i in 0..120_u64 {
            let key = format!("{long}{i:03}");
            let lsn = round * 1000 + i;
            let value = record("a", round, lsn, 4000);
            table
                .records
                .put(key.as_bytes(), &value, lsn)
                .expect("stored");
        }
        let lsn = round * 1000 + 900;
        let big = record("a", round, lsn, 1 << 20);
        table.records.put(b"big", &big, lsn).expect("stored");
    }
    table.checkpoint(1).expect("flushed");
    let blobs = fs::read_dir(dir.path().join("blobs")).expect("sled's directory");
    assert_eq!(blobs.count(), 0);
}
