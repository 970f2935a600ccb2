//! The only thread that writes the log; the table follows one batch behind.
//!
//! It takes all queued requests (bounded), merges each incoming record with the current one, appends
//! the changes as one frame and syncs once. Then the [`applier`] applies the batch to the table and
//! answers its requests, while the next batch is staged and synced here. Requests that changed nothing
//! are answered then too, because they may have seen a write of the same batch or the one before.
//!
//! Any failed write or sync poisons the engine: after a failed fsync the kernel may have dropped the
//! pages that it could not write, so a retry proves nothing. Only an append that found no space is
//! undone and refused. Requests that change nothing succeed even then, and while the store is
//! read-only: [`batch`] decides that when it merges.
//!
//! Requests are merged with the state after all earlier batches: the table, overlaid with the one batch
//! that may not be applied yet. Requests that need more of that batch than its records wait until it is
//! applied.

pub(super) mod applier;
mod batch;
pub(super) mod checkpointer;
pub(super) mod commit_queue;
pub(super) mod flusher;
mod group_commit_delay;
mod lost_log;
pub(super) mod request;

use std::{
    collections::{HashMap, VecDeque},
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use ringmaster_shared::id::PartitionId;
use tokio::sync::OwnedSemaphorePermit;

use self::{
    applier::{Applier, Sealed, Work},
    batch::{Batch, ReadOnly},
    checkpointer::Checkpointer,
    commit_queue::{Abandoned, CommitQueue},
    group_commit_delay::{DelayLimits, GroupCommitDelay},
    request::{Reply, Request, Ticket},
};
use super::{
    StorageError,
    commit_log::{CommitError, CommitLog, LogOp},
    compactor::Compactor,
    core::{Core, split_item_key},
    journal::Journals,
    last_entry::Recorder,
    space::guard::{Change, Guard},
    table::{TableError, TableStamp},
};

/// Maximum number of requests in a batch.
const BATCH_REQUESTS_MAX: usize = 1024;
/// Approximate maximum size of a batch, bytes.
const BATCH_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Records a partition drop removes between two batches.
const DROP_STEP: usize = 256;

struct DropJob {
    partition: PartitionId,
    reply: Reply<()>,
    /// Held until it is done, so that it counts towards the limit of the queue.
    _permit: OwnedSemaphorePermit,
}

/// A batch that is about to be committed.
struct Taken {
    batch: Batch,
    permits: Vec<OwnedSemaphorePermit>,
    closing: Option<Reply<()>>,
}

/// A batch is kept open for more requests.
struct Wait {
    patience: DelayLimits,
    until: Instant,
    /// Requests it had when the wait began.
    before: usize,
}

pub(super) struct Parts {
    pub core: Arc<Core>,
    pub guard: Arc<Guard>,
    pub log: CommitLog,
    pub last_entry: Arc<Recorder>,
    pub journals: Arc<Journals>,
    pub applier: Arc<Applier>,
    pub checkpointer: Arc<Checkpointer>,
    pub compactor: Arc<Compactor>,
    pub line: CommitQueue,
    /// Directory of the store, for messages.
    pub dir: PathBuf,
    /// Between two checks that the files of the log are still there.
    pub check_interval: Duration,
}

pub(super) struct Committer {
    parts: Parts,
    /// The last batch, until it is known to be applied.
    before: Option<Arc<Sealed>>,
    drops: VecDeque<DropJob>,
    gather: GroupCommitDelay,
    next_check: Instant,
}

/// Why a batch was not committed.
enum CommitFailure {
    /// No space; the log is unchanged.
    Full,
    /// The engine must stop.
    Broken(String),
}

/// Why the thread ends.
enum End {
    /// All handles were dropped; the store is left as after a crash.
    Abandoned,
    Closed(Reply<()>),
    Poisoned(StorageError),
}

impl Committer {
    pub fn new(parts: Parts) -> Self {
        Self {
            next_check: Instant::now() + parts.check_interval,
            parts,
            before: None,
            drops: VecDeque::new(),
            gather: GroupCommitDelay::default(),
        }
    }

    /// Runs until the engine is closed, abandoned or poisoned.
    pub fn run(mut self) {
        let end = self.serve();
        let refusal = match &end {
            End::Poisoned(error) => error.clone(),
            End::Abandoned | End::Closed(_) => StorageError::Closed,
        };
        for ticket in self.parts.line.close() {
            ticket.request.refuse(refusal.clone());
        }
        for job in self.drops.drain(..) {
            drop(job.reply.send(Err(refusal.clone())));
        }
        self.parts.applier.settle();
        if let End::Closed(reply) = end {
            drop(reply.send(Ok(())));
        }
    }

    fn serve(&mut self) -> End {
        let core = Arc::clone(&self.parts.core);
        loop {
            let now = Instant::now();
            if now >= self.next_check {
                self.next_check = now + self.parts.check_interval;
                if let Err(why) = core.stalls.commit.during(|| self.check_log_files()) {
                    return End::Poisoned(self.parts.core.poison(&why));
                }
            }
            let is_idle = self.drops.is_empty();
            let until = if is_idle { self.next_check } else { now };
            let first = match self.parts.line.first(until) {
                Ok(None) if is_idle => continue,
                Ok(first) => first,
                Err(Abandoned) => return End::Abandoned,
            };
            let closing = match core.stalls.commit.during(|| self.turn(first)) {
                Ok(closing) => closing,
                Err(why) => return End::Poisoned(self.parts.core.poison(&why)),
            };
            if let Some(reply) = closing {
                return self.close(reply);
            }
        }
    }

    fn close(&mut self, reply: Reply<()>) -> End {
        let lsn = self.parts.core.last_lsn.load(Ordering::Acquire);
        self.parts
            .journals
            .close(lsn, !self.parts.guard.is_read_only());
        let restored = self.parts.compactor.restore_lost_files();
        self.parts.compactor.end();
        let restored = restored.map_err(|e| format!("the table has lost files: {}", e.why()));
        let checked = restored.and(self.check_log_files());
        let checked = checked.map_err(checkpointer::CheckpointFailure::Broken);
        match checked.and_then(|()| self.parts.checkpointer.now()) {
            Ok(()) => {
                if let Some(table) = TableStamp::of(&self.parts.core.table.db.dir) {
                    let lsn = self.parts.applier.applied();
                    self.parts.last_entry.close(lsn, table);
                }
                End::Closed(reply)
            }
            Err(
                checkpointer::CheckpointFailure::Full(why)
                | checkpointer::CheckpointFailure::TableFull(why),
            ) => {
                // the log has everything
                tracing::warn!("closed without a checkpoint: {why}");
                End::Closed(reply)
            }
            Err(checkpointer::CheckpointFailure::Broken(why)) => {
                let error = self.parts.core.poison(&why);
                drop(reply.send(Err(error.clone())));
                End::Poisoned(error)
            }
        }
    }

    /// One batch, one step of a partition drop, and a checkpoint when it is due.
    fn turn(&mut self, first: Option<Ticket>) -> Result<Option<Reply<()>>, String> {
        let closing = self.batch(first)?;
        if let Err(why) = self.drop_step() {
            // poison first, so that a pending close gets the error below
            self.parts.core.poison(&why);
        }
        if let Some(why) = self.parts.core.poisoned() {
            // another thread may have found the failure
            if let Some(reply) = closing {
                drop(reply.send(Err(self.parts.core.poison_error())));
            }
            return Err(why.to_owned());
        }
        self.parts.checkpointer.request_if_due();
        Ok(closing)
    }

    /// Commits the queued requests, starting with `first`.
    fn batch(&mut self, first: Option<Ticket>) -> Result<Option<Reply<()>>, String> {
        let Taken {
            batch,
            permits,
            closing,
        } = self.take(first);
        match self.commit(batch, permits) {
            Ok(()) => Ok(closing),
            Err((batch, CommitFailure::Full)) => {
                let full = self.full();
                // requests that add nothing may have seen the previous batch
                self.settle();
                if self.parts.core.poisoned().is_some() {
                    batch.refuse(&self.parts.core.poison_error());
                } else {
                    batch.refuse_new(&full);
                }
                Ok(closing)
            }
            Err((batch, CommitFailure::Broken(why))) => {
                let error = self.parts.core.poison(&why);
                batch.refuse(&error);
                if let Some(reply) = closing {
                    drop(reply.send(Err(error)));
                }
                Err(why)
            }
        }
    }

    /// Stages the queued requests, starting with `first`, and those that arrive while it pays to wait.
    fn take(&mut self, first: Option<Ticket>) -> Taken {
        let core = Arc::clone(&self.parts.core);
        let journals = Arc::clone(&self.parts.journals);
        let mut batch = Batch::new(core, journals, self.before.clone(), self.look());
        let mut closing = None;
        let mut permits = Vec::new();
        let (mut bytes, mut large) = (0, 0);
        let mut wait = None;
        let mut next = first;
        while let Some(ticket) = next.take() {
            bytes += ticket.bytes;
            large += ticket.large_bytes();
            match ticket.request {
                Request::Close { reply } => {
                    closing = Some(reply);
                    break;
                }
                // starts after this batch
                Request::DropPartition { partition, reply } => {
                    self.drops.push_back(DropJob {
                        partition,
                        reply,
                        _permit: ticket.permit,
                    });
                    break;
                }
                request => {
                    if self.must_settle_for(&request) {
                        self.settle();
                        batch.set_before(None);
                    }
                    batch.stage(request);
                    permits.push(ticket.permit);
                }
            }
            if permits.len() < BATCH_REQUESTS_MAX && bytes < BATCH_BYTES_MAX {
                next = self.next(&batch, permits.len(), large, &mut wait);
            }
        }
        self.parts.guard.wrote(bytes as u64);
        if let Some(Wait {
            patience, before, ..
        }) = wait
        {
            let wanted = patience.requests;
            self.gather.waited(wanted, before, permits.len());
        }
        Taken {
            batch,
            permits,
            closing,
        }
    }

    /// The next request for a batch of `requests` requests with `large` bytes of large merges. If none
    /// is queued and the batch needs a sync, it is kept open for a while: see [`group_commit_delay`].
    fn next(
        &mut self,
        batch: &Batch,
        requests: usize,
        large: usize,
        wait: &mut Option<Wait>,
    ) -> Option<Ticket> {
        if let Some(ticket) = self.parts.line.next(large) {
            return Some(ticket);
        }
        if batch.changes_nothing() || !self.drops.is_empty() {
            return None;
        }
        if wait.is_none() {
            let patience = self.gather.patience(requests)?;
            *wait = Some(Wait {
                patience,
                until: Instant::now() + patience.most,
                before: requests,
            });
        }
        let Wait {
            patience, until, ..
        } = wait.as_ref()?;
        if requests >= patience.requests {
            return None;
        }
        let left = until.saturating_duration_since(Instant::now());
        let time = left.min(patience.quiet);
        self.parts.line.next_within(large, time)
    }

    /// Whether the request depends on changes of the previous batch that its records do not show.
    fn must_settle_for(&self, request: &Request) -> bool {
        let Some(before) = &self.before else {
            return false;
        };
        match request {
            Request::Merge { .. } => before.hides_records(),
            Request::Propose { .. } => false,
            Request::HintAdd { .. } | Request::HintsDone { .. } => {
                before.changes_more_than_records()
            }
            _ => true,
        }
    }

    /// Waits until everything committed is applied.
    fn settle(&mut self) {
        self.parts.applier.settle();
        self.before = None;
    }

    /// Why the store is read-only, if it is. If it has just become read-only, requests a checkpoint to
    /// free log space.
    fn look(&self) -> Option<ReadOnly> {
        if self.parts.guard.look_if_needed() == Some(Change::BecameReadOnly) {
            self.parts.checkpointer.ask();
        }
        Some(ReadOnly {
            why: self.parts.guard.reason()?,
            takes_deletes: self.parts.guard.takes_deletes(),
        })
    }

    /// Handles an append that found no space, and returns the error for its requests.
    fn full(&self) -> StorageError {
        self.parts.guard.out_of_space();
        self.parts.checkpointer.ask();
        StorageError::ReadOnly(self.parts.guard.reason().unwrap_or_default())
    }

    /// Appends and syncs the batch, then has it applied, at the latest before the batch after the next.
    fn commit(
        &mut self,
        mut batch: Batch,
        permits: Vec<OwnedSemaphorePermit>,
    ) -> Result<(), (Box<Batch>, CommitFailure)> {
        let sealed = batch.seal();
        if sealed.ops.is_empty() {
            // its requests may have seen the previous batch
            self.settle();
            if self.parts.core.poisoned().is_some() {
                batch.refuse(&self.parts.core.poison_error());
            } else {
                batch.journal();
                batch.answer();
            }
            return Ok(());
        }
        let started = Instant::now();
        let first = match self.append(&sealed.ops) {
            Ok(first) => first,
            Err(failure) => return Err((Box::new(batch), failure)),
        };
        let (requests, queued) = (permits.len(), self.parts.line.newcomers());
        self.gather.synced(requests, queued, started.elapsed());
        batch.journal();
        let sealed = Arc::new(sealed);
        let work = Work {
            sealed: Arc::clone(&sealed),
            first,
            batch: Some(batch),
            _permits: permits,
        };
        if self.parts.line.is_empty() || sealed.is_quick(&self.parts.core) {
            self.parts.applier.apply_here(work);
            self.before = None;
        } else {
            self.before = Some(sealed);
            self.parts.applier.hand_over(work);
        }
        Ok(())
    }

    fn append(&mut self, ops: &[LogOp]) -> Result<u64, CommitFailure> {
        let core = Arc::clone(&self.parts.core);
        core.stalls.log.during(|| self.write_and_sync(ops))
    }

    fn write_and_sync(&mut self, ops: &[LogOp]) -> Result<u64, CommitFailure> {
        self.replace_lost_segment()?;
        let before = self.parts.core.last_lsn.load(Ordering::Acquire);
        self.parts
            .journals
            .expect(before, before + ops.len() as u64);
        let began = Instant::now();
        let first = self.parts.log.commit(ops).map_err(|e| self.log_failed(e))?;
        let last = first + ops.len() as u64 - 1;
        self.parts.last_entry.record(last);
        self.parts.guard.mark_applied(last);
        let core = &self.parts.core;
        core.log_syncs.fetch_add(1, Ordering::Relaxed);
        core.sync_times.note(began.elapsed(), Instant::now());
        core.last_lsn.store(last, Ordering::Release);
        core.log_records
            .fetch_add(ops.len() as u64, Ordering::Relaxed);
        core.log_bytes
            .store(self.parts.log.files().bytes(), Ordering::Relaxed);
        Ok(first)
    }

    fn log_failed(&self, error: CommitError) -> CommitFailure {
        let dir = self.parts.dir.display();
        match error {
            CommitError::Full(_) => CommitFailure::Full,
            CommitError::Failed(e) => CommitFailure::Broken(format!(
                "cannot write the commit log in {dir}: {e}; check the disk, then start the node again"
            )),
        }
    }

    fn table_failed(&self, e: &TableError) -> String {
        let (dir, why) = (self.parts.dir.display(), e.why());
        format!("cannot read the table in {dir}: {why}; check the disk, then start the node again")
    }

    /// Removes the next few records of the partition that is being dropped.
    fn drop_step(&mut self) -> Result<(), String> {
        let Some(partition) = self.drops.front().map(|job| job.partition) else {
            return Ok(());
        };
        self.settle();
        let mut last = None;
        let mut rows = 0;
        let records = &self.parts.core.table.records;
        for row in records.rows(&partition.to_be_bytes(), None).take(DROP_STEP) {
            last = Some(row.map_err(|e| self.table_failed(&e))?.key);
            rows += 1;
        }
        let last = last.map(|last| split_item_key(last.as_ref()));
        let last = last.transpose().map_err(|e| self.table_failed(&e))?;
        let mut last = last.map(|(_, key)| key);
        if rows < DROP_STEP {
            last = last.max(self.parts.core.proposals.last_in(partition));
        }
        let outcome = if let Some(through) = last {
            match self.remove(LogOp::Drop { partition, through }) {
                Ok(()) if rows == DROP_STEP => return Ok(()),
                // that was all: records written from now on are not part of the drop
                Ok(()) => {
                    self.settle();
                    Ok(())
                }
                Err(CommitFailure::Full) => Err(self.full()),
                Err(CommitFailure::Broken(why)) => return Err(why),
            }
        } else {
            Ok(())
        };
        if let Some(job) = self.drops.pop_front() {
            drop(job.reply.send(outcome));
        }
        Ok(())
    }

    fn remove(&mut self, op: LogOp) -> Result<(), CommitFailure> {
        let ops = vec![op];
        let first = self.append(&ops)?;
        let sealed = Arc::new(Sealed {
            ops,
            records: HashMap::new(),
        });
        self.before = Some(Arc::clone(&sealed));
        self.parts.applier.hand_over(Work {
            sealed,
            first,
            batch: None,
            _permits: Vec::new(),
        });
        Ok(())
    }
}
