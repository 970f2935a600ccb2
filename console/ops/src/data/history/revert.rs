//! Puts keys back as they were at some time, in bounded memory.
//!
//! The preview writes a plan to a file: a line for each key, with its earlier value and what the preview saw. Applying
//! it needs no earlier version from the journals, which the revert itself may evict.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{BufRead, BufReader, BufWriter, Seek, Write},
    path::Path,
    time::Duration,
};

use anyhow::{Context, bail};
use futures_util::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use ringmaster_client::{
    Client,
    admin::{Node, Retry},
    history::{Coverage, Keys, Planned, Reverted, Skip, Step},
};
use ringmaster_shared::text::strip_bom;
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use super::weaker;
use crate::data::backup::Observer;

/// Keys that a [`Count`] names.
const NAMED_MAX: usize = 1000;
const TEMPORARY: &str = "ringmaster-revert-";
const WRITES_AT_ONCE: usize = 32;
/// How long a request is repeated.
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Debug, Clone)]
pub struct Wanted {
    pub keys: Keys,
    pub to: Timestamp,
    /// Also the keys that had no value then.
    pub deletes: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Count {
    pub count: u64,
    /// The first of them.
    pub keys: Vec<String>,
}

impl Count {
    fn add(&mut self, key: &str) {
        self.count += 1;
        if self.keys.len() < NAMED_MAX {
            self.keys.push(key.to_owned());
        }
    }
}

/// Of the keys that have changed since the time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Preview {
    pub restore: Count,
    pub delete: Count,
    /// They had no value then, and stay.
    pub created: Count,
    pub equal: u64,
    pub skipped: BTreeMap<Skip, Count>,
    #[serde(flatten)]
    pub coverage: Coverage,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Applied {
    pub restored: u64,
    pub deleted: u64,
    /// They were as the plan leaves them.
    pub already: u64,
    /// Since the preview, so they stay.
    pub changed: Count,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Line {
    Revert { cluster_id: String, to: Timestamp },
    Step(Step),
    End(Summary),
}

/// The last line of a plan.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Summary {
    pub steps: u64,
    /// Keys that have no step because their earlier value is lost or in doubt.
    pub lost: u64,
}

impl Preview {
    pub fn summary(&self) -> Summary {
        let lost = [Skip::Purged, Skip::OutcomeUnknown, Skip::Unknown];
        Summary {
            steps: self.restore.count + self.delete.count,
            lost: lost
                .iter()
                .filter_map(|why| Some(self.skipped.get(why)?.count))
                .sum(),
        }
    }

