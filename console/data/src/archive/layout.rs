//! The names that the console gives to backups and their files. It removes nothing with another name.

use std::{
    ffi::OsStr,
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::Context;
use jiff::{Timestamp, civil::DateTime, tz::TimeZone};
use strum::{EnumIter, IntoEnumIterator};

pub const MANIFEST: &str = "manifest.json";
/// The keys that a restore adds, in its undo backup.
pub const ADDED: &str = "added.gz";
const LINES: &str = ".jsonl.gz";
const TIME: &str = "%Y-%m-%dT%H%M%SZ";
const PARTIAL: &str = ".partial";

/// The prefix of the name states the kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, EnumIter)]
pub enum Kind {
    Regular,
    /// Its cluster is new, and lacks most keys of the former one.
    Suspect,
    /// Some keys could not be read.
    Incomplete,
    /// The state of the keys that a restore changes.
    Undo,
}

impl Kind {
    fn prefix(self) -> &'static str {
        match self {
            Self::Regular => "",
            Self::Suspect => "suspect-",
            Self::Incomplete => "incomplete-",
            Self::Undo => "undo-",
        }
    }

    pub fn name(self, time: Timestamp) -> String {
        format!("{}{}", self.prefix(), time.strftime(TIME))
    }

    /// The inverse of [`Self::name`].
    pub fn parse(name: &str) -> Option<(Self, Timestamp)> {
        Self::iter().find_map(|kind| {
            let time = DateTime::strptime(TIME, name.strip_prefix(kind.prefix())?).ok()?;
            let time = TimeZone::UTC.to_timestamp(time).ok()?;
            // the parser also accepts other spellings
            (kind.name(time) == name).then_some((kind, time))
        })
    }
}

/// The name of a backup while it is written.
pub fn partial_name(time: Timestamp) -> String {
    Kind::Regular.name(time) + PARTIAL
}

pub fn is_partial(name: &str) -> bool {
    name.strip_suffix(PARTIAL).and_then(Kind::parse).is_some()
}

/// Whether an undo backup, finished or not, has such a name.
pub fn is_undo_name(name: &str) -> bool {
    is_partial(name) || matches!(Kind::parse(name), Some((Kind::Undo, _)))
}

/// Whether `dir` has room for a backup of any kind that is named after `time`.
pub fn is_free(dir: &Path, time: Timestamp) -> bool {
    let names = Kind::iter().map(|kind| kind.name(time));
    let mut names = names.chain([partial_name(time)]);
    names.all(|name| dir.join(name).symlink_metadata().is_err())
}

/// The name of a file of lines; the first has number 1.
pub fn lines_name(number: usize) -> String {
    format!("{number:05}{LINES}")
}

pub fn is_own_file(name: &str) -> bool {
    let number = name.strip_suffix(LINES).and_then(|n| n.parse().ok());
    number.is_some_and(|n| lines_name(n) == name) || name == MANIFEST || name == ADDED
}

/// Removes the files with these names, and then the directory. Returns false if it stays, because it has other entries.
pub fn remove(dir: &Path, names: impl IntoIterator<Item: AsRef<str>>) -> io::Result<bool> {
    for name in names {
        let path = dir.join(name.as_ref());
        let is_file = path.symlink_metadata().is_ok_and(|found| found.is_file());
        if is_file && is_own_file(name.as_ref()) {
            fs::remove_file(path)?;
        }
    }
    match fs::remove_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(false),
        removed => removed.map(|()| true),
    }
}

/// Removes an unfinished backup. No manifest lists its files, so any foreign entry protects the whole directory.
pub fn remove_partial(dir: &Path) -> io::Result<()> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if !(entry.file_type()?.is_file() && is_own_file(&name)) {
            return Ok(());
        }
        names.push(name);
    }
    remove(dir, names).map(drop)
}

/// The directories in `dir`, without symbolic links.
pub fn subdirectories(dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let read = || -> io::Result<_> {
        let mut paths = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                paths.push(entry.path());
            }
        }
        Ok(paths)
    };
    read().with_context(|| format!("cannot read {}", dir.display()))
}

/// The name without the directory.
pub fn name(path: &Path) -> String {
    let name = path.file_name().unwrap_or(OsStr::new("."));
    name.to_string_lossy().into()
}
