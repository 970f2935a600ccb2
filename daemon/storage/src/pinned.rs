//! Notices that a path has stopped naming the file or directory that the store opened.

use std::{
    fs::{self, File, Metadata},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

pub(crate) struct Pinned {
    path: PathBuf,
    /// Open for reading, also so that no other file gets its inode number.
    pub file: File,
    inode: (u64, u64),
}

fn inode(found: &Metadata) -> (u64, u64) {
    (found.dev(), found.ino())
}

impl Pinned {
    pub fn open(path: &Path) -> io::Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            file: File::open(path)?,
            inode: inode(&fs::metadata(path)?),
        })
    }

    /// Whether it was deleted, renamed or replaced, or has fewer than `len` bytes. Other errors prove none of that.
    pub fn is_lost(&self, len: u64) -> bool {
        match fs::metadata(&self.path) {
            Ok(found) => inode(&found) != self.inode || found.len() < len,
            Err(e) => e.kind() == io::ErrorKind::NotFound,
        }
    }
}
