//! The files of the log: closed segments, the current one, and spares.
//!
//! The committer adds segments, checkpoints remove them. A limited number of removed segments are kept
//! as spares (renamed, so that recovery ignores them) and overwritten by later segments. Their stale
//! frames have another salt and lower LSNs, so they are not mistaken for new ones.

use std::{
    collections::VecDeque,
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::UNIX_EPOCH,
};

use parking_lot::Mutex;
use ringd_base::durable::sync_dir;

const SEGMENT: &str = "log";
const SPARE: &str = "spare";

/// A segment file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Segment {
    pub first_lsn: u64,
    pub path: PathBuf,
    /// Bytes in use; the length of the file until recovery has read it.
    pub bytes: u64,
}

pub(super) fn segment_path(dir: &Path, first_lsn: u64) -> PathBuf {
    dir.join(format!("{first_lsn:020}.{SEGMENT}"))
}

pub(super) fn spare_path(dir: &Path, first_lsn: u64) -> PathBuf {
    dir.join(format!("{first_lsn:020}.{SPARE}"))
}

/// The first LSN in the name of a file with this extension. An operator's `2024.log` has none.
fn first_lsn(name: &str, extension: &str) -> Option<u64> {
    let (digits, found) = name.split_once('.')?;
    let fits = found == extension && digits.len() == 20;
    digits.parse().ok().filter(|_| fits)
}

/// Whether this is the name of a segment or a spare.
pub(crate) fn is_log_file(name: &str) -> bool {
    first_lsn(name, SEGMENT)
        .or(first_lsn(name, SPARE))
        .is_some()
}

/// Files with this extension and an LSN as name; none if the directory is missing.
fn list(dir: &Path, extension: &str) -> io::Result<Vec<Segment>> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(e) => return Err(e),
    };
    let mut found = Vec::new();
    for entry in entries {
        let entry = entry?;
        let path = entry.path();
        let name = entry.file_name();
        if let Some(first_lsn) = name.to_str().and_then(|name| first_lsn(name, extension)) {
            let bytes = entry.metadata()?.len();
            found.push(Segment {
                first_lsn,
                path,
                bytes,
            });
        }
    }
    found.sort_by_key(|s| s.first_lsn);
    Ok(found)
}

/// The segment files of a directory, by first LSN.
pub(crate) fn list_segments(dir: &Path) -> io::Result<Vec<Segment>> {
    list(dir, SEGMENT)
}

struct Closed {
    segment: Segment,
    /// First LSN after it.
    end: u64,
}

pub(crate) struct LogFiles {
    dir: PathBuf,
    spares_max: usize,
    closed: Mutex<VecDeque<Closed>>,
    spares: Mutex<Vec<PathBuf>>,
    /// Bytes in use in the closed segments and in the current one.
    closed_bytes: AtomicU64,
    current_bytes: AtomicU64,
}

impl LogFiles {
    /// `segments` are those before the current one, which starts at or before `next_lsn`.
    pub fn new(
        dir: &Path,
        segments: Vec<Segment>,
        next_lsn: u64,
        spares_max: usize,
    ) -> io::Result<Arc<Self>> {
        let ends = segments.iter().skip(1).map(|s| s.first_lsn);
        let ends: Vec<u64> = ends.chain([next_lsn]).collect();
        let bytes = segments.iter().map(|s| s.bytes).sum();
        let closed = segments.into_iter().zip(ends);
        let mut spares: Vec<PathBuf> = list(dir, SPARE)?.into_iter().map(|s| s.path).collect();
        for path in spares.split_off(spares_max.min(spares.len())) {
            fs::remove_file(path)?;
        }
        Ok(Arc::new(Self {
            dir: dir.to_owned(),
            spares_max,
            closed: Mutex::new(
                closed
                    .map(|(segment, end)| Closed { segment, end })
                    .collect(),
            ),
            spares: Mutex::new(spares),
            closed_bytes: AtomicU64::new(bytes),
            current_bytes: AtomicU64::new(0),
        }))
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Bytes in use by entries.
    pub fn bytes(&self) -> u64 {
        self.closed_bytes.load(Ordering::Relaxed) + self.current_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn set_current(&self, segment: &Segment) {
        self.current_bytes.store(segment.bytes, Ordering::Relaxed);
    }

    /// The current segment is full; `end` is the first LSN after it.
    pub(super) fn closed(&self, segment: Segment, end: u64) {
        self.closed_bytes
            .fetch_add(segment.bytes, Ordering::Relaxed);
        self.closed.lock().push_back(Closed { segment, end });
    }

    /// Whether another program has deleted or truncated a closed segment.
    pub fn has_lost_closed_segment(&self) -> bool {
        let is_lost = |Closed { segment, .. }: &Closed| match fs::metadata(&segment.path) {
            Ok(found) => found.len() < segment.bytes,
            Err(e) => e.kind() == io::ErrorKind::NotFound,
        };
        self.closed.lock().iter().any(is_lost)
    }

    pub(super) fn take_spare(&self) -> Option<PathBuf> {
        self.spares.lock().pop()
    }

    /// Removes the closed segments without entries above `lsn`; with `keep`, some become spares. A
    /// failed removal is retried by the next call.
    pub fn remove_through(&self, lsn: u64, keep: bool) -> io::Result<()> {
        let mut made = Vec::new();
        let done = loop {
            let mut closed = self.closed.lock();
            if closed.front().is_none_or(|c| c.end > lsn + 1) {
                break Ok(());
            }
            let Some(oldest) = closed.pop_front() else {
                break Ok(());
            };
            drop(closed);
            let path = &oldest.segment.path;
            let room = keep && self.spares.lock().len() + made.len() < self.spares_max;
            let gone = if room {
                let spare = spare_path(&self.dir, oldest.segment.first_lsn);
                fs::rename(path, &spare).map(|()| made.push(spare))
            } else {
                fs::remove_file(path)
            };
            if let Err(e) = unless_missing(gone) {
                self.closed.lock().push_front(oldest);
                break Err(e);
            }
            self.closed_bytes
                .fetch_sub(oldest.segment.bytes, Ordering::Relaxed);
        };
        // a spare may be overwritten only once its rename is durable
        sync_dir(&self.dir)?;
        self.spares.lock().append(&mut made);
        done
    }

    /// Deletes the spares to free their space.
    pub fn drop_spares(&self) -> io::Result<()> {
        let spares = std::mem::take(&mut *self.spares.lock());
        for path in spares {
            unless_missing(fs::remove_file(path))?;
        }
        Ok(())
    }
}

/// A removal has also succeeded if another program came first.
fn unless_missing(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// When the last segment was last written, in Unix milliseconds.
pub(crate) fn last_written_ms(dir: &Path) -> Option<u64> {
    let last = list_segments(dir).ok()?.pop()?;
    let modified = last.path.metadata().ok()?.modified().ok()?;
    u64::try_from(modified.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()
}
