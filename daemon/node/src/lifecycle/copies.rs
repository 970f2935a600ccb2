//! Whether a copy of a closed store is complete, judged as `rsync` would: by the names, sizes and times of its files.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use crate::data_dir::STORE_DIR;

/// The parts of a store that a complete copy has. The rest is small, or can be made again.
const STORE_PARTS: [&str; 2] = ["log", "table"];

/// The size of each file, and its time in seconds and nanoseconds.
pub struct StoreFiles(BTreeMap<PathBuf, (u64, i64, i64)>);

impl StoreFiles {
    /// What cannot be read counts as empty. Blocking.
    pub fn of(data_dir: &Path) -> Self {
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
                    Ok(found) if found.is_file() => {
                        files.insert(name, (found.len(), found.mtime(), found.mtime_nsec()));
                    }
                    _ => {}
                }
            }
        }
        Self(files)
    }

    /// Blocking.
    pub fn are_copied_to(&self, data_dir: &Path) -> bool {
        let (original, copy) = (&self.0, Self::of(data_dir).0);
        let is_current = |(old, new): (&(u64, i64, i64), &(u64, i64, i64))| {
            // some tools and file systems keep only whole seconds, or microseconds
            let unit = [1_000_000_000, 1000]
                .into_iter()
                .find(|unit| new.2 % unit == 0)
                .unwrap_or(1);
            old.0 == new.0 && (new.1, new.2 / unit) >= (old.1, old.2 / unit)
        };
        // a node that has never had a store
        original.is_empty()
            || (original.keys().eq(copy.keys())
                && original.values().zip(copy.values()).all(is_current))
    }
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

    #[test]
    fn a_copy_needs_the_latest_state_of_each_file_and_no_other() {
        let (log, body) = (("log/1.log", 9, 1500), ("table/bodies/1", 5, 700));
        let original = StoreFiles::of(directory(&[log, body]).path());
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
            assert_eq!(original.are_copied_to(copy.path()), expected, "{files:?}");
            assert!(StoreFiles::of(directory(&[]).path()).are_copied_to(copy.path()));
        }
    }
}
