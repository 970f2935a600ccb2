//! A directory of backups. Those that this program made are named after their time, and only these are
//! removed again.

use std::{
    ffi::OsStr,
    fs::{self, DirBuilder, File, OpenOptions, TryLockError},
    io::{Read, Seek, SeekFrom, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use anyhow::{Context, anyhow, bail};
use jiff::{Timestamp, ToSpan, tz::TimeZone};

use super::{
    manifest::{self, Manifest},
    writer::{PARTIAL, Writer, partial},
};

const NAME: &str = "%Y-%m-%dT%H%M%SZ";
/// Prefix of a backup of what a restore replaced.
pub const UNDO: &str = "undo-";
const LOCK: &str = "lock";

/// A complete backup.
#[derive(Debug, Clone)]
pub struct Backup {
    pub path: PathBuf,
    pub manifest: Manifest,
}

impl Backup {
    /// The backup in `dir`, or the latest of those in it.
    pub fn find(dir: &Path) -> anyhow::Result<Self> {
        if dir.join(manifest::FILE).exists() {
            return Self::open(dir);
        }
        let all = made_in(dir)?;
        let latest = all.last();
        let latest =
            latest.ok_or_else(|| anyhow!("there is no complete backup in {}", dir.display()))?;
        Self::open(latest)
    }

    /// The names of those in the same directory that are older, the latest first.
    pub fn older(&self) -> anyhow::Result<Vec<String>> {
        let dir = self.path.parent().unwrap_or(Path::new("."));
        let mut all = made_in(dir)?;
        all.retain(|path| *path < self.path);
        Ok(all.iter().rev().map(|path| name(path)).collect())
    }

    fn open(path: &Path) -> anyhow::Result<Self> {
        let file = path.join(manifest::FILE);
        let text = fs::read(&file);
        let text = text.with_context(|| format!("cannot read {}", file.display()))?;
        let manifest = Manifest::parse(&text);
        let manifest = manifest.with_context(|| format!("cannot use {}", file.display()))?;
        Ok(Self {
            path: path.to_owned(),
            manifest,
        })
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
        let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
        created.with_context(|| format!("cannot create {}", dir.display()))?;
        let path = dir.join(LOCK);
        let mut options = OpenOptions::new();
        let options = options
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600);
        let file = options.open(&path);
        let mut file = file.with_context(|| format!("cannot write to {}", dir.display()))?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let mut holder = String::new();
                // the holder may be about to write it
                let _ = file.read_to_string(&mut holder);
                bail!("{} is in use by {}", dir.display(), holder.trim());
            }
            Err(TryLockError::Error(error)) => {
                return Err(error).with_context(|| format!("cannot lock {}", path.display()));
            }
        }
        let host = rustix::system::uname();
        let host = host.nodename().to_string_lossy();
        let holder = format!("process {} on {host}\n", std::process::id());
        file.set_len(0)?;
        file.seek(SeekFrom::Start(0))?;
        file.write_all(holder.as_bytes())?;
        let catalog = Self {
            dir: dir.to_owned(),
            _lock: file,
        };
        for name in names(dir)? {
            let leftover = dir.join(&name);
            if name.ends_with(PARTIAL) && File::open(&leftover)?.try_lock().is_ok() {
                fs::remove_dir_all(&leftover)?;
            }
        }
        Ok(catalog)
    }

    pub fn create(&self) -> anyhow::Result<Writer> {
        create(&self.dir, "")
    }

    /// The backups of the same cluster, the oldest first.
    pub fn of_cluster(&self, manifest: &Manifest) -> anyhow::Result<Vec<Backup>> {
        let all = made_in(&self.dir)?;
        let all = all.iter().filter_map(|path| Backup::open(path).ok());
        let same = |b: &Backup| b.manifest.origin.cluster_id == manifest.origin.cluster_id;
        Ok(all.filter(same).collect())
    }
}

/// Removes the oldest backups beyond `keep`.
pub fn remove_old(backups: &[Backup], keep: usize) -> anyhow::Result<()> {
    let old = backups.len().saturating_sub(keep);
    for backup in &backups[..old] {
        let removed = fs::remove_dir_all(&backup.path);
        removed.with_context(|| format!("cannot remove {}", backup.path.display()))?;
    }
    Ok(())
}

/// Begins a backup that is named after `prefix` and the time.
pub fn create(dir: &Path, prefix: &str) -> anyhow::Result<Writer> {
    let mut time = Timestamp::now();
    loop {
        let name = time.to_zoned(TimeZone::UTC).strftime(NAME);
        let path = dir.join(format!("{prefix}{name}"));
        if !path.exists() && !partial(&path).exists() {
            return Writer::create(&path);
        }
        // another one began in the same second
        time = time.checked_add(1.second())?;
    }
}

/// The complete backups with names that are times, the oldest first.
fn made_in(dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut names = names(dir)?;
    names.retain(|name| time_of(name).is_some());
    names.sort();
    Ok(names.iter().map(|name| dir.join(name)).collect())
}

/// The names of all directories.
fn names(dir: &Path) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    let entries = fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))?;
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            names.extend(entry.file_name().to_str().map(str::to_owned));
        }
    }
    Ok(names)
}

fn time_of(name: &str) -> Option<jiff::civil::DateTime> {
    jiff::civil::DateTime::strptime(NAME, name).ok()
}

/// The name without the directory, for messages.
pub fn name(path: &Path) -> String {
    path.file_name()
        .unwrap_or(OsStr::new("."))
        .to_string_lossy()
        .into()
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::id::ClusterId;

    use super::{super::Origin, *};

    #[test]
    fn a_backup_with_gaps_or_of_replaced_values_is_never_the_latest() {
        let dir = tempfile::tempdir().expect("a directory");
        let origin = || Origin {
            cluster_id: ClusterId::new("0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111").expect("valid"),
            started: Timestamp::now(),
        };
        let save = |prefix: &str, missing: &[&str]| {
            let writer = create(dir.path(), prefix).expect("created");
            let missing = missing.iter().map(|why| (*why).to_owned()).collect();
            writer.finish(origin(), missing).expect("written").0
        };
        assert!(Backup::find(dir.path()).is_err());
        let whole = save("", &[]);
        let (gaps, undo) = (save("", &["partition 7"]), save(UNDO, &[]));
        assert_eq!(Backup::find(dir.path()).expect("one").path, whole);
        assert!(Backup::find(&gaps).is_ok() && Backup::find(&undo).is_ok());
        // in the same second
        let second = save("", &[]);
        assert_eq!(Backup::find(dir.path()).expect("two").path, second);
        assert_eq!(
            Backup::find(&second).expect("it").older().expect("read"),
            [name(&whole)]
        );
    }
}
