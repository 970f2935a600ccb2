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

use anyhow::{bail, ensure};
use futures_util::{Stream, TryStreamExt, stream};
use jiff::Timestamp;
use ringmaster_client::Client;
use ringmaster_ops::{cluster::release::Unsupported, format::shell_word};
use ringmaster_shared::{api::health::StatusResponse, id::ClusterId, key::Key};
use tokio::task::spawn_blocking;

use self::undo::{Recorder, Undo};
use crate::{
    archive::{self, Backup, Choice, Entry, Input},
    backup::verify,
    bulk::{AT_ONCE, BATCH_BYTES, Clock, Cluster, Connected, Observer, Refused, Saved, Tally},
    change_sets::title,
    exclusions::Exclusions,
    pipeline::{Compared, Verdict, cut},
};

pub use self::{compare::Difference, selection::Selection};

/// What to do with the keys.
#[derive(Debug, Default)]
pub struct Plan {
    pub selection: Selection,
    /// Keys that only the cluster has, and that do not count, by their names after the prefix.
    pub spared: Exclusions,
    /// The input cannot describe a key with a TTL, so such keys of the cluster do not count either.
    pub spares_expiring: bool,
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
    pub async fn preview(&self, mut each: impl FnMut(&Compared)) -> anyhow::Result<Difference> {
        let mut observe = |compared: &Compared| {
            each(compared);
            Ok(())
        };
        let mut difference = self.compare(self.plan.compare_all, &mut observe).await?;
        let writes = difference.missing > 0 || (self.plan.overwrite && difference.differ > 0);
        if writes && difference.obstacle.is_none() {
            difference.obstacle = self.ensure_writable().await.err().map(|refused| refused.0);
        }
        Ok(difference)
    }

    /// For a preview, which sends no write that the disks could refuse.
    pub(crate) async fn ensure_writable(&self) -> Result<(), Refused> {
        if self.plan.only_compares {
            return Ok(());
        }
        let obstacle = self.cluster.lost_write_quorum().await;
        obstacle.map_or(Ok(()), |why| Err(Refused(why)))
    }

    /// Waits for the change sets that are being applied, and writes the undo backup into `undo_dir`, which a destructive plan needs.
    pub async fn prepare(&self, undo_dir: Option<&Path>) -> anyhow::Result<Prepared> {
        if let Some(set) = self
            .cluster
            .await_change_sets(self.plan.selection.prefix())
            .await?
        {
            let title = title(&set);
            bail!("{title} has stalled, and would mix with these writes; run `ringmaster doctor`");
        }
        let Some(dir) = undo_dir else {
            return Ok(Prepared::default());
        };
        let (mut recorder, deletes) = (Recorder::new(dir, self.id.clone()), self.deletes());
        let mut record = |compared: &Compared| match compared.verdict {
            Verdict::Add => recorder.note_added(&compared.key, &compared.target),
            Verdict::Replace => recorder.save(compared),
            Verdict::Delete if deletes => recorder.save(compared),
            _ => Ok(()),
        };
        let counts_new = self.plan.compare_all && deletes;
        let difference = self.compare(counts_new, &mut record).await?;
        difference.ensure_allowed()?;
        let undo = recorder.finish()?;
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
        let undo = undo.filter(|entry| !entry.as_ref().is_ok_and(|e| known.contains(&hash(e))));
        let deletes = batches(undo, &self.plan.selection).map_ok(|entries| {
            let keys = entries.into_iter().map(|entry| entry.key).collect();
            self.cluster.delete_saved(keys, saved)
        });
        let mut deletes = pin!(deletes.try_buffered(AT_ONCE));
        while let Some(deleted) = deletes.try_next().await? {
            tally += deleted;
            progress(tally.deleted, None);
        }
        Ok(tally)
    }
}

fn selected(
    entries: impl Iterator<Item = anyhow::Result<Entry>>,
    selection: &Selection,
) -> impl Iterator<Item = anyhow::Result<Entry>> {
    entries.filter(|entry| {
        entry
            .as_ref()
            .map_or(true, |entry| selection.contains(&entry.key))
    })
}

/// The selected entries, in groups that fit into one request. Each value of a key is a write of its own.
fn batches(
    entries: impl Iterator<Item = anyhow::Result<Entry>>,
    selection: &Selection,
) -> impl Stream<Item = anyhow::Result<Vec<Entry>>> {
    let size = |entry: &Entry| (entry.values.len(), entry.bytes());
    cut(
        stream::iter(selected(entries, selection)),
        BATCH_BYTES,
        size,
    )
}
