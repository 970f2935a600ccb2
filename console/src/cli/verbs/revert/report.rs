//! What a revert prints of its preview and its result.

use std::path::Path;

use ringmaster_client::history::Skip;
use ringmaster_data::{
    plan::Summary,
    revert::{Applied, Count, Preview},
};
use ringmaster_ops::format::{self, key_line};
use ringmaster_shared::api::change_sets::ChangeSet;
use serde::Serialize;

use crate::{
    cli::error::{CliError, Result},
    exit::{self, Exit},
    output::{Output, report},
};

/// Keys that a table names in each group.
const NAMED: usize = 10;

#[derive(Default, Serialize)]
pub struct Document<'a> {
    #[serde(flatten)]
    pub preview: Option<&'a Preview>,
    /// The one that it undoes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change_set: Option<&'a ChangeSet>,
    pub plan: Option<&'a Path>,
    pub applied: Option<&'a Applied>,
}

fn keys(count: u64) -> String {
    format::plural(count as usize, "key")
}

fn group(count: &Count, heading: impl FnOnce(String) -> String) -> Vec<String> {
    if count.count == 0 {
        return Vec::new();
    }
    let mut lines = vec![heading(keys(count.count))];
    let named = count.keys.iter().take(NAMED);
    lines.extend(named.map(|key| format!("  {}", key_line(key))));
    let more = count.count.saturating_sub(lines.len() as u64 - 1);
    lines.extend((more > 0).then(|| format!("  and {} more", format::count(more))));
    lines
}

pub fn preview_lines(heading: String, preview: &Preview) -> Vec<String> {
    let mut lines = vec![heading];
    lines.extend(group(&preview.restore, |keys| format!("restore {keys}")));
    lines.extend(group(&preview.delete, |keys| {
        format!("delete {keys} that had no value then")
    }));
    lines.extend(group(&preview.overwritten, |keys| {
        format!("of these, overwrite the edits of {keys}")
    }));
    lines.extend(group(&preview.created, |keys| {
        format!("keep {keys} that had no value then; --delete deletes those")
    }));
    for (why, count) in &preview.skipped {
        let why = match why {
            Skip::Lock => "locks belong to running processes",
            Skip::Expiring => "the value had a TTL, if there was one",
            Skip::Unknown => "the history does not have the value of that time",
            Skip::ChangedLater => "changed again since then",
            Skip::Purged => "the value was purged",
            _ => "the write of that value failed; to restore it anyway, give its time",
        };
        lines.extend(group(count, |keys| format!("skip {keys}: {why}")));
    }
    lines
}

/// Why a revert is no success, if so many keys have changed since its preview, and so many are back.
pub fn shortfall(summary: Summary, changed: u64, back: u64) -> Option<String> {
    let at_least = if summary.is_incomplete {
        "at least "
    } else {
        ""
    };
    match (changed + summary.lost, summary.unattributed) {
        (0, 0) => (summary.is_incomplete && back == 0)
            .then(|| "the history has nothing to put back, but it is incomplete, so keys may still differ; a backup may have their values".to_owned()),
        (0, unknown) => Some(format!(
            "the client of {} in that period is unknown, so that client may have made more; `history` shows them",
            format::plural(unknown as usize, "change")
        )),
        (lost, _) => Some(format!("{at_least}{} could not be reverted", keys(lost))),
    }
}

/// Prints the result, and returns its exit code.
pub fn applied(
    applied: &Applied,
    summary: Summary,
    document: &Document,
    output: Output,
) -> Result<Exit> {
    let mut lines = vec![format!("restored {}", keys(applied.restored))];
    lines.extend((applied.deleted > 0).then(|| format!("deleted {}", keys(applied.deleted))));
    let already = format!(
        "left {} that had the earlier state already",
        keys(applied.already)
    );
    lines.extend((applied.already > 0).then_some(already));
    lines.extend(group(&applied.changed, |keys| {
        format!("skipped {keys} that changed after the preview, or may have")
    }));
    let document = Document {
        applied: Some(applied),
        ..*document
    };
    output.print(&document, lines)?;
    let written = applied.restored + applied.deleted;
    match shortfall(summary, applied.changed.count, written + applied.already) {
        None if summary.is_incomplete => {
            report!("warning: the history is incomplete, so further keys may still differ");
            Ok(exit::OK)
        }
        None => Ok(exit::OK),
        Some(why) if written == 0 => Err(CliError::refused(why)),
        Some(why) => Err(CliError::failed(why)),
    }
}
