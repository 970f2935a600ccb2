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
use jiff::{Timestamp, ToSpan};
use ring::digest::{self, SHA256};
use ringmaster_ops::{
    format::hex,
    staged::{self, Rights, cannot},
};

use super::{
    catalog::Backup,
    entry::Entry,
    layout::{self, ADDED, Kind, MANIFEST},
    manifest::{FileEntry, Manifest, format_of},
    reader,
};

/// A file ends after so much text, bytes.
const FILE_BYTES: u64 = 1 << 30;
/// Of an open file, bytes.
const BUFFER: usize = 256 * 1024;

/// An unfinished backup. Dropping it removes its directory.
pub struct Writer {
    dir: PathBuf,
    /// In its name.
    time: Timestamp,
    /// Locked, so that another run does not remove the directory as a leftover.
    _lock: File,
    open: Option<Part>,
    added: Option<Part>,
    files: Vec<FileEntry>,
    keys: u64,
    /// The latest that an entry needs.
    format: u32,
    is_finished: bool,
}

/// The file that is being written.
struct Part {
    name: String,
    /// Buffered, because each call of the compressor has a cost.
    out: io::BufWriter<GzEncoder<Hashed>>,
    text_bytes: u64,
    keys: u64,
}

/// A file, and the hash of what was written to it.
struct Hashed {
    file: File,
    hash: digest::Context,
    bytes: u64,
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
    /// Begins a backup in `parent`, which is created if necessary.
    pub fn create(parent: &Path, started: Timestamp) -> anyhow::Result<Self> {
        Rights::AtMost(0o700).create_dir(parent)?;
        let mut time = started;
        let dir = loop {
            let dir = parent.join(layout::partial_name(time));
            let create = || DirBuilder::new().mode(0o700).create(&dir);
            match layout::is_free(parent, time).then(create) {
                Some(Ok(())) => break dir,
                // another console may take the name after the check
                Some(Err(error)) if error.kind() != io::ErrorKind::AlreadyExists => {
                    return Err(error).with_context(|| cannot("create", &dir));
                }
                _ => time = time.checked_add(1.second())?,
            }
        };
        let lock = File::open(&dir)?;
        // some network file systems cannot lock a directory; they have no leftovers to remove either
        let _ = lock.try_lock();
        Ok(Self {
            dir,
            time,
            _lock: lock,
            open: None,
            added: None,
            files: Vec::new(),
            keys: 0,
            format: 0,
            is_finished: false,
        })
    }

    pub fn keys(&self) -> u64 {
        self.keys
    }

    pub fn add(&mut self, entry: &Entry) -> anyhow::Result<()> {
        let line = self.line(entry)?;
        self.write(&line)
            .with_context(|| cannot("write", &self.dir))
    }

    /// Returns the entries so far, and begins again without them.
    pub fn take_entries(
        &mut self,
    ) -> anyhow::Result<impl Iterator<Item = anyhow::Result<Entry>> + use<>> {
        let last = self.open.take().map(Part::end).transpose();
        let last = last.with_context(|| cannot("write", &self.dir))?;
        let mut entries = Vec::new();
        for file in self.files.drain(..).chain(last) {
            let path = self.dir.join(file.name);
            entries.push(reader::open(&path)?);
            fs::remove_file(&path).with_context(|| cannot("remove", &path))?;
        }
        self.keys = 0;
        Ok(entries.into_iter().flatten())
    }

    /// Writes a line to the file of added keys.
    pub fn note_added(&mut self, entry: &Entry) -> anyhow::Result<()> {
        let line = self.line(entry)?;
        let written = match &mut self.added {
            Some(part) => part.write(&line),
            none => Part::create(&self.dir, ADDED.to_owned())
                .and_then(|part| none.insert(part).write(&line)),
        };
        written.with_context(|| cannot("write", &self.dir))
    }

    fn line(&mut self, entry: &Entry) -> serde_json::Result<String> {
        self.format = self.format.max(format_of(entry));
        Ok(entry.to_line()? + "\n")
    }

