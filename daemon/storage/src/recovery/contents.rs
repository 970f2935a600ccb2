//! What the files of a store show while it is not open. Reading them changes nothing, and decides nothing.

use std::{
    fs::{File, TryLockError},
    io,
    path::Path,
};

use super::{Layout, durable_through, marked_id, set_aside};
use crate::{
    StorageError,
    commit_log::survey::Survey,
    inventory::Inventory,
    last_entry::{self, LastEntry},
    table::TableStamp,
};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Contents {
    /// From [`Store::mark_in_use`](crate::Store::mark_in_use).
    pub id: Option<String>,
    /// Nothing was ever written here, and the store was never marked.
    pub is_empty: bool,
    /// The last entry that the log or the checkpoint knows of.
    pub last_lsn: u64,
    /// An entry is in neither, although the log has a later one.
    pub has_hole: bool,
    pub log_end: LogEnd,
    /// The file `last-entry` is intact, and fits the other files.
    pub has_note: bool,
    /// `None` unless these are the files of a clean close.
    pub closed: Option<Closed>,
}

/// Whether the log had entries after [`Contents::last_lsn`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogEnd {
    /// No file suggests that.
    #[default]
    Intact,
    /// Its last segments are missing or unreadable.
    Unknown,
    /// `last-entry` names a later one.
    BeforeNote,
}

/// The table, compared with what the clean close has recorded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Closed {
    /// Without the large values.
    pub table_bytes: u64,
    /// That may also be the work of sled, which frees space until its process ends.
    pub is_table_smaller: bool,
    /// By the time of sled's file.
    pub is_table_older: bool,
    /// `None` if the close left no inventory.
    pub missing_values: Option<usize>,
}

impl Contents {
    /// Blocking. After a crash, this reads the log from the last checkpoint on.
    pub fn of(dir: &Path) -> Result<Self, StorageError> {
        let layout = Layout::new(dir);
        Self::read(&layout).map_err(|e| layout.error(e.to_string()))
    }

    /// Whether a process has the store open, so that its files may change.
    pub fn are_in_use(dir: &Path) -> bool {
        let is_locked =
            |lock: File| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock));
        File::open(dir.join("lock")).is_ok_and(is_locked)
    }

    fn read(layout: &Layout) -> io::Result<Self> {
        let note = last_entry::read(&layout.dir);
        let (_, from) = durable_through(layout)?;
        let survey = Survey::of(&layout.log, from)?;
        let last_lsn = survey.last_lsn().max(from);
        let is_empty =
            last_lsn == 0 && !layout.marker.exists() && note.is_none_or(|note| note.lsn() == 0);
        let is_closed = matches!(note, Some(LastEntry::Closed { lsn, .. }) if lsn == last_lsn)
            && survey.missing(0).is_empty();
        let log_end = match note {
            _ if is_closed || is_empty => LogEnd::Intact,
            _ if !survey.is_whole() => LogEnd::Unknown,
            Some(note) if note.lsn() > last_lsn => LogEnd::BeforeNote,
            _ => LogEnd::Intact,
        };
        Ok(Self {
            id: marked_id(&layout.dir),
            is_empty,
            last_lsn,
            has_hole: survey.first_hole().is_some() || set_aside::unfinished(layout).is_some(),
            log_end,
            has_note: note.is_some(),
            closed: is_closed.then(|| Closed::of(&layout.dir)).flatten(),
        })
    }
}

impl Closed {
    /// `None` unless the store in `dir` has the note of a clean close. Blocking.
    pub fn of(dir: &Path) -> Option<Self> {
        last_entry::read(dir).filter(|note| matches!(note, LastEntry::Closed { .. }))?;
        let (modified, recorded) = last_entry::table_at_close(dir)?;
        let table = Layout::new(dir).table;
        let (found, time) = (
            Inventory::of(&table).ok()?,
            TableStamp::of(&table)?.modified,
        );
        // some tools and file systems keep only whole seconds, or microseconds
        let unit = [1_000_000_000, 1000]
            .into_iter()
            .find(|unit| time % unit == 0);
        Some(Self {
            table_bytes: found.table_bytes,
            is_table_smaller: recorded
                .as_ref()
                .is_some_and(|r| found.table_bytes < r.table_bytes),
            is_table_older: time + unit.unwrap_or(1) <= modified,
            missing_values: recorded.map(|recorded| recorded.values_missing_in(&found)),
        })
    }
}
