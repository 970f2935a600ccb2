//! Identifies the content of a file without reading it.

use std::{fs, os::unix::fs::MetadataExt, path::Path, time::SystemTime};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileVersion {
    device: u64,
    inode: u64,
    changed: SystemTime,
    bytes: u64,
}

impl FileVersion {
    /// Follows symlinks; `None` for a missing file.
    pub fn of(path: &Path) -> Option<Self> {
        let file = fs::metadata(path).ok()?;
        Some(Self {
            device: file.dev(),
            inode: file.ino(),
            changed: file.modified().ok()?,
            bytes: file.len(),
        })
    }
}