    fn write(&mut self, line: &str) -> io::Result<()> {
        let mut part = match self.open.take() {
            Some(part) => part,
            None => Part::create(&self.dir, layout::lines_name(self.files.len() + 1))?,
        };
        part.write(line)?;
        self.keys += 1;
        if part.text_bytes >= FILE_BYTES {
            self.files.push(part.end()?);
        } else {
            self.open = Some(part);
        }
        Ok(())
    }

    /// Completes the manifest with the files, syncs everything, and gives the directory its final name.
    pub fn finish(mut self, kind: Kind, manifest: Manifest) -> anyhow::Result<Backup> {
        let finished = self.complete(kind, manifest);
        finished.with_context(|| cannot("write", &self.dir))
    }

    fn complete(&mut self, kind: Kind, mut manifest: Manifest) -> anyhow::Result<Backup> {
        manifest.format = manifest.format.max(self.format);
        if let Some(part) = self.open.take() {
            self.files.push(part.end()?);
        }
        let added = self.added.take().map(Part::end).transpose()?;
        let manifest = Manifest {
            ended: Timestamp::now(),
            keys: self.keys,
            files: std::mem::take(&mut self.files),
            undo: kind == Kind::Undo,
            added: added.map(Box::new),
            ..manifest
        };
        let mut file = create_file(&self.dir.join(MANIFEST))?;
        file.write_all((serde_json::to_string_pretty(&manifest)? + "\n").as_bytes())?;
        file.sync_all()?;
        File::open(&self.dir)?.sync_all()?;
        let path = self.dir.with_file_name(kind.name(self.time));
        fs::rename(&self.dir, &path)?;
        self.is_finished = true;
        File::open(staged::parent(&path))?.sync_all()?;
        Ok(Backup { path, manifest })
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if !self.is_finished {
            // what cannot be removed is not complete, and the next backup removes it
            let _ = layout::remove_partial(&self.dir);
        }
    }
}

impl Part {
    fn create(dir: &Path, name: String) -> io::Result<Self> {
        let out = Hashed {
            file: create_file(&dir.join(&name))?,
            hash: digest::Context::new(&SHA256),
            bytes: 0,
        };
        Ok(Self {
            name,
            out: io::BufWriter::with_capacity(BUFFER, GzEncoder::new(out, Compression::fast())),
            text_bytes: 0,
            keys: 0,
        })
    }

    fn write(&mut self, line: &str) -> io::Result<()> {
        self.out.write_all(line.as_bytes())?;
        self.text_bytes += line.len() as u64;
        self.keys += 1;
        Ok(())
    }

    fn end(self) -> io::Result<FileEntry> {
        let out = self
            .out
            .into_inner()
            .map_err(io::IntoInnerError::into_error)?;
        let Hashed { file, hash, bytes } = out.finish()?;
        file.sync_all()?;
        Ok(FileEntry {
            name: self.name,
            keys: self.keys,
            bytes,
            sha256: hex(hash.finish().as_ref()),
        })
    }
}

fn create_file(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
}

#[cfg(test)]
mod tests {
    use std::{collections::HashSet, sync::Barrier, thread};

    use super::*;

    #[test]
    fn backups_that_begin_at_once_get_different_names() {
        const WRITERS: usize = 16;
        for _ in 0..50 {
            let parent = tempfile::tempdir().expect("a directory");
            let barrier = Barrier::new(WRITERS);
            let begin = || {
                barrier.wait();
                Writer::create(parent.path(), Timestamp::UNIX_EPOCH)
            };
            let writers = thread::scope(|scope| {
                let threads = [begin; WRITERS].map(|begin| scope.spawn(begin));
                threads.map(|thread| thread.join().expect("it ends").expect("begun"))
            });
            let names: HashSet<_> = writers.iter().map(|writer| &writer.dir).collect();
            assert_eq!(names.len(), WRITERS);
        }
    }
}
