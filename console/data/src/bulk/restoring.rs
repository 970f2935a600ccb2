//! Writes the entries of a backup or an import into a cluster.
//!
//! Each key is read first, written with the context of that read, and read again. If a client wrote the key in
//! between, both values are siblings, and the client's replaces the restored one. A restore that was interrupted
//! continues where it ended.
//!
//! A key that is absent and gets one value is created with a condition instead, because a client's create could be
//! stored after the last read. Most such keys take a [shortcut](super::adding) without these reads.
//!
//! A value that is due is not written: it would supersede the key's value, and then expire.

use std::{
    collections::{BTreeSet, HashMap},
    hash::{DefaultHasher, Hash, Hasher},
    sync::Mutex,
    time::SystemTime,
};

use anyhow::{anyhow, bail};
use jiff::Timestamp;
use ringmaster_client::{
    Error as ClientError,
    admin::{Condition, Mutation},
};
use ringmaster_ops::{
    collect::{Collector, Probes, snapshot::clusters},
    doctor::{self, code::Code},
};
use ringmaster_shared::{
    api::data::{BatchPut, BatchPutRequest},
    error::ErrorCode,
    key::{Key, is_hidden},
};
use serde::de::IgnoredAny;

use super::{
    Clock, Cluster,
    adding::{fail_over, fits_a_batch},
};
use crate::{
    archive::{Entry, Value},
    pipeline::{Expected, Failure, Round, Verdict, is_lock, judge, repeat},
};

/// Versions that may be replaced, because they are saved: hashes of keys and their contexts.
#[derive(Debug, Default)]
pub struct Saved(HashMap<u64, u64>);

impl Saved {
    pub fn add(&mut self, key: &str, context: &str) {
        self.0.insert(hash(key), hash(context));
    }

    pub(super) fn has(&self, key: &str, context: &str) -> bool {
        self.0.get(&hash(key)) == Some(&hash(context))
    }
}

fn hash(text: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    hasher.finish()
}

/// The outcome of writing some entries.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Tally {
    pub equal: u64,
    /// Written, because the key was absent.
    pub added: u64,
    /// Written in place of a saved value.
    pub replaced: u64,
    /// Only the cluster had it, and it was saved.
    pub deleted: u64,
    /// Left alone: the key has another value.
    pub kept: u64,
    /// Left alone: a client has changed the key since its value was saved.
    pub changed: u64,
    /// Left alone: the value of the input is due.
    pub expired: u64,
    /// Left alone: the key is a lock, in the input or in the cluster.
    pub locks: BTreeSet<String>,
    /// Refused by the cluster, with the reason.
    pub refused: Vec<String>,
}

impl Tally {
    /// Whether a restore writes such an entry. Counts it if not, and otherwise drops its siblings that are due.
    pub fn admits(&mut self, entry: &mut Entry, now: Timestamp) -> bool {
        if let Err(why) = Key::new(&entry.key) {
            self.refused.push(format!("{:?}: {why}", entry.key));
            return false;
        }
        // the backups of 0.9.0 have them
        if is_hidden(&entry.key) {
            return false;
        }
        if is_lock(&entry.key, &entry.values) {
            self.locks.insert(entry.key.clone());
            return false;
        }
        if entry.is_due(now) {
            self.expired += 1;
            return false;
        }
        entry.values.retain(|value| !value.is_due(now));
        true
    }

    /// The counter of an entry that the cluster has. `tried` is `None` if it had it before.
    fn of_done(&mut self, tried: Option<Tried>) -> &mut u64 {
        match tried {
            None => &mut self.equal,
            Some(Tried { yields: true, .. }) => &mut self.changed,
            Some(Tried { replaces: true, .. }) => &mut self.replaced,
            Some(_) => &mut self.added,
        }
    }
}

impl std::ops::AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.equal += other.equal;
        self.added += other.added;
        self.replaced += other.replaced;
        self.deleted += other.deleted;
        self.kept += other.kept;
        self.changed += other.changed;
        self.expired += other.expired;
        self.locks.extend(other.locks);
        self.refused.extend(other.refused);
    }
}

/// The outcome of the writes of one entry.
enum Written {
    Done,
    /// Perhaps not stored: read the key again.
    Unsure(ClientError),
    Refused(String),
}

/// What happened to a key that was written.
#[derive(Debug, Default, Clone, Copy)]
struct Tried {
    /// It had another value before.
    replaces: bool,
    /// A client wrote it at the same moment, and the last write repeats the client's value.
    yields: bool,
    /// The last write was acknowledged.
    is_stored: bool,
}

/// An entry to write, with the context of the read.
struct Write {
    entry: Entry,
    /// `None`: only if the key is still absent.
    context: Option<String>,
    tried: Tried,
}

