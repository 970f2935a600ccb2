//! How much disk space the store takes and what it has set aside, measured at most once a second.

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::{
    recovery::set_aside::only_copy,
    table::{Table, compaction},
};

const TTL: Duration = Duration::from_secs(1);
/// Unit of `st_blocks`, whatever the file system's own.
const BLOCK_BYTES: u64 = 512;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Size {
    /// Bytes of the table.
    pub table: u64,
    /// Space of all files, also of what is only allocated: spare segments and the ballast. Without
    /// `set-aside`, which is not part of the store.
    pub taken: u64,
    pub only_copy: Option<PathBuf>,
}

#[derive(Default)]
pub(super) struct SizeCache(Mutex<Option<(Instant, Size)>>);

impl SizeCache {
    pub fn get(&self) -> Size {
        let cached = self.0.lock().clone();
        cached.map(|(_, size)| size).unwrap_or_default()
    }

    /// Measures the store in `dir`. What cannot be measured keeps its last value. A stalled rename blocks this,
    /// because it holds the kernel's lock of its directory.
    pub fn measure(&self, dir: &Path, table: &Table) {
        let last = match self.0.lock().clone() {
            Some((at, _)) if at.elapsed() < TTL => return,
            stale => stale.map(|(_, size)| size).unwrap_or_default(),
        };
        let size = Size {
            table: table.size_on_disk().unwrap_or(last.table),
            taken: taken(dir, table).unwrap_or(last.taken),
            only_copy: only_copy(dir),
        };
        *self.0.lock() = Some((Instant::now(), size));
    }
}

fn taken(dir: &Path, table: &Table) -> io::Result<u64> {
    // there may be very many large values, so these are counted as they change
    let mut sum = table.body_bytes();
    let copy = dir.join("table").join(compaction::DIRECTORY).join("db");
    sum += fs::metadata(copy).map_or(0, |found| found.blocks() * BLOCK_BYTES);
    for dir in [dir, &dir.join("log"), &dir.join("table")] {
        for entry in fs::read_dir(dir)? {
            match entry?.metadata() {
                Ok(found) if found.is_file() => sum += found.blocks() * BLOCK_BYTES,
                Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
                _ => {}
            }
        }
    }
    Ok(sum)
}
