//! Reads the entries of compressed or plain files of lines.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read},
    path::Path,
};

use anyhow::{Context, ensure};
use flate2::bufread::MultiGzDecoder;
use ring::digest::{self, SHA256};
use ringmaster_ops::format::{self, hex};
use ringmaster_shared::text;

use super::{catalog::Backup, entry::Entry, manifest::FileEntry};

/// Longest accepted line; that of the largest key with all siblings is shorter.
const LINE_BYTES_MAX: u64 = 128 * 1024 * 1024;
const BUFFER: usize = 256 * 1024;
const GZIP: [u8; 2] = [0x1f, 0x8b];

/// The entries of a text, one in each line. Empty lines are skipped.
pub struct Lines<R> {
    from: R,
    name: String,
    number: u64,
}

impl<R: BufRead> Lines<R> {
    pub fn new(from: R, name: String) -> Self {
        Self {
            from,
            name,
            number: 0,
        }
    }

    fn line(&mut self) -> anyhow::Result<Option<Entry>> {
        let mut line = Vec::new();
        loop {
            line.clear();
            self.number += 1;
            let read = self
                .from
                .by_ref()
                .take(LINE_BYTES_MAX)
                .read_until(b'\n', &mut line)?;
            if read == 0 {
                return Ok(None);
            }
            ensure!(
                (read as u64) < LINE_BYTES_MAX,
                "it is longer than {LINE_BYTES_MAX} bytes"
            );
            let text = text::decode(&line)?;
            if !text.trim().is_empty() {
                return Entry::parse(text).map(Some);
            }
        }
    }
}

impl<R: BufRead> Iterator for Lines<R> {
    type Item = anyhow::Result<Entry>;

    fn next(&mut self) -> Option<Self::Item> {
        let entry = self.line().transpose()?;
        Some(entry.with_context(|| format!("{}, line {}", self.name, self.number)))
    }
}

/// The text of a file, which may be compressed.
pub fn text_of(file: impl Read + Send + 'static) -> io::Result<Box<dyn BufRead + Send>> {
    let mut file = BufReader::with_capacity(BUFFER, file);
    Ok(if file.fill_buf()?.starts_with(&GZIP) {
        Box::new(BufReader::with_capacity(BUFFER, MultiGzDecoder::new(file)))
    } else {
        Box::new(file)
    })
}

pub fn open(path: &Path) -> anyhow::Result<Lines<Box<dyn BufRead + Send>>> {
    let text = File::open(path).and_then(text_of);
    let text = text.with_context(|| format!("cannot read {}", path.display()))?;
    Ok(Lines::new(text, path.display().to_string()))
}

/// The lines of the keys that the restore of an undo backup has added.
pub fn added(
    backup: &Backup,
) -> anyhow::Result<impl Iterator<Item = anyhow::Result<Entry>> + use<>> {
    let file = backup.manifest.added.as_ref();
    let lines = file.map(|file| open(&backup.path.join(&file.name)));
    Ok(lines.transpose()?.into_iter().flatten())
}

/// Whether all files have their checksums. Much faster than [`verify`], which also parses each line.
pub fn is_intact(backup: &Backup) -> bool {
    let sum = |file: &FileEntry| -> io::Result<String> {
        let mut hashing = Hashing::open(&backup.path.join(&file.name))?;
        let mut buffered = BufReader::with_capacity(BUFFER, &mut hashing);
        io::copy(&mut buffered, &mut io::sink())?;
        Ok(hashing.sum())
    };
    let mut files = backup.manifest.all_files();
    files.all(|file| sum(file).is_ok_and(|sum| sum == file.sha256))
}

/// Reads every file of a backup and compares it with the manifest. `done` gets the number of keys read.
pub fn verify(backup: &Backup, mut done: impl FnMut(u64)) -> anyhow::Result<()> {
    let mut keys = 0;
    for file in backup.manifest.all_files() {
        let path = backup.path.join(&file.name);
        ensure!(path.exists(), "{} is missing", path.display());
        let verified = verify_file(&path, file, |more| done(keys + more));
        verified.with_context(|| format!("{} is damaged", path.display()))?;
        keys += file.keys;
    }
    Ok(())
}

fn verify_file(path: &Path, file: &FileEntry, mut done: impl FnMut(u64)) -> anyhow::Result<()> {
    let compressed = BufReader::with_capacity(BUFFER, Hashing::open(path)?);
    let mut text = BufReader::with_capacity(BUFFER, MultiGzDecoder::new(compressed));
    let mut keys = 0;
    for entry in Lines::new(&mut text, file.name.clone()) {
        entry?;
        keys += 1;
        done(keys);
    }
    let sum = text.into_inner().into_inner().into_inner().sum();
    ensure!(sum == file.sha256, "its checksum differs from the manifest");
    ensure!(
        keys == file.keys,
        "it has {} instead of {}",
        format::plural(keys as usize, "key"),
        file.keys
    );
    Ok(())
}

/// A file, and the hash of what was read.
struct Hashing {
    file: File,
    hash: digest::Context,
}

impl Hashing {
    fn open(path: &Path) -> io::Result<Self> {
        Ok(Self {
            file: File::open(path)?,
            hash: digest::Context::new(&SHA256),
        })
    }

    fn sum(self) -> String {
        hex(self.hash.finish().as_ref())
    }
}

impl Read for Hashing {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read(buf)?;
        self.hash.update(&buf[..read]);
        Ok(read)
    }
}
