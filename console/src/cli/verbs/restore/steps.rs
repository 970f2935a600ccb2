//! The steps of a restore: compare, save what will change, write and delete.

use std::{collections::HashSet, path::Path, pin::pin};

use anyhow::{Context, bail};
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use ringmaster_ops::{
    archive::{self, Backup, Entry, Input, UNDO, Writer},
    bulk::{AT_ONCE, Cluster, Found, Saved, Tally, is_same},
};
use ringmaster_shared::{api::data::BATCH_MAX, id::ClusterId, key::Key};
use serde_json::json;
use tokio::task::block_in_place;

use crate::{
    cli::long_work::{Progress, off_thread},
    output::Output,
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
    /// Name the keys that are not equal, in this format.
    pub list: Option<Output>,
    pub yes: bool,
}

impl Plan {
    fn name(&self, progress: &Progress, difference: &str, key: &str) {
        let line = match self.list {
            None => return,
            Some(Output::Table) => format!("{difference:<7}  {key}\n"),
            Some(Output::Json) => {
                let line = json!({"key": key, "difference": difference});
                format!("{line}\n")
            }
        };
        progress.print(&line);
    }
}

/// The differences between an input and a cluster.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Difference {
    pub equal: u64,
    pub missing: u64,
    pub differ: u64,
    /// Only in the cluster.
    pub new: Option<u64>,
}

/// Versions that are replaced or deleted, in a backup of their own.
pub struct Undo {
    pub writer: Option<Writer>,
    pub saved: Saved,
}

/// Counts the differences; saves what the plan replaces or deletes.
pub async fn compare(
    cluster: &Cluster,
    input: &Input,
    plan: &Plan,
    mut undo: Option<(&Path, &mut Undo)>,
) -> anyhow::Result<Difference> {
    let mut difference = Difference::default();
    let mut progress = Progress::new("compared");
    let mut known = HashSet::new();
    let mut done = 0;
    let reads = batches(input, &plan.prefix)?.map_ok(|entries| async move {
        let found = cluster.current(&entries).await?;
        anyhow::Ok((entries, found))
    });
    let mut reads = pin!(reads.try_buffered(AT_ONCE));
    while let Some((entries, found)) = reads.try_next().await? {
        done += entries.len() as u64;
        progress.of(done, input.keys());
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
                    plan.name(&progress, "differ", &entry.key);
                    if let Some((dir, undo)) = undo.as_mut().filter(|_| plan.overwrite) {
                        undo.add(
                            dir,
                            &Entry {
                                key: entry.key,
                                values,
                            },
                            &context,
                        )?;
                    }
                }
                Found::Nothing(_) => {
                    difference.missing += 1;
                    plan.name(&progress, "missing", &entry.key);
                }
                Found::Unreadable(why) => bail!("cannot read {:?}: {why}", entry.key),
            }
        }
    }
    if plan.compare_all && (plan.delete || !plan.yes) {
        let mut new = 0;
        let is_new = |key: &String| Key::new(key).is_ok_and(|key| !known.contains(&key.hash()));
        let mut pages = pin!(cluster.keys(&plan.prefix));
        while let Some(mut keys) = pages.try_next().await? {
            keys.retain(is_new);
            new += keys.len() as u64;
            for key in &keys {
                plan.name(&progress, "new", key);
            }
            let Some((dir, undo)) = undo.as_mut() else {
                continue;
            };
            for batch in keys.chunks(BATCH_MAX) {
                for (key, found) in batch.iter().zip(cluster.get(batch).await?) {
                    if let Found::Values(values, context) = found {
                        let key = key.clone();
                        undo.add(dir, &Entry { key, values }, &context)?;
                    }
                }
            }
        }
        difference.new = Some(new);
    }
    Ok(difference)
}

impl Undo {
    fn add(&mut self, dir: &Path, entry: &Entry, context: &str) -> anyhow::Result<()> {
        if self.writer.is_none() {
            let writer = archive::create(dir, UNDO);
            let writer =
                writer.context("what will be replaced or deleted cannot be saved first")?;
            self.writer = Some(writer);
        }
        self.saved.add(&entry.key, context);
        let writer = self.writer.as_mut();
        block_in_place(|| writer.map_or(Ok(()), |writer| writer.add(entry)))
    }
}

/// Writes what is absent, and replaces what is saved.
pub async fn write(
    cluster: &Cluster,
    id: &ClusterId,
    input: &Input,
    prefix: &str,
    saved: &Saved,
) -> anyhow::Result<Tally> {
    let mut progress = Progress::new("restored");
    let (mut tally, mut done) = (Tally::default(), 0);
    let writes = batches(input, prefix)?.map_ok(|entries| async move {
        let count = entries.len() as u64;
        anyhow::Ok((count, cluster.settle(id, entries, saved).await?))
    });
    let mut writes = pin!(writes.try_buffered(AT_ONCE));
    while let Some((count, settled)) = writes.try_next().await? {
        done += count;
        progress.of(done, input.keys());
        tally += settled;
    }
    Ok(tally)
}

/// Deletes the saved keys that the input does not have.
pub async fn delete(
    cluster: &Cluster,
    input: &Input,
    plan: &Plan,
    undo: &Path,
    saved: &Saved,
) -> anyhow::Result<Tally> {
    let hash = |entry: &Entry| Key::new(&entry.key).map_or(0, |key| key.hash());
    let known = input
        .entries()?
        .map(move |entry| entry.map(|entry| hash(&entry)));
    let known: HashSet<u64> = off_thread(|| known.collect()).await?;
    let undo = Input::Backup(Backup::find(undo)?);
    let (mut tally, mut progress) = (Tally::default(), Progress::new("deleted"));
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
        progress.at(tally.deleted, None);
    }
    Ok(tally)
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

    use ringmaster_ops::archive::Rules;

    use super::*;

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
