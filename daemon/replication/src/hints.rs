//! Hinted handoff: stores writes that a replica missed and replays them when it responds again.
//!
//! - Hints are durable, and bounded in bytes (by the store) and in age. Dropping one durably marks
//!   its partition as dirty for the target, so that anti-entropy repairs it.
//! - Replay is paced. A hint is deleted only after the target has confirmed it.
//! - Replay is a merge, so a late or duplicate hint is harmless. The target ignores a hint below its
//!   GC watermark.

mod marks;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use parking_lot::Mutex;
use ringd_base::{backoff::Backoff, failpoints::broken, jobs::Job, plural::plural};
use ringd_rpc::{
    expect_response,
    frames::{Request, Response},
};
use ringd_storage::StorageError;
use ringmaster_shared::{
    clock::Hlc,
    event::{Details, EventCode, Severity},
    id::{NodeId, PartitionId},
    key::Key,
    topology::Topology,
    version::Record,
};
use tokio::time::Instant;

use self::marks::Marks;
use super::{
    context::ReplicationContext,
    coordinator::protocol::messages::FailureKind,
    replica::{fits_frame, weight},
    replica_client::AskError,
};

/// Hints per read from the store, at most.
const BATCH_KEYS: usize = 256;
/// The size that a step assumes for a hint before it is read.
const HINT_BYTES: usize = 1024;
/// Maximum bytes of records per message.
const BATCH_BYTES: usize = 1024 * 1024;
/// Refused hints after which a replay stops. The next one continues after the last of them.
const REFUSED_MAX: usize = 64;
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between replays when the member list does not change.
const TICK: Duration = Duration::from_secs(3);
/// Hints per target and pass that are checked for expiry.
const EXPIRY_ROWS: usize = 10_000;
const BACKOFF: Backoff = Backoff::from_millis(500, 30_000);

#[derive(Clone)]
pub struct Hints {
    ctx: Arc<ReplicationContext>,
    /// Targets whose outage has been reported.
    outages: Arc<Mutex<BTreeSet<NodeId>>>,
    /// Targets whose dirty partitions have been reported.
    dirty: Arc<Mutex<BTreeSet<NodeId>>>,
    /// Dirty marks that are not in the store yet.
    marks: Arc<Marks>,
    /// Targets whose pause after failed replays ends at the next check.
    recovered: Arc<Mutex<BTreeSet<NodeId>>>,
}

/// Hints that the target's store refused during one replay.
#[derive(Default)]
struct HintRefused {
    count: usize,
    why: Option<String>,
    /// Set when the replay stopped at [`REFUSED_MAX`].
    last: Option<Key>,
    /// The target's disk is nearly full, so it gets only the deletes.
    read_only: bool,
}

/// An incomplete replay.
struct Stopped {
    why: String,
    /// The next replay starts after this key; `None`: at the first hint.
    after: Option<Key>,
}

/// When to retry a target that failed.
struct Retry {
    until: Instant,
    /// Consecutive failures.
    failures: u32,
    /// Hints up to this key were refused and are retried after the others.
    after: Option<Key>,
}

impl Hints {
    /// Starts the replay worker; it ends with the stop token.
    pub fn start(ctx: &Arc<ReplicationContext>) -> Self {
        let hints = Self {
            ctx: ctx.clone(),
            recovered: Arc::default(),
            outages: Arc::default(),
            dirty: Arc::default(),
            marks: Arc::default(),
        };
        let worker = hints.clone();
        ctx.spawn_worker("dirty_marks", hints.clone().store_marks());
        ctx.spawn_job(Job::HintReplay, async move { worker.replay_all().await });
        hints
    }

    /// Stores a hint for a replica that may have missed this write.
    pub async fn store(&self, target: &NodeId, key: &Key, record: &Record) {
        let ctx = &self.ctx;
        if target == ctx.me() || broken("no-repair") {
            return;
        }
        let kept = ctx
            .replica
            .store
            .hint_add(target, key.clone(), record.clone())
            .await;
        match kept {
            Ok(true) => {
                if self.outages.lock().insert(target.clone()) {
                    let what = format!("{target} misses writes; storing hints until it responds");
                    ctx.events.info(EventCode::HintsStored, Some(target), what);
                }
            }
            Ok(false) => self.report_dropped(target),
            Err(error) => self.report_lost(target, &error.to_string()),
        }
    }

