//! File changes that survive a power failure once they have returned. A replaced file keeps its owner, group and mode.

use std::{
    backtrace::Backtrace,
    cell::Cell,
    fs::{self, File, Metadata},
    io::{self, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt, fchown},
    path::Path,
};

use crate::secret;

const OWNER_ONLY: u32 = 0o600;
/// Before the umask.
const USUAL: u32 = 0o666;

thread_local! {
    static RUNS_TASKS: Cell<bool> = const { Cell::new(false) };
}

/// Marks this thread as one that serves requests or gossip.
pub fn forbid_syncs() {
    RUNS_TASKS.set(true);
}

/// Whether this thread serves requests or gossip.
pub fn runs_tasks() -> bool {
    RUNS_TASKS.get()
}

/// Ends a debug build if this thread must not wait for a sync. A panic would end only one task, unseen by most tests.
pub(crate) fn check_thread() {
    if cfg!(debug_assertions) && runs_tasks() {
        eprintln!(
            "a thread that serves requests waits for a sync:\n{}",
            Backtrace::force_capture()
        );
        std::process::abort();
    }
}

/// Makes a rename, creation or removal in `dir` durable.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    check_thread();
    File::open(dir)?.sync_all()
}

/// Replaces the file `name` in `dir` by way of the file `temp`. A crash leaves the old content or the new one.
pub fn replace(dir: &Path, name: &str, temp: &str, bytes: &[u8]) -> io::Result<()> {
    let file = create_successor(&dir.join(name), &dir.join(temp))?;
    finish(file, dir, name, temp, bytes)
}

/// [`replace`] for a file that has to be [private](secret::is_private). One that is not gets mode 600.
pub fn replace_secret(dir: &Path, name: &str, temp: &str, bytes: &[u8]) -> io::Result<()> {
    let old = fs::metadata(dir.join(name)).ok().filter(secret::is_private);
    let file = create_like(&dir.join(temp), old, OWNER_ONLY)?;
    finish(file, dir, name, temp, bytes)
}

/// Creates the file `temp`, which will take the place of `old`.
pub fn create_successor(old: &Path, temp: &Path) -> io::Result<File> {
    create_like(temp, fs::metadata(old).ok(), USUAL)
}

/// Only root may give a file away. For another owner or group the old mode would mean something else, so then the
/// file has at most `mode`.
fn create_like(path: &Path, old: Option<Metadata>, mode: u32) -> io::Result<File> {
    // what a crash has left may have any owner and mode
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mode = old
        .as_ref()
        .map_or(mode, |old| mode & (old.mode() | OWNER_ONLY));
    let mut options = File::options();
    let file = options.write(true).create_new(true).mode(mode).open(path)?;
    let Some(old) = old else {
        return Ok(file);
    };
    let new = file.metadata()?;
    let (uid, gid) = (old.uid(), old.gid());
    let has_owner =
        (new.uid(), new.gid()) == (uid, gid) || fchown(&file, Some(uid), Some(gid)).is_ok();
    if has_owner && new.mode() != old.mode() {
        // some file systems have no modes
        let _ = file.set_permissions(old.permissions());
    }
    Ok(file)
}

fn finish(mut file: File, dir: &Path, name: &str, temp: &str, bytes: &[u8]) -> io::Result<()> {
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(dir.join(temp), dir.join(name))?;
    sync_dir(dir)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, chown, symlink};

    use proptest::prelude::*;

    use super::*;

    fn attributes(path: &Path) -> (u32, u32, u32) {
        let found = fs::metadata(path).expect("there");
        (found.uid(), found.gid(), found.mode() & 0o7777)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn a_replaced_file_keeps_owner_group_and_mode_and_no_other_changes(
            mode in prop::sample::select(vec![0o400, 0o600, 0o640, 0o644, 0o660]),
            owner in prop::sample::select(vec![(0, 0), (0, 4711), (4711, 4712)]),
            is_secret: bool,
            temp_is_link: bool,
        ) {
            let dir = tempfile::tempdir().expect("temp dir");
            let [file, temp, notes] = ["file", "temp", "notes"].map(|name| dir.path().join(name));
            fs::write(&file, "old").expect("written");
            fs::write(&notes, "notes").expect("written");
            // without root, the owner stays this user
            let _ = chown(&file, Some(owner.0), Some(owner.1));
            fs::set_permissions(&file, fs::Permissions::from_mode(mode)).expect("set");
            if temp_is_link {
                symlink(&notes, &temp).expect("linked");
            }
            let before = attributes(&file);
            let was_private = secret::is_private(&fs::metadata(&file).expect("there"));

            let replace = if is_secret { replace_secret } else { replace };
            replace(dir.path(), "file", "temp", b"new").expect("replaced");
            if is_secret && !was_private {
                prop_assert_eq!(attributes(&file).2, OWNER_ONLY);
            } else {
                prop_assert_eq!(attributes(&file), before);
            }
            prop_assert_eq!(fs::read(&file).expect("there"), b"new");
            prop_assert_eq!(fs::read(&notes).expect("there"), b"notes");
        }
    }
}
