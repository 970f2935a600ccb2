//! The file `last-entry`: where the commit log ends, recorded outside the log.
//!
//! A log that was truncated, deleted or replaced by an older copy looks like one that ends earlier. With this note, a
//! start can tell whether that has cost any entry.
//!
//! The committer overwrites the note after each sync of the log, but does not sync it. So it counts only in the same
//! boot, or after a clean close. A failed write leaves an earlier note, which never claims an entry that was not synced.
//!
//! ```text
//! note = lsn u64 | modification time of the closed table u64, or 0 | store u32 | boot u32 | crc u32
//! ```

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU32, Ordering},
};

use crate::{
    commit_log::frame::{u32_at, u64_at},
    recovery::marked_id,
    summary::boot,
};

pub(crate) const NAME: &str = "last-entry";
const LEN: usize = 8 + 8 + 4 + 4 + 4;

/// What the last process has recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LastEntry {
    pub lsn: u64,
    /// After a clean close: [`crate::table::modified`] at that moment.
    pub table_modified: Option<u64>,
}

/// Stands for an ID in the note.
fn tag(id: &str) -> u32 {
    crc32fast::hash(id.as_bytes())
}

/// A rollback may leave the note of a store that has been replaced since.
fn store_tag(dir: &Path) -> u32 {
    tag(&marked_id(dir).unwrap_or_default())
}

/// `None` unless the note is intact, current, and of the store in `dir`.
pub(crate) fn read(dir: &Path) -> Option<LastEntry> {
    let bytes = fs::read(dir.join(NAME)).ok()?;
    let is_intact = u32_at(&bytes, LEN - 4)? == crc32fast::hash(&bytes[..LEN - 4]);
    let table_modified = u64_at(&bytes, 8).filter(|time| *time != 0);
    let boot = boot();
    let is_same_boot = !boot.is_empty() && u32_at(&bytes, 20)? == tag(&boot);
    let is_current = table_modified.is_some() || is_same_boot;
    let note = LastEntry {
        lsn: u64_at(&bytes, 0)?,
        table_modified,
    };
    (is_intact && is_current && u32_at(&bytes, 16)? == store_tag(dir)).then_some(note)
}

/// Keeps the note current while the store is open.
pub(crate) struct Recorder {
    path: PathBuf,
    /// `None` if it could not be created, as on a full disk.
    file: Option<File>,
    store: AtomicU32,
    boot: u32,
}

impl Recorder {
    /// Durably withdraws the note of a clean close, because the log is about to grow beyond `lsn`.
    pub fn open(dir: &Path, lsn: u64) -> Self {
        let path = dir.join(NAME);
        let recorder = Self {
            file: open(&path).ok(),
            path,
            store: AtomicU32::new(store_tag(dir)),
            boot: tag(&boot()),
        };
        let write = |file: &File| {
            file.write_all_at(&recorder.encode(lsn, 0), 0)?;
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
            drop(file.write_all_at(&self.encode(lsn, 0), 0));
        }
    }

    /// A checkpoint covers the whole log, which ends at `lsn`.
    pub fn close(&self, lsn: u64, table_modified: u64) {
        // by its name, in case it was deleted
        let note = self.encode(lsn, table_modified);
        drop(open(&self.path).and_then(|file| file.write_all_at(&note, 0)));
    }

    fn encode(&self, lsn: u64, table_modified: u64) -> [u8; LEN] {
        let mut note = [0; LEN];
        note[..8].copy_from_slice(&lsn.to_le_bytes());
        note[8..16].copy_from_slice(&table_modified.to_le_bytes());
        note[16..20].copy_from_slice(&self.store.load(Ordering::Relaxed).to_le_bytes());
        note[20..24].copy_from_slice(&self.boot.to_le_bytes());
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
    fn a_note_counts_in_its_own_boot_or_after_a_clean_close_and_only_for_its_store() {
        let dir = tempfile::tempdir().expect("temp dir");
        let lsn = || read(dir.path()).map(|note| note.lsn);
        let mut recorder = Recorder::open(dir.path(), 3);
        assert_eq!(lsn(), Some(3));
        recorder.record(5);
        assert_eq!(lsn(), Some(5));

        recorder.boot = tag("an earlier boot");
        recorder.record(6);
        assert_eq!(lsn(), None, "a power failure may have kept later ones back");
        recorder.close(7, 99);
        let closed = read(dir.path()).expect("a note");
        assert_eq!((closed.lsn, closed.table_modified), (7, Some(99)));

        mark(dir.path(), "00000000000000aa").expect("marked");
        assert_eq!(lsn(), None, "of another store");
        recorder.set_store("00000000000000aa");
        recorder.close(8, 99);
        assert_eq!(lsn(), Some(8));

        let path = dir.path().join(NAME);
        let good = fs::read(&path).expect("readable");
        for i in 0..good.len() {
            let mut bad = good.clone();
            bad[i] ^= 1;
            for bytes in [&bad[..], &good[..i]] {
                fs::write(&path, bytes).expect("written");
                assert_eq!(lsn(), None, "byte {i}");
            }
        }
    }
}
