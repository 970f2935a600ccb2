//! Writes the keys of a backup or an import into a cluster.
//!
//! Whatever is replaced or deleted is saved first, in an undo backup. Only the versions in it are replaced, so a
//! write that a client makes later is left alone. So are locks, and the keys whose value in the input is due.

mod compare;
mod deadlines;
mod redis_keys;
mod selection;
pub mod undo;

use std::{collections::HashSet, path::Path, pin::pin};

use anyhow::ensure;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use ringmaster_client::Client;
use ringmaster_ops::{cluster::release::Unsupported, format::shell_word};
use ringmaster_shared::{
    api::{data::BATCH_MAX, health::StatusResponse},
    id::ClusterId,
    key::Key,
};
use tokio::task::spawn_blocking;

use self::undo::{Recorder, Undo};
use crate::{
    archive::{self, Backup, Choice, Entry, Input},
    backup::verify,
    bulk::{AT_ONCE, Clock, Cluster, Connected, Observer, Saved, Tally},
    exclusions::Exclusions,
};

pub use self::{
    compare::{Difference, Mismatch, MismatchKind},
    selection::Selection,
};

/// Bytes of the entries of one request.
const BATCH_BYTES: usize = 4 * 1024 * 1024;

/// What to do with the keys.
#[derive(Debug, Default)]
pub struct Plan {
    pub selection: Selection,
    /// Keys that only the cluster has, and that do not count, by their names after the prefix.
    pub spared: Exclusions,
    pub overwrite: bool,
    /// Also count keys that only the cluster has.
    pub compare_all: bool,
    pub delete: bool,
    /// Treat every value with a deadline as due.
    pub skip_expiring: bool,
    /// No run follows, so the preview does not check whether the token and the disks allow one.
    pub only_compares: bool,
}

impl Plan {
    /// Whether it may replace or delete values, and so needs an undo backup.
    pub fn is_destructive(&self) -> bool {
        self.overwrite || self.delete
    }

    /// Why this plan must not use the chosen backup, if so.
    pub fn refusal(&self, choice: &Choice, cluster: &ClusterId) -> Option<String> {
        let backup = &choice.backup;
        let doubt = if self.delete && !backup.manifest.missing.is_empty() {
            return Some("--delete would delete the keys that this backup could not read".into());
        } else if self.delete && backup.is_undo() {
            return Some(
                "an undo backup has only the changed keys, and --delete would delete all others; \
                 use --overwrite alone to undo"
                    .into(),
            );
        } else if let Some(larger) = &choice.larger {
            return Some(format!(
                "{larger}. To restore the latest backup, name {}",
                shell_word(&backup.path.to_string_lossy())
            ));
        } else if backup.manifest.origin.cluster_id != *cluster {
            "the latest backup is of another cluster"
        } else if choice.suspects.is_some() {
            "newer backups were skipped"
        } else {
            return None;
        };
        let path = backup.path.display();
        (self.is_destructive() && !choice.is_named)
            .then(|| format!("{doubt}; to replace or delete keys, name the backup itself: {path}"))
    }
}

/// Loads a backup into a cluster that has just been created. Returns the number of keys.
pub async fn load(client: &Client, dir: &Path, observer: Observer) -> anyhow::Result<u64> {
    let choice = Choice::of(dir, None, Timestamp::now())?;
    for doubt in choice.suspects.iter().chain(&choice.larger) {
        (observer.notice)(&format!("loading {}: {doubt}", choice.backup.name()));
    }
    verify(&choice, observer).await?;
    let connected = Cluster::connect(client, observer.notice).await?;
    let input = Input::Backup(choice.backup.into());
    let restore = Restore::new(connected, input, Plan::default(), observer).await?;
    let Tally { added, refused, .. } = restore.write(&Saved::default()).await?;
    ensure!(refused.is_empty(), "refused: {}", refused.join("; "));
    Ok(added)
}

pub struct Restore {
    cluster: Cluster,
    id: ClusterId,
    status: StatusResponse,
    clock: Clock,
    input: Input,
    /// The input, if it is an undo backup.
    undone: Option<Backup>,
    pub plan: Plan,
    observer: Observer,
}

