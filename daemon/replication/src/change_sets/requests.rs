//! What clients do with change sets: begin, upload, commit, abort, list them, and read keys between them.
//!
//! A client may repeat each request at any node. The caller has checked its permission.

use std::{collections::HashSet, pin::pin, sync::Arc, time::Duration};

use futures_util::{StreamExt, TryStreamExt, future::BoxFuture, stream};
use ringd_base::{backoff::Backoff, failpoints::broken};
use ringmaster_shared::{
    api::{
        change_sets::{
            BeginRequest, ChangeSet, ChangeSetState, ChangeSetsQuery, PART_BYTES, timeline,
        },
        top::ClientId,
    },
    key::Key,
};
use tokio::time::{Instant, sleep, timeout};

use super::{
    ChangeSetError::{self, Busy, Refused, Unknown},
    ChangeSets, Line, Record, Result, Write,
    ledger::PLAN_KEYS,
    plan::{Manifest, PlanKeys},
    record::{End, LIFETIME_MIN, OPEN_FOR, Progress},
    register::{Claim, Register, Standing, overlap},
};
use crate::coordinator::{interrupted, value_of};

/// Between two readings of the register by a request that waits.
const WAITING: Backoff = Backoff::from_millis(2, 100);
/// A commit waits this long for the end, and then reports the progress.
const REPORT_AFTER: Duration = Duration::from_secs(2);
const PARTS_AT_ONCE: usize = 8;
/// Asking all members for their free space would delay a smaller change set more than it protects it.
const UNCHECKED_BYTES: u64 = 256 << 10;

pub type Room = BoxFuture<'static, Option<u64>>;

pub struct Beginning {
    pub request: BeginRequest,
    pub client: ClientId,
    /// The length of the shortest prefix that the client may write, and with which the request's prefix begins.
    pub scope: usize,
}

fn busy() -> ChangeSetError {
    Busy(
        "a change set is being applied to these keys; retry, and run `ringmaster doctor` if it lasts"
            .to_owned(),
    )
}

impl ChangeSets {
    fn lifetime(&self) -> Duration {
        self.0.settings.max_age.max(LIFETIME_MIN)
    }

    async fn idle_register(&self, prefix: &str, deadline: Instant) -> Result<Arc<Register>> {
        for retry in 0.. {
            let register = self.ledger().register().await?;
            if register.is_idle(prefix) || broken("set-begin-waits") {
                return Ok(register);
            }
            if Instant::now() + WAITING.delay(retry) > deadline {
                break;
            }
            sleep(WAITING.delay(retry)).await;
        }
        Err(busy())
    }

    /// The client reads the keys after this, so a commit that follows it makes its comparison outdated.
    pub async fn begin(&self, beginning: Beginning) -> Result<ChangeSet> {
        let (ledger, request) = (self.ledger(), beginning.request);
        let deadline = Instant::now() + ledger.timeout / 2;
        let register = self.idle_register(&request.prefix, deadline).await?;
        for target in request.reverts.iter().chain(&request.returns_to) {
            let target = ledger.record(target).await?;
            let target = target.filter(|target| target.prefix() == request.prefix);
            if target.ok_or(Unknown)?.end.is_none() {
                return Err(Refused("that change set is uncommitted".to_owned()));
            }
        }
        let now = ledger.coordinator.checked_time().await;
        let record = Record {
            keeps_plan: !request.no_undo,
            claim: Claim {
                id: format!(
                    "{:012x}",
                    request.nonce.unwrap_or_else(rand::random) % (1 << 48)
                ),
                prefix: request.prefix,
                scope: beginning.scope,
                began_after: register.number,
            },
            name: request.name,
            client: beginning.client,
            began_at: now,
            expires_at: now + self.lifetime().as_millis() as u64,
            is_revert: request.is_revert
                || request.reverts.is_some()
                || request.returns_to.is_some(),
            reverts: request.reverts,
            returns_to: request.returns_to,
            reverted_by: None,
            progress: Progress::default(),
            end: None,
        };
        if !ledger.create_record(&record).await? {
            let is_own = |first: &Record| {
                (first.prefix(), first.token()) == (record.prefix(), record.token())
            };
            let first = ledger.record(record.id()).await?.filter(is_own);
            let first =
                first.ok_or_else(|| Refused("another change set has this nonce".to_owned()))?;
            return Ok(first.shown(&register, false));
        }
        self.0.cleanup_wanted.notify_one();
        Ok(record.shown(&register, false))
    }

