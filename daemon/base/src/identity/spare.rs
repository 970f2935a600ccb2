//! Replaces the identity file without allocating disk space, so that a node with a full disk can still promise
//! ballots, vote and issue dots.
//!
//! The new text overwrites a preallocated spare file, and the two files then exchange their names. A crash leaves the
//! old text or the new one, and no start continues from the spare. Free space is still needed on file systems that copy on
//! write or cannot exchange names.

use std::{
    fs::{self, File, Metadata},
    io::{self, Write},
    os::unix::fs::MetadataExt,
    path::Path,
};

use rustix::fs::{CWD, FallocateFlags, RenameFlags, fallocate, renameat_with};

use crate::durable::{create_successor, sync_dir};

/// Both files have blocks for this many bytes beyond twice the text, which a vote on a topology doubles.
const HEADROOM: usize = 16 * 1024;

/// Returns once `name` in `dir` durably holds `json`, perhaps followed by spaces.
pub(super) fn replace(dir: &Path, name: &str, spare: &str, json: &str) -> io::Result<()> {
    let (path, spare) = (dir.join(name), dir.join(spare));
    let capacity = 2 * json.len() + HEADROOM;
    // if the last exchange is not durable, a power failure could make the half-written spare the current file
    sync_dir(dir)?;
    let file = open_spare(&path, &spare, capacity)?;
    overwrite(file, json, capacity)?;
    if renameat_with(CWD, &spare, CWD, &path, RenameFlags::EXCHANGE).is_err() {
        // the first write, or a file system without the flag
        fs::rename(&spare, &path)?;
    }
    sync_dir(dir)?;
    // for the next write, which reports an error that persists
    drop(open_spare(&path, &spare, capacity));
    Ok(())
}

/// Opens the spare of `path`, or creates it. It gets blocks for `capacity` bytes if the disk has them.
fn open_spare(path: &Path, spare: &Path, capacity: usize) -> io::Result<File> {
    let reused = is_reusable(path, spare).then(|| File::options().write(true).open(spare));
    let file = match reused {
        Some(Ok(file)) => file,
        _ => create_successor(path, spare)?,
    };
    let _ = fallocate(&file, FallocateFlags::KEEP_SIZE, 0, capacity as u64);
    Ok(file)
}

/// Whether the spare has the owner, group and mode of `path`, and shares its content with no other name.
fn is_reusable(path: &Path, spare: &Path) -> bool {
    let (Ok(current), Ok(spare)) = (fs::metadata(path), fs::symlink_metadata(spare)) else {
        return false;
    };
    let attributes = |file: &Metadata| (file.uid(), file.gid(), file.mode());
    spare.is_file() && spare.nlink() == 1 && attributes(&spare) == attributes(&current)
}

/// Pads a shorter text with spaces, because a truncation would free the preallocated blocks.
fn overwrite(mut file: File, json: &str, capacity: usize) -> io::Result<()> {
    let old_len = usize::try_from(file.metadata()?.len()).unwrap_or(usize::MAX);
    let mut bytes = json.as_bytes().to_vec();
    bytes.resize(old_len.clamp(json.len(), capacity), b' ');
    file.write_all(&bytes)?;
    if old_len > capacity {
        file.set_len(capacity as u64)?;
    }
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use tempfile::TempDir;

    use super::*;

    /// Returns the inode that holds the text.
    fn write(dir: &TempDir, text: &str) -> u64 {
        replace(dir.path(), "file", "spare", text).expect("replaced");
        let path = dir.path().join("file");
        let found = fs::read_to_string(&path).expect("there");
        assert_eq!(found.trim_end_matches(' '), text);
        fs::metadata(path).expect("there").ino()
    }

    #[test]
    fn two_files_take_turns_with_texts_of_any_length() {
        let dir = TempDir::new().expect("temp dir");
        let inodes = [10, 100_000, 5000, 1, 0, 20].map(|len| write(&dir, &"x".repeat(len)));
        assert_ne!(inodes[0], inodes[1]);
        assert_eq!(inodes[..4], inodes[2..]);
    }

    #[test]
    fn a_changed_mode_is_kept_and_reaches_the_spare() {
        let dir = TempDir::new().expect("temp dir");
        write(&dir, "first");
        for mode in [0o600, 0o640, 0o400] {
            let permissions = fs::Permissions::from_mode(mode);
            fs::set_permissions(dir.path().join("file"), permissions).expect("set");
            write(&dir, "next");
            for name in ["file", "spare"] {
                let found = fs::metadata(dir.path().join(name)).expect("there");
                assert_eq!(found.mode() & 0o777, mode, "{name}");
            }
        }
    }

    #[test]
    fn no_linked_file_is_overwritten() {
        let dir = TempDir::new().expect("temp dir");
        let [file, spare, backup] = ["file", "spare", "backup"].map(|name| dir.path().join(name));
        write(&dir, "first");
        fs::hard_link(file, &backup).expect("linked");
        write(&dir, "second");
        write(&dir, "third");
        fs::remove_file(&spare).expect("there");
        symlink(&backup, spare).expect("linked");
        write(&dir, "fourth");
        assert_eq!(fs::read(backup).expect("there"), b"first");
    }
}