/// An entry, and what has happened to it if a write of it may have been stored.
type Open = (Entry, Option<Tried>);

/// What is left to write after a read of the key. It counts an entry that needs nothing.
fn next_write(
    (mut entry, before): Open,
    (found, context): (Vec<Value>, String),
    saved: &Saved,
    now: Timestamp,
    tally: &mut Tally,
) -> Option<Write> {
    let read = (&found[..], &*context);
    let verdict = judge(&entry.key, &entry.values, &Expected::Anything, read, now);
    let ours = found.iter().filter(|value| entry.has(value)).count();
    let creates = found.is_empty() && entry.values.len() == 1;
    let mut tried = before.unwrap_or_default();
    let is_stored = std::mem::take(&mut tried.is_stored);
    let counter = match before {
        _ if verdict == Verdict::Equal && !found.is_empty() => tally.of_done(before),
        None if verdict == Verdict::Locked => {
            tally.locks.insert(entry.key);
            return None;
        }
        Some(_) if 0 < ours && ours < found.len() => {
            let theirs = found.into_iter().filter(|value| !entry.has(value));
            (entry.values, tried.yields) = (theirs.collect(), true);
            return Some(Write::new(entry, Some(context), tried));
        }
        _ if entry.is_due(now) && is_stored => tally.of_done(before),
        _ if entry.is_due(now) => &mut tally.expired,
        _ if is_stored => &mut tally.changed,
        _ if found.is_empty() => {
            return Some(Write::new(entry, (!creates).then_some(context), tried));
        }
        // unchanged, also by an earlier attempt
        _ if saved.has(&entry.key, &context) => {
            (tried.replaces, tried.yields) = (true, false);
            return Some(Write::new(entry, Some(context), tried));
        }
        // An earlier attempt stored a part of the siblings. Replaced by all of them, the winner stays the winner.
        Some(_) if ours == found.len() => return Some(Write::new(entry, Some(context), tried)),
        _ => &mut tally.kept,
    };
    *counter += 1;
    None
}

impl Write {
    fn new(entry: Entry, context: Option<String>, tried: Tried) -> Self {
        Self {
            entry,
            context,
            tried,
        }
    }
}

impl Cluster {
    /// Writes the entries whose keys are absent, and those that replace a saved version.
    pub async fn restore(
        &self,
        mut entries: Vec<Entry>,
        saved: &Saved,
        clock: Clock,
    ) -> anyhow::Result<Tally> {
        let (mut tally, now) = (Tally::default(), clock.now());
        entries.retain_mut(|entry| tally.admits(entry, now));
        let keys = entries.len();
        let added = self.add_absent(entries).await;
        tally.added = added.count;
        let open = added.rest.into_iter().map(|entry| (entry, None)).collect();
        tally += self.read_and_write(open, saved, clock).await?;
        self.forecast.note(tally.added, keys);
        Ok(tally)
    }

    async fn read_and_write(
        &self,
        open: Vec<Open>,
        saved: &Saved,
        clock: Clock,
    ) -> anyhow::Result<Tally> {
        let tally = &Mutex::new(Tally::default());
        let round = |open| async move {
            let mut own = Tally::default();
            let round = self.round(open, saved, clock, &mut own).await;
            *tally.lock().expect("not poisoned") += own;
            round
        };
        repeat(&self.retry, "write", open, round).await?;
        Ok(std::mem::take(&mut *tally.lock().expect("not poisoned")))
    }

    /// Reads the keys, and writes those that need it. Each of these stays open, because a client may write it as well.
    async fn round(
        &self,
        open: Vec<Open>,
        saved: &Saved,
        clock: Clock,
        tally: &mut Tally,
    ) -> anyhow::Result<Round<Open>> {
        let keys: Vec<String> = open.iter().map(|(entry, _)| entry.key.clone()).collect();
        let (found, now) = (self.get(&keys).await?, clock.now());
        let mut writes = Vec::new();
        for (open, found) in open.into_iter().zip(found) {
            let found = found.readable(&open.0.key)?;
            writes.extend(next_write(open, found, saved, now, tally));
        }
        let (mut open, mut failure) = (Vec::new(), None);
        for (
            Write {
                entry, mut tried, ..
            },
            written,
        ) in self.write(writes).await?
        {
            match written {
                Written::Done => tried.is_stored = true,
                Written::Unsure(error) => {
                    let key = entry.key.clone();
                    failure = Some(Failure { key, error });
                }
                Written::Refused(why) => {
                    tally.refused.push(format!("{:?}: {why}", entry.key));
                    continue;
                }
            }
            open.push((entry, Some(tried)));
        }
        Ok(Round { open, failure })
    }

