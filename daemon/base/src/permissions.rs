//! Whether this process may use a file, and errors that name the file in the way, its owner and its mode.

use std::{
    ffi::OsStr,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{self, Path},
    sync::atomic::{AtomicBool, Ordering},
};

use rustix::{
    fs::{Access, access},
    process::geteuid,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    Read,
    /// Of a directory: to list, create and remove its files.
    Write,
}

static HAS_GIVEN_UP_ROOT: AtomicBool = AtomicBool::new(false);

/// Records that root has started this process, and that its node runs as another user.
pub fn note_root_given_up() {
    HAS_GIVEN_UP_ROOT.store(true, Ordering::Relaxed);
}

pub fn has_given_up_root() -> bool {
    HAS_GIVEN_UP_ROOT.load(Ordering::Relaxed)
}

/// Fails if this process may not use `path` so. Changes nothing; a missing file is no error.
pub fn check(path: &Path, need: Need) -> io::Result<()> {
    let wanted = match need {
        Need::Read => Access::READ_OK,
        Need::Write if path.is_dir() => Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK,
        Need::Write => Access::READ_OK | Access::WRITE_OK,
    };
    match access(path, wanted).map_err(io::Error::from) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(explained(path, error)),
        _ => Ok(()),
    }
}

/// [`fs::read`] with [`explained`] errors.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    fs::read(path).map_err(|error| explained(path, error))
}

/// Adds owner and mode to a denial: those of `path`, or of the directory that hides it or would have to hold it.
pub fn explained(path: &Path, error: io::Error) -> io::Error {
    if error.kind() != io::ErrorKind::PermissionDenied {
        return error;
    }
    let path = path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let visible = |path| Some((path, fs::metadata(path).ok()?));
    let Some((path, found)) = path.ancestors().find_map(visible) else {
        return error;
    };
    let why = format!(
        "permission denied to {}: {} belongs to {} and {}, with mode {:04o}",
        user(geteuid().as_raw()),
        path.display(),
        user(found.uid()),
        group(found.gid()),
        found.mode() & 0o7777
    );
    io::Error::new(error.kind(), why)
}

/// `user 998 (ringd)`
pub fn user(uid: u32) -> String {
    let found = uzers::get_user_by_uid(uid);
    named("user", uid, found.as_ref().map(uzers::User::name))
}

fn group(gid: u32) -> String {
    let found = uzers::get_group_by_gid(gid);
    named("group", gid, found.as_ref().map(uzers::Group::name))
}

fn named(kind: &str, id: u32, name: Option<&OsStr>) -> String {
    match name {
        Some(name) => format!("{kind} {id} ({})", name.display()),
        None => format!("{kind} {id}"),
    }
}