    /// Marks the partition as dirty instead of storing a hint. Does not wait for the store, which may
    /// be busy.
    pub fn mark_dirty(&self, target: &NodeId, partition: PartitionId, key: &Key) {
        if target == self.ctx.me() || broken("no-repair") {
            return;
        }
        if !self.marks.add(target, partition, key) {
            self.report_lost(
                target,
                "too many partitions are waiting to be marked as dirty",
            );
        }
    }

    async fn store_marks(self) {
        loop {
            let marks = self.marks.next().await;
            join_all(
                marks
                    .into_iter()
                    .map(|(target, key)| self.mark(target, key)),
            )
            .await;
        }
    }

    async fn mark(&self, target: NodeId, key: Key) {
        match self.ctx.replica.store.hint_dropped(&target, key).await {
            Ok(()) => self.report_dropped(&target),
            Err(error) => self.report_lost(&target, &error.to_string()),
        }
    }

    fn report_dropped(&self, target: &NodeId) {
        let ctx = &self.ctx;
        let code = EventCode::HintsDropped;
        if ctx.should_report(code, Some(target)) {
            let what = format!(
                "cannot store more hints for {target}; anti-entropy will repair it when it responds"
            );
            ctx.events.warn(code, Some(target), what);
        }
        self.report_dirty(target);
    }

    /// Reports that neither the hint nor the dirty mark could be stored.
    fn report_lost(&self, target: &NodeId, why: &str) {
        let ctx = &self.ctx;
        let code = EventCode::HintsDropped;
        // failures are expected during shutdown
        if !ctx.stop.is_cancelled() && ctx.should_report(code, Some(target)) {
            let what =
                format!("cannot store a hint for {target}: {why}; anti-entropy will repair it");
            ctx.events.warn(code, Some(target), what);
        }
    }

    /// Reports a target once, until all its partitions are clean again.
    fn report_dirty(&self, target: &NodeId) {
        let dirty = self.ctx.replica.store.dirty();
        let mut reported = self.dirty.lock();
        reported.retain(|id| dirty.contains_key(id));
        let count = dirty.get(target).map_or(0, Vec::len);
        if count > 0 && reported.insert(target.clone()) {
            let what = format!(
                "hints for {target} were dropped; anti-entropy will repair their partitions ({count} so \
                 far) when it responds"
            );
            let code = EventCode::PartitionsDirty;
            self.ctx.events.warn(code, Some(target), what);
        }
    }

    /// Drops expired hints. Checks a bounded number per target, and continues there the next time.
    async fn drop_expired(&self, after: &mut BTreeMap<NodeId, Key>) {
        let ctx = &self.ctx;
        // by a clock that is far ahead, all hints would look expired
        if !ctx.replica.clock.is_checked() {
            return;
        }
        let max_age = u64::try_from(ctx.settings.hint_max_age.as_millis()).unwrap_or(u64::MAX);
        let before = Hlc::from_parts(ctx.replica.clock.now_ms().saturating_sub(max_age), 0);
        for target in ctx.replica.store.pending_hints().into_keys() {
            let from = after.remove(&target);
            let (store, whose) = (ctx.replica.store.clone(), target.clone());
            let read = move || store.hints_before(&whose, from.as_ref(), before, EXPIRY_ROWS);
            let page = match tokio::task::spawn_blocking(read).await {
                Ok(Ok(page)) => page,
                Ok(Err(error)) => {
                    tracing::debug!(target = %target, "cannot read expired hints: {error}");
                    continue;
                }
                Err(_) => continue,
            };
            if let Some(next) = page.next {
                after.insert(target.clone(), next);
            }
            if page.found.is_empty() {
                continue;
            }
            let count = page.found.len();
            match ctx.replica.store.drop_hints(&target, page.found).await {
                Ok(()) => {
                    tracing::info!(target = %target, hints = count, "dropped expired hints");
                    self.report_dirty(&target);
                }
                Err(error) => {
                    tracing::debug!(target = %target, "cannot drop expired hints: {error}");
                }
            }
        }
    }

