//! A group commit under construction: the log entries of its requests, and the requests to answer.
//!
//! Writes to the same key are combined, so the log gets each key's final record once. This file stages
//! records; [`join`] merges two of them, [`hints`] stages hints, and [`waiting`] has the answers.

mod hints;
mod join;
mod waiting;

use std::{collections::HashMap, sync::Arc};

use ringmaster_shared::{
    clock::Hlc,
    id::{NodeId, PartitionId},
    key::{Key, is_bookkeeping},
    proposal::Proposal,
    version::Record,
};

use self::{
    join::{joined, supersedes},
    waiting::{Answer, Touched, Waiter, accepted, answer_each},
};
use super::{
    applier::Sealed,
    request::{Reply, Request},
};
use crate::{
    MergeResult, StorageError,
    commit_log::LogOp,
    core::Core,
    journal::{Change, Journals, entry},
    read_only::{self, Origin},
    record::Brief,
    table::TableError,
};

/// What the batch does to a record so far.
#[derive(Clone, Copy)]
pub(super) enum Place {
    /// The entry at this index writes it.
    Put(usize),
    /// An entry removes it; a later write starts from an empty record, in a new entry.
    Forgotten,
}

/// The state of a store whose disk is nearly full.
pub(super) struct ReadOnly {
    pub why: String,
    pub takes_deletes: bool,
}

pub(super) struct Batch {
    core: Arc<Core>,
    journals: Arc<Journals>,
    /// What the journals get if this batch is committed.
    changes: Vec<Change>,
    /// The previous batch, while it may not be applied.
    before: Option<Arc<Sealed>>,
    ops: Vec<LogOp>,
    records: HashMap<Key, Place>,
    hints: HashMap<(NodeId, Key), usize>,
    /// Bytes of hints this batch adds, by target.
    hint_growth: HashMap<NodeId, i64>,
    /// Dirty marks that this batch sets or clears.
    dirty: HashMap<(NodeId, PartitionId), bool>,
    waiters: Vec<Waiter>,
    read_only: Option<ReadOnly>,
    /// The request being staged depends on a change in this batch.
    is_dependent: bool,
    /// The entries that the request being staged wrote or depends on.
    touched: Touched,
}

fn unreadable(key: &Key, e: &TableError) -> StorageError {
    StorageError::Read {
        what: format!(
            "the record of a key in the table (hash {:016x})",
            key.hash()
        ),
        why: e.why().to_owned(),
    }
}

impl Batch {
    /// With `read_only`, only requests that add no value are accepted.
    pub fn new(
        core: Arc<Core>,
        journals: Arc<Journals>,
        before: Option<Arc<Sealed>>,
        read_only: Option<ReadOnly>,
    ) -> Self {
        Self {
            core,
            journals,
            changes: Vec::new(),
            before,
            ops: Vec::new(),
            records: HashMap::new(),
            hints: HashMap::new(),
            hint_growth: HashMap::new(),
            dirty: HashMap::new(),
            waiters: Vec::new(),
            read_only,
            is_dependent: false,
            touched: Touched::None,
        }
    }

    /// Whether there is nothing to sync so far.
    pub fn changes_nothing(&self) -> bool {
        self.ops.is_empty()
    }

    pub fn set_before(&mut self, before: Option<Arc<Sealed>>) {
        self.before = before;
    }

    /// Takes out the log entries to commit; the requests to answer remain.
    pub fn seal(&mut self) -> Sealed {
        self.before = None;
        Sealed {
            ops: std::mem::take(&mut self.ops),
            records: std::mem::take(&mut self.records),
        }
    }

    /// Stages a request. If a read for it fails, or it would add to a read-only store, it alone is
    /// refused, at once.
    pub fn stage(&mut self, request: Request) {
        let before = self.ops.len();
        self.is_dependent = false;
        self.touched = Touched::None;
        let answer = match request {
            Request::Merge {
                origin,
                entries,
                issued,
                reply,
            } => self.merge_all(origin, entries, issued, reply),
            Request::Propose {
                entries,
                issued,
                reply,
            } => {
                let propose = |(key, proposal)| self.propose(key, proposal, issued);
                answer_each(reply, entries.into_iter().map(propose).collect())
            }
            Request::HintAdd {
                target,
                key,
                record,
                reply,
            } => {
                let kept = self.add_hint(target, key, record);
                accepted(reply, kept, Answer::Hinted)
            }
            Request::HintsDone {
                target,
                delivered,
                dropped,
                reply,
            } => {
                let removed = self.remove_hints(&target, delivered, dropped);
                accepted(reply, removed, Answer::done)
            }
            Request::Forget {
                partition,
                keys,
                watermark,
                reply,
            } => {
                let forgotten = self.forget(partition, keys, watermark);
                accepted(reply, forgotten, Answer::done)
            }
            Request::RaiseGcWatermarks { watermarks, reply } => {
                for (partition, watermark) in watermarks {
                    self.raise_watermark(partition, watermark);
                }
                Some(Answer::Done(reply))
            }
            Request::ClearDirty {
                target,
                partitions,
                reply,
            } => {
                for (partition, seen) in partitions {
                    if self.core.dirty.number(&target, partition) == seen {
                        self.clear_dirty(&target, partition);
                    }
                }
                Some(Answer::Done(reply))
            }
            // the committer handles these itself
            other => {
                other.refuse(StorageError::Closed);
                None
            }
        };
        if let Some(answer) = answer {
            let adds_nothing = self.ops.len() == before && !self.is_dependent;
            self.waiters.push(Waiter {
                answer,
                adds_nothing,
                touched: self.touched,
            });
        }
    }

