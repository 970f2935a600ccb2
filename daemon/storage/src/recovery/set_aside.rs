//! Moves unusable or outdated files of a store to `set-aside/N`. Nothing is deleted.

use std::{
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use ringd_base::durable::sync_dir;

use super::{Layout, MARKER, take_lock};
use crate::{
    StorageError,
    own_files::{Directory, LAST_ENTRY, Own},
};

/// In a store that was set aside: no replica could restore its data.
const ONLY_COPY: &str = "only-copy";
/// In a store that is being set aside, until all its parts are there.
const UNFINISHED: &str = "unfinished";
/// Damaged stores kept before the operator has to delete some.
const SET_ASIDE_MAX: u32 = 100;
/// Everything that belongs to the data.
const DATA: [&str; 6] = ["table", "log", "checkpoint", "summary", LAST_ENTRY, MARKER];

/// Sets the whole store aside, so that it starts empty. No process may have it open.
pub(crate) fn set_all_aside(dir: &Path) -> Result<PathBuf, StorageError> {
    let layout = Layout::new(dir);
    let _lock = take_lock(&layout)?;
    // `stores` recognises a store by its log directory, which may be what was lost
    let moved = fs::create_dir_all(&layout.log).and_then(|()| set_store_aside(&layout));
    moved.map_err(|e| layout.error(e.to_string()))?;
    Ok(stores(dir).next().unwrap_or(layout.aside))
}

/// The names of the directories in `aside`, the oldest first.
fn numbers(aside: &Path) -> Vec<u32> {
    let entries = fs::read_dir(aside).into_iter().flatten().flatten();
    let number = |entry: fs::DirEntry| entry.file_name().to_str()?.parse().ok();
    let mut numbers: Vec<u32> = entries.filter_map(number).collect();
    numbers.sort_unstable();
    numbers
}

/// The whole stores that the store in `dir` has set aside, the latest first. A table that was rebuilt has no log.
pub(crate) fn stores(dir: &Path) -> impl Iterator<Item = PathBuf> {
    let aside = Layout::new(dir).aside;
    let latest_first = numbers(&aside).into_iter().rev();
    let paths = latest_first.map(move |number| aside.join(number.to_string()));
    paths.filter(|path| Layout::new(path).log.is_dir())
}

/// Records that the latest of [`stores`] has data that no replica could restore, and returns it.
pub(crate) fn mark_only_copy(dir: &Path) -> Option<PathBuf> {
    let store = stores(dir).next()?;
    if let Err(e) = fs::write(store.join(ONLY_COPY), "") {
        tracing::warn!(
            "cannot mark {} as the only copy of its data: {e}",
            store.display()
        );
    }
    std::path::absolute(store).ok()
}

/// The latest store with [that mark](mark_only_copy).
pub(crate) fn only_copy(dir: &Path) -> Option<PathBuf> {
    let store = stores(dir).find(|store| store.join(ONLY_COPY).exists())?;
    std::path::absolute(store).ok()
}

/// The directory of a [`set_store_aside`] that a crash has interrupted.
pub(super) fn unfinished(layout: &Layout) -> Option<PathBuf> {
    let latest = layout
        .aside
        .join(numbers(&layout.aside).last()?.to_string());
    latest.join(UNFINISHED).exists().then_some(latest)
}

/// Moves all data to one directory, also across crashes: a salvage needs the parts together.
pub(super) fn set_store_aside(layout: &Layout) -> io::Result<Vec<PathBuf>> {
    let to = unfinished(layout).map_or_else(|| new_directory(layout), Ok)?;
    fs::write(to.join(UNFINISHED), "")?;
    sync_dir(&to)?;
    let moved = move_parts(layout, &DATA, &to)?;
    fs::remove_file(to.join(UNFINISHED))?;
    sync_dir(&to)?;
    Ok(moved)
}

/// For a rebuild. After a crash in between, the checkpoint is as unusable as before, and the next start moves it.
pub(super) fn set_table_aside(layout: &Layout) -> io::Result<Vec<PathBuf>> {
    move_parts(layout, &["table", "checkpoint"], &new_directory(layout)?)
}

fn new_directory(layout: &Layout) -> io::Result<PathBuf> {
    let earlier = numbers(&layout.aside);
    if earlier.len() >= SET_ASIDE_MAX as usize {
        let why = "the directory set-aside is full; delete what you do not need";
        return Err(io::Error::other(why));
    }
    let number = earlier.last().map_or(1, |last| last.saturating_add(1));
    let to = layout.aside.join(number.to_string());
    fs::create_dir_all(&to)?;
    sync_dir(&layout.aside)?;
    Ok(to)
}

fn move_parts(layout: &Layout, names: &[&str], to: &Path) -> io::Result<Vec<PathBuf>> {
    let mut moved = Vec::new();
    for name in names {
        let from = layout.dir.join(name);
        // a linked directory stays in its place
        if from.exists() && !to.join(name).exists() {
            let to = to.join(name);
            moved.push(match Directory::Store.own(name) {
                Some(Own::Directory(directory)) => move_directory(directory, &from, &to)?,
                _ => fs::rename(&from, &to).map(|()| to)?,
            });
            sync_dir(&layout.dir)?;
        }
    }
    sync_dir(to)?;
    Ok(moved)
}

/// Moves a directory without the foreign files at its top; returns where it is now. What a link or a mount point holds
/// stays in its file system, in a directory `set-aside` that the store ignores; `to` becomes a link to that.
fn move_directory(directory: Directory, from: &Path, to: &Path) -> io::Result<PathBuf> {
    if !from.is_symlink() {
        // as a whole, so that a crash leaves no part of it
        match fs::rename(from, to) {
            Err(e) if e.kind() == io::ErrorKind::ResourceBusy => {}
            Err(e) => return Err(e),
            Ok(()) => {
                if let Err(e) = move_entries(directory, to, from, |own| own.is_none()) {
                    tracing::warn!("foreign files were set aside too, in {}: {e}", to.display());
                }
                return Ok(to.to_owned());
            }
        }
    }
    let aside = from.join("set-aside");
    let inside = (1..=SET_ASIDE_MAX)
        .map(|n| aside.join(n.to_string()))
        .find(|path| !path.exists())
        .ok_or_else(|| io::Error::other(format!("{} is full", aside.display())))?;
    fs::create_dir_all(&inside)?;
    move_entries(directory, from, &inside, |own| own.is_some())?;
    sync_dir(&inside)?;
    sync_dir(from)?;
    // so that a salvage finds all parts of the store
    symlink(fs::canonicalize(&inside)?, to)?;
    Ok(inside)
}

fn move_entries(
    directory: Directory,
    from: &Path,
    to: &Path,
    moves: impl Fn(Option<Own>) -> bool,
) -> io::Result<()> {
    for (path, own) in directory.entries(from)? {
        if let Some(name) = path.file_name().filter(|_| moves(own)) {
            fs::create_dir_all(to)?;
            fs::rename(&path, to.join(name))?;
        }
    }
    Ok(())
}
