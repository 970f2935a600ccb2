//! Compares an input with the cluster. The plan and the run use this same pass; the run also records its undo backup.

use std::{collections::HashSet, pin::pin, time::Duration};

use anyhow::bail;
use futures_util::{StreamExt, TryStreamExt};
use ringmaster_ops::format;
use ringmaster_shared::{
    api::{data::BATCH_MAX, expiry::TTL_MAX},
    key::Key,
};

use super::{
    Restore, Selection, batches,
    undo::{self, Recorder},
};
use crate::{
    archive::{self, Backup, Entry, Value},
    bulk::{AT_ONCE, Found, Refused, Tally, is_lock, value_limit},
};

/// Nodes allow a day for the difference between clocks.
const DEADLINE_AHEAD_MAX: Duration = TTL_MAX.saturating_add(Duration::from_secs(24 * 3600));

/// The differences between an input and a cluster.
#[derive(Debug, Default)]
pub struct Difference {
    pub equal: u64,
    pub missing: u64,
    pub differ: u64,
    /// Only in the cluster.
    pub new: Option<u64>,
    /// Locks, due keys, keys that the cluster refuses, and added keys that a client has changed since.
    pub left_alone: Tally,
    /// Why the run would stop.
    pub(super) obstacle: Option<String>,
}

impl Difference {
    /// Fails if the token or the disks would not allow the run.
    pub fn ensure_allowed(&self) -> anyhow::Result<()> {
        match &self.obstacle {
            Some(why) => bail!(Refused(why.clone())),
            None => Ok(()),
        }
    }
}

/// A key that is not the same in the input and in the cluster.
#[derive(Debug, Clone, Copy)]
pub struct Mismatch<'a> {
    pub kind: MismatchKind,
    pub key: &'a str,
    /// Its values in the cluster.
    pub found: &'a [Value],
    /// Its values in the input.
    pub wanted: &'a [Value],
    /// Of the read that has found them.
    pub context: &'a str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MismatchKind {
    /// Only the input has it.
    Missing,
    Differs,
    /// Only the cluster has it.
    New,
    /// The input has a value, and the cluster a lock.
    Locked,
}

struct Comparison<'a, 'dir> {
    restore: &'a Restore,
    each: &'a mut dyn FnMut(Mismatch),
    recorder: Option<&'a mut Recorder<'dir>>,
    difference: Difference,
    /// Keys that the run writes or deletes, and whose permission is not checked yet.
    changed: Vec<String>,
}

impl Restore {
    pub(super) async fn compare(
        &self,
        each: &mut dyn FnMut(Mismatch),
        recorder: Option<&mut Recorder<'_>>,
    ) -> anyhow::Result<Difference> {
        let needs_new = self.plan.compare_all && (self.deletes() || recorder.is_none());
        let mut comparison = Comparison {
            restore: self,
            each,
            recorder,
            difference: Difference::default(),
            changed: Vec::new(),
        };
        let known = comparison.input(needs_new).await?;
        if needs_new {
            comparison.difference.new = Some(0);
            match &self.undone {
                Some(undone) => comparison.added_keys(undone).await?,
                None => comparison.unknown_keys(&known).await?,
            }
        }
        Ok(comparison.difference)
    }

    /// Why the cluster would refuse the values.
    fn refusal(&self, entry: &Entry) -> Option<String> {
        let mut deadlines = entry.values.iter().filter_map(|value| value.expires_at);
        let ahead = |deadline| format::between(self.clock.now(), deadline);
        if deadlines.any(|deadline| ahead(deadline) > DEADLINE_AHEAD_MAX) {
            let key = &entry.key;
            return Some(format!(
                "{key:?}: expires_at may be at most ten years ahead"
            ));
        }
        let limit = value_limit(&self.status)?;
        let sizes = entry
            .values
            .iter()
            .map(|value| value.content.stored_bytes());
        let (key, bytes) = (&entry.key, sizes.max()?);
        (bytes > limit)
            .then(|| format!("{key:?}: the value has {bytes} bytes, {limit} are allowed"))
    }
}

impl Comparison<'_, '_> {
    /// With `collects`, it returns the hashes of the input's keys.
    async fn input(&mut self, collects: bool) -> anyhow::Result<HashSet<u64>> {
        let restore = self.restore;
        let mut progress = restore.observer.counting("compared", restore.input.keys());
        let (mut known, mut done) = (HashSet::new(), 0);
        let batches = batches(restore.input.entries()?, &restore.plan.selection);
        let reads = batches.map(|entries| {
            let mut skipped = Tally::default();
            let admitted = entries.map(|mut entries| {
                if collects {
                    let keys = entries.iter().flat_map(|entry| Key::new(&entry.key));
                    known.extend(keys.map(|key| key.hash()));
                }
                let now = restore.clock.now();
                entries.retain_mut(|entry| skipped.admits(entry, now));
                entries
            });
            async move {
                let entries = admitted?;
                let found = restore.cluster.current(&entries).await?;
                anyhow::Ok((entries, found, skipped))
            }
        });
        {
            let mut reads = pin!(reads.buffered(AT_ONCE));
            while let Some((entries, found, skipped)) = reads.try_next().await? {
                done += entries.len() as u64;
                progress(done);
                self.difference.left_alone += skipped;
                for (entry, found) in entries.into_iter().zip(found) {
                    self.entry(entry, found)?;
                }
                self.check_permission().await;
            }
        }
        Ok(known)
    }

