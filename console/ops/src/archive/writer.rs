//! Writes a backup. Its directory is named `….partial` until all files are synced, so a backup is complete
//! or does not count.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use anyhow::Context;
use flate2::{Compression, write::GzEncoder};
use ring::digest::{self, SHA256};

use super::{
    entry::Entry,
    manifest::{self, FileEntry, Manifest, Origin},
};
use crate::format::hex;

/// Suffix of a directory that is not complete.
pub const PARTIAL: &str = ".partial";
/// Prefix of a backup with gaps.
const INCOMPLETE: &str = "incomplete-";
/// A file ends after so much text, bytes.
const FILE_BYTES: u64 = 1 << 30;
/// Of an open file, bytes.
const BUFFER: usize = 256 * 1024;

/// An unfinished backup. Dropping it removes its directory.
#[derive(Debug)]
pub struct Writer {
    dir: PathBuf,
    /// Locked, so that another run does not remove the directory as a leftover.
    _lock: File,
    open: Option<Part>,
    files: Vec<FileEntry>,
    keys: u64,
    is_finished: bool,
}

/// The file that is being written.
#[derive(Debug)]
struct Part {
    name: String,
    out: GzEncoder<Hashed>,
    text_bytes: u64,
    keys: u64,
}

/// A file, and the hash of what was written to it.
struct Hashed {
    file: io::BufWriter<File>,
    hash: digest::Context,
    bytes: u64,
}

impl std::fmt::Debug for Hashed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Hashed")
            .field("bytes", &self.bytes)
            .finish_non_exhaustive()
    }
}

impl Write for Hashed {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        let written = self.file.write(buf)?;
        self.hash.update(&buf[..written]);
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Writer {
    /// Creates the directory `path` with the suffix [`PARTIAL`].
    pub fn create(path: &Path) -> anyhow::Result<Self> {
        let dir = partial(path);
        let created = DirBuilder::new().mode(0o700).create(&dir);
        created.with_context(|| format!("cannot create {}", dir.display()))?;
        let lock = File::open(&dir)?;
        // some network file systems cannot lock a directory; they have no leftovers to remove either
        let _ = lock.try_lock();
        Ok(Self {
            dir,
            _lock: lock,
            open: None,
            files: Vec::new(),
            keys: 0,
            is_finished: false,
        })
    }

    pub fn keys(&self) -> u64 {
        self.keys
    }

    pub fn add(&mut self, entry: &Entry) -> anyhow::Result<()> {
        let line = entry.to_line()? + "\n";
        let added = self.write(&line);
        added.with_context(|| format!("cannot write {}", self.dir.display()))
    }

    fn write(&mut self, line: &str) -> io::Result<()> {
        let mut part = match self.open.take() {
            Some(part) => part,
            None => Part::create(&self.dir, self.files.len() + 1)?,
        };
        part.out.write_all(line.as_bytes())?;
        part.text_bytes += line.len() as u64;
        part.keys += 1;
        self.keys += 1;
        if part.text_bytes >= FILE_BYTES {
            self.files.push(part.end()?);
        } else {
            self.open = Some(part);
        }
        Ok(())
    }

    /// Syncs everything and gives the directory its final name.
    pub fn finish(
        mut self,
        origin: Origin,
        missing: Vec<String>,
    ) -> anyhow::Result<(PathBuf, Manifest)> {
        let finished = self.complete(origin, missing);
        finished.with_context(|| format!("cannot write {}", self.dir.display()))
    }

    fn complete(
        &mut self,
        origin: Origin,
        missing: Vec<String>,
    ) -> anyhow::Result<(PathBuf, Manifest)> {
        if let Some(part) = self.open.take() {
            self.files.push(part.end()?);
        }
        let manifest = Manifest::new(origin, std::mem::take(&mut self.files), missing);
        let mut file = create_file(&self.dir.join(manifest::FILE))?;
        file.write_all((serde_json::to_string_pretty(&manifest)? + "\n").as_bytes())?;
        file.sync_all()?;
        sync_dir(&self.dir)?;
        let mut path = complete(&self.dir);
        if !manifest.missing.is_empty() {
            // it is never the latest backup, and never a reason to remove one
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            path = path.with_file_name(format!("{INCOMPLETE}{name}"));
        }
        fs::rename(&self.dir, &path)?;
        self.is_finished = true;
        sync_dir(path.parent().unwrap_or(Path::new(".")))?;
        Ok((path, manifest))
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if !self.is_finished {
            // what cannot be removed is not complete, and the next backup removes it
            let _ = fs::remove_dir_all(&self.dir);
        }
    }
}

impl Part {
    fn create(dir: &Path, number: usize) -> io::Result<Self> {
        let name = format!("{number:05}.jsonl.gz");
        let out = Hashed {
            file: io::BufWriter::with_capacity(BUFFER, create_file(&dir.join(&name))?),
            hash: digest::Context::new(&SHA256),
            bytes: 0,
        };
        Ok(Self {
            name,
            out: GzEncoder::new(out, Compression::fast()),
            text_bytes: 0,
            keys: 0,
        })
    }

    fn end(self) -> io::Result<FileEntry> {
        let Hashed { file, hash, bytes } = self.out.finish()?;
        file.into_inner()
            .map_err(io::IntoInnerError::into_error)?
            .sync_all()?;
        Ok(FileEntry {
            name: self.name,
            keys: self.keys,
            bytes,
            sha256: hex(hash.finish().as_ref()),
        })
    }
}

/// The name of `path` while it is written.
pub fn partial(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(PARTIAL);
    name.into()
}

fn complete(partial: &Path) -> PathBuf {
    partial.with_extension("")
}

fn create_file(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    let dir = if dir.as_os_str().is_empty() {
        Path::new(".")
    } else {
        dir
    };
    File::open(dir)?.sync_all()
}
