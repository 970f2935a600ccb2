//! Whatever the store deletes or sets aside, the files of others stay where they are.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use proptest::{prelude::*, sample::select};

use super::{open, reopen};
use crate::{
    Store,
    testing::{key, record},
};

const PLACES: [&str; 3] = ["", "log", "table"];
const NAMES: [&str; 7] = [
    "notes.txt",
    "lost+found",
    "2024.log",
    "7.spare",
    "db.bak",
    "checkpoint.old",
    "backups",
];

#[derive(Debug, Clone, Copy)]
enum Kind {
    File,
    Directory,
    LinkToDirectory,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Restart,
    Wipe,
    SetAside,
    /// The next start sets the table aside.
    DamageTable,
}

/// Returns a file that can be read through the new entry.
fn plant(entry: &Path, kind: Kind, elsewhere: &Path) -> PathBuf {
    match kind {
        Kind::File => {}
        Kind::Directory => fs::create_dir(entry).expect("made"),
        Kind::LinkToDirectory => symlink(elsewhere, entry).expect("linked"),
    }
    // in a foreign directory even a name of the store is foreign
    let file = match kind {
        Kind::File => entry.to_owned(),
        _ => entry.join("checkpoint"),
    };
    fs::write(&file, "foreign").expect("written");
    file
}

/// Writes a value in sled and one in a file of its own; returns the number of keys that were there before.
async fn write(store: Store) -> u64 {
    let found = store.stats().keys;
    for (name, len) in [("small", 10), ("large", 100_000)] {
        let stored = store.merge(key(name), record("a", 1, 1, len)).await;
        stored.expect("stored");
    }
    store.close().await.expect("closed");
    found
}

/// The files below `dir`, links followed.
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("readable");
    let paths = entries.map(|entry| entry.expect("readable").path());
    let below = |path: PathBuf| {
        if path.is_dir() {
            files(&path)
        } else {
            vec![path]
        }
    };
    paths.flat_map(below).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn foreign_files_stay(
        foreign in prop::collection::btree_map(
            (select(&PLACES[..]), select(&NAMES[..])),
            select(vec![Kind::File, Kind::Directory, Kind::LinkToDirectory]),
            4..12,
        ),
        is_linked: [bool; 2],
        action in select(vec![Action::Restart, Action::Wipe, Action::SetAside, Action::DamageTable]),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let root = tempfile::tempdir().expect("temp dir");
        let (dir, elsewhere) = (root.path().join("store"), root.path().join("elsewhere"));
        fs::create_dir_all(dir.join("set-aside/1")).expect("made");
        fs::create_dir(&elsewhere).expect("made");
        for (part, _) in ["log", "table"].into_iter().zip(is_linked).filter(|(_, is)| *is) {
            fs::create_dir(root.path().join(part)).expect("made");
            symlink(root.path().join(part), dir.join(part)).expect("linked");
        }
        runtime.block_on(write(open(root.path()).0));
        let mut planted = vec![plant(&dir.join("set-aside/1/log"), Kind::Directory, &elsewhere)];
        for ((place, name), kind) in foreign {
            planted.push(plant(&dir.join(place).join(name), kind, &elsewhere));
        }

        let store = match action {
            Action::Restart => reopen(root.path()).0,
            Action::Wipe => {
                for _ in 0..2 {
                    Store::wipe(&dir).expect("wiped");
                }
                let mut left = files(&dir);
                left.sort();
                planted.sort();
                prop_assert_eq!(&left, &planted);
                reopen(root.path()).0
            }
            Action::SetAside => {
                Store::set_aside(&dir).expect("set aside");
                reopen(root.path()).0
            }
            Action::DamageTable => {
                fs::write(dir.join("table/db"), "damaged").expect("written");
                open(root.path()).0
            }
        };
        let is_empty = matches!(action, Action::Wipe | Action::SetAside);
        prop_assert_eq!(runtime.block_on(write(store)), if is_empty { 0 } else { 2 });
        for file in planted {
            prop_assert_eq!(fs::read(&file).ok(), Some(b"foreign".to_vec()), "{}", file.display());
        }
    }
}