    /// Appends the changes of covered keys to their journals. The batch is synced, and not answered yet.
    pub fn journal(&mut self) {
        let changes = std::mem::take(&mut self.changes);
        self.journals.append(changes, self.read_only.is_none());
    }

    /// Answers the requests that touched a single entry, if `is_done` says that the entry at its index is
    /// applied. All earlier batches are.
    pub fn answer_some(&mut self, is_done: impl Fn(usize) -> bool) {
        let done = |waiter: &mut Waiter| matches!(waiter.touched, Touched::One(at) if is_done(at));
        for waiter in self.waiters.extract_if(.., done) {
            waiter.answer.give();
        }
    }

    pub fn answer(self) {
        for waiter in self.waiters {
            waiter.answer.give();
        }
    }

    pub fn refuse(self, error: &StorageError) {
        for waiter in self.waiters {
            waiter.answer.refuse(error);
        }
    }

    /// Refuses the requests that add something and answers the others. The previous batch must be
    /// applied.
    pub fn refuse_new(self, error: &StorageError) {
        self.journals.append(self.changes, false);
        for waiter in self.waiters {
            if waiter.adds_nothing {
                waiter.answer.give();
            } else {
                waiter.answer.refuse(error);
            }
        }
    }

    /// Fails if the store is read-only and refuses this record.
    fn may_store(
        &self,
        key: &Key,
        place: Option<Place>,
        record: &Record,
        origin: Origin,
    ) -> Result<(), StorageError> {
        let stored = || self.current(key, place).ok().flatten();
        let open = || self.core.proposal(key).ok().flatten();
        self.must_have_space(|| {
            is_bookkeeping(key.as_str()) || read_only::accepts(record, origin, open(), stored)
        })
    }

    /// Fails if the store is read-only, unless it has space for deletes and this one is as urgent.
    fn must_have_space(&self, is_urgent: impl FnOnce() -> bool) -> Result<(), StorageError> {
        match &self.read_only {
            Some(full) if !(full.takes_deletes && is_urgent()) => {
                Err(StorageError::ReadOnly(full.why.clone()))
            }
            _ => Ok(()),
        }
    }

    fn merge_all(
        &mut self,
        origin: Origin,
        entries: Vec<(Key, Record)>,
        issued: Hlc,
        reply: Reply<Vec<MergeResult>>,
    ) -> Option<Answer> {
        self.ops.reserve(entries.len());
        self.records.reserve(entries.len());
        let merge = |(key, incoming): (Key, Record)| {
            let change = self.change(origin, &key, &incoming);
            let merged = self.merge(origin, key, incoming, issued)?;
            self.changes.extend(change);
            Ok(merged)
        };
        answer_each(reply, entries.into_iter().map(merge).collect())
    }

    /// What a journal keeps of this merge. A stored record that cannot be read is left out.
    fn change(&self, origin: Origin, key: &Key, incoming: &Record) -> Option<Change> {
        let journal = self.journals.covering(key.as_str())?;
        let stored = self.current(key, self.records.get(key).copied());
        let versions =
            entry::of_merge(origin, stored.ok().flatten().unwrap_or_default(), incoming)?;
        Some(Change {
            journal,
            key: key.clone(),
            versions,
        })
    }

    fn merge(&mut self, origin: Origin, key: Key, incoming: Record, issued: Hlc) -> MergeResult {
        let watermark = self
            .core
            .watermarks
            .get(key.partition(self.core.partition_count));
        let issued = if issued == Hlc::default() {
            // a new sibling must not carry an older one past the watermark
            incoming.min_hlc()
        } else {
            issued
        };
        let place = self.place(&key);
        if let Some(Place::Put(at)) = place {
            self.touched.also(at);
        }
        let Some((record, old)) = self.join(&key, place, incoming)? else {
            return Ok(false);
        };
        // only checked here: a record that is already stored is acknowledged, not refused
        if watermark > Hlc::default() && issued <= watermark {
            return Err(StorageError::Stale { watermark });
        }
        self.may_store(&key, place, &record, origin)?;
        if let Some(Place::Put(at)) = place {
            // the entry still replaces what it replaced before
            if let LogOp::Replace { record: staged, .. } = &mut self.ops[at] {
                *staged = record;
            }
        } else {
            self.touched.also(self.ops.len());
            self.records.insert(key.clone(), Place::Put(self.ops.len()));
            self.ops.push(LogOp::Replace { key, record, old });
        }
        Ok(true)
    }

