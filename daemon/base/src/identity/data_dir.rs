//! Checks that the data directory belongs to ringd, and locks it.

use std::{
    fs::{self, DirBuilder, File, TryLockError},
    io::{self, Read, Seek, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::Path,
    thread,
    time::{Duration, Instant},
};

use super::{
    IdentityError,
    file::{FILE_NAME, TEMP_NAME},
};
use crate::durable::sync_dir;
use crate::events::history;
use crate::permissions::{self, Need};

const LOCK_NAME: &str = "lock";
pub const LOAD_HISTORY_NAME: &str = "load-history.json";
pub const LOAD_HISTORY_TEMP_NAME: &str = "load-history.json.new";
/// A killed process holds its lock for a moment longer, as it does its port.
const LOCK_PATIENCE: Duration = Duration::from_millis(500);
const LOCK_RETRY: Duration = Duration::from_millis(20);

/// Names that a data directory may contain before it has an identity file: ringd's own, what an
/// operator prepares, and what a volume or a Git checkout brings, such as `.snapshot` or `.gitkeep`.
fn is_allowed_name(name: &str) -> bool {
    matches!(
        name,
        LOCK_NAME
            | FILE_NAME
            | TEMP_NAME
            | history::FILE_NAME
            | history::FULL_NAME
            | LOAD_HISTORY_NAME
            | LOAD_HISTORY_TEMP_NAME
            | "keyring"
            | "lost+found"
    ) || name.starts_with("store")
        || name.starts_with('.')
}

/// `file`: the one that could not be used.
fn unusable(dir: &Path, file: &Path, why: io::Error) -> IdentityError {
    IdentityError::Unusable {
        dir: dir.to_owned(),
        why: permissions::explained(file, why),
    }
}

/// The user and group of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owner {
    pub uid: u32,
    pub gid: u32,
}

impl Owner {
    fn of(path: &Path) -> Option<Self> {
        let found = fs::metadata(path).ok()?;
        Some(Self {
            uid: found.uid(),
            gid: found.gid(),
        })
    }

    pub fn is_root(self) -> bool {
        self.uid == 0
    }

    pub fn of_directory(dir: &Path) -> Option<Self> {
        Self::of(dir)
    }

    /// The user that has run a node in this directory, or else the one that it was made for.
    pub fn of_node(dir: &Path) -> Option<Self> {
        Self::of(&dir.join(FILE_NAME)).or_else(|| Self::of(dir))
    }
}

/// The ID of the process that has locked the directory last.
pub fn last_process(dir: &Path) -> Option<u32> {
    process_in(File::open(dir.join(LOCK_NAME)).ok()?)
}

fn process_in(lock: File) -> Option<u32> {
    let mut text = String::new();
    lock.take(32).read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}

/// Creates the directory if it is missing, and refuses one with foreign files.
pub(super) fn prepare(dir: &Path) -> Result<(), IdentityError> {
    let unusable = |why| unusable(dir, dir, why);
    create_durably(dir).map_err(unusable)?;
    refuse_foreign_files(dir)
}

/// Fails if [`prepare`] or [`lock`] would, as far as that shows without changing anything.
pub(super) fn check(dir: &Path) -> Result<(), IdentityError> {
    let unusable = |why| unusable(dir, dir, why);
    let may_write = |path: &Path| {
        permissions::check(path, Need::Write).map_err(|why| IdentityError::Unusable {
            dir: dir.to_owned(),
            why,
        })
    };
    let is_broken_link = |path: &&Path| path.is_symlink() && !path.exists();
    if let Some(link) = dir.ancestors().find(is_broken_link) {
        let (dir, link) = (dir.to_owned(), link.to_owned());
        return Err(IdentityError::BrokenLink { dir, link });
    }
    if !dir.try_exists().map_err(unusable)? {
        let dir = std::path::absolute(dir).map_err(unusable)?;
        return dir
            .ancestors()
            .find(|above| above.exists())
            .map_or(Ok(()), may_write);
    }
    may_write(dir)?;
    refuse_foreign_files(dir)?;
    may_write(&dir.join(LOCK_NAME))
}

fn refuse_foreign_files(dir: &Path) -> Result<(), IdentityError> {
    let unusable = |why| unusable(dir, dir, why);
    if dir.join(FILE_NAME).exists() {
        return Ok(());
    }
    for entry in fs::read_dir(dir).map_err(unusable)? {
        let name = entry.map_err(unusable)?.file_name();
        let name = name.to_string_lossy();
        if !is_allowed_name(&name) {
            return Err(IdentityError::NotADataDir {
                dir: dir.to_owned(),
                found: name.into_owned(),
            });
        }
    }
    Ok(())
}

/// Creates the directory and its missing parents, and syncs their entries: otherwise a power failure
/// could remove the directory with everything in it.
fn create_durably(dir: &Path) -> io::Result<()> {
    let is_missing = |dir: &&Path| !dir.as_os_str().is_empty() && !dir.exists();
    let missing = dir.ancestors().take_while(is_missing).count();
    if let Some(parent) = dir.parent() {
        fs::create_dir_all(parent)?;
    }
    // values are not encrypted; a directory that exists keeps its mode
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    // absolute, because the parent of a relative path may be empty
    let dir = dir.canonicalize()?;
    // at least one, because the process that created the directory may have ended before its sync
    for parent in dir.ancestors().skip(1).take(missing.max(1)) {
        match sync_dir(parent) {
            // an operator may have prepared the directory in one that this user cannot open
            Err(_) if missing == 0 => {}
            synced => synced?,
        }
    }
    Ok(())
}

/// Locks the data directory for as long as the returned file is open. The kernel releases the lock
/// however the process ends. The process ID is written into the file, for error messages.
pub(super) fn lock(dir: &Path) -> Result<File, IdentityError> {
    let path = dir.join(LOCK_NAME);
    let unusable = |why| unusable(dir, &path, why);
    let mut file = File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .map_err(unusable)?;
    let until = Instant::now() + LOCK_PATIENCE;
    let mut locked = file.try_lock();
    while matches!(locked, Err(TryLockError::WouldBlock)) && Instant::now() < until {
        thread::sleep(LOCK_RETRY);
        locked = file.try_lock();
    }
    match locked {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            return Err(IdentityError::Locked {
                dir: dir.to_owned(),
                pid: process_in(file),
            });
        }
        Err(TryLockError::Error(why)) => return Err(unusable(why)),
    }
    file.set_len(0)
        .and_then(|()| file.rewind())
        .and_then(|()| writeln!(file, "{}", std::process::id()))
        .map_err(unusable)?;
    Ok(file)
}
