//! Records by item key, with their bodies: small ones in the head, medium ones as chunks in a tree of
//! their own, large ones as [`Files`].

use std::{
    io,
    ops::Bound,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use ringd_base::large::LARGE_BYTES;
use ringmaster_shared::{
    key::Key,
    version::{Record, RecordVersion},
};
use rustix::io::Errno;
use sled::IVec;

use super::{
    TableError,
    database::{Database, Items, Tree},
    files::Files,
    memtable::Memtable,
};
use crate::record::{self, BodyRef, Meta};

/// Directory of the large bodies, inside that of the table, so that both are set aside together.
const FILES: &str = "bodies";

/// Bytes of a body in one item; like [`record::INLINE_MAX`], it keeps items small.
const CHUNK_BYTES: usize = 6 * 1024;
/// Empty items that old tables have after the chunks of a large body.
const PADDING: u32 = 16;
/// Maximum attempts of a reader that finds its body replaced.
const READ_ATTEMPTS: usize = 100;

/// Records by item key: heads in one tree, bodies as chunks in another, or as [`Files`].
///
/// Bodies are named by the LSN of the write that made them, so a new version never touches the body of
/// the old one. A body is written before the head that refers to it, and removed after that head was
/// replaced. A reader that comes in between retries.
pub(crate) struct RecordTree {
    heads: Tree,
    /// In front of `heads`.
    memtable: Memtable,
    chunks: Tree,
    files: Files,
    /// An orphaned body could not be removed: the next start must search for it.
    orphans_left: AtomicBool,
}

/// A checked head; [`RecordTree::load`] gets the whole record.
pub(crate) struct Row {
    pub key: IVecKey,
    pub meta: Meta,
    head: IVec,
}

impl Row {
    pub(super) fn checked(key: IVec, head: IVec) -> Result<Self, TableError> {
        let meta = checked(&key, &head)?;
        let key = IVecKey(key);
        Ok(Self { key, meta, head })
    }

    /// Contains the values of a record without a body.
    pub fn head(&self) -> &[u8] {
        &self.head
    }
}

/// An item key as the table returned it.
pub(crate) struct IVecKey(IVec);

impl AsRef<[u8]> for IVecKey {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

fn chunk_key(lsn: u64, index: u32) -> [u8; 12] {
    let mut key = [0; 12];
    key[..8].copy_from_slice(&lsn.to_be_bytes());
    key[8..].copy_from_slice(&index.to_be_bytes());
    key
}

fn chunk_count(body: BodyRef) -> u32 {
    body.len.div_ceil(CHUNK_BYTES as u32)
}

fn chunk_len(body: BodyRef, index: u32) -> usize {
    let before = index as usize * CHUNK_BYTES;
    (body.len as usize).saturating_sub(before).min(CHUNK_BYTES)
}

/// Large bodies are files: sled rewrites a whole leaf at each split, merge or tenth change, and with
/// chunks in it that is 100 KiB.
fn is_file(len: usize) -> bool {
    len >= LARGE_BYTES
}

fn checked(key: &[u8], head: &[u8]) -> Result<Meta, TableError> {
    record::meta(key, head).map_err(|why| TableError::Damaged(format!("a stored record: {why}")))
}

impl RecordTree {
    pub fn open(db: &Arc<Database>, dir: &Path, name: &str) -> Result<Self, TableError> {
        Ok(Self {
            heads: db.tree(name)?,
            memtable: Memtable::default(),
            chunks: db.tree(&format!("{name}-bodies"))?,
            files: Files::open(&dir.join(FILES).join(name))?,
            orphans_left: AtomicBool::new(false),
        })
    }

    /// Makes earlier writes and removals of large bodies durable.
    pub fn sync_files(&self) -> io::Result<()> {
        self.files.sync()
    }

    /// Bytes of the large bodies.
    pub fn file_bytes(&self) -> u64 {
        self.files.bytes()
    }

    /// The LSNs of the large bodies.
    pub fn file_lsns(&self) -> io::Result<Vec<u64>> {
        self.files.lsns()
    }

    /// Whether an orphaned body could not be removed.
    pub fn has_orphans(&self) -> bool {
        self.orphans_left.load(Ordering::Relaxed)
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Record>, TableError> {
        match self.row(key)? {
            Some(row) => self.load(row),
            None => Ok(None),
        }
    }

    pub fn meta(&self, key: &[u8]) -> Result<Option<Meta>, TableError> {
        Ok(self.row(key)?.map(|row| row.meta))
    }

    pub fn version(&self, key: &[u8]) -> Result<Option<RecordVersion>, TableError> {
        self.row(key)?.map_or(Ok(None), |row| self.version_of(row))
    }

    /// [`Self::load`] for the version, which seldom needs the body.
    pub fn version_of(&self, row: Row) -> Result<Option<RecordVersion>, TableError> {
        match record::version(&row.head, &row.meta).map_err(TableError::Damaged)? {
            Some(version) => Ok(Some(version)),
            None => Ok(self.load(row)?.map(|record| record.version())),
        }
    }

    /// Whether this record has a large body, whose file is missing or incomplete.
    pub fn lacks_file(&self, meta: &Meta) -> bool {
        meta.body
            .is_some_and(|body| is_file(body.len as usize) && !self.files.has(body.lsn, body.len))
    }

    /// Whether the body of the key's record is a file.
    pub fn is_in_file(&self, key: &[u8]) -> Result<bool, TableError> {
        let body = self.row(key)?.and_then(|row| row.meta.body);
        Ok(body.is_some_and(|body| is_file(body.len as usize)))
    }

    pub fn row(&self, key: &[u8]) -> Result<Option<Row>, TableError> {
        let head = match self.memtable.get(key) {
            None => self.heads.get(key)?,
            recent => recent,
        };
        let Some(head) = head else {
            return Ok(None);
        };
        Row::checked(key.into(), head).map(Some)
    }

    /// The record of a row, or the one that has replaced it; `None` if it was removed.
    pub fn load(&self, mut row: Row) -> Result<Option<Record>, TableError> {
        for _ in 0..READ_ATTEMPTS {
            let body = match row.meta.body {
                None => None,
                Some(at) => self.body(at)?,
            };
            if row.meta.body.is_none() || body.is_some() {
                let record = record::decode(&row.head, &row.meta, body.as_deref());
                return record
                    .map(Some)
                    .map_err(|why| TableError::Damaged(format!("a stored record: {why}")));
            }
            match self.row(row.key.as_ref())? {
                None => return Ok(None),
                Some(now) if now.head == row.head => {
                    let why = "a stored record: its body is missing".to_owned();
                    return Err(TableError::Damaged(why));
                }
                Some(now) => row = now,
            }
        }
        Err(TableError::Failed(
            "a record changed faster than it could be read".to_owned(),
        ))
    }

    /// `None`: it is not there (any more), or is being removed.
    fn body(&self, at: BodyRef) -> Result<Option<Vec<u8>>, TableError> {
        if is_file(at.len as usize) {
            match self.files.read(at.lsn) {
                Ok(Some(body)) => return Ok(Some(body)),
                Ok(None) => {}
                // the disk cannot read its data; after other errors a retry may succeed
                Err(e) if e.raw_os_error() == Some(Errno::IO.raw_os_error()) => {
                    let why = "a stored record: the disk cannot read its body";
                    return Err(TableError::Damaged(format!("{why}: {e}")));
                }
                Err(e) => return Err(e.into()),
            }
        }
        // old tables have large bodies here too
        let mut body = Vec::new();
        for index in 0..chunk_count(at) {
            match self.chunks.get(chunk_key(at.lsn, index))? {
                Some(chunk) if chunk.len() == chunk_len(at, index) => {
                    body.extend_from_slice(&chunk);
                }
                Some(_) | None => return Ok(None),
            }
        }
        Ok(Some(body))
    }

    /// Stores a record for the write with LSN `lsn`. Returns the old and the new metadata.
    pub fn put(
        &self,
        key: &[u8],
        record: &Record,
        lsn: u64,
    ) -> Result<(Option<Meta>, Meta), TableError> {
        let encoded = record::encode(key, record, lsn).map_err(TableError::Failed)?;
        match &encoded.body {
            Some(body) if is_file(body.len()) => self.files.write(lsn, body)?,
            Some(body) => {
                for (index, chunk) in (0..).zip(body.chunks(CHUNK_BYTES)) {
                    self.chunks.insert(chunk_key(lsn, index), chunk)?;
                }
            }
            None => {}
        }
        let insert = || self.heads.insert(key, encoded.head);
        let old = self.memtable.bypass(key, insert)?;
        let old = old.map(|head| checked(key, &head)).transpose()?;
        self.remove_body(old.and_then(|o| o.body).filter(|b| b.lsn != lsn))?;
        Ok((old, encoded.meta))
    }

    /// [`Self::put`] that leaves sled to a later flush. Neither the record nor the stored one may have a
    /// body. Returns the new metadata.
    pub fn put_in_memtable(
        &self,
        key: &[u8],
        record: &Record,
        lsn: u64,
    ) -> Result<Meta, TableError> {
        let encoded = record::encode(key, record, lsn).map_err(TableError::Failed)?;
        debug_assert!(encoded.body.is_none());
        self.memtable.insert(key, encoded.head.into(), lsn);
        Ok(encoded.meta)
    }

    pub fn memtable_bytes(&self) -> usize {
        self.memtable.bytes()
    }

    /// Moves a few records from the memtable to sled.
    pub fn flush_some(&self) -> Result<(), TableError> {
        self.memtable
            .flush_some(|key, head| self.insert_head(key, head))
    }

    /// Moves the writes up to `lsn` from the memtable to sled.
    pub fn flush_through(&self, lsn: u64) -> Result<(), TableError> {
        self.memtable
            .flush_through(lsn, |key, head| self.insert_head(key, head))
    }

    fn insert_head(&self, key: &[u8], head: IVec) -> Result<(), TableError> {
        self.heads.insert(key, head)?;
        Ok(())
    }

    /// Returns what was removed.
    pub fn remove(&self, key: &[u8]) -> Result<Option<Meta>, TableError> {
        let old = self.memtable.bypass(key, || self.heads.remove(key))?;
        let old = old.map(|head| checked(key, &head)).transpose()?;
        self.remove_body(old.and_then(|o| o.body))?;
        Ok(old)
    }

    /// Deletes the file with the body of this key.
    #[cfg(any(test, feature = "test-hooks"))]
    pub fn lose_body(&self, key: &[u8]) {
        let row = self.row(key).expect("readable").expect("stored");
        let body = row.meta.body.expect("it has a body");
        assert!(self.files.remove(body.lsn).expect("removed"), "a file");
    }

    #[cfg(test)]
    pub fn unsynced_bodies(&self) -> Vec<u64> {
        self.files.unsynced()
    }

    /// Makes the record of this key unreadable.
    #[cfg(any(test, feature = "test-hooks"))]
    pub fn spoil(&self, key: &[u8]) {
        let insert = || self.heads.insert(key, b"no head");
        self.memtable.bypass(key, insert).expect("stored");
    }

    fn remove_body(&self, body: Option<BodyRef>) -> Result<(), TableError> {
        let Some(body) = body else {
            return Ok(());
        };
        let mut items = chunk_count(body);
        if is_file(body.len as usize) {
            match self.files.remove(body.lsn) {
                Ok(true) => return Ok(()),
                Ok(false) => items += PADDING,
                // the write itself succeeded; the orphan costs space until the next scan of the table
                Err(e) => {
                    if !self.orphans_left.swap(true, Ordering::Relaxed) {
                        tracing::warn!(
                            "cannot remove the file of a replaced value; the next start will free its space: {e}"
                        );
                    }
                    return Ok(());
                }
            }
        }
        // backwards: sled merges a leaf that runs low into the one before it
        for index in (0..items).rev() {
            self.chunks.remove(chunk_key(body.lsn, index))?;
        }
        Ok(())
    }

    /// Heads from `from` on, in key order, while keys start with `prefix`.
    #[allow(clippy::needless_pass_by_value)] // the callers are done with it
    pub fn range<'a>(
        &'a self,
        from: Bound<Vec<u8>>,
        prefix: &'a [u8],
    ) -> impl Iterator<Item = Result<Row, TableError>> + use<'a> {
        let stored = move |from: Bound<&[u8]>| {
            self.heads
                .range::<IVec, _>((from.map(IVec::from), Bound::Unbounded))
                .map(|item| item.map_err(TableError::from))
                // before the check, so that a damaged row behind the range does not fail it
                .take_while(move |item| {
                    item.as_ref()
                        .map_or(true, |(key, _)| key.starts_with(prefix))
                })
        };
        self.memtable
            .scan(from.as_ref().map(Vec::as_slice), prefix, stored)
            .map(|item| item.and_then(|(key, head)| Row::checked(key, head)))
    }

    /// The unchecked heads in sled, without the memtable.
    pub(super) fn stored_heads(&self, range: (Bound<IVec>, Bound<IVec>)) -> Items {
        self.heads.range(range)
    }

    /// The heads of a partition, or of the hints for a node: their item keys are `prefix` and a key.
    pub fn rows<'a>(
        &'a self,
        prefix: &'a [u8],
        after: Option<&Key>,
    ) -> impl Iterator<Item = Result<Row, TableError>> + use<'a> {
        let from = match after {
            Some(key) => Bound::Excluded([prefix, key.as_str().as_bytes()].concat()),
            None => Bound::Included(prefix.to_vec()),
        };
        self.range(from, prefix)
    }

    /// Removes orphaned bodies, left by a kill during [`Self::put`]. `is_live` tells whether a head refers
    /// to an LSN. Returns the number of items and files removed.
    pub fn remove_orphans(&self, is_live: impl Fn(u64) -> bool) -> Result<usize, TableError> {
        let mut removed = 0;
        for item in self.chunks.items() {
            let (key, _) = item?;
            let lsn = key.get(..8).and_then(|s| s.try_into().ok());
            if !lsn.is_some_and(|s| is_live(u64::from_be_bytes(s))) {
                self.chunks.remove(key)?;
                removed += 1;
            }
        }
        for lsn in self.files.lsns()? {
            if !is_live(lsn) {
                self.files.remove(lsn)?;
                removed += 1;
            }
        }
        Ok(removed)
    }
}

#[cfg(test)]
mod tests;
