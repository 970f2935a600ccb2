//! The file `position`: up to which entry of the commit log the journals were kept.
//!
//! It is written before each append to the log, and never synced. If the log ends elsewhere at a start, the journals
//! have missed writes: a process without them has run, or the store was replaced. If the machine has booted since, and
//! the store was not closed, they may have lost their last appends.
//!
//! ```text
//! position = lsn before the append u64 | lsn after it u64 | boot u32, or 0 after a clean close | crc u32
//! ```

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::Path,
};

use ringd_base::failpoints::broken;

use crate::{
    commit_log::frame::{u32_at, u64_at},
    summary::boot,
};

pub const NAME: &str = "position";
const LEN: usize = 24;
const CLOSED: u32 = 0;

#[derive(Default)]
pub struct Position {
    file: Option<File>,
    boot: u32,
    lsns: (u64, u64),
    /// The state file lacks a gap, so no later process may trust it.
    is_withdrawn: bool,
}

fn boot_tag() -> Option<u32> {
    let id = boot();
    (!id.is_empty()).then(|| crc32fast::hash(id.as_bytes()).max(1))
}

pub fn continues_at(dir: &Path, lsn: u64) -> bool {
    let check = || {
        let bytes = fs::read(dir.join(NAME)).ok()?;
        let is_intact = u32_at(&bytes, LEN - 4)? == crc32fast::hash(&bytes[..LEN - 4]);
        let boot = u32_at(&bytes, 16)?;
        let is_whole = boot == CLOSED || Some(boot) == boot_tag() || broken("history-boot");
        Some(is_intact && is_whole && [u64_at(&bytes, 0)?, u64_at(&bytes, 8)?].contains(&lsn))
    };
    check() == Some(true)
}

pub fn forget(dir: &Path) {
    drop(fs::remove_file(dir.join(NAME)));
}

impl Position {
    /// It is withdrawn until the state of this process is saved.
    pub fn open(dir: &Path, lsn: u64) -> Self {
        forget(dir);
        Self {
            file: File::create_new(dir.join(NAME)).ok(),
            boot: boot_tag().unwrap_or(u32::MAX),
            lsns: (lsn, lsn),
            is_withdrawn: true,
        }
    }

    pub fn expect(&mut self, before: u64, after: u64) {
        self.lsns = (before, after);
        if !self.is_withdrawn {
            self.write();
        }
    }

    pub fn set_withdrawn(&mut self, is_withdrawn: bool) {
        if std::mem::replace(&mut self.is_withdrawn, is_withdrawn) != is_withdrawn {
            self.write();
        }
    }

    /// All files of the journals are synced.
    pub fn close(&mut self, lsn: u64) {
        (self.lsns, self.boot) = ((lsn, lsn), CLOSED);
        self.write();
        drop(self.file.take().map(|file| file.sync_data()));
    }

    /// After a failure, the file names an earlier entry, which counts as a gap.
    fn write(&self) {
        let mut note = [0; LEN];
        if !self.is_withdrawn {
            note[..8].copy_from_slice(&self.lsns.0.to_le_bytes());
            note[8..16].copy_from_slice(&self.lsns.1.to_le_bytes());
            note[16..20].copy_from_slice(&self.boot.to_le_bytes());
            let crc = crc32fast::hash(&note[..LEN - 4]);
            note[LEN - 4..].copy_from_slice(&crc.to_le_bytes());
        }
        if let Some(file) = &self.file {
            drop(file.write_all_at(&note, 0));
        }
    }
}
