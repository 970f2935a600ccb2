//! Replaces log files that another program has deleted or overwritten, as jobs that clean up `*.log` do.
//!
//! The table and the memtable have every synced entry. So a checkpoint makes the lost segments unnecessary, and a new
//! segment takes the next entries.

use std::{fs, io};

use ringd_base::durable::sync_dir;

use super::{CommitFailure, Committer, checkpointer::CheckpointFailure};
use crate::commit_log::CommitError;

impl Committer {
    /// Called before each append, so that no entry goes into a file that a start would not read.
    pub(super) fn replace_lost_segment(&mut self) -> Result<(), CommitFailure> {
        if !self.parts.log.has_lost_current_segment() {
            return Ok(());
        }
        let begun = self
            .replace_current_segment()
            .map_err(CommitFailure::Broken)?;
        begun.map_err(|e| self.log_failed(e))
    }

    /// Called periodically and before the store closes. An error stops the engine.
    pub(super) fn check_log_files(&mut self) -> Result<(), String> {
        if self.parts.log.has_lost_current_segment() {
            // only a write needs the new segment, and the operator may be about to restart the node
            self.replace_current_segment().map(drop)
        } else if self.parts.log.files().has_lost_closed_segment() {
            self.cover_lost_segments()
        } else {
            Ok(())
        }
    }

    /// Returns whether a new segment has begun. The checkpoint saves the memtable even if none has.
    fn replace_current_segment(&mut self) -> Result<Result<(), CommitError>, String> {
        if self.parts.core.has_lost_directory() {
            let why = "its directory was deleted or moved while the node ran";
            return Ok(Err(io::Error::other(why).into()));
        }
        let begun = self.begin_segment();
        if begun.is_ok() || self.parts.guard.is_dirty() {
            self.cover_lost_segments()?;
        }
        Ok(begun)
    }

    fn begin_segment(&mut self) -> Result<(), CommitError> {
        let files = self.parts.log.files();
        if !files.dir().exists() {
            fs::create_dir(files.dir())?;
            sync_dir(&self.parts.dir)?;
        }
        self.parts.log.rotate()
    }

    fn cover_lost_segments(&mut self) -> Result<(), String> {
        match self.parts.checkpointer.now() {
            Ok(()) => tracing::warn!(
                "another program deleted or changed files of the commit log in {}; nothing was lost, but exclude the data directory from cleanup jobs",
                self.parts.log.files().dir().display()
            ),
            Err(CheckpointFailure::Full(why)) => tracing::warn!("checkpoint postponed: {why}"),
            Err(CheckpointFailure::TableFull(why) | CheckpointFailure::Broken(why)) => {
                return Err(why);
            }
        }
        Ok(())
    }
}