    fn propose(&mut self, key: Key, proposal: Proposal, issued: Hlc) -> MergeResult {
        let partition = key.partition(self.core.partition_count);
        let watermark = self.core.watermarks.get(partition);
        if watermark > Hlc::default() && issued <= watermark {
            return Err(StorageError::Stale { watermark });
        }
        self.must_have_space(|| true)?;
        self.ops.push(LogOp::Propose { key, proposal });
        Ok(true)
    }

    fn place(&mut self, key: &Key) -> Option<Place> {
        let place = self.records.get(key).copied();
        self.is_dependent |= place.is_some();
        place
    }

    /// The key's record merged with the incoming one, and what that replaces; `None` if it changes
    /// nothing.
    fn join(
        &self,
        key: &Key,
        place: Option<Place>,
        incoming: Record,
    ) -> Result<Option<(Record, Option<Brief>)>, StorageError> {
        let before = self.before.as_ref();
        if place.is_none() && before.is_none_or(|b| b.record(key).is_none()) {
            // a failed read is handled below
            match self.core.row(key) {
                Ok(None) => return Ok(joined(None, incoming).map(|new| (new, None))),
                Ok(Some(row)) => {
                    let old = Brief::from(&row.meta);
                    // most writes have seen the stored version: then a large value need not be read
                    if let Ok(Some(found)) = self.core.table.records.version_of(row)
                        && supersedes(&incoming, &found.clock)
                    {
                        return Ok(Some((incoming, Some(old))));
                    }
                }
                Err(_) => {}
            }
        }
        match self.current(key, place) {
            Ok(current) => {
                self.core.note_sound(key);
                let merged = joined(current.as_ref(), incoming);
                Ok(merged.map(|new| (new, current.as_ref().map(Brief::from))))
            }
            Err(why) => {
                let free = place.is_none();
                let old = free.then(|| self.core.may_replace_damaged(key, &incoming));
                match old.flatten() {
                    Some(old) => Ok(Some((incoming, Some(old)))),
                    None => Err(why),
                }
            }
        }
    }

    /// The record as this batch leaves it so far.
    fn current(&self, key: &Key, place: Option<Place>) -> Result<Option<Record>, StorageError> {
        match place {
            Some(Place::Forgotten) => Ok(None),
            Some(Place::Put(at)) => match &self.ops[at] {
                LogOp::Replace { record, .. } => Ok(Some(record.clone())),
                _ => Ok(None), // only records have an index
            },
            None => {
                if let Some(record) = self.before.as_ref().and_then(|b| b.record(key)) {
                    return Ok(Some(record.clone()));
                }
                self.core.record(key).map_err(|e| {
                    if let TableError::Damaged(_) = e {
                        self.core.note_damaged(key);
                    }
                    unreadable(key, &e)
                })
            }
        }
    }

    fn forget(
        &mut self,
        partition: PartitionId,
        keys: Vec<(Key, u64)>,
        watermark: Hlc,
    ) -> Result<(), StorageError> {
        let (mut going, mut removed) = (Vec::new(), Vec::new());
        for (key, fingerprint) in keys {
            if key.partition(self.core.partition_count) != partition {
                continue;
            }
            let place = self.place(&key);
            let stored = match place {
                None => {
                    let meta = self.core.table.records.meta(&self.core.record_item(&key));
                    let meta = meta.map_err(|e| unreadable(&key, &e))?;
                    meta.as_ref().map(Brief::from)
                }
                place => self.current(&key, place)?.as_ref().map(Brief::from),
            };
            if let Some(stored) = stored.filter(|stored| stored.fingerprint == fingerprint) {
                self.records.insert(key.clone(), Place::Forgotten);
                going.push(key);
                removed.push(stored);
            }
        }
        self.core.watermarks.raise(partition, watermark);
        self.ops.push(LogOp::Forget {
            partition,
            keys: going,
            watermark,
            removed,
        });
        Ok(())
    }

    fn raise_watermark(&mut self, partition: PartitionId, watermark: Hlc) {
        if self.core.watermarks.kept(partition) < watermark {
            self.core.watermarks.raise(partition, watermark);
            self.ops.push(LogOp::RaiseGcWatermark {
                partition,
                watermark,
            });
        }
    }
}
