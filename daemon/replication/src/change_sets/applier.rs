//! Writes the keys of a committed change set, and ends it.
//!
//! Any number of nodes may do this at once, and each may pause anywhere:
//!
//! - Each write has the compared version as its condition, so it takes effect at most once.
//! - The end waits until each key is written or has another version, so no write takes effect after it.
//! - The timeout of a write begins before a reading that shows the change set without an end. So no write is late
//!   enough to meet a key whose version tombstone GC has reset, or to follow an incomplete end, which waits that long.

use std::{cell::RefCell, pin::pin, time::Duration};

use futures_util::{StreamExt, future::join_all, stream};
use jiff::Timestamp;
use ringd_base::{backoff::Backoff, failpoints::broken, plural::plural};
use ringmaster_shared::{
    api::change_sets::{KeyCounts, StalledChangeSet},
    clock::Hlc,
    event::{EventCode, Severity},
    key::Key,
    member::Lifecycle,
    version::VersionVector,
};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{
    ChangeSetError, ChangeSets, Line, Record, Result,
    plan::{Step, Verdict},
    record::{End, Progress},
    register::Commit,
};
use crate::coordinator::{
    Condition, ReplicationError, WriteRequest, WriteResult,
    authors::{AUTHOR, Author},
    batch_parts,
};

const STEPS_AT_ONCE: usize = 4;
const CHECKPOINT_EVERY: Duration = Duration::from_millis(500);
const RETRIES: Backoff = Backoff::from_millis(20, 1_000);
/// Each further one means that tombstone GC has changed a version again.
const ROUNDS_MAX: usize = 4;

/// What an applier of this node has last achieved.
pub struct Status {
    progressed: (Instant, Timestamp),
    error: Option<String>,
}

impl Status {
    fn progressing() -> Self {
        Self {
            progressed: (Instant::now(), Timestamp::now()),
            error: None,
        }
    }
}

/// Why an applier ends before the last step.
enum Stop {
    /// The change set has ended, or another node is ahead.
    NotNeeded,
    PlanLost,
    Failed(ChangeSetError),
}

impl<E: Into<ChangeSetError>> From<E> for Stop {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

impl ChangeSets {
    /// The change sets with which this node has made no progress for as long as a takeover waits.
    pub fn stalled(&self) -> Vec<StalledChangeSet> {
        let appliers = self.0.appliers.lock();
        let stalled = appliers.iter().filter_map(|(id, status)| {
            let (progressed, since) = status.progressed;
            let (id, error) = (id.clone(), status.error.clone()?);
            let is_stalled = progressed.elapsed() > self.0.settings.takeover_after;
            is_stalled.then_some(StalledChangeSet { id, since, error })
        });
        stalled.collect()
    }

    /// Starts an applier, unless this node has one. `may_be_begun` makes it read each key first, which is cheaper than
    /// a refused write.
    pub(super) fn apply_here(&self, id: &str, mut may_be_begun: bool) {
        let mut appliers = self.0.appliers.lock();
        if appliers.contains_key(id) {
            return;
        }
        appliers.insert(id.to_owned(), Status::progressing());
        let (sets, id) = (self.clone(), id.to_owned());
        self.spawn(async move {
            let (mut progress, mut failures) = (None, 0);
            while let Err(Stop::Failed(error)) =
                sets.attempt(&id, &mut progress, may_be_begun).await
            {
                if let Some(status) = sets.0.appliers.lock().get_mut(&id) {
                    let has_progressed = status.error.replace(error.to_string()).is_none();
                    failures = if has_progressed { 0 } else { failures + 1 };
                }
                may_be_begun = true;
                sleep(RETRIES.jittered(failures)).await;
            }
            sets.0.appliers.lock().remove(&id);
            sets.0.applier_ended.notify_waiters();
        });
    }

    /// `own` is the progress of this applier in earlier attempts.
    async fn attempt(
        &self,
        id: &str,
        own: &mut Option<Progress>,
        may_be_begun: bool,
    ) -> std::result::Result<(), Stop> {
        self.ensure_serving()?;
        let (register, record) =
            tokio::try_join!(self.ledger().register(), self.ledger().record(id))?;
        let (entry, commit) = register.applying_with_id(id).ok_or(Stop::NotNeeded)?;
        if record.as_ref().is_some_and(|record| record.end.is_some()) {
            return Ok(self.end(entry.number, commit, None).await?);
        }
        let author = record
            .as_ref()
            .and_then(|record| Author::of(&record.client));
        let stored = record.map(|record| record.progress).unwrap_or_default();
        let progress = own.get_or_insert_with(|| stored.clone());
        if stored.steps > progress.steps {
            return Err(Stop::NotNeeded);
        }
        let writing = self.write_steps(commit, progress, may_be_begun);
        let result = match AUTHOR.scope(RefCell::new(author), writing).await {
            Ok(()) => Some(progress.clone()),
            Err(Stop::PlanLost) => None,
            Err(stop) => return Err(stop),
        };
        Ok(self.end(entry.number, commit, result).await?)
    }

