//! Compares an input with the cluster. The plan and the run use this same pass.

use std::{collections::HashSet, future::ready, pin::pin, time::Duration};

use anyhow::bail;
use futures_util::{StreamExt, TryStreamExt, stream};
use ringmaster_ops::format;
use ringmaster_shared::{api::expiry::TTL_MAX, key::Key};

use super::{Restore, Selection, batches, selected};
use crate::{
    archive::{self, Backup, Entry, Value},
    bulk::{Refused, Tally, Unreadable, value_limit},
    pipeline::{Compared, Expected, Verdict, Wanted},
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
    /// Only in the cluster, and spared for their TTL.
    pub expiring: u64,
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

/// Gets each key that is not equal. A key that only the cluster has gets [`Verdict::Delete`], also if it stays.
type Observe<'a> = &'a mut dyn FnMut(&Compared) -> anyhow::Result<()>;

struct Comparison<'a> {
    restore: &'a Restore,
    each: Observe<'a>,
    difference: Difference,
    /// Keys that the run writes or deletes, and whose permission is not checked yet.
    changed: Vec<String>,
}

impl Restore {
    /// With `counts_new`, it also finds the keys that only the cluster has.
    pub(crate) async fn compare(
        &self,
        counts_new: bool,
        each: Observe<'_>,
    ) -> anyhow::Result<Difference> {
        let mut comparison = Comparison {
            restore: self,
            each,
            difference: Difference::default(),
            changed: Vec::new(),
        };
        let known = comparison.input(counts_new).await?;
        if counts_new {
            comparison.difference.new = Some(0);
            match &self.undone {
                Some(undone) => comparison.added_keys(undone).await?,
                None => comparison.unknown_keys(&known).await?,
            }
        }
        Ok(comparison.difference)
    }

    /// Why the cluster would refuse the values.
    fn refusal(&self, key: &str, values: &[Value]) -> Option<String> {
        let mut deadlines = values.iter().filter_map(|value| value.expires_at);
        let ahead = |deadline| format::between(self.clock.now(), deadline);
        if deadlines.any(|deadline| ahead(deadline) > DEADLINE_AHEAD_MAX) {
            return Some(format!(
                "{key:?}: expires_at may be at most ten years ahead"
            ));
        }
        let limit = value_limit(&self.status)?;
        let bytes = values
            .iter()
            .map(|value| value.content.stored_bytes())
            .max()?;
        (bytes > limit)
            .then(|| format!("{key:?}: the value has {bytes} bytes, {limit} are allowed"))
    }
}

impl Comparison<'_> {
    /// With `collects`, it returns the hashes of the input's keys.
    async fn input(&mut self, collects: bool) -> anyhow::Result<HashSet<u64>> {
        let restore = self.restore;
        let mut progress = restore.observer.counting("compared", restore.input.keys());
        let (mut known, mut skipped, mut done) = (HashSet::new(), Tally::default(), 0);
        let expected = if restore.plan.overwrite {
            Expected::Anything
        } else {
            Expected::OneOf(vec![None])
        };
        let wanted = |mut entry: Entry| {
            if collects {
                known.extend(Key::new(&entry.key).map(|key| key.hash()));
            }
            let is_admitted = skipped.admits(&mut entry, restore.clock.now());
            ready(Ok(is_admitted.then(|| Wanted::of(entry, expected.clone()))))
        };
        {
            let entries = selected(restore.input.entries()?, &restore.plan.selection);
            let source = stream::iter(entries).try_filter_map(wanted);
            let mut batches = pin!(restore.cluster.compare(source, restore.clock));
            while let Some(batch) = batches.try_next().await? {
                done += batch.len() as u64;
                progress(done);
                for compared in batch {
                    self.entry(compared?)?;
                }
                self.check_permission().await;
            }
        }
        self.difference.left_alone += skipped;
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

    fn entry(&mut self, compared: Compared) -> anyhow::Result<()> {
        let difference = &mut self.difference;
        match compared.verdict {
            // its deadline has passed during the read
            _ if compared.target.is_empty() => {
                difference.left_alone.expired += 1;
                return Ok(());
            }
            Verdict::Equal => {
                difference.equal += 1;
                return Ok(());
            }
            Verdict::Add => difference.missing += 1,
            Verdict::Locked => _ = difference.left_alone.locks.insert(compared.key.clone()),
            _ => difference.differ += 1,
        }
        (self.each)(&compared)?;
        if compared.verdict.writes() {
            let refused = self.restore.refusal(&compared.key, &compared.target);
            difference.left_alone.refused.extend(refused);
            self.changed.push(compared.key);
        }
        Ok(())
    }

    /// The keys that only the cluster has. Their values are read, because locks do not count.
    async fn unknown_keys(&mut self, known: &HashSet<u64>) -> anyhow::Result<()> {
        let restore = self.restore;
        let Selection::Prefix(prefix) = &restore.plan.selection else {
            return Ok(());
        };
        let unknown = |mut keys: Vec<String>| {
            keys.retain(|key| Key::new(key).is_ok_and(|key| !known.contains(&key.hash())));
            let is_spared = |name: &str| restore.plan.spared.has_key(name);
            keys.retain(|key| !key.strip_prefix(prefix).is_some_and(is_spared));
            stream::iter(keys).map(|key| anyhow::Ok(Wanted::absent(key)))
        };
        let source = restore.cluster.keys(prefix).map_ok(unknown).try_flatten();
        let mut batches = pin!(restore.cluster.compare(source, restore.clock));
        while let Some(batch) = batches.try_next().await? {
            for compared in batch {
                self.new_key(compared)?;
            }
            self.check_permission().await;
        }
        Ok(())
    }

    /// The keys that the restore of an undo backup has added, and that still have the restored values.
    async fn added_keys(&mut self, undone: &Backup) -> anyhow::Result<()> {
        let restore = self.restore;
        let mut batches = pin!(batches(archive::added(undone)?, &restore.plan.selection));
        while let Some(lines) = batches.try_next().await? {
            let wanted = lines.iter().map(|line| Wanted::absent(line.key.clone()));
            let batch = restore
                .cluster
                .compare_batch(wanted.collect(), restore.clock);
            for (line, compared) in lines.iter().zip(batch.await?) {
                let is_edited = |compared: &Compared| {
                    !compared.found.is_empty()
                        && !compared.has_digests(&line.values, restore.clock.now())
                };
                if compared.as_ref().is_ok_and(is_edited) {
                    self.difference.left_alone.changed += 1;
                } else {
                    self.new_key(compared)?;
                }
            }
            self.check_permission().await;
        }
        Ok(())
    }

    fn new_key(&mut self, compared: Result<Compared, Unreadable>) -> anyhow::Result<()> {
        let (difference, deletes) = (&mut self.difference, self.restore.deletes());
        let compared = match compared {
            Err(Unreadable { key, .. }) if !deletes => Compared {
                key,
                target: Vec::new(),
                found: Vec::new(),
                context: String::new(),
                verdict: Verdict::Delete,
            },
            compared => compared?,
        };
        let expires = compared
            .found
            .iter()
            .any(|value| value.expires_at.is_some());
        match compared.verdict {
            Verdict::Equal => {}
            Verdict::Locked => difference
                .left_alone
                .locks
                .extend(deletes.then_some(compared.key)),
            _ if expires && self.restore.plan.spares_expiring => difference.expiring += 1,
            _ => {
                *difference.new.get_or_insert(0) += 1;
                (self.each)(&compared)?;
                self.changed.extend(deletes.then_some(compared.key));
            }
        }
        Ok(())
    }
}