    /// Stores a part with the first of these writes and the present values of their keys. Returns how many it has.
    pub async fn upload(&self, record: &Record, part: u32, writes: Vec<Write>) -> Result<usize> {
        if record.end.is_some() {
            return Err(Refused("this change set has ended".to_owned()));
        }
        let keys: Vec<Key> = writes.iter().map(|write| write.key.clone()).collect();
        let (mut left, mut lines, mut bytes) = (writes.iter().cloned(), Vec::new(), 0);
        let reading = self.ledger().read_each(&keys, |found| {
            let old = value_of(found).cloned();
            lines.extend(left.next().map(|write| Line { write, old }));
            bytes += lines.last().map_or(0, Line::bytes);
            bytes < PART_BYTES
        });
        reading.await?;
        if self.ledger().create_part(record, part, &lines).await? {
            return Ok(lines.len());
        }
        let stored = self.ledger().part(record.id(), part).await?;
        let is_repeated = |stored: &Vec<Line>| {
            let stored_writes = stored.iter().map(|line| &line.write);
            stored_writes.eq(writes.iter().take(stored.len()))
        };
        let stored = stored.filter(is_repeated);
        let stored =
            stored.ok_or_else(|| Refused(format!("part {part} has other keys or values")))?;
        Ok(stored.len())
    }

    /// Commits the plan, and waits a moment for its end. A repetition only waits, and takes over if nothing happens.
    ///
    /// `room` yields the bytes of values that the cluster's disks can still take, if that is known.
    pub async fn commit(&self, record: Record, parts: u32, room: Room) -> Result<ChangeSet> {
        let (sets, id) = (self.clone(), record.id().to_owned());
        let steps_before = record.progress.steps;
        // a client that leaves must not keep this node from applying what it has committed
        let committing = self.spawn(async move { sets.commit_once(&record, parts, room).await });
        committing.await.ok().flatten().ok_or_else(interrupted)??;
        let waiting = timeout(REPORT_AFTER, self.until_ended(&id)).await;
        waiting.unwrap_or(Ok(()))?;
        let register = self.ledger().register().await?;
        let record = self.ledger().record(&id).await?.ok_or(Unknown)?;
        let shown = record.shown(&register, true);
        match shown.state {
            ChangeSetState::Uncommitted => {
                self.0.cleanup_wanted.notify_one();
                return Err(Refused(
                    "an overlapping change set has committed first, or a revert has aborted this one; no key was changed. \
                     `ringmaster history` shows which; run this again if you still want it"
                        .to_owned(),
                ));
            }
            ChangeSetState::Applying if record.progress.steps == steps_before => {
                self.apply_here(&id, true);
            }
            _ => {}
        }
        Ok(shown)
    }

    /// Afterwards the change set is committed, or never will be.
    async fn commit_once(&self, record: &Record, parts: u32, room: Room) -> Result<()> {
        let (ledger, claim) = (self.ledger(), record.claim.clone());
        if record.end.is_some() || ledger.register().await?.standing(&claim) != Standing::Open {
            return Ok(());
        }
        if parts == 0 {
            return self.end_empty(record).await;
        }
        let checked = self.check_plan(record, parts, room).await;
        let now = ledger.coordinator.time_to_show();
        let manifest = match checked {
            // an earlier request may be about to commit it, or may have ended it and deleted the plan
            Err(refusal @ (Refused(_) | ChangeSetError::TooLarge(_))) => {
                let is_refused =
                    self.abort(record, false).await?.state == ChangeSetState::Uncommitted;
                return if is_refused { Err(refusal) } else { Ok(()) };
            }
            checked => checked?,
        };
        let commit = move |register: &mut Register| register.commit(&claim, &manifest, now);
        match ledger.edit_register(commit).await? {
            Standing::Applying => self.apply_here(record.id(), false),
            Standing::Open => {
                return Err(Busy(
                    "too many change sets are being applied; retry".to_owned(),
                ));
            }
            Standing::Closed => {}
        }
        Ok(())
    }

    /// Checks the whole plan, and stores the list of its keys.
    async fn check_plan(&self, record: &Record, parts: u32, room: Room) -> Result<Manifest> {
        let (ledger, mut manifest, mut hashes) = (self.ledger(), Manifest::default(), Vec::new());
        let mut new_bytes = 0;
        let reads = stream::iter(0..parts).map(|part| ledger.part(record.id(), part));
        let mut reads = pin!(reads.buffered(PARTS_AT_ONCE));
        while let Some(lines) = reads.try_next().await? {
            let missing = || Refused(format!("part {} of the plan is missing", manifest.parts));
            let lines = lines.ok_or_else(missing)?;
            manifest.add(&lines)?;
            hashes.extend(lines.iter().map(|line| PlanKeys::hash(&line.write.key)));
            new_bytes += lines.iter().map(Line::new_bytes).sum::<usize>() as u64;
        }
        if new_bytes > UNCHECKED_BYTES
            && let Some(room) = room.await.filter(|room| *room < new_bytes)
        {
            return Err(ChangeSetError::TooLarge(format!(
                "its values need {} KiB, and the disks have room for {} KiB; free some space",
                new_bytes >> 10,
                room >> 10
            )));
        }
        if record.age(ledger.coordinator.time_to_show()) > OPEN_FOR {
            return Err(Refused(
                "this change set began more than an hour ago, so its comparison is outdated"
                    .to_owned(),
            ));
        }
        let keys = PlanKeys::of_hashes(hashes);
        ledger.create_plan_keys(record, &keys).await?;
        Ok(manifest)
    }