    /// A token may write some prefixes and only read others, so every key counts.
    async fn check_permission(&mut self) {
        let keys = std::mem::take(&mut self.changed);
        if self.difference.obstacle.is_none()
            && !keys.is_empty()
            && !self.restore.plan.only_compares
        {
            self.difference.obstacle = self.restore.cluster.denied_write(&keys).await;
        }
    }

    fn entry(&mut self, entry: Entry, found: Found) -> anyhow::Result<()> {
        let (difference, overwrites) = (&mut self.difference, self.restore.plan.overwrite);
        let now = self.restore.clock.now();
        let mut report = |kind, found: &[Value], context: &str| {
            let (key, wanted) = (&entry.key, &entry.values);
            (self.each)(Mismatch {
                kind,
                key,
                found,
                wanted,
                context,
            });
        };
        let old = match found {
            Found::Unreadable(why) => bail!("cannot read {:?}: {why}", entry.key),
            Found::Values(values, _) if entry.is_same(&values, now) => {
                difference.equal += 1;
                return Ok(());
            }
            Found::Values(values, context) if is_lock(&entry.key, &values) => {
                report(MismatchKind::Locked, &values, &context);
                difference.left_alone.locks.insert(entry.key);
                return Ok(());
            }
            Found::Values(values, context) => {
                difference.differ += 1;
                report(MismatchKind::Differs, &values, &context);
                if !overwrites {
                    return Ok(());
                }
                Some((values, context))
            }
            Found::Nothing(context) => {
                difference.missing += 1;
                report(MismatchKind::Missing, &[], &context);
                None
            }
        };
        let refused = self.restore.refusal(&entry);
        difference.left_alone.refused.extend(refused);
        self.changed.push(entry.key.clone());
        match (&mut self.recorder, old) {
            (Some(recorder), Some((values, context))) => {
                recorder.save(&Entry { values, ..entry }, &context)
            }
            (Some(recorder), None) => recorder.note_added(&entry),
            (None, _) => Ok(()),
        }
    }

    /// The keys that only the cluster has. Their values are read, because locks do not count.
    async fn unknown_keys(&mut self, known: &HashSet<u64>) -> anyhow::Result<()> {
        let restore = self.restore;
        let Selection::Prefix(prefix) = &restore.plan.selection else {
            return Ok(());
        };
        let mut pages = pin!(restore.cluster.keys(prefix));
        while let Some(mut keys) = pages.try_next().await? {
            keys.retain(|key| Key::new(key).is_ok_and(|key| !known.contains(&key.hash())));
            let is_spared = |name: &str| restore.plan.spared.has_key(name);
            keys.retain(|key| !key.strip_prefix(prefix).is_some_and(is_spared));
            for batch in keys.chunks(BATCH_MAX) {
                for (key, found) in batch.iter().zip(restore.cluster.get(batch).await?) {
                    self.new_key(key.clone(), found)?;
                }
                self.check_permission().await;
            }
        }
        Ok(())
    }

    /// The keys that the restore of an undo backup has added, and that still have the restored values.
    async fn added_keys(&mut self, undone: &Backup) -> anyhow::Result<()> {
        let restore = self.restore;
        let mut batches = pin!(batches(archive::added(undone)?, &restore.plan.selection));
        while let Some(lines) = batches.try_next().await? {
            let found = restore.cluster.current(&lines).await?;
            let now = restore.clock.now();
            for (line, found) in lines.into_iter().zip(found) {
                match &found {
                    Found::Values(values, _)
                        if !line.is_same(&undo::added(&line.key, values).values, now) =>
                    {
                        self.difference.left_alone.changed += 1;
                    }
                    _ => self.new_key(line.key, found)?,
                }
            }
            self.check_permission().await;
        }
        Ok(())
    }

    fn new_key(&mut self, key: String, found: Found) -> anyhow::Result<()> {
        let (difference, deletes) = (&mut self.difference, self.restore.deletes());
        let (values, context) = match found {
            Found::Nothing(_) => return Ok(()),
            Found::Unreadable(why) if deletes => bail!("cannot read {key:?}: {why}"),
            Found::Unreadable(_) => Default::default(),
            Found::Values(values, _) if is_lock(&key, &values) => {
                difference.left_alone.locks.extend(deletes.then_some(key));
                return Ok(());
            }
            Found::Values(values, context) => (values, context),
        };
        *difference.new.get_or_insert(0) += 1;
        (self.each)(Mismatch {
            kind: MismatchKind::New,
            key: &key,
            found: &values,
            wanted: &[],
            context: &context,
        });
        if deletes {
            self.changed.push(key.clone());
            if let Some(recorder) = &mut self.recorder {
                recorder.save(&Entry { key, values }, &context)?;
            }
        }
        Ok(())
    }
}
