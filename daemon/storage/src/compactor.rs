//! Decides when the table is [compacted](crate::table::compaction), and runs that on a thread of its own.
//!
//! A compaction frees at least as many bytes as its copy takes, unless the store is read-only. So its
//! cost grows no faster than the deletes that cause it.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex};
use ringd_base::jobs::{Job, Jobs};

use crate::{
    core::Core,
    space::guard::Guard,
    table::{
        TableError,
        compaction::{Compaction, STEP_BYTES},
    },
};

const MIB: u64 = 1 << 20;
/// A compacted file has about this many times its live bytes.
const OVERHEAD: u64 = 2;
/// Less waste is not worth a compaction.
const WASTE_MIN: u64 = 16 * MIB;
/// Checks that are skipped after a failure. Their number doubles with each further one.
const PAUSE_MIN: u32 = 10;
const PAUSE_MAX: u32 = 3600;

/// sled's file at one moment, bytes.
#[derive(Debug, Clone, Copy)]
struct Usage {
    file: u64,
    live: u64,
}

impl Usage {
    /// The expected size after a compaction.
    fn compacted(self) -> u64 {
        OVERHEAD * self.live
    }

    fn waste(self) -> u64 {
        self.file.saturating_sub(self.compacted())
    }
}

/// Pure: usage in, decision out.
#[derive(Default)]
struct Trigger {
    /// The waste that the last compaction left. It does not count, so no compaction causes the next.
    left: u64,
    /// The live bytes at the last check.
    live: Option<u64>,
}

impl Trigger {
    fn is_due(&mut self, usage: Usage, read_only: bool) -> bool {
        let Some(before) = self.live.replace(usage.live) else {
            return false;
        };
        // during a mass delete, most of the copy would be deleted too
        let is_falling = usage.live < before - before / 64;
        let worthwhile = usage.compacted() / if read_only { 4 } else { 1 };
        !is_falling && usage.waste().saturating_sub(self.left) >= worthwhile.max(WASTE_MIN)
    }
}

pub(super) struct Compactor {
    core: Arc<Core>,
    guard: Arc<Guard>,
    jobs: Jobs,
    interval: Duration,
    ended: AtomicBool,
    /// Held during a compaction.
    running: Mutex<()>,
    sleeping: Mutex<()>,
    wake: Condvar,
}

/// What the thread remembers between two checks.
#[derive(Default)]
struct Watch {
    trigger: Trigger,
    /// The lack of space has been logged.
    reported: bool,
}

impl Compactor {
    pub fn new(core: Arc<Core>, guard: Arc<Guard>, interval: Duration, jobs: Jobs) -> Self {
        Self {
            core,
            guard,
            jobs,
            interval,
            ended: AtomicBool::new(false),
            running: Mutex::new(()),
            sleeping: Mutex::new(()),
            wake: Condvar::new(),
        }
    }

