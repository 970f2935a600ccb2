//! Applies synced batches to the table, one behind the committer, and answers their requests.
//!
//! **Invariant.** Batches are synced before they are handed over. They are applied whole and in log
//! order, except that large records come last in their batch. [`Applier::hand_over`] waits for the
//! previous batch, so at most one is pending. So while the committer stages batch n + 1, the state of
//! the store is batch n, and for every key that n does not touch, the table.

use std::{
    collections::HashMap,
    sync::{
        Arc, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::{Condvar, Mutex, MutexGuard};
use ringd_base::large::LARGE_BYTES;
use ringmaster_shared::{key::Key, version::Record};
use tokio::sync::OwnedSemaphorePermit;

use super::{
    batch::{Batch, Place},
    flusher,
};
use crate::{commit_log::LogOp, core::Core, space::guard::Guard, table::TableError, weight};

/// So many records enter the memtable in about the time of a thread switch and a sync.
const QUICK_ENTRIES_MAX: usize = 128;

/// The log entries of a batch, and the index of each key's record in them.
pub(super) struct Sealed {
    pub ops: Vec<LogOp>,
    pub records: HashMap<Key, Place>,
}

impl Sealed {
    /// The record that the batch writes for this key.
    pub fn record(&self, key: &Key) -> Option<&Record> {
        let Place::Put(at) = self.records.get(key)? else {
            return None; // see `hides_records`
        };
        match self.ops.get(*at) {
            Some(LogOp::Replace { record, .. }) => Some(record),
            _ => None,
        }
    }

    /// Whether this entry may be applied after the others of its batch: it is a large record, and the
    /// batch has only records. Their keys differ, so their order does not matter.
    fn may_wait(&self, op: &LogOp) -> bool {
        let is_large = |op: &LogOp| match op {
            LogOp::Replace { key, record, .. } => weight(key, record) > LARGE_BYTES,
            _ => false,
        };
        is_large(op) && !self.changes_more_than_records()
    }

    /// Whether applying it costs less than handing it over: it has a few entries, all for the memtable.
    pub fn is_quick(&self, core: &Core) -> bool {
        let fits = |op: &LogOp| match op {
            LogOp::Replace { key, record, old } => core.is_for_memtable(key, record, *old),
            LogOp::Propose { key, proposal } => core.is_proposal_for_memtable(key, proposal),
            _ => false,
        };
        self.ops.len() <= QUICK_ENTRIES_MAX && self.ops.iter().all(fits)
    }

    /// Whether it changes records in a way that [`Self::record`] does not show.
    pub fn hides_records(&self) -> bool {
        !self.ops.iter().all(|op| {
            matches!(
                op,
                LogOp::Replace { .. }
                    | LogOp::HintPut { .. }
                    | LogOp::HintRemove { .. }
                    | LogOp::Propose { .. }
            )
        })
    }

    /// Whether it changes anything but records.
    pub fn changes_more_than_records(&self) -> bool {
        !self
            .ops
            .iter()
            .all(|op| matches!(op, LogOp::Replace { .. }))
    }
}

/// A synced batch to be applied.
pub(super) struct Work {
    pub sealed: Arc<Sealed>,
    /// LSN of its first entry.
    pub first: u64,
    /// The requests to answer.
    pub batch: Option<Batch>,
    /// Their share of the queue's bytes, returned when this is dropped.
    pub _permits: Vec<OwnedSemaphorePermit>,
}

#[derive(Default)]
struct Slot {
    work: Option<Work>,
    busy: bool,
    ended: bool,
}

pub(crate) struct Applier {
    core: Arc<Core>,
    guard: Arc<Guard>,
    /// LSN up to which all entries are applied.
    applied: AtomicU64,
    /// Held while a batch is applied. A panic poisons it, which marks the batch as applied in part.
    applying: std::sync::Mutex<()>,
    slot: Mutex<Slot>,
    wake: Condvar,
}

impl Applier {
    pub fn new(core: Arc<Core>, guard: Arc<Guard>, applied: u64) -> Self {
        Self {
            core,
            guard,
            applied: AtomicU64::new(applied),
            applying: std::sync::Mutex::default(),
            slot: Mutex::default(),
            wake: Condvar::new(),
        }
    }

    /// LSN up to which all entries are applied.
    pub fn applied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    /// Calls `look` with [`Self::applied`] while no batch is being applied. `None`: a batch was applied
    /// in part, because the engine stopped or the table panicked.
    pub fn between_batches<T>(&self, look: impl FnOnce(u64) -> T) -> Option<T> {
        let _none = self.applying.lock().ok()?;
        let is_whole = self.core.poisoned().is_none();
        is_whole.then(|| look(self.applied()))
    }

    /// Pretends that the entries up to this LSN are applied.
    #[cfg(test)]
    pub fn pretend(&self, applied: u64) {
        self.applied.store(applied, Ordering::Release);
    }

    fn settled(&self) -> MutexGuard<'_, Slot> {
        let pending = |s: &mut Slot| !s.ended && (s.busy || s.work.is_some());
        let mut slot = self.slot.lock();
        self.wake.wait_while(&mut slot, pending);
        slot
    }

    /// Waits until everything handed over is applied, or the engine has stopped.
    pub fn settle(&self) {
        drop(self.settled());
    }

    /// Waits for the previous batch, then leaves this one to the thread.
    pub(super) fn hand_over(&self, work: Work) {
        let mut slot = self.settled();
        if slot.ended {
            drop(slot);
            refuse(&self.core, work);
            return;
        }
        slot.work = Some(work);
        drop(slot);
        self.wake.notify_all();
    }

    /// Applies the batch on the committer's thread, after the previous one. If no request is queued or
    /// the batch is quick, a thread switch would only cost time.
    pub(super) fn apply_here(&self, work: Work) {
        let slot = self.settled();
        let ended = slot.ended;
        drop(slot);
        if ended {
            refuse(&self.core, work);
        } else {
            self.apply(work);
        }
    }

    /// The loop of the thread; returns after [`Self::end`].
    pub fn run(&self) {
        loop {
            let idle = |s: &mut Slot| !s.ended && s.work.is_none();
            let mut slot = self.slot.lock();
            self.wake.wait_while(&mut slot, idle);
            let Some(work) = slot.work.take() else {
                return;
            };
            slot.busy = true;
            drop(slot);
            self.apply(work);
            self.slot.lock().busy = false;
            self.wake.notify_all();
        }
    }

    /// Stops the thread after its current batch. Also called after it panicked.
    pub fn end(&self) {
        let mut slot = self.slot.lock();
        slot.ended = true;
        drop(slot);
        self.wake.notify_all();
    }

    /// Applies small records first, so that their requests need not wait for the large ones.
    fn apply(&self, mut work: Work) {
        let applying = self.applying.lock().unwrap_or_else(PoisonError::into_inner);
        let sealed = Arc::clone(&work.sealed);
        self.core.changes.begin_batch();
        let numbered = (work.first..).zip(&sealed.ops);
        let (last, rest): (Vec<_>, Vec<_>) = numbered.partition(|(_, op)| sealed.may_wait(op));
        if !self.apply_entries(&rest) {
            return refuse(&self.core, work);
        }
        if !last.is_empty() {
            if let Some(batch) = &mut work.batch {
                let is_done = |at| sealed.ops.get(at).is_some_and(|op| !sealed.may_wait(op));
                batch.answer_some(is_done);
            }
            if !self.apply_entries(&last) {
                return refuse(&self.core, work);
            }
        }
        self.core.changes.end_batch(&sealed.ops);
        let last = work.first + work.sealed.ops.len() as u64 - 1;
        self.applied.store(last, Ordering::Release);
        drop(applying);
        if let Some(batch) = work.batch {
            batch.answer();
        }
        flusher::wake_if_due(&self.core);
    }

    /// Applies these entries. `false`: the engine has stopped.
    fn apply_entries(&self, numbered: &[(u64, &LogOp)]) -> bool {
        let mut entries = numbered.iter();
        entries.all(|(lsn, op)| self.write_table(|| self.core.apply(op, *lsn)))
    }

    /// Writes synced entries to the table, or stops the engine. `false`: it has stopped.
    pub(super) fn write_table(&self, write: impl Fn() -> Result<(), TableError>) -> bool {
        if self.core.poisoned().is_some() {
            return false;
        }
        let mut written = write();
        if let Err(TableError::Full(_)) = written {
            // they are synced and must be written: the reserve is for that
            let _room = self.guard.room();
            self.guard.out_of_space();
            written = write();
        }
        if let Err(e) = &written {
            self.core.poison(&format!(
                "cannot write the table: {}; check the disk, then start the node again",
                e.why()
            ));
        }
        written.is_ok()
    }
}

fn refuse(core: &Core, work: Work) {
    if let Some(batch) = work.batch {
        batch.refuse(&core.poison_error());
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::clock::Hlc;
    use tokio::sync::oneshot;

    use super::*;
    use crate::{
        FileDisk, StorageError,
        committer::request::Request,
        journal::Journals,
        recovery,
        testing::{key, record},
        tests::disk_full::SmallDisk,
    };

    /// Applies the first batch of a log.
    fn apply(applier: &Applier, mut batch: Batch) {
        let sealed = Arc::new(batch.seal());
        applier.apply_here(Work {
            sealed,
            first: 1,
            batch: Some(batch),
            _permits: Vec::new(),
        });
    }

    #[test]
    fn small_records_are_answered_before_the_large_ones_of_their_batch() {
        let dir = tempfile::tempdir().expect("temp dir");
        let config = crate::tests::config(dir.path());
        let (recovered, _) =
            recovery::recover(&config, &mut FileDisk::new(1 << 20)).expect("opens");
        let core = Arc::new(recovered.core);
        let applier = Applier::new(Arc::clone(&core), Arc::new(recovered.guard), 0);
        let journals = Arc::new(Journals::open(&config.dir, config.history.clone(), 0, 0));
        let mut batch = Batch::new(Arc::clone(&core), journals, None, None);
        let mut ask = |names: &[&str], len| {
            let (reply, answer) = oneshot::channel();
            let entries = names.iter().map(|name| (key(name), record("a", 1, 1, len)));
            batch.stage(Request::Merge {
                origin: crate::read_only::Origin::Coordinator,
                entries: entries.collect(),
                issued: Hlc(u64::MAX),
                reply,
            });
            answer
        };
        let mut large = ask(&["large"], 100_000);
        let mut small = ask(&["small"], 10);
        let mut same = ask(&["small"], 10);
        let mut both = ask(&["other", "large"], 10);
        // applying the large one stops the engine
        core.table.records.spoil(&core.record_item(&key("large")));
        apply(&applier, batch);
        for answer in [&mut small, &mut same] {
            assert!(matches!(
                answer.try_recv().expect("answered").as_deref(),
                Ok([Ok(_)])
            ));
        }
        for answer in [&mut large, &mut both] {
            let answer = answer.try_recv();
            let refused = matches!(answer, Ok(Err(StorageError::Poisoned(_))));
            assert!(refused, "{answer:?}");
        }
        assert_eq!(applier.applied(), 0, "the log still has to be replayed");
    }

    /// Other programs may fill the disk between a check and the write.
    #[test]
    #[ignore = "needs root"]
    fn a_large_body_that_finds_no_space_goes_into_the_reserve() {
        let disk = SmallDisk::mount(48);
        let config = crate::tests::disk_full::config(&disk);
        let (recovered, _) =
            recovery::recover(&config, &mut FileDisk::new(1 << 20)).expect("opens");
        let (core, guard) = (Arc::new(recovered.core), Arc::new(recovered.guard));
        guard.look();
        let applier = Applier::new(Arc::clone(&core), Arc::clone(&guard), 0);
        disk.fill(0);
        let journals = Arc::new(Journals::open(&config.dir, config.history.clone(), 0, 0));
        let mut batch = Batch::new(Arc::clone(&core), journals, None, None);
        let (reply, mut answer) = oneshot::channel();
        batch.stage(Request::Merge {
            origin: crate::read_only::Origin::Coordinator,
            entries: vec![(key("large"), record("a", 1, 1, 1 << 20))],
            issued: Hlc(u64::MAX),
            reply,
        });
        assert!(!guard.is_read_only());
        apply(&applier, batch);
        let answer = answer.try_recv();
        assert_eq!(answer, Ok(Ok(vec![Ok(true)])));
        assert_eq!(core.poisoned(), None);
        assert!(guard.is_read_only(), "no more writes are accepted");
        let stored = core.table.records.get(&core.record_item(&key("large")));
        assert_eq!(stored, Ok(Some(record("a", 1, 1, 1 << 20))));
    }
}
