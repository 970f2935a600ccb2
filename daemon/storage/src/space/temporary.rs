//! The second file that exists during a compaction: first the copy, then the old file.
//!
//! Its space counts as free, because the compaction gives it back before the disk is full. So a
//! compaction never makes the store read-only, and never stops its deletes.

use std::{fs::File, io, os::unix::fs::MetadataExt, path::Path};

use super::guard::{Guard, free_bytes};

/// Until this is dropped, the guard counts the space of one file as free.
pub(crate) struct Temporary<'a>(pub(super) &'a Guard);

impl Temporary<'_> {
    pub fn set(&self, file: &File) {
        self.0.set_temporary(file.try_clone().ok());
    }
}

impl Drop for Temporary<'_> {
    fn drop(&mut self) {
        self.0.set_temporary(None);
    }
}

/// The least free space on the disks of the store in `dir`, if `file` did not exist.
pub(super) fn free_bytes_without(file: &File, dir: &Path) -> io::Result<u64> {
    let mut least = u64::MAX;
    for part in [dir, &dir.join("log"), &dir.join("table")] {
        // the file may grow or shrink between these calls
        let (before, free, after) = (file.metadata()?, free_bytes(part)?, file.metadata()?);
        let is_here = part.metadata()?.dev() == after.dev();
        let taken = before.blocks().max(after.blocks()) * 512;
        least = least.min(free.saturating_add(if is_here { taken } else { 0 }));
    }
    Ok(least)
}