    /// A node that drains waits for its operations, so it leaves the rest to another one.
    fn ensure_serving(&self) -> std::result::Result<(), Stop> {
        match self.ledger().context().replica.lifecycle.get() {
            Lifecycle::Serving | Lifecycle::Recovering => Ok(()),
            _ => Err(Stop::NotNeeded),
        }
    }

    async fn write_steps(
        &self,
        commit: &Commit,
        progress: &mut Progress,
        may_be_begun: bool,
    ) -> std::result::Result<(), Stop> {
        let (id, mut saved) = (&commit.id, Instant::now());
        for deletes in [false, true] {
            let steps = commit.manifest.steps().skip(progress.steps);
            let steps: Vec<Step> = steps.filter(|step| step.deletes == deletes).collect();
            let steps = stream::iter(steps).map(|step| self.write_step(id, step, may_be_begun));
            let mut steps = pin!(steps.buffered(STEPS_AT_ONCE));
            while let Some(counts) = steps.next().await {
                progress.counts.add(&counts?);
                progress.steps += 1;
                let status = Status::progressing();
                self.0.appliers.lock().insert(id.clone(), status);
                if saved.elapsed() > CHECKPOINT_EVERY {
                    self.save(id, progress).await?;
                    saved = Instant::now();
                }
            }
        }
        Ok(())
    }

    async fn save(&self, id: &str, progress: &Progress) -> std::result::Result<(), Stop> {
        let own = progress.clone();
        let saving = self.ledger().edit_record(id, move |record| {
            if record.end.is_none() && record.progress.steps < own.steps {
                record.progress = own.clone();
            }
        });
        match saving.await? {
            Some(record) if record.progress.steps > progress.steps => Err(Stop::NotNeeded),
            _ => Ok(()),
        }
    }

    async fn write_step(
        &self,
        id: &str,
        step: Step,
        mut must_read: bool,
    ) -> std::result::Result<KeyCounts, Stop> {
        if step.part > 0 && broken("set-stall") {
            return Err(ReplicationError::TooBusy.into());
        }
        let lines = self.ledger().part(id, step.part).await?;
        let mut lines = lines.ok_or(Stop::PlanLost)?;
        lines.retain(|line| line.write.new.is_none() == step.deletes);
        let mut counts = KeyCounts::default();
        for _ in 0..ROUNDS_MAX {
            let began = Instant::now();
            let open = if must_read {
                self.still_open(lines, &mut counts).await?
            } else {
                let with_context = |line: Line| (line.write.context.clone(), line);
                lines.into_iter().map(with_context).collect()
            };
            if open.is_empty() {
                return Ok(counts);
            }
            self.ensure_serving()?;
            self.ensure_applying(id).await?;
            lines = Vec::new();
            for (line, result) in self.write_all(open, began).await {
                match result {
                    Ok(_) => line.count_as_done(&mut counts),
                    Err(ReplicationError::Precondition { .. }) => lines.push(line),
                    Err(_) if broken("set-end-decided") => {}
                    Err(error) => return Err(error.into()),
                }
            }
            if lines.is_empty() {
                return Ok(counts);
            }
            must_read = true;
        }
        Err(ChangeSetError::Busy("the versions of some keys keep changing".to_owned()).into())
    }

    async fn ensure_applying(&self, id: &str) -> std::result::Result<(), Stop> {
        let (register, record) =
            tokio::try_join!(self.ledger().register(), self.ledger().record(id))?;
        if broken("set-still-applying") {
            Ok(())
        } else if register.applying_with_id(id).is_none() {
            Err(Stop::NotNeeded)
        } else if record.is_some_and(|record| record.end.is_some()) {
            // the next attempt removes it from the register
            Err(ChangeSetError::Busy("it is ending".to_owned()).into())
        } else {
            Ok(())
        }
    }

    /// Reads the keys, and returns the lines that are left to write, each with its condition. It counts the others.
    async fn still_open(
        &self,
        lines: Vec<Line>,
        counts: &mut KeyCounts,
    ) -> Result<Vec<(VersionVector, Line)>> {
        let keys: Vec<Key> = lines.iter().map(|line| line.write.key.clone()).collect();
        let (context, now) = (
            self.ledger().context(),
            self.ledger().coordinator.time_to_show(),
        );
        let collected = context.settings.initial_gc_watermark(now);
        let (mut lines, mut open) = (lines.into_iter(), Vec::new());
        let reading = self.ledger().read_each(&keys, |found| {
            let Some(line) = lines.next() else {
                return false;
            };
            match line.verdict(found, collected, now) {
                Verdict::Write(version) => open.push((version, line)),
                Verdict::Done => line.count_as_done(counts),
                Verdict::Skip => counts.skip(line.write.key.as_str()),
            }
            true
        });
        reading.await?;
        Ok(open)
    }

