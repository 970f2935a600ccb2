//! Files that get their names only when they are complete.
//!
//! A file that replaces another has the owner, group, mode and access control list of that one.

use std::{
    fs::{self, File, Permissions},
    io::{ErrorKind, Write},
    os::unix::fs::{MetadataExt, PermissionsExt, fchown},
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use rustix::fs::{XattrFlags, fremovexattr, fsetxattr, getxattr};
use tempfile::NamedTempFile;

/// The extended attributes that decide who may read a file.
const ACCESS_ATTRIBUTES: [&str; 3] = [
    "system.posix_acl_access",
    "system.posix_acl_default",
    "security.selinux",
];
/// The limit of Linux.
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;
const OWNER_ONLY: u32 = 0o600;

/// A file without a name in `dir`. The umask reduces its mode.
pub fn staged(dir: &Path, content: &[u8], mode: u32) -> anyhow::Result<NamedTempFile> {
    let mut builder = tempfile::Builder::new();
    let file = builder
        .permissions(Permissions::from_mode(mode))
        .tempfile_in(dir);
    let mut file = file.with_context(|| format!("cannot write to {}", dir.display()))?;
    file.write_all(content)?;
    file.as_file().sync_all()?;
    Ok(file)
}

/// Who may use a file or directory that is new.
#[derive(Debug, Clone, Copy)]
pub enum Rights {
    /// This mode, less the umask.
    AtMost(u32),
    /// This mode and group, whatever the umask is.
    Exactly { mode: u32, group: Option<u32> },
}

/// Writes a file in one step. If `path` is a link, the link stays and its target is replaced.
pub fn replace(path: &Path, content: &[u8], if_new: Rights) -> anyhow::Result<()> {
    let write = || {
        let target = target_of(path)?;
        let (dir, exists) = (parent(&target), target.exists());
        let mode = match if_new {
            Rights::AtMost(mode) if !exists => mode,
            _ => OWNER_ONLY,
        };
        let new = staged(dir, content, mode)?;
        if exists {
            copy_rights(&target, new.as_file())?;
        } else {
            if_new.grant(new.as_file())?;
        }
        new.as_file().sync_all()?;
        new.persist(&target)?;
        anyhow::Ok(File::open(dir)?.sync_all()?)
    };
    write().with_context(|| cannot("write", path))
}

impl Rights {
    /// Creates a directory with these rights, unless it exists.
    pub fn create_dir(self, path: &Path) -> anyhow::Result<()> {
        use std::os::unix::fs::DirBuilderExt;
        if path.is_dir() {
            return Ok(());
        }
        let (Self::AtMost(mode) | Self::Exactly { mode, .. }) = self;
        let create = || {
            fs::DirBuilder::new()
                .recursive(true)
                .mode(mode)
                .create(path)?;
            self.grant(&File::open(path)?)
        };
        create().with_context(|| cannot("create", path))
    }

    fn grant(self, new: &File) -> std::io::Result<()> {
        if let Self::Exactly { mode, group } = self {
            fchown(new, None, group)?;
            new.set_permissions(Permissions::from_mode(mode))?;
        }
        Ok(())
    }
}

/// Gives `new` the owner, group, mode and access control list of the file or directory `old`.
pub fn copy_rights(old: &Path, new: &File) -> anyhow::Result<()> {
    let found = fs::metadata(old)?;
    let (user, group) = (found.uid(), found.gid());
    let own = new.metadata()?;
    if (own.uid(), own.gid()) != (user, group) {
        fchown(new, Some(user), Some(group)).with_context(|| {
            format!(
                "{} belongs to user {user} and group {group}, and would lose them; run the command as root",
                old.display()
            )
        })?;
    }
    let mut value = vec![0; ATTRIBUTE_BYTES_MAX];
    for name in ACCESS_ATTRIBUTES {
        match getxattr(old, name, &mut value[..]) {
            Ok(length) => fsetxattr(new, name, &value[..length], XattrFlags::empty())
                .with_context(|| format!("cannot keep {name} of {}", old.display()))?,
            // the new file may have inherited one from its directory; mostly there is none to remove
            Err(_) => drop(fremovexattr(new, name)),
        }
    }
    Ok(new.set_permissions(found.permissions())?)
}

/// Waits until no other command changes the files in `dir`, and keeps them out until the result is dropped.
///
/// The lock is on the directory: a lock on a file would stay with the file that is replaced.
pub fn lock(dir: &Path) -> anyhow::Result<File> {
    let locked = File::open(dir).and_then(|dir| dir.lock().map(|()| dir));
    locked.with_context(|| cannot("use the directory", dir))
}

/// The file that `path` stands for, which need not exist.
pub fn target_of(path: &Path) -> anyhow::Result<PathBuf> {
    match fs::canonicalize(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let name = path.display();
            ensure!(!path.is_symlink(), "{name} is a link to a missing file");
            Ok(path.to_owned())
        }
        found => found.with_context(|| cannot("read", path)),
    }
}

/// The directory of a file; `.` for a bare name.
pub fn parent(file: &Path) -> &Path {
    let dir = file.parent().filter(|dir| !dir.as_os_str().is_empty());
    dir.unwrap_or(Path::new("."))
}

pub fn cannot(what: &str, path: &Path) -> String {
    format!("cannot {what} {}", path.display())
}