    /// Why the token must not write one of `keys`, if so.
    pub async fn denied_write(&self, keys: &[String]) -> Option<String> {
        let (name, rights) = ringmaster_ops::collect::connect::token(&self.client).await?;
        let key = keys.iter().find(|key| !rights.may_write(key))?;
        Some(format!("the token of {name} lacks write access to {key:?}"))
    }

    /// The doctor's finding, if full or failed disks make the cluster refuse writes.
    pub async fn lost_write_quorum(&self) -> Option<String> {
        let quick = self.client.with_timeout(clusters::TIMEOUT);
        let snapshot = Collector::new(&quick).snapshot(Probes::None).await.ok()?;
        let mut findings = doctor::findings(&snapshot.cluster()).into_iter();
        Some(findings.find(|f| f.code == Code::WriteQuorumLost)?.title)
    }

    /// Most in one request, and the others one by one.
    async fn write(&self, writes: Vec<Write>) -> anyhow::Result<Vec<(Write, Written)>> {
        let is_batched = |write: &Write| fits_a_batch(&write.entry);
        let (batched, others): (Vec<Write>, Vec<Write>) = writes.into_iter().partition(is_batched);
        let (creates, batched) = batched
            .into_iter()
            .partition(|write| write.context.is_none());
        let mut written = self.write_batch(creates, true).await?;
        written.extend(self.write_batch(batched, false).await?);
        for write in others {
            let outcome = self.write_one(&write).await?;
            written.push((write, outcome));
        }
        Ok(written)
    }

    async fn write_batch(
        &self,
        writes: Vec<Write>,
        if_absent: bool,
    ) -> anyhow::Result<Vec<(Write, Written)>> {
        if writes.is_empty() {
            return Ok(Vec::new());
        }
        let request = BatchPutRequest {
            entries: writes
                .iter()
                .flat_map(|write| puts(&write.entry, write.context.as_ref()))
                .collect(),
        };
        let sent = if if_absent {
            self.put_if_absent(&request).await
        } else {
            let request = &request;
            let put = self
                .client
                .write(|node| async move { fail_over(node.put_batch(request).await?) });
            put.await
        };
        let mut results = match sent {
            Ok(results) => results.into_iter(),
            Err(error) => {
                if let Written::Refused(why) = outcome(&error)? {
                    bail!(why);
                }
                let unsure = |write| (write, Written::Unsure(error.clone()));
                return Ok(writes.into_iter().map(unsure).collect());
            }
        };
        let outcomes = writes.into_iter().map(|write| {
            let mut whole = Written::Done;
            for result in results.by_ref().take(write.entry.values.len()) {
                if let Err(error) = result
                    && !matches!(whole, Written::Refused(_))
                {
                    whole = outcome(&error)?;
                }
            }
            Ok((write, whole))
        });
        outcomes.collect()
    }

    /// The oldest value first.
    async fn write_one(&self, write: &Write) -> anyhow::Result<Written> {
        for value in write.entry.values.iter().rev() {
            let put = Mutation::put(value.content.clone())
                .with_context(write.context.clone())
                .with_condition(write.context.is_none().then_some(Condition::Absent))
                .with_expiry(value.expires_at.map(SystemTime::from));
            match self.send(&write.entry.key, &put).await? {
                Written::Done => {}
                other => return Ok(other),
            }
        }
        Ok(Written::Done)
    }

    async fn send(&self, key: &str, mutation: &Mutation) -> anyhow::Result<Written> {
        let written = self
            .client
            .write(|node| node.write::<IgnoredAny>(key, mutation))
            .await;
        written.map_or_else(|error| outcome(&error), |_| Ok(Written::Done))
    }
}

/// The writes of one entry, the oldest value first. All have the same context, so they stay siblings.
pub(super) fn puts(entry: &Entry, context: Option<&String>) -> impl Iterator<Item = BatchPut> {
    entry.values.iter().rev().map(move |stored| {
        let (value, raw) = stored.content.to_fields();
        BatchPut {
            key: entry.key.clone(),
            value,
            raw,
            context: context.cloned(),
            ttl: None,
            expires_at: stored.expires_at,
        }
    })
}

/// An error if no other key would fare better.
fn outcome(error: &ClientError) -> anyhow::Result<Written> {
    let why = error.why().to_owned();
    match error.code() {
        Some(ErrorCode::ReadOnly | ErrorCode::NotAuthenticated | ErrorCode::NotAllowed) => {
            Err(anyhow!(why))
        }
        _ if Failure::may_pass(error) => Ok(Written::Unsure(error.clone())),
        _ => Ok(Written::Refused(why)),
    }
}

#[cfg(test)]
mod tests;
