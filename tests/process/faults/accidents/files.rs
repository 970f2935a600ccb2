//! The kinds of file in a data directory, and what can happen to them.

use std::{
    fs::{self, File},
    io::Write,
    path::{Path, PathBuf},
};

use rustix::fs::{Advice, fadvise};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Files {
    Log,
    /// sled's file.
    Table,
    Snapshot,
    Bodies,
    TableSettings,
    Checkpoint,
    StoreId,
    LogEnd,
    Identity,
    History,
    /// All that the manual calls safe to delete.
    Disposable,
}

impl Files {
    pub const ALL: [Self; 11] = [
        Self::Log,
        Self::Table,
        Self::Snapshot,
        Self::Bodies,
        Self::TableSettings,
        Self::Checkpoint,
        Self::StoreId,
        Self::LogEnd,
        Self::Identity,
        Self::History,
        Self::Disposable,
    ];

    /// The kind of a file that [`below`] has listed.
    pub fn of(file: &Path) -> Self {
        let name = file.to_str().expect("UTF-8");
        let extension = file.extension().and_then(|extension| extension.to_str());
        match (name, extension) {
            ("identity.json", _) => Self::Identity,
            ("store/checkpoint", _) => Self::Checkpoint,
            ("store/in-use", _) => Self::StoreId,
            ("store/last-entry", _) => Self::LogEnd,
            ("store/table/db", _) => Self::Table,
            ("store/table/conf", _) => Self::TableSettings,
            _ if name.starts_with("store/history/") => Self::History,
            (_, Some("log")) => Self::Log,
            _ if name.starts_with("store/table/snap.") => Self::Snapshot,
            _ if name.starts_with("store/table/bodies/") => Self::Bodies,
            (
                "lock" | "load-history.json" | "store/lock" | "store/summary" | "store/ballast",
                _,
            )
            | (_, Some("spare" | "jsonl" | "tmp" | "new")) => Self::Disposable,
            _ => panic!("{name} is not in the table of accidents"),
        }
    }

    fn below(self, dir: &Path) -> impl Iterator<Item = PathBuf> {
        let all = below(dir).into_iter();
        all.filter(move |file| Self::of(file) == self)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Accident {
    Deleted,
    /// To half of what is in use, or a segment of the log within its first frames.
    Truncated,
    Zeroed,
    /// Replaced by the files of this kind in an older copy of the directory.
    Older,
}

impl Accident {
    pub const ALL: [Self; 4] = [Self::Deleted, Self::Truncated, Self::Zeroed, Self::Older];

    pub fn strike(self, files: Files, dir: &Path, older: &Path) {
        for file in files.below(dir) {
            let path = dir.join(&file);
            // a running node may have removed it
            let Ok(bytes) = fs::read(&path) else { continue };
            let open = || File::options().write(true).open(&path);
            let done = match self {
                Self::Older if older.join(&file).exists() => Ok(()),
                Self::Deleted | Self::Older => fs::remove_file(&path),
                Self::Truncated => {
                    let used = bytes.iter().rposition(|byte| !b"\0 ".contains(byte));
                    // a reused segment ends with stale frames, which nothing needs
                    let len = if files == Files::Log {
                        128
                    } else {
                        used.unwrap_or(0) / 2
                    };
                    open().and_then(|file| file.set_len(len as u64))
                }
                Self::Zeroed => open().and_then(|mut file| file.write_all(&vec![0; bytes.len()])),
            };
            assert!(
                done.is_ok() || !path.exists(),
                "{}: {done:?}",
                path.display()
            );
        }
        if self == Self::Older {
            for file in files.below(older) {
                fs::copy(older.join(&file), dir.join(&file)).expect("copied");
            }
        }
    }
}

/// All files in and below `dir`, relative to it.
pub fn below(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).expect("a directory").flatten() {
        let name = PathBuf::from(entry.file_name());
        if entry.path().is_dir() {
            files.extend(below(&entry.path()).iter().map(|file| name.join(file)));
        } else {
            files.push(name);
        }
    }
    files
}

/// What a reboot does to the files of a stopped node.
pub fn drop_cached_pages(dir: &Path) {
    for file in below(dir) {
        let file = File::open(dir.join(file)).expect("opens");
        file.sync_all().expect("synced");
        fadvise(&file, 0, None, Advice::DontNeed).expect("dropped");
    }
}
