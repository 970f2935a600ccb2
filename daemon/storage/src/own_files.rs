//! Which files in the directory of a store are its own. The store deletes no others, and needs no rights to them.
//!
//! An operator may keep notes or links there, and a mount point has a `lost+found`. A directory of the store may
//! itself be a link or a mount point.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use ringd_base::{
    durable::sync_dir,
    permissions::{self, Need},
};

use crate::{
    commit_log::files::is_log_file,
    journal,
    table::{compaction, page_cache},
};

/// The file of [`crate::last_entry`].
pub(crate) const LAST_ENTRY: &str = "last-entry";

/// A directory that the store writes to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Directory {
    Store,
    Log,
    Table,
    /// sled's large pages.
    Blobs,
    /// One directory for each tree.
    Bodies,
    BodiesOfTree,
    History,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Own {
    File(Need),
    /// A start replaces it, or does without it.
    Disposable,
    Directory(Directory),
}

impl Directory {
    /// What the store keeps here under this name.
    pub fn own(self, name: &str) -> Option<Own> {
        let is_hex = |text: &str| text.len() == 16 && text.bytes().all(|b| b.is_ascii_hexdigit());
        let is_snapshot = || {
            let lsn = name.strip_prefix("snap.");
            lsn.is_some_and(|lsn| is_hex(lsn.split('.').next().unwrap_or(lsn)))
        };
        Some(match (self, name) {
            (Self::Store, "log") => Own::Directory(Self::Log),
            (Self::Store, "table") | (Self::Table, compaction::DIRECTORY) => {
                Own::Directory(Self::Table)
            }
            (Self::Store, journal::DIRECTORY) => Own::Directory(Self::History),
            (Self::History, _) if journal::is_own_file(name) => Own::Disposable,
            (Self::Table, "blobs") => Own::Directory(Self::Blobs),
            (Self::Table, "bodies") => Own::Directory(Self::Bodies),
            (Self::Bodies, "records" | "hints" | "proposals") => Own::Directory(Self::BodiesOfTree),
            (Self::Store, "lock") | (Self::Table, "db" | compaction::SUCCESSOR) => {
                Own::File(Need::Write)
            }
            (Self::Store, "checkpoint") | (Self::Table, "conf") => Own::File(Need::Read),
            (
                Self::Store,
                "summary" | "ballast" | LAST_ENTRY | "in-use" | "in-use.new" | "checkpoint.new"
                | "summary.new",
            )
            | (Self::Table, page_cache::UNVERIFIED) => Own::Disposable,
            (Self::Log, _) if is_log_file(name) => Own::File(Need::Write),
            (Self::Table, _) if is_snapshot() => Own::File(Need::Read),
            (Self::Blobs, _) if name.parse::<i64>().is_ok() => Own::File(Need::Read),
            (Self::BodiesOfTree, _) if is_hex(name) => Own::File(Need::Read),
            _ => return None,
        })
    }

    /// The entries of this directory at `path`; `None` for a foreign one. A missing directory has none.
    pub fn entries(self, path: &Path) -> io::Result<Vec<(PathBuf, Option<Own>)>> {
        let entries = match fs::read_dir(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let judge = |entry: fs::DirEntry| {
            let own = entry.file_name().to_str().and_then(|name| self.own(name));
            (entry.path(), own)
        };
        entries.map(|entry| entry.map(judge)).collect()
    }

    /// Fails at the first own file that this process could not use. Changes nothing.
    pub fn check_permissions(self, path: &Path) -> io::Result<()> {
        // no start depends on it
        if self == Self::History {
            return Ok(());
        }
        permissions::check(path, Need::Write)?;
        // there may be millions, and a start opens none
        if self == Self::BodiesOfTree {
            return Ok(());
        }
        for (path, own) in self.entries(path)? {
            match own {
                Some(Own::File(need)) => permissions::check(&path, need)?,
                Some(Own::Directory(inner)) => inner.check_permissions(&path)?,
                Some(Own::Disposable) | None => {}
            }
        }
        Ok(())
    }

    /// Deletes all own files below `path`, durably.
    pub fn wipe(self, path: &Path) -> io::Result<()> {
        for (path, own) in self.entries(path)? {
            match own {
                Some(Own::File(_) | Own::Disposable) => fs::remove_file(path)?,
                Some(Own::Directory(inner)) => {
                    inner.wipe(&path)?;
                    // fails for a link, a mount point, and a directory with foreign files
                    let _ = fs::remove_dir(path);
                }
                None => {}
            }
        }
        if path.exists() {
            sync_dir(path)
        } else {
            Ok(())
        }
    }
}
