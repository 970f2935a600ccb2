//! The commit log: the durable source of truth of the store.
//!
//! Entries are numbered by LSN (log sequence number, from 1, without gaps). They are in segment files,
//! which are named by their first LSN and written sequentially. [`CommitLog::commit`] returns after
//! the entries are synced. A full disk leaves the log unchanged. Any other error leaves the end of the
//! log undefined, so the owner must not use it again. [`frame`] has the format and detects torn
//! writes; [`files`] manages the files, and [`survey`] reads them.

pub(super) mod disk;
pub(super) mod files;
pub(super) mod frame;
mod range_crc;
pub(super) mod survey;

use std::{fs, io, os::unix::fs::FileExt, path::Path, sync::Arc};

use ringmaster_shared::{
    clock::Hlc,
    id::{NodeId, PartitionId},
    key::Key,
    proposal::Proposal,
    version::Record,
};
use serde::{Deserialize, Serialize};

use self::{
    disk::{LogDisk, LogFile},
    files::{LogFiles, Segment, segment_path, spare_path},
    frame::FRAME_HEADER,
};
use super::{pinned::Pinned, record::Brief, space::guard::is_full};

/// The effect of an entry. Entries hold results, not requests: replaying all of them in order over any
/// earlier state of the table leads to the same result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum LogOp {
    /// The key now holds (at least) this record. Only old logs have it.
    Put { key: Key, record: Record },
    /// All records of the partition up to this key, inclusive, are deleted.
    Drop {
        partition: PartitionId,
        through: Key,
    },
    /// The hint for this node and key is now this record.
    HintPut {
        target: NodeId,
        key: Key,
        record: Record,
    },
    /// The hint for this node and key is removed.
    HintRemove { target: NodeId, key: Key },
    /// These records of the partition are removed, and its tombstone GC watermark is at least this:
    /// one entry, because neither is safe without the other.
    Forget {
        partition: PartitionId,
        keys: Vec<Key>,
        watermark: Hlc,
        /// The record of each key. It is in the frame's trailer, which the frames of old logs lack.
        #[serde(skip)]
        removed: Vec<Brief>,
    },
    /// The tombstone GC watermark of the partition is at least this.
    RaiseGcWatermark {
        partition: PartitionId,
        watermark: Hlc,
    },
    /// A hint for the target in this partition was dropped.
    MarkDirty {
        target: NodeId,
        partition: PartitionId,
    },
    /// Anti-entropy has compared this partition with the target.
    ClearDirty {
        target: NodeId,
        partition: PartitionId,
    },
    /// The key now holds (at least) this record instead of `old`.
    Replace {
        key: Key,
        record: Record,
        old: Option<Brief>,
    },
    /// A conditional write is accepted, unless a record with its count of decided writes is stored.
    Propose { key: Key, proposal: Proposal },
}

/// The state of the log that recovery found.
pub(super) struct LogState {
    /// Oldest first.
    pub closed: Vec<Segment>,
    /// The segment to continue, and what it holds. `None`: a new one begins.
    pub current: Option<(Segment, frame::Scan)>,
    pub next_lsn: u64,
}

/// Why entries were not committed.
#[derive(Debug)]
pub(super) enum CommitError {
    /// No space. The log is unchanged and can still be used.
    Full(io::Error),
    /// The end of the log is undefined.
    Failed(io::Error),
}

impl From<io::Error> for CommitError {
    fn from(e: io::Error) -> Self {
        Self::Failed(e)
    }
}

/// For steps that leave the log unchanged and can be retried.
fn full_or_failed(e: io::Error) -> CommitError {
    if is_full(&e) {
        CommitError::Full(e)
    } else {
        CommitError::Failed(e)
    }
}

/// The segment that is being written.
struct Open {
    segment: Segment,
    file: Box<dyn LogFile>,
    salt: u64,
    pinned: Pinned,
    /// The offset and the first bytes of the last frame, or else of the segment's header.
    last_written: (u64, [u8; FRAME_HEADER]),
}

impl Open {
    /// `last_frame` as in [`frame::Scan`].
    fn new(
        segment: Segment,
        file: Box<dyn LogFile>,
        salt: u64,
        last_frame: u64,
    ) -> io::Result<Self> {
        let pinned = Pinned::open(&segment.path)?;
        let mut bytes = [0; FRAME_HEADER];
        pinned.file.read_exact_at(&mut bytes, last_frame)?;
        Ok(Self {
            segment,
            file,
            salt,
            pinned,
            last_written: (last_frame, bytes),
        })
    }
}