    /// The cause of failed replays to `target` has ended.
    pub fn retry(&self, target: &NodeId) {
        self.recovered.lock().insert(target.clone());
    }

    #[cfg(test)]
    pub(crate) async fn replay_once(&self) -> bool {
        let mut is_complete = true;
        for target in self.ctx.replica.store.pending_hints().into_keys() {
            is_complete &= self.replay_or_drop(&target, None).await.is_ok();
        }
        is_complete
    }

    #[cfg(test)]
    pub(crate) async fn drop_expired_once(&self) {
        self.drop_expired(&mut BTreeMap::new()).await;
    }

    async fn replay_all(self) {
        assert!(!broken("hint-replay-panics"), "on purpose");
        let mut members = self.ctx.client.network.watch();
        let mut waiting: BTreeMap<NodeId, Retry> = BTreeMap::new();
        let mut aged = BTreeMap::new();
        let mut next_aged = Instant::now();
        // marks of an earlier process
        for target in self.ctx.replica.store.dirty().into_keys() {
            self.report_dirty(&target);
        }
        loop {
            tokio::select! {
                changed = members.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(TICK) => {}
            }
            if Instant::now() >= next_aged {
                self.drop_expired(&mut aged).await;
                next_aged = Instant::now() + TICK;
            }
            for target in std::mem::take(&mut *self.recovered.lock()) {
                waiting.remove(&target);
            }
            for (target, pending) in self.ctx.replica.store.pending_hints() {
                let now = Instant::now();
                if pending == 0 || waiting.get(&target).is_some_and(|w| w.until > now) {
                    continue;
                }
                let after = waiting.get_mut(&target).and_then(|w| w.after.take());
                match self.replay_or_drop(&target, after).await {
                    Ok(()) => drop(waiting.remove(&target)),
                    Err(Stopped { why, after }) => {
                        tracing::debug!(target = %target, "hint replay stopped; retrying later: {why}");
                        let earlier = waiting.get(&target).map_or(0, |w| w.failures);
                        let retry = Retry {
                            until: Instant::now() + BACKOFF.jittered(earlier),
                            failures: earlier + 1,
                            after,
                        };
                        waiting.insert(target, retry);
                    }
                }
            }
        }
    }

    /// Replays the hints of a target if it is reachable, and drops them if it left the ring.
    async fn replay_or_drop(&self, target: &NodeId, after: Option<Key>) -> Result<(), Stopped> {
        let Some(topology) = self.ctx.replica.topology.current() else {
            return Ok(());
        };
        if topology.contains(target) {
            if !self.ctx.client.is_reachable(target) {
                return Ok(());
            }
            return self.replay(target, &topology, after).await;
        }
        let dropped = self.discard(target).await.map_err(|e| Stopped {
            why: e.to_string(),
            after: None,
        })?;
        tracing::info!(
            target = %target,
            hints = dropped,
            "node left the ring; its pending hints were dropped"
        );
        Ok(())
    }

    /// Replays the hints after `from`.
    async fn replay(
        &self,
        target: &NodeId,
        topology: &Topology,
        from: Option<Key>,
    ) -> Result<(), Stopped> {
        let mut refused = HintRefused::default();
        let mut sent = 0;
        let ended = self
            .replay_from(target, topology, from.clone(), &mut refused, &mut sent)
            .await;
        if sent > 0 {
            let what = format!("replayed {} to {target}", plural(sent, "hint"));
            let details = Details::HintsReplayed { hints: sent as u64 };
            let events = &self.ctx.events;
            events.report(&details, Severity::Info, Some(target), what);
        }
        let skipped = from.is_some();
        let stopped = match (ended, refused.last, refused.why) {
            (Err(why), Some(last), _) => Some((why, Some(last))),
            (Err(why), None, _) => Some((why, from)),
            // start again from the first hint
            (Ok(()), _, Some(why)) => Some((why, None)),
            (Ok(()), _, None) if skipped => {
                let why = "its store refused earlier hints in the last replay".to_owned();
                Some((why, None))
            }
            (Ok(()), _, None) => None,
        };
        let error = stopped.as_ref().map(|(why, _)| format!("{target}: {why}"));
        self.ctx.jobs().finish(Job::HintReplay, error);
        if let Some((why, after)) = stopped {
            return Err(Stopped { why, after });
        }
        self.outages.lock().remove(target);
        Ok(())
    }

