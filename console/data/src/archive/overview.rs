//! Everything in a directory of backups, for an operator.

use std::path::{Path, PathBuf};

use jiff::Timestamp;
use serde::Serialize;

use super::{
    catalog::Backup,
    history::{History, is_foreign},
    layout::{self, Kind},
    manifest::Manifest,
    reader::is_intact,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "lowercase")]
pub enum State {
    Complete,
    /// Complete, and kept until a new baseline.
    #[strum(to_string = "last before a loss")]
    BeforeLoss,
    /// It has fewer than half the keys of an earlier one.
    Smaller,
    Suspect,
    Incomplete,
    Undo,
    /// A file does not match its checksum.
    Damaged,
    /// Its manifest is missing, damaged or of a later format.
    Unreadable,
}

#[derive(Debug, Serialize)]
pub struct Row {
    pub path: PathBuf,
    pub time: Timestamp,
    pub state: State,
    pub manifest: Option<Manifest>,
}

/// In the order of their creation.
pub fn overview(dir: &Path, now: Timestamp) -> anyhow::Result<Vec<Row>> {
    let (history, mut rows) = (History::read(dir, now)?, Vec::new());
    for path in layout::subdirectories(dir)? {
        let Some((kind, time)) = Kind::parse(&layout::name(&path)).filter(|_| !is_foreign(&path))
        else {
            continue;
        };
        let backup = Backup::open(&path).ok();
        let position = history
            .all
            .iter()
            .position(|listed| listed.backup.path == path);
        let state = match (kind, position) {
            _ if backup.is_none() => State::Unreadable,
            _ if !backup.as_ref().is_some_and(is_intact) => State::Damaged,
            (Kind::Undo, _) => State::Undo,
            (_, None) => State::Incomplete,
            (_, Some(at)) if history.all[at].is_suspect => State::Suspect,
            (_, Some(at)) if history.is_before_loss(&history.all[at]) => State::BeforeLoss,
            (_, Some(at)) if history.shrunk_from(at).is_some() => State::Smaller,
            _ => State::Complete,
        };
        rows.push(Row {
            path,
            time,
            state,
            manifest: backup.map(|backup| backup.manifest),
        });
    }
    rows.sort_by_key(|row| {
        let sequence = row.manifest.as_ref().and_then(|manifest| manifest.sequence);
        (sequence.unwrap_or(row.time.as_second()), row.path.clone())
    });
    Ok(rows)
}
