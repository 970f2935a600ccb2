//! Whether a copy of a closed store is complete, judged as `rsync` would: by the names, sizes and times of its files.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use super::start_report::inode_at;
use crate::data_dir::STORE_DIR;

/// The parts of a store that a complete copy has. The rest is small, or can be made again.
const STORE_PARTS: [&str; 2] = ["log", "table"];

/// Takes two data directories. Blocking.
pub fn is_complete(original: &Path, copy: &Path) -> bool {
    let is_in_place = inode_at(original) == inode_at(copy);
    let store = copy.join(STORE_DIR);
    let (original, copy) = (store_files(original), store_files(copy));
    // nothing is left of a store that was moved or replaced
    if original.is_empty() || is_in_place {
        return ringd_storage::looks_closed(&store);
    }
    let is_current = |(old, new): (&fs::Metadata, &fs::Metadata)| {
        // some tools and file systems keep only whole seconds, or microseconds
        let unit = [1_000_000_000, 1000]
            .into_iter()
            .find(|unit| new.mtime_nsec() % unit == 0)
            .unwrap_or(1);
        let time = |file: &fs::Metadata| (file.mtime(), file.mtime_nsec() / unit);
        old.len() == new.len() && time(new) >= time(old)
    };
    original.keys().eq(copy.keys()) && original.values().zip(copy.values()).all(is_current)
}

/// What cannot be read counts as empty.
fn store_files(data_dir: &Path) -> BTreeMap<PathBuf, fs::Metadata> {
    let store = data_dir.join(STORE_DIR);
    let (mut files, mut dirs) = (BTreeMap::new(), STORE_PARTS.map(PathBuf::from).to_vec());
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(store.join(&dir))
            .into_iter()
            .flatten()
            .flatten()
        {
            let name = dir.join(entry.file_name());
            match entry.metadata() {
                Ok(found) if found.is_dir() => dirs.push(name),
                Ok(found) if found.is_file() => drop(files.insert(name, found)),
                _ => {}
            }
        }
    }
    files
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    /// Each file has a name, a size, and a time in milliseconds.
    type Files<'a> = &'a [(&'a str, u64, u64)];

    fn directory(files: Files) -> tempfile::TempDir {
        let dir = tempfile::tempdir().expect("a directory");
        for (name, bytes, ms) in files {
            let path = dir.path().join(STORE_DIR).join(name);
            fs::create_dir_all(path.parent().expect("a parent")).expect("created");
            let file = fs::File::create(path).expect("created");
            file.set_len(*bytes).expect("resized");
            file.set_modified(UNIX_EPOCH + Duration::from_millis(*ms))
                .expect("dated");
        }
        dir
    }

    /// As after a close on a full disk.
    #[test]
    fn only_a_copy_without_its_original_needs_the_note_of_a_clean_close() {
        let files = [("log/1.log", 9, 1500), ("last-entry", 32, 1500)];
        let (original, copy) = (directory(&files), directory(&files));
        assert!(is_complete(original.path(), copy.path()));
        assert!(!is_complete(directory(&[]).path(), copy.path()));
        assert!(!is_complete(copy.path(), copy.path()));
    }

    #[test]
    fn a_copy_needs_the_latest_state_of_each_file_and_no_other() {
        let (log, body) = (("log/1.log", 9, 1500), ("table/bodies/1", 5, 700));
        let original = directory(&[log, body]);
        let cases: [(Files, bool); 7] = [
            (&[log, body], true),
            (&[("log/1.log", 9, 8200), body], true),
            (&[("log/1.log", 9, 1000), body], true),
            (&[("log/1.log", 9, 1400), body], false),
            (&[("log/1.log", 8, 8200), body], false),
            (&[log], false),
            (&[log, body, ("log/0.log", 9, 100)], false),
        ];
        for (files, expected) in cases {
            let copy = directory(files);
            assert_eq!(
                is_complete(original.path(), copy.path()),
                expected,
                "{files:?}"
            );
            assert!(is_complete(directory(&[]).path(), copy.path()));
        }
    }
}
