//! A private copy of the directory of `init`, on which a preview runs the real command.
//!
//! The copy has no link to any other file, so no write can leave it. It is deleted when it is dropped.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
};

use anyhow::{Context, anyhow};
use tempfile::TempDir;

use super::{
    Refused,
    layout::{CONSOLE, MANIFEST, NODES, REMOVED},
    read_with_conflicts,
};
use crate::staged::cannot;

/// Of `nodes/NAME/ringd/tls`. It also ends a circle of links.
const DEPTH_MAX: usize = 4;

pub(super) struct Scratch {
    pub dir: PathBuf,
    original: PathBuf,
    _parent: TempDir,
}

impl Scratch {
    /// `original` need not exist. A new cluster takes the `name` of its directory.
    pub fn of(original: &Path, name: &str) -> anyhow::Result<Self> {
        let private = Permissions::from_mode(0o700);
        let parent = tempfile::Builder::new().permissions(private).tempdir();
        let parent = parent.context("cannot create a temporary directory for the preview")?;
        let dir = parent.path().join(name);
        fs::create_dir(&dir)?;
        if original.exists() {
            copy(original, &dir, 0).with_context(|| cannot("copy", original))?;
        }
        Ok(Self {
            dir,
            original: original.to_owned(),
            _parent: parent,
        })
    }

    /// The path in the original that corresponds to one in the copy.
    pub fn in_original(&self, path: &Path) -> PathBuf {
        match path.strip_prefix(&self.dir) {
            Ok(below) if below.as_os_str().is_empty() => self.original.clone(),
            Ok(below) => self.original.join(below),
            Err(_) => path.to_owned(),
        }
    }

    /// The error that the original would have caused.
    pub fn error_in_original(&self, error: &anyhow::Error) -> anyhow::Error {
        let (copy, original) = (self.dir.to_string_lossy(), self.original.to_string_lossy());
        let why = format!("{error:#}").replace(&*copy, &original);
        if error.is::<Refused>() {
            Refused(why).into()
        } else {
            anyhow!(why)
        }
    }

    /// The files of the original that the copy has changed or added, apart from those that only the commands read.
    pub fn changed_files(&self) -> io::Result<Vec<PathBuf>> {
        let (mut changed, mut dirs) = (Vec::new(), vec![self.dir.clone()]);
        while let Some(dir) = dirs.pop() {
            for entry in fs::read_dir(dir)? {
                let (path, name) = entry.map(|entry| (entry.path(), entry.file_name()))?;
                let original = self.in_original(&path);
                if name.as_encoded_bytes().starts_with(b".")
                    || name == MANIFEST
                    || path == self.dir.join(REMOVED)
                {
                    continue;
                }
                if path.is_dir() {
                    dirs.push(path);
                } else if path.is_file() && fs::read(&path).ok() != fs::read(&original).ok() {
                    changed.push(original);
                }
            }
        }
        changed.sort();
        Ok(changed)
    }
}

/// Skips the operator's own directories at the top, such as `.git`.
fn copy(from: &Path, to: &Path, depth: usize) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        let (from, to) = (from.join(&name), to.join(&name));
        if from.is_dir() {
            let is_own = depth > 0 || [NODES, CONSOLE, REMOVED].iter().any(|own| name == *own);
            if is_own && depth < DEPTH_MAX {
                fs::create_dir(&to)?;
                copy(&from, &to, depth + 1)?;
            }
        } else if let Some(Ok(Some(content))) = from.is_file().then(|| read_with_conflicts(&from)) {
            fs::write(&to, content)?;
            fs::set_permissions(&to, Permissions::from_mode(0o600))?;
        } else {
            // it exists and cannot be read, like the original; that may be a link to a key that is kept offline
            symlink("unreadable", &to)?;
        }
    }
    Ok(())
}