    async fn replay_from(
        &self,
        target: &NodeId,
        topology: &Topology,
        mut after: Option<Key>,
        refused: &mut HintRefused,
        sent: &mut usize,
    ) -> Result<(), String> {
        let (store, jobs) = (&self.ctx.replica.store, self.ctx.jobs());
        let pending = || store.pending_hints().get(target).copied().or(Some(0));
        jobs.advance(Job::HintReplay, 0, pending());
        loop {
            let step = jobs.step(Job::HintReplay).await;
            let keys = (jobs.step_bytes() as usize / HINT_BYTES).min(BATCH_KEYS);
            let page = store
                .hints_after(target, after.as_ref(), keys)
                .map_err(|e| e.to_string())?;
            if page.last.is_none() {
                return Ok(());
            }
            after = page.last;
            self.drop_hints(target, page.damaged).await?;
            let batch = page.found;
            // the partition may have moved to other nodes since
            let (due, moved): (Vec<_>, Vec<_>) = batch
                .into_iter()
                .partition(|(key, _)| topology.is_replica(topology.partition_of(key), target));
            self.delete(target, &moved).await?;
            let (due, large): (Vec<_>, Vec<_>) = due
                .into_iter()
                .partition(|(key, record)| fits_frame(key, record));
            self.drop_large(target, &large).await?;
            drop(step);
            for part in split_into_messages(due) {
                let (_step, before) = (jobs.step(Job::HintReplay).await, *sent);
                self.send_each(target, &part, refused, sent).await?;
                jobs.advance(Job::HintReplay, (*sent - before) as u64, pending());
            }
        }
    }

    /// Drops records that exceed the message size: they would block all hints after them.
    async fn drop_large(&self, target: &NodeId, large: &[(Key, Record)]) -> Result<(), String> {
        for (key, record) in large {
            self.ctx.report_too_large(key, record);
        }
        self.drop_hints(target, fingerprints(large)).await
    }

    /// Drops hints and marks their partitions as dirty.
    async fn drop_hints(&self, target: &NodeId, hints: Vec<(Key, u64)>) -> Result<(), String> {
        if hints.is_empty() {
            return Ok(());
        }
        let dropped = self.ctx.replica.store.drop_hints(target, hints).await;
        dropped.map_err(|error| error.to_string())?;
        self.report_dirty(target);
        Ok(())
    }

    /// Sends a batch, and its records one by one if the target's store fails: a record that is damaged
    /// there then blocks only its own hint. Adds the confirmed ones to `sent`.
    async fn send_each(
        &self,
        target: &NodeId,
        part: &[(Key, Record)],
        refused: &mut HintRefused,
        sent: &mut usize,
    ) -> Result<(), String> {
        if refused.read_only {
            return self.send_deletes(target, part, sent).await;
        }
        match self.send(target, part).await {
            Ok(()) => {
                *sent += part.len();
                return Ok(());
            }
            Err(error) if error.is_read_only() => {
                (refused.read_only, refused.why) = (true, Some(error.why()));
                return self.send_deletes(target, part, sent).await;
            }
            Err(error) if error.is_storage_error() => {}
            Err(error) => return Err(error.why()),
        }
        for one in part {
            match self.send(target, std::slice::from_ref(one)).await {
                Ok(()) => *sent += 1,
                Err(error) if error.is_storage_error() => {
                    refused.count += 1;
                    if refused.count >= REFUSED_MAX {
                        refused.last = Some(one.0.clone());
                        return Err(error.why());
                    }
                    refused.why = Some(error.why());
                }
                Err(error) => return Err(error.why()),
            }
        }
        Ok(())
    }

