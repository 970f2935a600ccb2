//! Writes the keys of a backup or an import into a cluster.
//!
//! Whatever is replaced or deleted is saved first, in a complete backup. Only the versions in it are replaced, so a
//! write that a client makes later is left alone.

use std::{
    collections::HashSet,
    path::{Path, PathBuf},
    pin::pin,
};

use anyhow::{Context, bail, ensure};
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use ringmaster_client::Client;
use ringmaster_shared::{api::data::BATCH_MAX, id::ClusterId, key::Key};
use tokio::task::{block_in_place, spawn_blocking};

use super::{observer::Observer, save::verify};
use crate::{
    archive::{self, Backup, Entry, Input, Origin, UNDO, Writer},
    bulk::{AT_ONCE, Cluster, Found, Saved, Tally, is_same},
    format,
};

/// Bytes of the entries of one request.
const BATCH_BYTES: usize = 4 * 1024 * 1024;

/// What to do with the keys.
#[derive(Debug, Default)]
pub struct Plan {
    pub prefix: String,
    pub overwrite: bool,
    /// Also count keys that only the cluster has.
    pub compare_all: bool,
    pub delete: bool,
}

impl Plan {
    /// Why this plan must not use a backup that was found in `named`, if so.
    pub fn refusal(
        &self,
        backup: &Backup,
        named: &Path,
        cluster: &ClusterId,
    ) -> Option<&'static str> {
        if self.delete && !backup.manifest.missing.is_empty() {
            return Some("--delete would delete the keys that this backup could not read");
        }
        let is_other = backup.manifest.origin.cluster_id != *cluster;
        (is_other && (self.delete || self.overwrite) && backup.path != named)
            .then_some("the latest backup is of another cluster; to use it, name its own directory")
    }
}

/// The differences between an input and a cluster.
#[derive(Debug, Default)]
pub struct Difference {
    pub equal: u64,
    pub missing: u64,
    pub differ: u64,
    /// Only in the cluster.
    pub new: Option<u64>,
}

/// Loads a backup into a cluster that has just been created. Returns the number of keys.
pub async fn load(client: &Client, dir: &Path, observer: Observer) -> anyhow::Result<u64> {
    let backup = Backup::find(dir)?;
    verify(&backup, observer).await?;
    let (cluster, input) = (Cluster::new(client, observer.notice), Input::Backup(backup));
    let restore = Restore::new(cluster, input, Plan::default(), observer).await?;
    let Tally { added, refused, .. } = restore.write(&Saved::default()).await?;
    ensure!(refused.is_empty(), "refused: {}", refused.join("; "));
    Ok(added)
}

pub struct Restore {
    cluster: Cluster,
    id: ClusterId,
    input: Input,
    pub plan: Plan,
    observer: Observer,
}

/// Versions that are replaced or deleted, in a backup of their own below `dir`.
struct Undo<'a> {
    dir: &'a Path,
    writer: Option<Writer>,
    saved: Saved,
}

impl Restore {
    /// An error if no key of the input has the prefix of the plan.
    pub async fn new(
        cluster: Cluster,
        input: Input,
        plan: Plan,
        observer: Observer,
    ) -> anyhow::Result<Self> {
        let id = cluster.id().await?;
        if !plan.prefix.is_empty() {
            let (mut entries, prefix) = (input.entries()?, plan.prefix.clone());
            let has = move || entries.any(|entry| entry.is_ok_and(|e| e.key.starts_with(&prefix)));
            ensure!(
                spawn_blocking(has).await?,
                "the backup has no key that begins with {:?}",
                plan.prefix
            );
        }
        Ok(Self {
            cluster,
            id,
            input,
            plan,
            observer,
        })
    }

    /// Changes nothing. `each` gets "missing", "differ" or "new", and the key.
    pub async fn preview(&self, each: impl Fn(&str, &str)) -> anyhow::Result<Difference> {
        self.compare(each, None).await
    }

    /// Also returns the backup below `undo_dir` of what was replaced or deleted, if anything was.
    pub async fn apply(&self, undo_dir: &Path) -> anyhow::Result<(Tally, Option<PathBuf>)> {
        let origin = Origin {
            cluster_id: self.id.clone(),
            started: Timestamp::now(),
        };
        let mut undo = Undo {
            dir: undo_dir,
            writer: None,
            saved: Saved::default(),
        };
        if self.plan.overwrite || self.plan.delete {
            self.compare(|_, _| {}, Some(&mut undo)).await?;
        }
        let (mut tally, mut undo_path) = (Tally::default(), None);
        if let Some(writer) = undo.writer {
            let (path, manifest) = block_in_place(|| writer.finish(origin, Vec::new()))?;
            let keys = format::plural(manifest.keys as usize, "key");
            (self.observer.notice)(&format!(
                "backed up {keys} that will be replaced or deleted to {}",
                path.display()
            ));
            if self.plan.delete {
                tally += self.delete(&path, &undo.saved).await?;
            }
            undo_path = Some(path);
        }
        let mut written = self.write(&undo.saved).await?;
        if self.plan.overwrite {
            // all others were saved
            written.changed = std::mem::take(&mut written.kept);
        }
        tally += written;
        Ok((tally, undo_path))
    }

