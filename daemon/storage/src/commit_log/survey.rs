//! What the files of a log hold, and which entries they lack. A survey changes nothing.

use std::{fs, io, ops::RangeInclusive, path::Path};

use super::{
    LogOp,
    files::{Segment, list_segments},
    frame::{self, Scan},
};

pub(crate) struct Survey {
    /// Entries up to this one are of no interest.
    after: u64,
    /// The segments without later entries. They were not read.
    pub earlier: Vec<Segment>,
    /// The others, with the lengths of their files.
    pub scanned: Vec<(Segment, Scan)>,
}

impl Survey {
    pub fn of(dir: &Path, after: u64) -> io::Result<Self> {
        let segments = list_segments(dir)?;
        let begins = segments.iter().skip(1).map(|next| Some(next.first_lsn));
        let ends: Vec<Option<u64>> = begins.chain([None]).collect();
        let (mut earlier, mut scanned) = (Vec::new(), Vec::new());
        for (segment, end) in segments.into_iter().zip(ends) {
            if end.is_some_and(|end| end <= after + 1) {
                earlier.push(segment);
            } else {
                let scan = frame::scan(&fs::read(&segment.path)?, segment.first_lsn, end);
                scanned.push((segment, scan));
            }
        }
        Ok(Self {
            after,
            earlier,
            scanned,
        })
    }

    /// The last entry that the files know of; 0 without any.
    pub fn last_lsn(&self) -> u64 {
        let last = self.scanned.last();
        last.map_or(0, |(_, scan)| scan.next_lsn.saturating_sub(1))
    }

    /// Whether the files show where the log ends, at or after the entries of no interest.
    pub fn has_end(&self) -> bool {
        let is_readable =
            |(_, scan): &(Segment, Scan)| scan.has_sound_header || !scan.runs.is_empty();
        self.scanned.last().is_some_and(is_readable) && self.last_lsn() >= self.after
    }

    /// Whether more frames may be appended to the last segment: it has no damage, and reaches to the end of the log.
    pub fn can_continue(&self) -> bool {
        let is_sound = |(segment, scan): &(Segment, Scan)| {
            let mut starts = scan.runs.iter().map(|run| run.lsns.start);
            scan.has_sound_header && starts.all(|start| start == segment.first_lsn)
        };
        self.has_end() && self.scanned.last().is_some_and(is_sound)
    }

    /// The entries of interest that no valid frame holds, in a log that reaches at least to `end`.
    pub fn missing(&self, end: u64) -> Vec<RangeInclusive<u64>> {
        let runs = self.scanned.iter().flat_map(|(_, scan)| &scan.runs);
        let behind = end.max(self.last_lsn()) + 1;
        let mut missing = Vec::new();
        let mut next = self.after + 1;
        for (start, end) in runs
            .map(|run| (run.lsns.start, run.lsns.end))
            .chain([(behind, behind)])
        {
            if start > next {
                missing.push(next..=start - 1);
            }
            next = next.max(end);
        }
        missing
    }

    /// The first missing entries that a readable one follows.
    pub fn first_hole(&self) -> Option<RangeInclusive<u64>> {
        self.missing(0)
            .into_iter()
            .find(|gap| *gap.end() < self.last_lsn())
    }

    /// Whether the files have every entry of interest, and show where the log ends.
    pub fn is_whole(&self) -> bool {
        self.has_end() && self.missing(0).is_empty()
    }

    /// Passes each entry of interest to `each`, in order. In place of a frame that does not decode, it passes `None`.
    pub fn each_entry<E: From<io::Error>>(
        &self,
        mut each: impl FnMut(u64, Option<LogOp>) -> Result<(), E>,
    ) -> Result<(), E> {
        let is_wanted = |(_, scan): &&(Segment, Scan)| scan.next_lsn > self.after + 1;
        for (segment, scan) in self.scanned.iter().filter(is_wanted) {
            let bytes = fs::read(&segment.path)?;
            let frames = |run| frame::frames_in(&bytes, scan.salt, run, self.after);
            for frame in scan.runs.iter().flat_map(frames) {
                match frame {
                    Ok((first, ops)) => (first..)
                        .zip(ops)
                        .filter(|(lsn, _)| *lsn > self.after)
                        .try_for_each(|(lsn, op)| each(lsn, Some(op)))?,
                    Err(first) => each(first, None)?,
                }
            }
        }
        Ok(())
    }
}
