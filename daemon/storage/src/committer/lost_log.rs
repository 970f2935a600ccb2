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
        self.begin_segment().map_err(|e| self.log_failed(e))?;
        self.cover_lost_segments().map_err(CommitFailure::Broken)
    }

    /// Called periodically and before the store closes. An error stops the engine.
    pub(super) fn check_log_files(&mut self) -> Result<(), String> {
        // only a write is a reason to stop: the operator may be about to restart the node
        if self.parts.core.has_lost_directory() {
            return Ok(());
        }
        match self.replace_lost_segment() {
            Err(CommitFailure::Broken(why)) => Err(why),
            // a checkpoint needs no new segment
            Err(CommitFailure::Full) => {
                self.parts.checkpointer.ask();
                Ok(())
            }
            Ok(()) if self.parts.log.files().has_lost_closed_segment() => {
                self.cover_lost_segments()
            }
            Ok(()) => Ok(()),
        }
    }

    fn begin_segment(&mut self) -> Result<(), CommitError> {
        if self.parts.core.has_lost_directory() {
            return Err(
                io::Error::other("its directory was deleted or moved while the node ran").into(),
            );
        }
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
