//! Makes the table durable from time to time, in parallel to commits, and removes old log segments.
//! It also does so when no writes come, so that a start after a crash has nothing to replay.
//!
//! A checkpoint covers the entries that were applied when its flush began. Later ones may or may not
//! reach the disk with it; replaying them is harmless in both cases.

use std::{
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::applier::Applier;
use crate::{
    StoreConfig, checkpoint,
    commit_log::files::LogFiles,
    core::Core,
    space::guard::{Guard, is_full},
    summary::{self, Summary},
    table::TableError,
};

/// The log may grow to this many segments before a checkpoint.
const SEGMENTS: u64 = 4;
/// At this many times that, writers wait for the running checkpoint.
const SEGMENTS_FACTOR_MAX: u64 = 4;
/// The log may also have this many entries: the next start needs some 25 to 50 µs for each.
const ENTRIES: u64 = 50_000;
/// When no writes come, fewer entries than this wait [`FEW_WAIT`] times as long, because a summary takes
/// up to 3 MB.
const FEW: u64 = 1000;
const FEW_WAIT: u32 = 30;
/// Segments kept for reuse: as many as one checkpoint removes.
pub(crate) const SPARES_MAX: usize = SEGMENTS as usize;

/// Why there is no new checkpoint.
pub(crate) enum CheckpointFailure {
    /// No space for the checkpoint file; the previous checkpoint is still valid.
    Full(String),
    /// No space for the table, which needs a restart; the log has everything.
    TableFull(String),
    Broken(String),
}

#[derive(Default)]
struct CheckpointState {
    asked: bool,
    running: bool,
    ended: bool,
    /// Size of the log after the last checkpoint, bytes.
    left: u64,
    /// LSN of the last checkpoint.
    lsn: u64,
    /// LSN at which a checkpoint was last attempted.
    tried: Option<u64>,
    /// The thread waits for the next write.
    asleep: bool,
}

impl CheckpointState {
    /// The last attempt found no space. It is repeated after [`FEW_WAIT`] periods: each logs a warning.
    fn postpone(&mut self) {
        self.tried = self.tried.map(|lsn| lsn.saturating_sub(1));
    }

    /// Whether a checkpoint is due after so many periods without writes since entry `last`.
    fn is_due(&self, last: u64, periods: u32) -> bool {
        let few = self.tried.is_some_and(|lsn| last - lsn < FEW);
        let enough = if few { FEW_WAIT } else { 1 };
        // two checkpoints at once would write the same files
        self.tried != Some(last) && periods >= enough && !self.running
    }
}

pub(crate) struct Checkpointer {
    core: Arc<Core>,
    guard: Arc<Guard>,
    files: Arc<LogFiles>,
    applier: Arc<Applier>,
    /// Directory of the checkpoint file.
    dir: PathBuf,
    segment_bytes: u64,
    /// After so long without writes, a checkpoint is made.
    quiet: Duration,
    state: Mutex<CheckpointState>,
    wake: Condvar,
}

impl Checkpointer {
    pub fn new(
        core: Arc<Core>,
        guard: Arc<Guard>,
        files: Arc<LogFiles>,
        applier: Arc<Applier>,
        config: &StoreConfig,
    ) -> Self {
        // after a replay, the next start would have to repeat it
        let lsn = checkpoint::read(&config.dir).ok().flatten().unwrap_or(0);
        Self {
            core,
            guard,
            files,
            applier,
            dir: config.dir.clone(),
            segment_bytes: config.segment_bytes,
            quiet: config.quiet,
            state: Mutex::new(CheckpointState {
                lsn,
                ..CheckpointState::default()
            }),
            wake: Condvar::new(),
        }
    }

    /// Requests a checkpoint, after one that may be running.
    pub fn ask(&self) {
        self.state.lock().asked = true;
        self.wake.notify_all();
    }

    /// Requests a checkpoint if the log has grown enough since the last. Waits for it only if the log has
    /// grown far beyond that.
    pub fn request_if_due(&self) {
        let bytes = self.files.bytes();
        let mut state = self.state.lock();
        if std::mem::take(&mut state.asleep) {
            self.wake.notify_all();
        }
        // a read-only store has no space for a long log of deletes and renewals
        let large = (bytes >= self.segment_bytes * SEGMENTS || self.guard.is_read_only())
            && bytes.saturating_sub(state.left) >= self.segment_bytes;
        let many = self.applier.applied().saturating_sub(state.lsn) >= ENTRIES;
        if !large && !many {
            return;
        }
        if !state.running && !state.asked {
            state.asked = true;
            self.wake.notify_all();
        }
        if bytes >= self.segment_bytes * SEGMENTS * SEGMENTS_FACTOR_MAX {
            drop(self.idle(state));
        }
    }

    /// Waits until no checkpoint is requested or running.
    fn idle<'a>(
        &self,
        mut state: MutexGuard<'a, CheckpointState>,
    ) -> MutexGuard<'a, CheckpointState> {
        let working = |s: &mut CheckpointState| !s.ended && (s.asked || s.running);
        self.wake.wait_while(&mut state, working);
        state
    }

    /// The loop of the thread; returns after [`Self::end`], but not during a checkpoint.
    pub fn run(&self) {
        loop {
            let mut state = self.next();
            if state.ended {
                return;
            }
            (state.asked, state.running) = (false, true);
            drop(state);
            match self.checkpoint() {
                Ok(()) => {}
                Err(CheckpointFailure::Full(why)) => {
                    tracing::warn!("checkpoint postponed: {why}");
                    self.state.lock().postpone();
                }
                Err(CheckpointFailure::Broken(why) | CheckpointFailure::TableFull(why)) => {
                    self.core.poison(&why);
                }
            }
            self.done();
        }
    }

    /// Waits until a checkpoint is requested, or no writes have come for a while.
    fn next(&self) -> MutexGuard<'_, CheckpointState> {
        let mut state = self.state.lock();
        let (mut last, mut calm) = (self.applier.applied(), 0);
        loop {
            let nothing = |s: &mut CheckpointState| !s.ended && (s.running || !s.asked);
            if state.tried == Some(last) {
                state.asleep = true;
                let nothing = |s: &mut CheckpointState| s.asleep && nothing(s);
                self.wake.wait_while(&mut state, nothing);
            } else {
                self.wake.wait_while_for(&mut state, nothing, self.quiet);
            }
            if !nothing(&mut state) {
                return state;
            }
            let applied = self.applier.applied();
            calm = if applied == last { calm + 1 } else { 0 };
            last = applied;
            if state.is_due(last, calm) {
                return state;
            }
        }
    }

    /// Writes the digests and counters for the next start.
    fn write_summary(&self, summary: &Summary) {
        let is_sound = || !self.core.is_unreadable() && !self.core.table.is_littered();
        if !is_sound() {
            self.core.remove_summary();
            return;
        }
        if let Err(e) = summary::write(&self.dir, summary) {
            tracing::warn!(
                "cannot write the store summary: {e}; the next start will scan the whole table"
            );
        }
        // a read may have failed since
        if !is_sound() {
            self.core.remove_summary();
        }
    }

    fn done(&self) {
        self.state.lock().running = false;
        self.wake.notify_all();
    }

    /// Stops the thread. Also called after it panicked.
    pub fn end(&self) {
        self.state.lock().ended = true;
        self.wake.notify_all();
    }

    /// A checkpoint on the committer's thread, so it covers everything.
    pub fn now(&self) -> Result<(), CheckpointFailure> {
        self.applier.settle();
        // the guard may request one at any moment, and two at once would write the same files
        let running = |s: &mut CheckpointState| !s.ended && s.running;
        let mut state = self.state.lock();
        self.wake.wait_while(&mut state, running);
        (state.asked, state.running) = (false, true);
        drop(state);
        let done = self.checkpoint();
        self.done();
        // restores the ballast for the next start
        self.guard.look();
        done
    }

    /// Makes the table durable, then removes the log segments that it covers.
    fn checkpoint(&self) -> Result<(), CheckpointFailure> {
        let _room = self.guard.make_room();
        let summary = self
            .applier
            .between_batches(|applied| self.core.summary(applied));
        let stopped = || CheckpointFailure::Broken(self.core.poison_error().to_string());
        let summary = summary.ok_or_else(stopped)?;
        let lsn = summary.lsn;
        self.state.lock().tried = Some(lsn);
        let table = self.core.table.checkpoint(lsn);
        table.map_err(|e| match e {
            TableError::Full(_) => CheckpointFailure::TableFull(self.table_failed(&e)),
            _ => CheckpointFailure::Broken(self.table_failed(&e)),
        })?;
        // a restored copy may be at the path, and its table would not fit this checkpoint
        if self.core.has_lost_directory() {
            let why = format!(
                "{} was deleted, moved or replaced while the node ran",
                self.dir.display()
            );
            return Err(CheckpointFailure::Broken(why));
        }
        checkpoint::write(&self.dir, lsn).map_err(|e| {
            let dir = self.dir.display();
            let why = format!("cannot write the checkpoint in {dir}: {e}; check the disk");
            if is_full(&e) {
                CheckpointFailure::Full(why)
            } else {
                CheckpointFailure::Broken(why)
            }
        })?;
        self.write_summary(&summary);
        self.guard.mark_durable(lsn);
        let tight = self.guard.is_read_only();
        let gone = self.files.remove_through(lsn, !tight);
        let gone = gone.and_then(|()| {
            if tight {
                self.files.drop_spares()
            } else {
                Ok(())
            }
        });
        if let Err(e) = gone {
            // costs space, not data; the next checkpoint retries it
            let dir = self.dir.display();
            tracing::warn!("cannot remove old log segments in {dir}: {e}");
        }
        let mut state = self.state.lock();
        (state.left, state.lsn) = (self.files.bytes(), lsn);
        drop(state);
        self.core
            .log_bytes
            .store(self.files.bytes(), Ordering::Relaxed);
        Ok(())
    }

    fn table_failed(&self, e: &TableError) -> String {
        let (dir, why) = (self.dir.display(), e.why());
        format!("cannot write the table in {dir}: {why}; check the disk, then start the node again")
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;
    use crate::{FileDisk, recovery};

    fn checkpointer(config: &StoreConfig, lsn: u64) -> Checkpointer {
        let (recovered, _) = recovery::recover(config, &mut FileDisk::new(1 << 20)).expect("opens");
        let log = recovery::log_dir(&config.dir);
        let files = LogFiles::new(&log, Vec::new(), 1, SPARES_MAX).expect("readable");
        let core = Arc::new(recovered.core);
        let guard = Arc::new(recovered.guard);
        let applier = Arc::new(Applier::new(Arc::clone(&core), Arc::clone(&guard), lsn));
        Checkpointer::new(core, guard, files, applier, config)
    }

    #[test]
    fn an_idle_store_needs_one_checkpoint_and_no_second_at_once() {
        let mut state = CheckpointState::default();
        assert!(!state.is_due(7, 0) && state.is_due(7, 1));
        state.running = true;
        assert!(!state.is_due(7, 1), "the final one is running");
        state.running = false;
        state.tried = Some(7);
        assert!(!state.is_due(7, FEW_WAIT));
        assert!(!state.is_due(8, 1) && state.is_due(8, FEW_WAIT));
        assert!(state.is_due(7 + FEW, 1));
        state.postpone();
        assert!(!state.is_due(7, 1) && state.is_due(7, FEW_WAIT));
    }

    /// The counters include a part of the batch, but the checkpoint would exclude it.
    #[test]
    fn no_checkpoint_follows_a_batch_that_failed() {
        let dir = tempfile::tempdir().expect("temp dir");
        let checkpointer = checkpointer(&crate::tests::config(dir.path()), 1);
        checkpointer.core.poison("a batch failed halfway");
        let failed = checkpointer.checkpoint();
        assert!(matches!(failed, Err(CheckpointFailure::Broken(_))));
        assert!(summary::read(dir.path()).is_none());
        let written = checkpoint::read(dir.path());
        assert!(matches!(written, Ok(None)), "the log has to be replayed");
    }

    #[test]
    fn the_final_checkpoint_and_a_requested_one_do_not_overlap() {
        let dir = tempfile::tempdir().expect("temp dir");
        // it also makes checkpoints by itself
        let config = StoreConfig {
            quiet: Duration::from_micros(100),
            ..crate::tests::config(dir.path())
        };
        let checkpointer = checkpointer(&config, 7);
        thread::scope(|scope| {
            scope.spawn(|| checkpointer.run());
            let asking = scope.spawn(|| {
                while checkpointer.core.poisoned().is_none() && !checkpointer.state.lock().ended {
                    checkpointer.ask();
                    thread::yield_now();
                }
            });
            let done = (0..40).all(|_| checkpointer.now().is_ok());
            checkpointer.end();
            asking.join().expect("asked");
            assert!(done, "{:?}", checkpointer.core.poisoned());
        });
        let stored = checkpoint::read(&config.dir);
        assert!(matches!(stored, Ok(Some(7))));
        assert_eq!(checkpointer.core.poisoned(), None);
    }

    #[test]
    fn a_checkpoint_covers_only_applied_entries() {
        let dir = tempfile::tempdir().expect("temp dir");
        let config = crate::tests::config(dir.path());
        let checkpointer = checkpointer(&config, 7);
        // 8 and 9 are synced, but not applied yet
        checkpointer.guard.mark_applied(9);
        assert!(checkpointer.checkpoint().is_ok());
        assert!(checkpointer.guard.is_dirty(), "it may still write");
        checkpointer.applier.pretend(9);
        assert!(checkpointer.checkpoint().is_ok());
        assert!(!checkpointer.guard.is_dirty());
    }
}
