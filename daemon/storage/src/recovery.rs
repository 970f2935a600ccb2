//! Opens the store: takes the lock, checks the files, replays the log, rebuilds the counters.
//!
//! ```text
//! <dir>/lock         held while the engine is open
//! <dir>/log/         commit log segments
//! <dir>/table/       sled, and large bodies beside it
//! <dir>/checkpoint   LSN up to which the table is durable
//! <dir>/last-entry   where the log ends, see `last_entry`
//! <dir>/summary      digests and counters of the last checkpoint, see `summary`
//! <dir>/ballast      allocated space to release on a full disk, see `space`
//! <dir>/set-aside/   unusable files, kept for inspection
//! ```
//!
//! The log is the source of truth for the entries after the last checkpoint, and the table for the others. Damage
//! that costs none of these is ignored. An unusable table is rebuilt if the log has all entries from 1 on. Otherwise
//! everything is set aside, the store starts empty, and the report says so. Nothing is deleted here that holds
//! acknowledged data. Whether the log has lost its end is for the caller to judge, from [`contents`].

pub(super) mod contents;
mod replay;
pub(super) mod set_aside;

use std::{
    fs::{self, DirBuilder, File, OpenOptions, TryLockError},
    io,
    os::unix::fs::DirBuilderExt,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use ringd_base::durable::{self, sync_dir};
use ringmaster_shared::id::DirectoryId;

use self::{
    replay::{checked_survey, replay},
    set_aside::{set_store_aside, set_table_aside},
};
use super::{
    RecoveryReport, StorageError, StoreConfig,
    checkpoint::{self, CheckpointError},
    commit_log::{
        LogState,
        disk::LogDisk,
        files::{Segment, list_segments},
        survey::Survey,
    },
    core::{Core, counting::Changes},
    last_entry::{self, LastEntry},
    own_files::Directory,
    space::{SpaceLimits, guard::Guard},
    summary::{self, Summary},
    table::{Table, TableError, compaction, page_cache, set_aside_unusable_snapshots},
};

/// How long to wait for a held lock. A process that is ending may hold it, or a child that was just
/// forked and has not closed the files it inherited.
const LOCK_PATIENCE: Duration = Duration::from_secs(2);
const LOCK_RETRY: Duration = Duration::from_millis(20);

/// An opened store, before its committer starts.
pub(super) struct Recovered {
    pub core: Core,
    pub log: LogState,
    pub guard: Guard,
    /// Held for as long as the store is open.
    pub lock: File,
}

/// Why an attempt to open the store failed.
enum OpenFailure {
    /// An I/O error; the data may be intact.
    Failed(String),
    /// The table or the checkpoint is unusable.
    Table(String),
    /// The log is unusable.
    Log(String),
}

impl From<TableError> for OpenFailure {
    fn from(e: TableError) -> Self {
        match e {
            TableError::Damaged(why) => Self::Table(format!("the table is damaged: {why}")),
            TableError::Full(why) | TableError::Failed(why) => Self::Failed(why),
        }
    }
}

impl From<io::Error> for OpenFailure {
    fn from(e: io::Error) -> Self {
        Self::Failed(e.to_string())
    }
}

/// The file that marks a store as in use; see [`mark`].
const MARKER: &str = "in-use";

/// Marks the store in `dir` as in use, durably: from then on an empty log means that nothing was
/// written, not that data was lost. The ID in the file tells this store from another one that is
/// mounted in its place.
pub(super) fn mark(dir: &Path, id: &str) -> io::Result<()> {
    if marked_id(dir).as_deref() == Some(id) {
        return Ok(());
    }
    durable::replace(dir, MARKER, &format!("{MARKER}.new"), id.as_bytes())
}

/// The ID of the store in `dir`. `None`: it is not in use yet, its marker has no ID, or the file is damaged.
pub(super) fn marked_id(dir: &Path) -> Option<String> {
    let id = fs::read_to_string(Layout::new(dir).marker).ok()?;
    Some(id).filter(|id| id.parse::<DirectoryId>().is_ok())
}

struct Layout {
    dir: PathBuf,
    log: PathBuf,
    table: PathBuf,
    aside: PathBuf,
    marker: PathBuf,
}

impl Layout {
    fn new(dir: &Path) -> Self {
        Self {
            dir: dir.to_owned(),
            log: dir.join("log"),
            table: dir.join("table"),
            aside: dir.join("set-aside"),
            marker: dir.join(MARKER),
        }
    }

    fn error(&self, why: impl Into<String>) -> StorageError {
        let mut why = why.into();
        // neither the system nor sled says which file
        if why.to_ascii_lowercase().contains("permission denied")
            && let Err(named) = Directory::Store.check_permissions(&self.dir)
        {
            why = named.to_string();
        }
        StorageError::Open {
            path: self.dir.display().to_string(),
            why,
        }
    }
}

pub(super) fn log_dir(dir: &Path) -> PathBuf {
    Layout::new(dir).log
}

pub(super) fn recover(
    config: &StoreConfig,
    disk: &mut dyn LogDisk,
) -> Result<(Recovered, RecoveryReport), StorageError> {
    let layout = Layout::new(&config.dir);
    let lock = take_lock(&layout)?;
    let mut report = RecoveryReport::default();
    // first, because it frees space
    compaction::remove_leftovers(&layout.table).map_err(|e| layout.error(e.to_string()))?;
    let guard = Guard::new(&layout.dir, limits(config));
    // opening the table and replaying the log write, and must not find a full disk
    let room = guard.make_room();
    if set_aside::unfinished(&layout).is_some() {
        report.lost_data = true;
        let moved = set_store_aside(&layout).map_err(|e| layout.error(e.to_string()))?;
        note(&mut report, &moved, "a damaged file or directory");
    }
    let moved = set_aside_unusable_snapshots(&layout.table, &layout.aside)
        .map_err(|e| layout.error(e.to_string()))?;
    note(&mut report, &moved, "an unfinished or damaged snapshot");
    // at most three attempts: as it is, with a rebuilt table, empty
    let mut rebuilt = false;
    loop {
        fs::create_dir_all(&layout.log).map_err(|e| layout.error(e.to_string()))?;
        sync_dir(&layout.dir).map_err(|e| layout.error(e.to_string()))?;
        let trouble = match attempt(config, &layout, disk) {
            Ok(attempt) => {
                report.replayed = attempt.replayed;
                report.counted = attempt.counted;
                report.was_table_ahead = attempt.was_table_ahead;
                report.torn_bytes = attempt.torn_bytes;
                report.empty = attempt.log.next_lsn == 1 && !layout.marker.exists();
                let (core, log) = (attempt.core, attempt.log);
                if attempt.replayed > 0 || attempt.counted {
                    // replaying and recounting write to the table, and no checkpoint covers that
                    guard.mark_applied(log.next_lsn - 1);
                }
                drop(room);
                let recovered = Recovered {
                    core,
                    log,
                    guard,
                    lock,
                };
                return Ok((recovered, report));
            }
            Err(trouble) => trouble,
        };
        let moved = match trouble {
            OpenFailure::Table(why) if !rebuilt && has_whole_log(config, &layout) => {
                rebuilt = true;
                tracing::warn!("{why}; it is set aside and rebuilt from the commit log");
                set_table_aside(&layout)
            }
            OpenFailure::Table(why) | OpenFailure::Log(why) if !report.lost_data => {
                report.lost_data = true;
                tracing::error!("{why}; the store is set aside and starts empty");
                set_store_aside(&layout)
            }
            OpenFailure::Failed(why) | OpenFailure::Table(why) | OpenFailure::Log(why) => {
                return Err(layout.error(why));
            }
        };
        let moved =
            moved.map_err(|e| layout.error(format!("cannot set damaged files aside: {e}")))?;
        note(&mut report, &moved, "a damaged file or directory");
    }
}

pub(super) fn limits(config: &StoreConfig) -> SpaceLimits {
    SpaceLimits {
        reserve: config.reserve_bytes,
        min_free: config.min_free_bytes,
    }
}

fn note(report: &mut RecoveryReport, moved: &[PathBuf], what: &str) {
    for path in moved {
        tracing::warn!("set {what} of the store aside: {}", path.display());
        report.set_aside.push(path.display().to_string());
    }
}

fn take_lock(layout: &Layout) -> Result<File, StorageError> {
    let failed = |e: io::Error| layout.error(e.to_string());
    // the data directory may be a volume that all users can read; the umask decides about the group
    let created = DirBuilder::new()
        .recursive(true)
        .mode(0o770)
        .create(&layout.dir);
    created.map_err(failed)?;
    let mut options = OpenOptions::new();
    options.create(true).truncate(false).write(true);
    let lock = options.open(layout.dir.join("lock")).map_err(failed)?;
    let started = Instant::now();
    loop {
        match lock.try_lock() {
            Ok(()) => return Ok(lock),
            Err(TryLockError::WouldBlock) if started.elapsed() < LOCK_PATIENCE => {
                thread::sleep(LOCK_RETRY);
            }
            Err(TryLockError::WouldBlock) => {
                return Err(layout.error(
                    "another process is using it; stop that one, or choose another --data-dir",
                ));
            }
            Err(TryLockError::Error(e)) => return Err(failed(e)),
        }
    }
}

/// Whether the log still has every entry ever written, apart from an end whose loss is accepted.
fn has_whole_log(config: &StoreConfig, layout: &Layout) -> bool {
    let begins_at_1 = list_segments(&layout.log).is_ok_and(|all| begin_of(&all) == Some(0));
    let checkpoint = checkpoint::read(&layout.dir).ok().flatten();
    let reaches_checkpoint = |survey: Survey| {
        survey.is_whole() && (Some(survey.last_lsn()) >= checkpoint || config.accepts_lost_end)
    };
    begins_at_1 && checked_survey(layout, 0).is_ok_and(reaches_checkpoint)
}

/// The checkpoint file, and the last entry that the table must have.
fn durable_through(layout: &Layout) -> io::Result<(Option<u64>, u64)> {
    let checkpoint = match checkpoint::read(&layout.dir) {
        Ok(checkpoint) => checkpoint,
        Err(CheckpointError::Io(e)) => return Err(e),
        Err(CheckpointError::Damaged) => None,
    };
    // only a checkpoint removes segments, so their names make up for a lost or outdated checkpoint file
    let from = checkpoint.max(begin_of(&list_segments(&layout.log)?));
    Ok((checkpoint, from.unwrap_or(0)))
}

/// The last entry before the log.
fn begin_of(segments: &[Segment]) -> Option<u64> {
    Some(segments.first()?.first_lsn.saturating_sub(1))
}

struct Attempt {
    core: Core,
    log: LogState,
    replayed: u64,
    counted: bool,
    was_table_ahead: bool,
    torn_bytes: u64,
}

/// sled may panic instead of returning an error: a panic counts as damage of the table.
fn attempt(
    config: &StoreConfig,
    layout: &Layout,
    disk: &mut dyn LogDisk,
) -> Result<Attempt, OpenFailure> {
    catch_unwind(AssertUnwindSafe(|| try_open(config, layout, disk)))
        .unwrap_or_else(|_| Err(OpenFailure::Table("sled panicked on the table".to_owned())))
}

fn try_open(
    config: &StoreConfig,
    layout: &Layout,
    disk: &mut dyn LogDisk,
) -> Result<Attempt, OpenFailure> {
    let (checkpoint, from) = durable_through(layout)?;
    let survey = checked_survey(layout, from)?;
    // a clean close has synced the table without an error, so its cached pages can be trusted
    if !matches!(
        last_entry::read(&layout.dir),
        Some(LastEntry::Closed {
            is_synced: true,
            ..
        })
    ) {
        page_cache::drop_cached_pages(&layout.table)?;
    }
    let table = Table::open(&layout.table, config.cache_bytes)?;
    let marker = table.marker()?.unwrap_or(0);
    if marker < from {
        let (dir, next) = (layout.dir.display(), marker + 1);
        let part = if checkpoint == Some(from) {
            "table"
        } else {
            "commit log"
        };
        let why = format!("the {part} in {dir} has lost entries {next} to {from}");
        return Err(OpenFailure::Table(why));
    }
    let core = Core::new(table, config)?;
    core.load_proposals_before_replay()?;
    let mut replay = replay(&core, survey, from, layout, disk)?;
    core.load_proposals()?;
    let end = replay.log.next_lsn - 1;
    // as in a copy of a running store, whose log was taken first
    let may_be_ahead = config.accepts_lost_end
        || marker > end
        || core
            .table
            .records
            .file_lsns()?
            .into_iter()
            .any(|lsn| lsn > end);
    let summary = summary::read(&layout.dir)
        .filter(|summary| checkpoint.is_some() && summary.lsn == from && !may_be_ahead);
    let unverified = layout.table.join(page_cache::UNVERIFIED);
    let counted = match summary {
        Some(summary) if unverified.exists() => {
            if core.restore(summary, replay.changes)? && !core.matches_digests()? {
                let why = "the table has lost records in blocks that could not be read";
                return Err(OpenFailure::Table(why.to_owned()));
            }
            true
        }
        Some(summary) => !restore(&core, summary, replay.changes, end)?,
        None => true,
    };
    if counted {
        summary::remove(&layout.dir)?;
        let in_table = core.recount()?.max(marker);
        if in_table > end {
            continue_after(in_table, &core, &mut replay.log, layout)?;
        } else if config.accepts_lost_end {
            // or the next entry would turn unreadable segments into a hole
            core.table.checkpoint(end)?;
            checkpoint::write(&layout.dir, end)?;
        }
        drop(fs::remove_file(unverified));
    }
    if end == 0 && (core.keys_in().any(|keys| keys > 0) || core.stats().tombstones > 0) {
        if !config.accepts_lost_end {
            return Err(OpenFailure::Log("the commit log is missing".to_owned()));
        }
        continue_after(replay.log.next_lsn, &core, &mut replay.log, layout)?;
    }
    Ok(Attempt {
        was_table_ahead: replay.log.next_lsn > end + 1,
        core,
        log: replay.log,
        replayed: replay.replayed,
        counted,
        torn_bytes: replay.torn_bytes,
    })
}

/// Moves the end of the log to an entry that only the table has. A new entry must not get an LSN that names a body.
fn continue_after(
    lsn: u64,
    core: &Core,
    log: &mut LogState,
    layout: &Layout,
) -> Result<(), OpenFailure> {
    tracing::warn!(
        "the commit log ends at entry {}, before its table; it continues after entry {lsn}",
        log.next_lsn - 1
    );
    core.table.checkpoint(lsn)?;
    checkpoint::write(&layout.dir, lsn)?;
    log.closed
        .extend(log.current.take().map(|(segment, _)| segment));
    log.next_lsn = lsn + 1;
    Ok(())
}

/// Continues from the summary of the last checkpoint, in a log that ends at `end`. `false`: the table must be scanned.
fn restore(core: &Core, summary: Summary, changes: Changes, end: u64) -> Result<bool, TableError> {
    if changes.are_small(&summary) {
        core.table.db.restore_live_bytes(summary.lsn);
    }
    let same_boot = !summary.boot.is_empty() && summary.boot == summary::boot();
    if summary.lsn == end || same_boot {
        return core.restore(summary, changes);
    }
    // A power failure may bring back the files of replaced values, and damage a table that is not written through.
    core.remove_other_orphans()?;
    Ok(core.table.db.is_written_through
        && core.restore(summary, changes)?
        && core.knows_all_files()?)
}
