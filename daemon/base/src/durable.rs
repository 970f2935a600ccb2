//! File changes that survive a power failure once they have returned.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::Path,
};

/// Makes a rename, creation or removal in `dir` durable.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Replaces the file `name` in `dir` by way of the file `temp`. A crash leaves the old content or the new one.
pub fn replace(dir: &Path, name: &str, temp: &str, bytes: &[u8]) -> io::Result<()> {
    replace_with(dir, name, temp, bytes, |path| File::create(path))
}

/// [`replace`] for a file that needs its own mode.
pub fn replace_with(
    dir: &Path,
    name: &str,
    temp: &str,
    bytes: &[u8],
    create: impl FnOnce(&Path) -> io::Result<File>,
) -> io::Result<()> {
    let temp = dir.join(temp);
    let mut file = create(&temp)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&temp, dir.join(name))?;
    sync_dir(dir)
}