/// The writer of the log, owned by the committer thread.
pub(super) struct CommitLog {
    files: Arc<LogFiles>,
    disk: Box<dyn LogDisk>,
    segment_bytes: u64,
    current: Open,
    next_lsn: u64,
    /// The start has left a damaged segment behind.
    pub follows_damage: bool,
    buffer: Vec<u8>,
}

impl CommitLog {
    /// Continues the log after `state`.
    pub fn resume(
        dir: &Path,
        mut disk: Box<dyn LogDisk>,
        segment_bytes: u64,
        spares_max: usize,
        state: LogState,
    ) -> io::Result<Self> {
        let follows_damage = state.current.is_none() && !state.closed.is_empty();
        let files = LogFiles::new(dir, state.closed, state.next_lsn, spares_max)?;
        let current = if let Some((segment, scan)) = state.current {
            let file = disk.reopen(&segment.path, segment.bytes)?;
            Open::new(segment, file, scan.salt, scan.last_frame as u64)?
        } else {
            start_segment(&files, disk.as_mut(), state.next_lsn).map_err(|e| match e {
                CommitError::Full(e) | CommitError::Failed(e) => e,
            })?
        };
        files.set_current(&current.segment);
        Ok(Self {
            files,
            disk,
            segment_bytes,
            current,
            next_lsn: state.next_lsn,
            follows_damage,
            buffer: Vec::new(),
        })
    }

    /// The files of the log, shared with the checkpointer, which removes old segments.
    pub fn files(&self) -> Arc<LogFiles> {
        Arc::clone(&self.files)
    }

    /// Whether another program has deleted, replaced, truncated or overwritten the current segment.
    pub fn has_lost_current_segment(&self) -> bool {
        let Open {
            segment,
            pinned,
            last_written: (at, written),
            ..
        } = &self.current;
        let mut found = [0; FRAME_HEADER];
        pinned.is_lost(segment.bytes)
            || pinned.file.read_exact_at(&mut found, *at).is_err()
            || found != *written
    }

    /// Closes the current segment, and begins the next.
    pub fn rotate(&mut self) -> Result<(), CommitError> {
        let next = start_segment(&self.files, self.disk.as_mut(), self.next_lsn)?;
        let closed = std::mem::replace(&mut self.current, next).segment;
        // the new one has taken the name of one without entries
        if closed.first_lsn < self.next_lsn {
            self.files.closed(closed, self.next_lsn);
        }
        self.files.set_current(&self.current.segment);
        Ok(())
    }

    /// Appends `ops` as one frame and syncs it. Returns the first LSN.
    pub fn commit(&mut self, ops: &[LogOp]) -> Result<u64, CommitError> {
        if self.current.segment.bytes >= self.segment_bytes {
            self.rotate()?;
        }
        let first = self.next_lsn;
        let Open {
            segment,
            file,
            salt,
            last_written,
            ..
        } = &mut self.current;
        frame::frame(&mut self.buffer, *salt, first, ops).map_err(io::Error::other)?;
        match file.append(&self.buffer) {
            Ok(()) => {}
            Err(e) if is_full(&e) => {
                // recovery must not find any of it after a crash
                file.cut(segment.bytes)?;
                return Err(CommitError::Full(e));
            }
            Err(e) => return Err(e.into()),
        }
        file.sync()?;
        self.next_lsn += ops.len() as u64;
        last_written.0 = segment.bytes;
        last_written.1.copy_from_slice(&self.buffer[..FRAME_HEADER]);
        segment.bytes += self.buffer.len() as u64;
        self.files.set_current(segment);
        if self.buffer.capacity() > 4 * 1024 * 1024 {
            self.buffer = Vec::new(); // do not keep the memory of a huge batch
        }
        Ok(first)
    }
}

/// Creates a segment under a name that recovery ignores, and renames it once its header is durable.
/// So a segment never shows the header of an earlier use of its file.
fn start_segment(
    files: &LogFiles,
    disk: &mut dyn LogDisk,
    first_lsn: u64,
) -> Result<Open, CommitError> {
    let from = files.take_spare();
    let from = from.unwrap_or_else(|| spare_path(files.dir(), first_lsn));
    let salt = rand::random();
    let header = frame::segment_header(first_lsn, salt);
    let begun = disk.create(&from).and_then(|mut file| {
        file.append(&header)?;
        Ok(file)
    });
    let mut file = match begun {
        Ok(file) => file,
        Err(e) => {
            // it never became a segment
            let _ = fs::remove_file(&from);
            return Err(full_or_failed(e));
        }
    };
    file.sync()?;
    let path = segment_path(files.dir(), first_lsn);
    disk.rename(&from, &path)?;
    disk.sync_dir(files.dir())?;
    let segment = Segment {
        first_lsn,
        path,
        bytes: header.len() as u64,
    };
    Ok(Open::new(segment, file, salt, 0)?)
}
