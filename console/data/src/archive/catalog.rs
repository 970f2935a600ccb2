//! A backup on disk, and the lock of the directory that holds backups. Other jobs may share that directory.

use std::{
    fs::{self, File},
    os::unix::fs::{MetadataExt, fchown},
    path::{Path, PathBuf},
};

use anyhow::{Context, bail, ensure};
use ringmaster_ops::staged::{Rights, cannot};
use rustix::{
    fs::{FlockOperation, Mode, OFlags},
    io::Errno,
    process::{FlockType, fcntl_getlk},
};

use super::{
    layout::{self, Kind, MANIFEST},
    manifest::Manifest,
};

/// Always empty, so that taking the lock overwrites nothing.
const LOCK: &str = ".ringmaster.lock";

/// A backup whose manifest is readable.
#[derive(Debug, Clone)]
pub struct Backup {
    pub path: PathBuf,
    pub manifest: Manifest,
}

impl Backup {
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        let file = path.join(MANIFEST);
        let text = fs::read(&file).with_context(|| cannot("read", &file))?;
        let manifest = Manifest::parse(&text).with_context(|| cannot("use", &file))?;
        Ok(Self {
            path: path.to_owned(),
            manifest,
        })
    }

    pub fn name(&self) -> String {
        layout::name(&self.real_path())
    }

    /// The directory that holds this backup.
    pub fn parent(&self) -> PathBuf {
        let mut path = self.real_path();
        path.pop();
        path
    }

    /// The operator may have named it as `.`, or through a symbolic link.
    fn real_path(&self) -> PathBuf {
        let real = self.path.canonicalize();
        real.unwrap_or_else(|_| self.path.clone())
    }

    /// Whether it has only the keys that a restore changed. Of an older undo backup, only the name states that.
    pub fn is_undo(&self) -> bool {
        self.manifest.undo || matches!(Kind::parse(&self.name()), Some((Kind::Undo, _)))
    }

    /// Removes the files of its manifest. Returns false if the directory stays, because it has foreign files.
    pub fn remove(&self) -> anyhow::Result<bool> {
        let files = self.manifest.all_files().map(|file| file.name.as_str());
        // the manifest last, so that the next run completes an interrupted removal
        let removed = layout::remove(&self.path, files.chain([MANIFEST]));
        removed.with_context(|| cannot("remove", &self.path))
    }
}

/// A directory to which this process alone writes backups.
#[derive(Debug)]
pub struct Catalog {
    dir: PathBuf,
    /// Locked until it is closed, also by the end of the process.
    _lock: File,
}

impl Catalog {
    /// Creates the directory if necessary, locks it, and removes what an interrupted run left.
    pub fn lock(dir: &Path) -> anyhow::Result<Self> {
        // `verify` and `restore` would never see a backup inside another one
        ensure!(
            Backup::open(dir).is_err(),
            "{} is itself a backup; name the directory that holds the backups",
            dir.display()
        );
        Rights::AtMost(0o700).create_dir(dir)?;
        let path = dir.join(LOCK);
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = rustix::fs::open(&path, flags, Mode::RUSR | Mode::WUSR);
        let file = File::from(file.with_context(|| cannot("open", &path))?);
        // a lock file of root would block the directory's owner; a hard link may lead to any file
        let (owner, own) = (fs::metadata(dir)?.uid(), file.metadata()?);
        if own.uid() == 0 && own.nlink() == 1 {
            let _ = fchown(&file, Some(owner), None);
        }
        match rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::AGAIN | Errno::ACCESS) => {
                let holder = fcntl_getlk(&file, &FlockType::WriteLock.into());
                let pid = holder.ok().flatten().and_then(|holder| holder.pid);
                let pid = pid.map(|pid| format!(", process {}", pid.as_raw_nonzero()));
                let (dir, pid) = (dir.display(), pid.unwrap_or_default());
                bail!("{dir} is in use by another backup{pid}");
            }
            locked => locked.with_context(|| cannot("lock", &path))?,
        }
        for path in layout::subdirectories(dir)? {
            if layout::is_partial(&layout::name(&path))
                && File::open(&path).is_ok_and(|unfinished| unfinished.try_lock().is_ok())
            {
                // a leftover that cannot be removed is no reason to go without a backup
                let _ = layout::remove_partial(&path);
            }
        }
        Ok(Self {
            dir: dir.to_owned(),
            _lock: file,
        })
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }
}
