//! Appends to segments and deletes them. The [`State`] is never locked during that, so a stalled disk stops no query.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
};

use parking_lot::MutexGuard;
use ringd_base::failpoints::broken;

use super::{Journals, position::Position, segment::SegmentId, state::State};

#[derive(Default)]
pub struct Writer {
    pub position: Position,
    /// The segments that take entries.
    files: BTreeMap<SegmentId, File>,
}

impl Journals {
    /// Appends to a journal. Returns the state, which has the outcome, before any reader sees it.
    pub(super) fn write(
        &self,
        writer: &mut Writer,
        journal: usize,
        frames: &[u8],
        now: u64,
    ) -> MutexGuard<'_, State> {
        let (id, before) = self.state.lock().open_segment(journal, now);
        let written = self.write_to(writer, id, before, frames);
        let mut state = self.state.lock();
        if let Err(error) = &written {
            state.close(id);
            if state.failure.is_none() {
                let dir = self.dir.display();
                tracing::warn!("cannot write key history in {dir}: {error}");
            }
        } else {
            state.grow(id, before + frames.len() as u64, self.config.bytes_max, now);
        }
        state.failure = written.err().as_ref().map(io::Error::to_string);
        state
    }

    fn write_to(
        &self,
        writer: &mut Writer,
        id: SegmentId,
        before: u64,
        frames: &[u8],
    ) -> io::Result<()> {
        let path = || self.dir.join(id.name());
        let mut file = if let Some(file) = writer.files.remove(&id).filter(|_| before > 0) {
            file
        } else {
            // the operator may have deleted it
            drop(fs::create_dir(&self.dir));
            let mut options = File::options();
            options.append(true).create_new(true).mode(0o600);
            options.open(path())?
        };
        let written = file.write_all(frames);
        match written {
            Ok(()) => drop(writer.files.insert(id, file)),
            Err(_) if before == 0 => drop(fs::remove_file(path())),
            Err(_) => drop(file.set_len(before)),
        }
        written
    }

    /// Closes and deletes the files of the segments that the state has closed and removed.
    pub(super) fn release_files(&self, writer: &mut Writer) {
        writer.files.retain(|id, _| self.state.lock().is_open(*id));
        let removed = std::mem::take(&mut self.state.lock().removed);
        for id in removed {
            drop(fs::remove_file(self.dir.join(id.name())));
        }
    }

    /// The journal lacks a write that is about to be acknowledged.
    pub(super) fn note_gap(&self, writer: &mut Writer, journal: usize, now: u64) {
        if !broken("history-gap") {
            self.state.lock().note_gap(journal, now);
            writer.position.set_withdrawn(true);
        }
    }
}