    async fn write_all(
        &self,
        open: Vec<(VersionVector, Line)>,
        began: Instant,
    ) -> Vec<(Line, WriteResult)> {
        let (coordinator, timeout) = (&self.ledger().coordinator, self.ledger().timeout);
        let request = |(version, line): (VersionVector, Line)| {
            let mut request =
                WriteRequest::plain(line.write.key.clone(), line.write.new.clone(), timeout);
            if !broken("set-conditional") {
                request.condition = Condition::Exactly(version);
            }
            (line, request)
        };
        let batches = batch_parts(open.into_iter().map(request).collect());
        let write = |batch: Vec<(Line, WriteRequest)>| async move {
            let (lines, mut requests): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
            let results = if lines.len() == 1 {
                vec![
                    coordinator
                        .write_then(requests.remove(0), began, |_| {})
                        .await,
                ]
            } else {
                let results = coordinator.write_batch_then(requests, began, |_| {}).await;
                results.unwrap_or_else(|error| vec![Err(error); lines.len()])
            };
            lines.into_iter().zip(results)
        };
        let results = join_all(batches.into_iter().map(write)).await;
        results.into_iter().flatten().collect()
    }

    /// Stores the result, or without one leaves the change set incomplete, unless it has a result already. Only then does
    /// the register change, so a change set that has left the register is never taken for an uncommitted one.
    async fn end(&self, number: u64, commit: &Commit, result: Option<Progress>) -> Result<()> {
        let (end, id) = (
            self.end_of(number, commit, result.is_some()),
            commit.id.clone(),
        );
        let record = self.store_end(&id, end, result).await?;
        if !record.as_ref().is_some_and(Record::is_complete) && !broken("set-abort-waits") {
            sleep(self.ledger().timeout).await;
        }
        let has_ended = self
            .ledger()
            .edit_register(move |register| register.end(&id));
        if let (true, Some(record)) = (has_ended.await?, record) {
            self.report_end(&record);
            if !record.keeps_plan {
                // if this fails, the cleanup repeats it
                drop(self.delete_plan(record.id()).await);
            }
        }
        self.0.cleanup_wanted.notify_one();
        Ok(())
    }

    pub(super) fn end_of(&self, number: u64, commit: &Commit, is_complete: bool) -> End {
        End {
            number: Some(number),
            at: self.time_after_writes(),
            manifest: commit.manifest.clone(),
            is_complete,
        }
    }

    pub(super) async fn store_end(
        &self,
        id: &str,
        end: End,
        result: Option<Progress>,
    ) -> Result<Option<Record>> {
        let ending = self.ledger().edit_record(id, move |record| {
            if record.end.is_none() {
                record.end = Some(end.clone());
                record.progress = result.clone().unwrap_or_else(|| record.progress.clone());
            }
        });
        let record = ending.await?;
        self.mark_targets(record.clone().filter(Record::is_applied))
            .await?;
        Ok(record)
    }

    /// For nodes of 0.10.0, a revert marks its target. If that is a revert too, its own target is in effect again, and so
    /// on.
    async fn mark_targets(&self, mut next: Option<Record>) -> Result<()> {
        while let Some(revert) = next
            && let Some(target) = &revert.reverts
        {
            let (id, is_in_effect) = (revert.id().to_owned(), revert.reverted_by.is_none());
            let mark = move |target: &mut Record| {
                if is_in_effect {
                    target.reverted_by.get_or_insert_with(|| id.clone());
                } else {
                    target.reverted_by.take_if(|by| *by == id);
                }
            };
            next = self
                .ledger()
                .edit_record(target, mark)
                .await?
                .filter(Record::is_complete);
        }
        Ok(())
    }

    /// In Unix milliseconds, by the clock that stamps the writes of this node.
    pub(super) fn time_after_writes(&self) -> u64 {
        let latest = self.ledger().context().stamp_above(Hlc::default());
        latest.unix_ms() + 1
    }

    /// Without its name and prefix, because every token may read events.
    pub(super) fn report_end(&self, record: &Record) {
        let (id, counts) = (record.id(), &record.progress.counts);
        let is_complete = record.is_applied();
        let (severity, outcome) = if is_complete {
            (Severity::Info, "was applied")
        } else {
            (Severity::Warning, "has ended incomplete")
        };
        let by = Some(record.token()).filter(|token| !token.is_empty());
        let by = by.map(|token| format!(" of {token}")).unwrap_or_default();
        let undoes = record.reverts.as_ref();
        let undoes = undoes
            .map(|id| format!(", which reverts {id},"))
            .unwrap_or_default();
        let skipped = (counts.skipped > 0)
            .then(|| format!("; {} skipped", plural(counts.skipped as usize, "key")));
        let message = format!(
            "change set {id}{by}{undoes} {outcome}: {} added, {} replaced, {} deleted{}",
            counts.added,
            counts.replaced,
            counts.deleted,
            skipped.unwrap_or_default()
        );
        let details = json!({
            "id": id, "complete": is_complete, "reverts": record.reverts,
            "added": counts.added, "replaced": counts.replaced, "deleted": counts.deleted, "skipped": counts.skipped,
        });
        let events = &self.ledger().context().events;
        events.emit(EventCode::ChangeSetEnded, severity, None, message, details);
    }
}
