//! The file operations of the log, behind traits so that tests can check their order and inject
//! failures.
//!
//! Segments are preallocated in steps, and reused: a sync is cheaper if the length and the blocks of
//! the file do not change.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::FileExt,
    path::Path,
};

use ringd_base::failpoints::broken;
use rustix::fs::{FallocateFlags, fallocate};

/// How long a sync takes while tests slow the disk down.
const SLOW_SYNC: std::time::Duration = std::time::Duration::from_millis(250);
/// Space is allocated in steps of this, or a segment's size when that is less.
const ALLOCATE_STEP: u64 = 4 * 1024 * 1024;

/// A segment that is being written.
pub(crate) trait LogFile: Send {
    /// Adds `bytes` at the end.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// Returns when everything appended is on stable storage.
    fn sync(&mut self) -> io::Result<()>;
    /// Truncates the file to `len` bytes, durably, to undo a failed append.
    fn cut(&mut self, len: u64) -> io::Result<()>;
}

/// Creates and opens segments.
pub(crate) trait LogDisk: Send {
    /// A new file, or an existing one to be overwritten.
    fn create(&mut self, path: &Path) -> io::Result<Box<dyn LogFile>>;
    /// An existing file, to be continued at byte `at`.
    fn reopen(&mut self, path: &Path, at: u64) -> io::Result<Box<dyn LogFile>>;
    /// Gives a segment its name.
    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()>;
    /// Makes creations, renames and removals in `dir` durable.
    fn sync_dir(&mut self, dir: &Path) -> io::Result<()>;
}

/// Real files.
pub(crate) struct FileDisk {
    step: u64,
}

impl FileDisk {
    pub fn new(segment_bytes: u64) -> Self {
        Self {
            step: ALLOCATE_STEP.min(segment_bytes),
        }
    }
}

struct Segment {
    file: File,
    at: u64,
    /// The file is known to be allocated up to here.
    allocated: u64,
    step: u64,
}

impl Segment {
    /// Preallocates space so that `end` fits. Errors are left to the write, except for a full disk: that
    /// must be known before part of a frame is written.
    fn allocate(&mut self, end: u64) -> io::Result<()> {
        if end <= self.allocated {
            return Ok(());
        }
        let to = end.next_multiple_of(self.step.max(1));
        match fallocate(&self.file, FallocateFlags::empty(), self.at, to - self.at) {
            Ok(()) => self.allocated = to,
            Err(e @ (rustix::io::Errno::NOSPC | rustix::io::Errno::DQUOT)) => {
                // there may be space for `end`, but not for a whole step
                fallocate(&self.file, FallocateFlags::empty(), self.at, end - self.at)
                    .map_err(|_| e)?;
                self.allocated = end;
            }
            Err(_) => {}
        }
        Ok(())
    }
}

impl LogFile for Segment {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let end = self.at + bytes.len() as u64;
        self.allocate(end)?;
        self.file.write_all_at(bytes, self.at)?;
        self.at = end;
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        if broken("skip-sync") {
            return Ok(());
        }
        if broken("slow-sync") {
            std::thread::sleep(SLOW_SYNC);
        }
        self.file.sync_data()
    }

    fn cut(&mut self, len: u64) -> io::Result<()> {
        self.file.set_len(len)?;
        (self.at, self.allocated) = (len, len);
        self.file.sync_all()
    }
}

impl LogDisk for FileDisk {
    fn create(&mut self, path: &Path) -> io::Result<Box<dyn LogFile>> {
        self.reopen(path, 0)
    }

    fn reopen(&mut self, path: &Path, at: u64) -> io::Result<Box<dyn LogFile>> {
        let mut options = OpenOptions::new();
        options.write(true).create(at == 0).truncate(false);
        let file = options.open(path)?;
        Ok(Box::new(Segment {
            allocated: file.metadata()?.len(),
            file,
            at,
            step: self.step,
        }))
    }

    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn sync_dir(&mut self, dir: &Path) -> io::Result<()> {
        ringd_base::durable::sync_dir(dir)
    }
}