    /// The loop of the thread; returns after [`Self::end`].
    pub fn run(&self) {
        let mut watch = Watch::default();
        let mut pause = 1;
        while self.sleep(self.interval * pause) {
            // sled may panic on a damaged page; that is no reason to stop the writes of other keys
            let checked = catch_unwind(AssertUnwindSafe(|| self.check(&mut watch)));
            let panicked = |_| Err(TableError::Damaged("sled panicked".to_owned()));
            let checked = checked.unwrap_or_else(panicked);
            let error = checked.as_ref().err().map(|error| error.why().to_string());
            self.jobs.finish(Job::Compaction, error);
            match checked {
                Ok(()) => pause = 1,
                Err(e) => {
                    if let TableError::Damaged(_) = e {
                        self.core.note_unreadable();
                    }
                    pause = (pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
                    tracing::warn!(
                        "compaction of the table aborted: {}; retrying in {} s",
                        e.why(),
                        (self.interval * pause).as_secs()
                    );
                }
            }
        }
    }

    /// Stops the thread, and aborts a compaction after its current step.
    pub fn end(&self) {
        let _sleeping = self.sleeping.lock();
        self.ended.store(true, Ordering::Release);
        self.wake.notify_all();
    }

    fn is_stopped(&self) -> bool {
        self.ended.load(Ordering::Acquire) || self.core.poisoned().is_some()
    }

    /// `false`: the engine has stopped.
    fn sleep(&self, time: Duration) -> bool {
        let running = |(): &mut ()| !self.is_stopped();
        self.wake
            .wait_while_for(&mut self.sleeping.lock(), running, time);
        !self.is_stopped()
    }

    fn usage(&self) -> Result<Option<Usage>, TableError> {
        let database = &self.core.table.db;
        if database.live_bytes().is_none() {
            database.count_live_bytes(|| self.is_stopped())?;
        }
        let file = database.file_bytes()?;
        Ok(database.live_bytes().map(|live| Usage { file, live }))
    }

    /// Bytes that the copy may still take. The memtable must fit as well, and enters both files.
    fn room(&self) -> Result<u64, TableError> {
        let memtable = self.core.table.records.memtable_bytes() as u64;
        let room = self.guard.room_for_copy()?;
        Ok(room.saturating_sub(2 * OVERHEAD * memtable))
    }

    /// Writes the table to a new file if the old one or its snapshot is lost. Also called before the store closes.
    pub fn restore_lost_files(&self) -> Result<(), TableError> {
        let database = &self.core.table.db;
        let is_due = || database.has_lost_files() && !self.core.has_lost_directory();
        if !is_due() {
            return Ok(());
        }
        // a running compaction may be replacing them
        let _running = self.running.lock();
        if !is_due() {
            return Ok(());
        }
        let dir = database.dir.display();
        // without its directories, the table has lost more than a compaction copies
        let restored = if database.dir.join("blobs").is_dir() {
            self.compact()
        } else {
            Err(TableError::Failed(format!("{dir} was deleted")))
        };
        match &restored {
            Ok(true) => tracing::warn!(
                "another program deleted or changed files of the table in {dir}; they were restored, but exclude the data directory from cleanup jobs"
            ),
            Ok(false) => {}
            Err(e) => tracing::error!(
                "the table has lost files and cannot restore them ({}), so its keys are lost when this node stops; if no other replica has them, run `ringmaster export` first",
                e.why()
            ),
        }
        restored.map(drop)
    }

    fn check(&self, watch: &mut Watch) -> Result<(), TableError> {
        self.restore_lost_files()?;
        let Some(before) = self.usage()? else {
            return Ok(());
        };
        if !watch.trigger.is_due(before, self.guard.is_read_only()) {
            return Ok(());
        }
        let (needed, room) = (before.compacted() + MIB, self.room()?);
        if room < needed {
            if !std::mem::replace(&mut watch.reported, true) {
                tracing::warn!(
                    "no space to compact the table, which would free {} MiB; free another {} MiB, or delete more keys",
                    before.waste() / MIB,
                    (needed - room).div_ceil(MIB)
                );
            }
            return Ok(());
        }
        watch.reported = false;
        let started = Instant::now();
        tracing::info!(
            "compacting the table: {} of its {} MiB are live",
            before.live / MIB,
            before.file / MIB
        );
        let _running = self.running.lock();
        if self.compact()?
            && let Some(after) = self.usage()?
        {
            watch.trigger.left = after.waste();
            tracing::info!(
                "compacted the table from {} to {} MiB in {:.1} s",
                before.file / MIB,
                after.file / MIB,
                started.elapsed().as_secs_f64()
            );
        }
        Ok(())
    }

    /// Compacts the table. `false`: the engine has stopped.
    pub fn compact(&self) -> Result<bool, TableError> {
        // declared first, so that it outlasts the removal of the file
        let temporary = self.guard.temporary();
        let mut compaction = Compaction::begin(&self.core.table.db)?;
        temporary.set(compaction.file());
        let mut left = self.core.table.db.live_bytes().unwrap_or(0);
        let mut is_complete = false;
        loop {
            if self.is_stopped() {
                return Ok(false);
            }
            if is_complete {
                break;
            }
            if self.room()? == 0 {
                return Err(TableError::Full("the disk is nearly full".to_owned()));
            }
            // a pause would prolong a read-only state, or let writes overtake the copy
            if !self.guard.is_read_only() && !compaction.is_behind() {
                self.sleep(self.jobs.pause(Job::Compaction));
            }
            let _step = self.jobs.begin_step(Job::Compaction);
            is_complete = compaction.step()?;
            left = left.saturating_sub(STEP_BYTES as u64);
            self.jobs
                .advance(Job::Compaction, STEP_BYTES as u64, Some(left));
        }
        let switched = compaction.switch()?;
        temporary.set(switched.file());
        match switched.replace() {
            Ok(replaced) => replaced.free(|| self.is_stopped()),
            Err(e) => {
                self.core.poison(&format!(
                    "cannot replace the table by its compacted copy: {}; check the disk, then start the node again",
                    e.why()
                ));
            }
        }
        Ok(self.core.poisoned().is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(file: u64, live: u64) -> Usage {
        Usage {
            file: file * MIB,
            live: live * MIB,
        }
    }

    #[test]
    fn a_compaction_is_due_if_it_halves_the_file_or_helps_a_full_disk() {
        let cases = [
            // sled's usual overhead
            (280, 100, false, false),
            (240, 100, true, false),
            (399, 100, false, false),
            (400, 100, false, true),
            (250, 100, true, true),
            (15, 0, true, false),
            (16, 0, false, true),
        ];
        for (file, live, read_only, due) in cases {
            let mut trigger = Trigger::default();
            trigger.is_due(usage(file, live), read_only);
            let found = trigger.is_due(usage(file, live), read_only);
            assert_eq!(found, due, "{live} of {file}, read-only: {read_only}");
        }
    }

    #[test]
    fn a_compaction_waits_for_the_end_of_a_mass_delete() {
        let mut trigger = Trigger::default();
        let due = [240, 200, 100, 50, 50].map(|live| trigger.is_due(usage(1000, live), false));
        assert_eq!(due, [false, false, false, false, true]);
    }

    #[test]
    fn a_compaction_that_frees_less_than_expected_is_not_repeated() {
        let mut trigger = Trigger {
            left: usage(500, 100).waste(),
            live: Some(100 * MIB),
        };
        assert!(!trigger.is_due(usage(500, 100), true));
        assert!(trigger.is_due(usage(700, 100), false));
    }
}