    /// Values that a full target refuses must not block the deletes, which free its space.
    async fn send_deletes(
        &self,
        target: &NodeId,
        part: &[(Key, Record)],
        sent: &mut usize,
    ) -> Result<(), String> {
        let deletes = part.iter().filter(|(_, record)| record.is_deleted());
        let deletes: Vec<_> = deletes.cloned().collect();
        if !deletes.is_empty() {
            self.send(target, &deletes).await?;
            *sent += deletes.len();
        }
        Ok(())
    }

    async fn send(&self, target: &NodeId, part: &[(Key, Record)]) -> Result<(), AskError> {
        let request = Request::Merge {
            entries: part.to_vec(),
            issued: Hlc::default(), // each record counts as issued at its oldest sibling
        };
        let ask = self
            .ctx
            .client
            .ask_for_repair(target, 0, request, CALL_TIMEOUT);
        expect_response!(ask.await, Response::Merged { .. } => ())?;
        let deleted = self.delete(target, part).await;
        deleted.map_err(|why| AskError::failed(FailureKind::Unknown, why))
    }

    async fn delete(&self, target: &NodeId, part: &[(Key, Record)]) -> Result<(), String> {
        if part.is_empty() {
            return Ok(());
        }
        let store = &self.ctx.replica.store;
        let done = store.hints_done(target, fingerprints(part)).await;
        done.map_err(|error| error.to_string())
    }

    async fn discard(&self, target: &NodeId) -> Result<usize, StorageError> {
        let store = &self.ctx.replica.store;
        let mut dropped = 0;
        loop {
            let _step = self.ctx.jobs().step(Job::HintReplay).await;
            let page = store.hints_after(target, None, BATCH_KEYS)?;
            if page.last.is_none() {
                return Ok(dropped);
            }
            let mut gone = fingerprints(&page.found);
            gone.extend(page.damaged);
            dropped += gone.len();
            store.hints_done(target, gone).await?;
        }
    }
}

fn fingerprints(entries: &[(Key, Record)]) -> Vec<(Key, u64)> {
    let each = entries.iter();
    each.map(|(key, record)| (key.clone(), record.fingerprint()))
        .collect()
}

/// Splits entries into messages of bounded size; a larger record gets a message of its own.
pub fn split_into_messages(entries: Vec<(Key, Record)>) -> Vec<Vec<(Key, Record)>> {
    let mut parts: Vec<Vec<(Key, Record)>> = Vec::new();
    let mut room = 0;
    for (key, record) in entries {
        let bytes = key.as_str().len() + weight(&record);
        match parts.last_mut() {
            Some(part) if bytes <= room => {
                room -= bytes;
                part.push((key, record));
            }
            _ => {
                room = BATCH_BYTES.saturating_sub(bytes);
                parts.push(vec![(key, record)]);
            }
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ringmaster_shared::version::Value;

    use super::*;
    use crate::testing::{alone, dot, key, sibling};

    fn entry(n: u64, bytes: usize) -> (Key, Record) {
        let mut sibling = sibling(dot("a", n), n, n);
        sibling.value = Some(Value::Raw(Bytes::from(vec![0; bytes])));
        (key(&n.to_string()), alone(sibling))
    }

    #[test]
    fn messages_are_bounded_and_nothing_is_lost() {
        let sizes = [10, 900_000, 200_000, 5_000_000, 10, 10];
        let entries: Vec<_> = (1..).zip(sizes).map(|(n, b)| entry(n, b)).collect();
        let cut = split_into_messages(entries.clone());
        let lengths: Vec<usize> = cut.iter().map(Vec::len).collect();
        assert_eq!(lengths, [2, 1, 1, 2]);
        assert_eq!(cut.concat(), entries);
        assert!(split_into_messages(Vec::new()).is_empty());
    }
}