/// A restore whose undo backup is complete, and that has changed nothing yet.
#[derive(Debug, Default)]
pub struct Prepared {
    pub undo: Undo,
    left_alone: Tally,
}

impl Restore {
    /// An error if the input lacks the selection of the plan, and [`Unsupported`] for a cluster that is too old.
    pub async fn new(
        connected: Connected,
        input: Input,
        plan: Plan,
        observer: Observer,
    ) -> anyhow::Result<Self> {
        let undone = match &input {
            Input::Backup(backup) if backup.is_undo() => Some((**backup).clone()),
            _ => None,
        };
        if !plan.selection.is_all() {
            let added = undone.as_ref().map(archive::added).transpose()?;
            let entries = input.entries()?.chain(added.into_iter().flatten());
            let selection = plan.selection.clone();
            spawn_blocking(|| selection.ensure_in(entries.flatten())).await??;
        }
        let ring = connected.cluster.ring().await?;
        let unsupported = Unsupported::of(None, [&connected.status]);
        if let Some(why) = unsupported.filter(|_| !plan.only_compares) {
            return Err(why.into());
        }
        redis_keys::check(&ring, &connected.status, &input, observer).await?;
        Ok(Self {
            clock: deadlines::clock_for(&connected.cluster, &ring, &input, &plan, observer).await?,
            cluster: connected.cluster,
            id: connected.id,
            status: connected.status,
            input,
            undone,
            plan,
            observer,
        })
    }

    /// Whether it deletes the new keys. Of an undo backup, those are the keys that its restore has added.
    pub fn deletes(&self) -> bool {
        self.plan.delete || (self.plan.overwrite && self.undone.is_some())
    }

    /// Changes nothing.
    pub async fn preview(&self, mut each: impl FnMut(Mismatch)) -> anyhow::Result<Difference> {
        let mut difference = self.compare(&mut each, None).await?;
        let writes = difference.missing > 0 || (self.plan.overwrite && difference.differ > 0);
        if writes && difference.obstacle.is_none() && !self.plan.only_compares {
            difference.obstacle = self.cluster.lost_write_quorum().await;
        }
        Ok(difference)
    }

    /// Writes the undo backup into `undo_dir`, which a destructive plan needs.
    pub async fn prepare(&self, undo_dir: Option<&Path>) -> anyhow::Result<Prepared> {
        let Some(dir) = undo_dir else {
            return Ok(Prepared::default());
        };
        let (undo, difference) = self.record(dir, |_| {}).await?;
        Ok(Prepared {
            undo,
            // the writes find the refused and the due keys again
            left_alone: Tally {
                expired: 0,
                refused: Vec::new(),
                ..difference.left_alone
            },
        })
    }

    /// Compares, and writes the undo backup into `dir`.
    pub(crate) async fn record(
        &self,
        dir: &Path,
        mut each: impl FnMut(Mismatch),
    ) -> anyhow::Result<(Undo, Difference)> {
        let mut recorder = Recorder::new(dir, self.id.clone());
        let difference = self.compare(&mut each, Some(&mut recorder)).await?;
        difference.ensure_allowed()?;
        Ok((recorder.finish()?, difference))
    }

    pub async fn apply(&self, prepared: &Prepared) -> anyhow::Result<Tally> {
        let (Undo { backup, saved }, mut tally) = (&prepared.undo, prepared.left_alone.clone());
        if let Some(undo) = backup.as_ref().filter(|_| self.deletes()) {
            tally += self.delete(undo, saved).await?;
        }
        let mut written = self.write(saved).await?;
        if self.plan.overwrite {
            // all others were saved
            written.changed += std::mem::take(&mut written.kept);
        }
        tally += written;
        Ok(tally)
    }

    /// Writes what is absent, and replaces what is saved.
    async fn write(&self, saved: &Saved) -> anyhow::Result<Tally> {
        let mut progress = self.observer.counting("restored", self.input.keys());
        let (mut tally, mut done, entries) = (Tally::default(), 0, self.input.entries()?);
        let writes = batches(entries, &self.plan.selection).map_ok(|entries| async move {
            let count = entries.len() as u64;
            let written = self.cluster.restore(entries, saved, self.clock);
            anyhow::Ok((count, written.await?))
        });
        let mut writes = pin!(writes.try_buffered(AT_ONCE));
        while let Some((count, written)) = writes.try_next().await? {
            done += count;
            progress(done);
            tally += written;
        }
        Ok(tally)
    }