    pub fn is_complete(&self, to: Timestamp) -> bool {
        self.coverage
            .complete_since
            .is_some_and(|since| since <= to)
    }
}

/// An empty file for a plan, in `dir` or else among the temporary files. Only its owner can read it.
pub fn new_plan(dir: Option<&Path>) -> anyhow::Result<NamedTempFile> {
    let dir = dir.map_or_else(std::env::temp_dir, Path::to_owned);
    let mut builder = tempfile::Builder::new();
    let created = builder.prefix(TEMPORARY).suffix(".jsonl").tempfile_in(&dir);
    created.with_context(|| format!("cannot write the plan in {}", dir.display()))
}

/// Whether [`new_plan`] has chosen this path, and not the operator.
pub fn is_temporary(plan: &Path) -> bool {
    let name = plan.file_name().unwrap_or_default().to_string_lossy();
    let dir = std::path::absolute(std::env::temp_dir()).ok();
    name.starts_with(TEMPORARY) && plan.parent() == dir.as_deref()
}

/// Changes no key.
pub async fn preview(
    client: &Client,
    wanted: &Wanted,
    plan: &File,
    observer: Observer,
) -> anyhow::Result<Preview> {
    let mut out = BufWriter::new(plan);
    let mut write = |line: &Line| {
        serde_json::to_writer(&mut out, line)?;
        out.write_all(b"\n")
    };
    // without retries, so that a wrong endpoint fails at once
    let cluster_id = client.read(Node::status).await?.cluster.cluster_id;
    write(&Line::Revert {
        cluster_id,
        to: wanted.to,
    })?;
    let (mut preview, mut query) = (
        Preview::default(),
        Step::query(wanted.keys.clone(), wanted.to),
    );
    let (mut meter, mut keys) = ((observer.begin)("compared"), 0);
    let patient = client.with_retry(Retry::new(PATIENCE).reporting(observer.notice));
    loop {
        let is_first = query.after.is_none();
        let page = patient.history(&query).await?;
        preview.coverage = weaker(
            (!is_first).then_some(preview.coverage),
            page.coverage.clone(),
        );
        for history in page.keys {
            let key = history.key.clone();
            keys += 1;
            let (count, step) = match Step::plan(history, wanted.to, &page.coverage) {
                Planned::Restore(step) => (&mut preview.restore, Some(step)),
                Planned::Delete(step) if wanted.deletes => (&mut preview.delete, Some(step)),
                Planned::Delete(_) => (&mut preview.created, None),
                Planned::Skip(why) => (preview.skipped.entry(why).or_default(), None),
                _ => {
                    preview.equal += 1;
                    continue;
                }
            };
            count.add(&key);
            step.map_or(Ok(()), |step| write(&Line::Step(step)))
                .context("cannot write the plan")?;
        }
        meter(keys, None);
        query.after = page.next;
        if query.after.is_none() {
            break;
        }
    }
    write(&Line::End(preview.summary()))
        .and_then(|()| out.flush())
        .context("cannot write the plan")?;
    Ok(preview)
}

fn lines(mut plan: &File) -> anyhow::Result<impl Iterator<Item = anyhow::Result<Line>>> {
    plan.rewind()?;
    let parse = |(n, line): (usize, std::io::Result<String>)| {
        serde_json::from_slice(strip_bom(line?.as_bytes()))
            .ok()
            .with_context(|| format!("line {} is not valid in a revert plan", n + 1))
    };
    Ok(BufReader::new(plan)
        .lines()
        .enumerate()
        .filter(|(_, line)| !line.as_ref().is_ok_and(|line| line.trim().is_empty()))
        .map(parse))
}

/// Reads the whole plan, and returns the ID of its cluster and its summary.
pub fn check(plan: &File) -> anyhow::Result<(String, Summary)> {
    let (mut lines, mut count) = (lines(plan)?, 0);
    let Some(Line::Revert { cluster_id, .. }) = lines.next().transpose()? else {
        bail!("it is not a revert plan");
    };
    while let Some(line) = lines.next().transpose()? {
        match line {
            Line::Step(_) => count += 1,
            Line::End(summary) if summary.steps == count && lines.next().is_none() => {
                return Ok((cluster_id, summary));
            }
            _ => break,
        }
    }
    bail!("lines are missing; make the plan again")
}

/// Applies a plan with so many `steps`. After an error, `applied` has the confirmed writes.
pub async fn apply(
    client: &Client,
    plan: &File,
    steps: u64,
    observer: Observer,
    applied: &mut Applied,
) -> anyhow::Result<()> {
    let retry = &Retry::new(PATIENCE).reporting(observer.notice);
    let (mut meter, mut done) = ((observer.begin)("reverted"), 0);
    let each = lines(plan)?.filter_map(|line| match line {
        Ok(Line::Step(step)) => Some(Ok(step)),
        other => other.err().map(Err),
    });
    let mut results = stream::iter(each)
        .map(|step| async move {
            let step = step?;
            let reverted = revert(client, &step, retry).await;
            anyhow::Ok((
                reverted.with_context(|| format!("cannot revert {:?}", step.key()))?,
                step,
            ))
        })
        .buffered(WRITES_AT_ONCE);
    while let Some((reverted, step)) = results.try_next().await? {
        match reverted {
            Reverted::Done if step.deletes() => applied.deleted += 1,
            Reverted::Done => applied.restored += 1,
            Reverted::Already => applied.already += 1,
            _ => applied.changed.add(step.key()),
        }
        done += 1;
        meter(done, Some(done as f64 / steps as f64));
    }
    Ok(())
}

async fn revert(
    client: &Client,
    step: &Step,
    retry: &Retry,
) -> ringmaster_client::Result<Reverted> {
    let (mut backoff, mut has_failed) = (retry.begin(), false);
    loop {
        match client.revert(step).await {
            Err(error) if error.is_temporary() && !backoff.is_exhausted() => {
                has_failed = true;
                backoff.pause_after(error.why()).await;
            }
            Ok(Reverted::Already) if has_failed => return Ok(Reverted::Done),
            ended => return ended,
        }
    }
}
