//! The file `last-entry`: where the commit log ends, recorded outside the log.
//!
//! A log that was truncated, deleted or replaced by an older copy looks like one that ends earlier. With this note, a
//! start can tell whether that has cost any entry.
//!
//! The committer overwrites the note after each sync of the log, but does not sync it. So it is a lower bound: a failed
//! write leaves an earlier note, and old data may have a stale one. Only the note of a clean close is exact, and
//! only until sled opens the table again.
//!
//! ```text
//! note = lsn u64 | store u32 | boot u32 | table modified u64 | table snapshots u32 | crc u32
//! ```
//!
//! The fields of the table are 0 while the store is open. A clean close appends an [`Inventory`].

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU32, Ordering},
};

use crate::{
    checkpoint,
    commit_log::frame::{u32_at, u64_at},
    inventory::Inventory,
    own_files::LAST_ENTRY,
    recovery::marked_id,
    summary::boot,
    table::TableStamp,
};

const LEN: usize = 8 + 4 + 4 + 8 + 4 + 4;

/// What the last process has recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LastEntry {
    /// The log ends here, and a checkpoint covers it. `is_synced`: sled has not written since.
    Closed { lsn: u64, is_synced: bool },
    /// The log reaches at least this far.
    Open { lsn: u64 },
}

impl LastEntry {
    pub fn lsn(self) -> u64 {
        match self {
            Self::Closed { lsn, .. } | Self::Open { lsn } => lsn,
        }
    }
}

/// Stands for an ID in the note.
fn tag(id: &str) -> u32 {
    crc32fast::hash(id.as_bytes())
}

/// A rollback may leave the note of a store that has been replaced since.
fn store_tag(dir: &Path) -> u32 {
    tag(&marked_id(dir).unwrap_or_default())
}

/// `None` unless the note is intact, and describes the store in `dir` as it is.
pub(crate) fn read(dir: &Path) -> Option<LastEntry> {
    let bytes = fs::read(dir.join(LAST_ENTRY)).ok()?;
    let is_intact = u32_at(&bytes, LEN - 4)? == crc32fast::hash(&bytes[..LEN - 4]);
    if !is_intact || u32_at(&bytes, 8)? != store_tag(dir) {
        return None;
    }
    let (lsn, modified) = (u64_at(&bytes, 0)?, u64_at(&bytes, 16)?);
    if modified == 0 {
        return Some(LastEntry::Open { lsn });
    }
    // with another checkpoint or other snapshots, a process has run since, or the operator has restored a copy
    if matches!(checkpoint::read(dir), Ok(Some(at)) if at != lsn) {
        return None;
    }
    let table = TableStamp::of(&dir.join("table"))?;
    let is_synced = table.modified == modified;
    (table.snapshots == u32_at(&bytes, 24)?).then_some(LastEntry::Closed { lsn, is_synced })
}

/// What a clean close has recorded of the table: when sled's file was written, and the inventory.
pub(crate) fn table_at_close(dir: &Path) -> Option<(u64, Option<Inventory>)> {
    let bytes = fs::read(dir.join(LAST_ENTRY)).ok()?;
    let (note, rest) = bytes.split_at_checked(LEN)?;
    Some((u64_at(note, 16)?, Inventory::after(note, rest)))
}

/// Keeps the note current while the store is open.
pub(crate) struct Recorder {
    path: PathBuf,
    /// `None` if it could not be created, as on a full disk.
    file: Option<File>,
    store: AtomicU32,
    /// Part of the format, and never read.
    boot: u32,
}

impl Recorder {
    /// Durably withdraws the note of a clean close, because the log is about to grow beyond `lsn`.
    pub fn open(dir: &Path, lsn: u64) -> Self {
        let path = dir.join(LAST_ENTRY);
        let recorder = Self {
            file: open(&path).ok(),
            path,
            store: AtomicU32::new(store_tag(dir)),
            boot: tag(&boot()),
        };
        let write = |file: &File| {
            file.write_all_at(&recorder.encode(lsn, TableStamp::default()), 0)?;
            file.set_len(LEN as u64)?;
            file.sync_data()
        };
        if recorder
            .file
            .as_ref()
            .is_none_or(|file| write(file).is_err())
        {
            drop(fs::remove_file(&recorder.path));
        }
        recorder
    }

    /// Later notes are of the store with this ID.
    pub fn set_store(&self, id: &str) {
        self.store.store(tag(id), Ordering::Relaxed);
    }

    /// The entries up to `lsn` are synced.
    pub fn record(&self, lsn: u64) {
        if let Some(file) = &self.file {
            drop(file.write_all_at(&self.encode(lsn, TableStamp::default()), 0));
        }
    }

    /// A checkpoint covers the whole log, which ends at `lsn`.
    pub fn close(&self, lsn: u64, table: TableStamp) {
        let mut note = self.encode(lsn, table).to_vec();
        if let Ok(inventory) = Inventory::of(&self.path.with_file_name("table")) {
            inventory.append_to(&mut note);
        }
        // by its name, in case it was deleted
        drop(open(&self.path).and_then(|file| file.write_all_at(&note, 0)));
    }

    fn encode(&self, lsn: u64, table: TableStamp) -> [u8; LEN] {
        let mut note = [0; LEN];
        note[..8].copy_from_slice(&lsn.to_le_bytes());
        note[8..12].copy_from_slice(&self.store.load(Ordering::Relaxed).to_le_bytes());
        note[12..16].copy_from_slice(&self.boot.to_le_bytes());
        note[16..24].copy_from_slice(&table.modified.to_le_bytes());
        note[24..28].copy_from_slice(&table.snapshots.to_le_bytes());
        let crc = crc32fast::hash(&note[..LEN - 4]);
        note[LEN - 4..].copy_from_slice(&crc.to_le_bytes());
        note
    }
}

fn open(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.write(true).create(true).truncate(false).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recovery::mark;

    #[test]
    fn a_note_counts_only_for_its_store_and_is_exact_only_until_the_table_opens_again() {
        let dir = tempfile::tempdir().expect("temp dir");
        let table = dir.path().join("table");
        fs::create_dir(&table).expect("made");
        let db = File::create(table.join("db")).expect("created");
        let note = || read(dir.path());
        let open = |lsn| Some(LastEntry::Open { lsn });
        let closed = |lsn, is_synced| Some(LastEntry::Closed { lsn, is_synced });
        let mut recorder = Recorder::open(dir.path(), 3);
        assert_eq!(note(), open(3));
        recorder.boot = tag("an earlier boot");
        recorder.record(6);
        assert_eq!(note(), open(6));

        recorder.close(7, TableStamp::of(&table).expect("a table"));
        assert_eq!(note(), closed(7, true));
        db.set_modified(std::time::UNIX_EPOCH).expect("set");
        assert_eq!(note(), closed(7, false));
        fs::write(table.join("snap.0000000000000060"), "").expect("written");
        assert_eq!(note(), None, "opened since");

        recorder.record(8);
        mark(dir.path(), "00000000000000aa").expect("marked");
        assert_eq!(note(), None, "of another store");
        recorder.set_store("00000000000000aa");
        recorder.record(9);
        assert_eq!(note(), open(9));

        let path = dir.path().join(LAST_ENTRY);
        let good = fs::read(&path).expect("readable");
        for i in 0..LEN {
            let mut bad = good.clone();
            bad[i] ^= 1;
            for bytes in [&bad[..], &good[..i]] {
                fs::write(&path, bytes).expect("written");
                assert_eq!(note(), None, "byte {i}");
            }
        }
    }
}