    /// It delays no reader. An empty revert does not even enter the register, so that it refuses no deploy.
    async fn end_empty(&self, record: &Record) -> Result<()> {
        let (claim, now) = (
            record.claim.clone(),
            self.ledger().coordinator.time_to_show(),
        );
        let commit = move |register: &mut Register| register.commit_empty(&claim, now);
        if !record.is_revert && !broken("set-empty") && !self.ledger().edit_register(commit).await?
        {
            return Ok(());
        }
        let end = End {
            number: None,
            at: self.time_after_writes(),
            manifest: Manifest::default(),
            is_complete: true,
        };
        let ended = self.store_end(record.id(), end, None).await?;
        ended.inspect(|record| self.report_end(record));
        Ok(())
    }

    async fn until_ended(&self, id: &str) -> Result<()> {
        for retry in 0.. {
            let ended = self.0.applier_ended.notified();
            if self.0.appliers.lock().contains_key(id) {
                ended.await;
            } else if self
                .ledger()
                .register()
                .await?
                .applying_with_id(id)
                .is_some()
            {
                sleep(WAITING.delay(retry)).await;
            } else {
                break;
            }
        }
        Ok(())
    }

    /// Keeps a change set from committing. With `force`, it also ends one that is being applied, as incomplete.
    /// That takes the timeout of a write, so the client repeats this until the state has changed.
    pub async fn abort(&self, record: &Record, force: bool) -> Result<ChangeSet> {
        let (ledger, claim) = (self.ledger(), record.claim.clone());
        if record.end.is_none() {
            let now = ledger.coordinator.time_to_show();
            let abort = move |register: &mut Register| register.abort(&claim, now);
            ledger.edit_register(abort).await?;
            self.0.cleanup_wanted.notify_one();
        }
        let mut register = ledger.register().await?;
        if let Some((entry, commit)) = register.applying_with_id(record.id()).filter(|_| force) {
            self.store_end(record.id(), self.end_of(entry.number, commit, false), None)
                .await?;
            self.apply_here(record.id(), true);
            let waiting = timeout(REPORT_AFTER, self.until_ended(record.id())).await;
            waiting.unwrap_or(Ok(()))?;
            register = ledger.register().await?;
        }
        let record = ledger.record(record.id()).await?.ok_or(Unknown)?;
        let has_plan = ledger.plan_keys(record.id()).await?.is_some();
        Ok(record.shown(&register, has_plan))
    }

    /// All that match the query, the latest first.
    pub async fn list(&self, query: &ChangeSetsQuery) -> Result<Vec<ChangeSet>> {
        let ledger = self.ledger();
        let (register, mut records) = ledger.records().await?;
        let is_named = |id: &str, name: Option<&String>| {
            let wanted = query.name.as_ref();
            wanted.is_none_or(|wanted| Some(wanted) == name || wanted == id)
        };
        records.retain(|record| overlap(record.prefix(), &query.prefix));
        let named = records.iter().filter(|r| is_named(r.id(), r.name.as_ref()));
        let prefixes: HashSet<String> = named.map(|r| r.prefix().to_owned()).collect();
        if query.name.is_some() {
            // all that can have undone one of them
            records.retain(|r| prefixes.iter().any(|own| own.starts_with(r.prefix())));
        }
        if records.is_empty() {
            return Ok(Vec::new());
        }
        let plans = ledger.list(ledger.listing_of(PLAN_KEYS)).await?.keys;
        let plans: HashSet<Key> = plans.into_iter().collect();
        let now = ledger.coordinator.time_to_show();
        let shown = |record: &Record| {
            // after the lifetime was shortened, later records may have expired first
            let has_plan = record.age(now) <= self.lifetime()
                && plans.contains(&ledger.key(PLAN_KEYS, record.id())?);
            Ok(record.shown(&register, has_plan))
        };
        let mut sets = records.iter().map(shown).collect::<Result<Vec<_>>>()?;
        timeline::mark(&mut sets);
        sets.retain(|set| is_named(&set.id, set.name.as_ref()));
        Ok(sets)
    }

    /// Runs `read` while no change set writes keys with this prefix. Also returns a number for further reads that must
    /// see the same change sets, which pass it as `since`.
    pub async fn read_between<
        T,
        E: From<ChangeSetError>,
        F: Future<Output = std::result::Result<T, E>>,
    >(
        &self,
        prefix: &str,
        since: Option<u64>,
        read: impl Fn() -> F,
    ) -> std::result::Result<(T, u64), E> {
        let deadline = Instant::now() + self.ledger().timeout / 2;
        // any earlier reading serves as the first of the two, so a read usually needs only the second
        let mut before = self.ledger().earlier_register();
        loop {
            if since.is_none() && !before.is_idle(prefix) {
                before = self.idle_register(prefix, deadline).await?;
            }
            let (found, number) = (read().await?, since.unwrap_or(before.number));
            before = self.ledger().register().await?;
            if before.commits_after(number, prefix).next().is_none() || broken("set-listing") {
                return Ok((found, before.number));
            }
            if since.is_some() {
                let why = "a change set may have changed these keys since the first page; list them again";
                return Err(Refused(why.to_owned()).into());
            }
            if Instant::now() > deadline {
                return Err(busy().into());
            }
        }
    }
}