    /// Counts the differences; saves what the plan replaces or deletes.
    async fn compare(
        &self,
        each: impl Fn(&str, &str),
        mut undo: Option<&mut Undo<'_>>,
    ) -> anyhow::Result<Difference> {
        let Self {
            cluster,
            input,
            plan,
            ..
        } = self;
        let mut difference = Difference::default();
        let mut progress = self.observer.counting("compared", input.keys());
        let mut known = HashSet::new();
        let mut done = 0;
        let reads = batches(input, &plan.prefix)?.map_ok(|entries| async move {
            let found = cluster.current(&entries).await?;
            anyhow::Ok((entries, found))
        });
        let mut reads = pin!(reads.try_buffered(AT_ONCE));
        while let Some((entries, found)) = reads.try_next().await? {
            done += entries.len() as u64;
            progress(done);
            for (entry, found) in entries.into_iter().zip(found) {
                if plan.compare_all {
                    known.extend(Key::new(&entry.key).map(|key| key.hash()));
                }
                match found {
                    Found::Values(values, _) if is_same(&values, &entry.values) => {
                        difference.equal += 1;
                    }
                    Found::Values(values, context) => {
                        difference.differ += 1;
                        each("differ", &entry.key);
                        if let Some(undo) = undo.as_mut().filter(|_| plan.overwrite) {
                            let key = entry.key;
                            undo.add(&Entry { key, values }, &context)?;
                        }
                    }
                    Found::Nothing(_) => {
                        difference.missing += 1;
                        each("missing", &entry.key);
                    }
                    Found::Unreadable(why) => bail!("cannot read {:?}: {why}", entry.key),
                }
            }
        }
        if plan.compare_all && (plan.delete || undo.is_none()) {
            let mut new = 0;
            let is_new = |key: &String| Key::new(key).is_ok_and(|key| !known.contains(&key.hash()));
            let mut pages = pin!(cluster.keys(&plan.prefix));
            while let Some(mut keys) = pages.try_next().await? {
                keys.retain(is_new);
                new += keys.len() as u64;
                for key in &keys {
                    each("new", key);
                }
                let Some(undo) = undo.as_mut() else {
                    continue;
                };
                for batch in keys.chunks(BATCH_MAX) {
                    for (key, found) in batch.iter().zip(cluster.get(batch).await?) {
                        if let Found::Values(values, context) = found {
                            let key = key.clone();
                            undo.add(&Entry { key, values }, &context)?;
                        }
                    }
                }
            }
            difference.new = Some(new);
        }
        Ok(difference)
    }

    /// Writes what is absent, and replaces what is saved.
    async fn write(&self, saved: &Saved) -> anyhow::Result<Tally> {
        let mut progress = self.observer.counting("restored", self.input.keys());
        let (mut tally, mut done) = (Tally::default(), 0);
        let writes = batches(&self.input, &self.plan.prefix)?.map_ok(|entries| async move {
            let count = entries.len() as u64;
            anyhow::Ok((count, self.cluster.restore(&self.id, entries, saved).await?))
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
    async fn delete(&self, undo: &Path, saved: &Saved) -> anyhow::Result<Tally> {
        let Self {
            cluster,
            input,
            plan,
            ..
        } = self;
        let hash = |entry: &Entry| Key::new(&entry.key).map_or(0, |key| key.hash());
        let known = input
            .entries()?
            .map(move |entry| entry.map(|entry| hash(&entry)));
        let known: HashSet<u64> = spawn_blocking(|| known.collect::<anyhow::Result<_>>()).await??;
        let undo = Input::Backup(Backup::find(undo)?);
        let (mut tally, mut progress) = (Tally::default(), (self.observer.begin)("deleted"));
        let deletes = batches(&undo, &plan.prefix)?.map_ok(|entries| {
            let is_new = |entry: &Entry| !known.contains(&hash(entry));
            let keys: Vec<String> = entries
                .into_iter()
                .filter(is_new)
                .map(|entry| entry.key)
                .collect();
            stream::iter(keys).map(anyhow::Ok)
        });
        let deletes = deletes
            .try_flatten()
            .map_ok(|key| async move { cluster.delete_saved(&key, saved).await });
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

impl Undo<'_> {
    fn add(&mut self, entry: &Entry, context: &str) -> anyhow::Result<()> {
        if self.writer.is_none() {
            let writer = archive::create(self.dir, UNDO);
            let writer =
                writer.context("what will be replaced or deleted cannot be saved first")?;
            self.writer = Some(writer);
        }
        self.saved.add(&entry.key, context);
        let writer = self.writer.as_mut();
        block_in_place(|| writer.map_or(Ok(()), |writer| writer.add(entry)))
    }
}

/// The entries with a prefix, in groups that fit into one request.
fn batches(
    input: &Input,
    prefix: &str,
) -> anyhow::Result<impl Stream<Item = anyhow::Result<Vec<Entry>>> + use<>> {
    let prefix = prefix.to_owned();
    let is_wanted = move |entry: &anyhow::Result<Entry>| match entry {
        Ok(entry) => entry.key.starts_with(&prefix),
        Err(_) => true,
    };
    let mut entries = input.entries()?.filter(is_wanted).peekable();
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
    Ok(stream::iter(std::iter::from_fn(next)))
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
        let batches = batches(&input, "").expect("readable");
        let batches: Vec<Vec<Entry>> = batches.try_collect().await.expect("readable");
        let values = |batch: &Vec<Entry>| batch.iter().map(|entry| entry.values.len()).sum();
        let values: Vec<usize> = batches.iter().map(values).collect();
        assert!(values.iter().all(|count| *count <= BATCH_MAX), "{values:?}");
        assert_eq!(values.iter().sum::<usize>(), 1999);
    }
}
