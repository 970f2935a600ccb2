//! Checks that the log has no hole among the entries that the table may lack, and applies those.

use std::{
    fs::{self, OpenOptions},
    io,
    os::unix::fs::FileExt,
};

use ringd_base::durable::sync_dir;

use super::{Layout, OpenFailure};
use crate::{
    commit_log::{
        LogState,
        disk::LogDisk,
        files::Segment,
        frame::{SEGMENT_HEADER, Scan},
        survey::Survey,
    },
    core::{Core, counting::Changes},
};

pub(super) struct Replay {
    pub log: LogState,
    pub replayed: u64,
    pub changes: Changes,
    pub torn_bytes: u64,
}

/// Fails if the log has a hole after `from`. Damage that costs none of those entries does not count.
pub(super) fn checked_survey(layout: &Layout, from: u64) -> Result<Survey, OpenFailure> {
    let survey = Survey::of(&layout.log, from)?;
    let what = match survey.first_hole() {
        Some(gap) if gap.start() == gap.end() => format!("has lost entry {}", gap.start()),
        Some(gap) => format!("has lost entries {} to {}", gap.start(), gap.end()),
        None => return Ok(survey),
    };
    let log = layout.log.display();
    Err(OpenFailure::Log(format!("the commit log in {log} {what}")))
}

/// Applies the entries after `from`, and truncates the torn tail.
pub(super) fn replay(
    core: &Core,
    survey: Survey,
    from: u64,
    layout: &Layout,
    disk: &mut dyn LogDisk,
) -> Result<Replay, OpenFailure> {
    if let Some((segment, scan)) = survey.scanned.last() {
        sync_last_frame(disk, segment, scan)?;
    }
    let (mut replayed, mut changes) = (0, Changes::default());
    survey.each_entry(|lsn, op| {
        let undecodable = || format!("entry {lsn} of the commit log does not decode");
        let op = op.ok_or_else(|| OpenFailure::Log(undecodable()))?;
        replayed += 1;
        changes.add(&op, core.partition_count);
        Ok::<_, OpenFailure>(core.replay(op, lsn)?)
    })?;
    let next_lsn = survey.last_lsn().max(from) + 1;
    let can_continue = survey.can_continue();
    let (mut closed, mut scanned) = (survey.earlier, survey.scanned);
    let mut torn_bytes = 0;
    // the next segment takes its name
    if let Some((empty, _)) =
        scanned.pop_if(|(last, _)| !can_continue && last.first_lsn == next_lsn)
    {
        torn_bytes = empty.bytes.min(SEGMENT_HEADER as u64);
        fs::remove_file(&empty.path)?;
        sync_dir(&layout.log)?;
    }
    for (segment, scan) in &mut scanned {
        segment.bytes = scan.sound_len as u64;
    }
    let current = scanned.pop_if(|_| can_continue);
    if let Some((segment, scan)) = current.as_ref().filter(|(_, scan)| scan.torn_len > 0) {
        torn_bytes = scan.torn_len as u64;
        let file = OpenOptions::new().write(true).open(&segment.path)?;
        file.set_len(segment.bytes)?;
        file.sync_all()?;
    }
    closed.extend(scanned.into_iter().map(|(segment, _)| segment));
    Ok(Replay {
        log: LogState {
            closed,
            current,
            next_lsn,
        },
        replayed,
        changes,
        torn_bytes,
    })
}

/// The last frame may be in the page cache only: its process may have ended before the sync, or the sync
/// may have failed, after which Linux treats the pages as written. So it is written again and synced
/// before the table can show it. All earlier frames were synced before the next one was written.
fn sync_last_frame(disk: &mut dyn LogDisk, segment: &Segment, scan: &Scan) -> io::Result<()> {
    if scan.runs.is_empty() {
        return Ok(());
    }
    let (at, mut frame) = (
        scan.last_frame as u64,
        vec![0; scan.sound_len - scan.last_frame],
    );
    fs::File::open(&segment.path)?.read_exact_at(&mut frame, at)?;
    let mut file = disk.reopen(&segment.path, at)?;
    file.append(&frame)?;
    file.sync()
}