    /// Deletes the saved keys that the input does not have.
    async fn delete(&self, undo: &Backup, saved: &Saved) -> anyhow::Result<Tally> {
        let hash = |entry: &Entry| Key::new(&entry.key).map_or(0, |key| key.hash());
        let known = self
            .input
            .entries()?
            .map(move |entry| entry.map(|entry| hash(&entry)));
        let known: HashSet<u64> = spawn_blocking(|| known.collect::<anyhow::Result<_>>()).await??;
        let undo = Input::Backup(undo.clone().into()).entries()?;
        let (mut tally, mut progress) = (Tally::default(), (self.observer.begin)("deleted"));
        let is_new = |entry: &Entry| !known.contains(&hash(entry));
        let deletes = batches(undo, &self.plan.selection)
            .map_ok(|entries| stream::iter(entries.into_iter().filter(is_new)).map(anyhow::Ok))
            .try_flatten()
            .map_ok(|entry| async move { self.cluster.delete_saved(&entry.key, saved).await });
        let mut deletes = pin!(deletes.try_buffered(AT_ONCE * 4));
        while let Some(is_deleted) = deletes.try_next().await? {
            if is_deleted {
                tally.deleted += 1;
            } else {
                tally.changed += 1;
            }
            progress(tally.deleted, None);
        }
        Ok(tally)
    }
}

/// The selected entries, in groups that fit into one request.
fn batches(
    entries: impl Iterator<Item = anyhow::Result<Entry>>,
    selection: &Selection,
) -> impl Stream<Item = anyhow::Result<Vec<Entry>>> {
    let is_wanted = move |entry: &anyhow::Result<Entry>| match entry {
        Ok(entry) => selection.contains(&entry.key),
        Err(_) => true,
    };
    let mut entries = entries.filter(is_wanted).peekable();
    let next = move || {
        // each value of a key is a write of its own
        let (mut batch, mut values, mut bytes) = (Vec::new(), 0, 0);
        while bytes < BATCH_BYTES {
            let fits = |entry: &anyhow::Result<Entry>| match entry {
                Ok(entry) => values == 0 || values + entry.values.len() <= BATCH_MAX,
                Err(_) => true,
            };
            match entries.next_if(fits) {
                Some(Ok(entry)) => {
                    values += entry.values.len();
                    bytes += entry.bytes();
                    batch.push(entry);
                }
                Some(Err(error)) => return Some(Err(error)),
                None => break,
            }
        }
        (!batch.is_empty()).then_some(Ok(batch))
    };
    stream::iter(std::iter::from_fn(next))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::archive::Rules;

    /// An import of lines.
    fn input(lines: &[String]) -> anyhow::Result<Input> {
        let mut file = tempfile::NamedTempFile::new()?;
        file.write_all(lines.join("\n").as_bytes())?;
        let path = file.path().to_str().unwrap_or_default();
        Ok(Input::read(path, Rules::default())?.0)
    }

    #[tokio::test]
    async fn the_values_of_a_batch_fit_into_one_request() {
        let line = |n: usize| {
            let values = vec![r#"{"value":1}"#; 1 + n % 3];
            let values = values.iter().enumerate();
            let values: Vec<String> = values.map(|(v, _)| format!(r#"{{"value":{v}}}"#)).collect();
            format!(r#"{{"key":"k{n}","siblings":[{}]}}"#, values.join(","))
        };
        let lines: Vec<String> = (0..1000).map(line).collect();
        let input = input(&lines).expect("valid");
        let all = Selection::default();
        let batches = batches(input.entries().expect("readable"), &all);
        let batches: Vec<Vec<Entry>> = batches.try_collect().await.expect("readable");
        let values = |batch: &Vec<Entry>| batch.iter().map(|entry| entry.values.len()).sum();
        let values: Vec<usize> = batches.iter().map(values).collect();
        assert!(values.iter().all(|count| *count <= BATCH_MAX), "{values:?}");
        assert_eq!(values.iter().sum::<usize>(), 1999);
    }
}
