//! Puts keys back as they were at some time, or before a series of changes, in bounded memory.
//!
//! The preview writes a [plan](super::plan), and [`apply`] carries that out.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{BufWriter, Write},
    pin::pin,
    time::{Duration, Instant},
};

use anyhow::Context;
use futures_util::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use ringmaster_client::{
    Client,
    admin::{Node, Retry},
    history::{Coverage, KeyHistory, Keys, Planned, Reverted, Skip, Step},
};
use serde::Serialize;

use super::{
    just_before,
    plan::{Head, Line, Lines, Summary},
    series::{PAUSE, Series},
    weaker,
};
use crate::data::backup::Observer;

/// Keys that a [`Count`] names.
const NAMED_MAX: usize = 1000;
const WRITES_AT_ONCE: usize = 32;
/// One query checks that the deleted keys among so many steps, or bytes of the plan, are still deleted.
const BATCH_STEPS: usize = 256;
const BATCH_BYTES: usize = 4 << 20;
/// A key could be written, deleted and collected after its check. So a step that waits longer checks its key again.
const CHECK_LASTS: Duration = Duration::from_secs(5);
/// A key that has more versions since a series began takes further queries.
const SERIES_VERSIONS: usize = 16;
/// How long a request is repeated.
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Debug, Clone)]
pub struct Wanted {
    pub keys: Keys,
    pub to: Timestamp,
    /// Also the keys that had no value then.
    pub deletes: bool,
    /// Only the changes of this series, which begins directly after `to`.
    pub series: Option<Series>,
}

impl Wanted {
    /// The history must be complete from this time on. A gap within the pause before a series may hide its beginning.
    pub fn needed_since(&self) -> Timestamp {
        match &self.series {
            Some(series) if !series.is_period() => self.to - PAUSE,
            _ => self.to,
        }
    }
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

impl Preview {
    pub fn summary(&self, wanted: &Wanted) -> Summary {
        let since = self.coverage.complete_since;
        let lost = [Skip::Purged, Skip::OutcomeUnknown, Skip::Unknown];
        Summary {
            steps: self.restore.count + self.delete.count,
            lost: lost
                .iter()
                .filter_map(|why| Some(self.skipped.get(why)?.count))
                .sum(),
            unattributed: wanted
                .series
                .as_ref()
                .map_or(0, |series| series.unattributed),
            is_incomplete: since.is_none_or(|since| since > wanted.needed_since()),
        }
    }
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
    write(&Line::Revert(Head {
        cluster_id,
        to: wanted.to,
        prefix: matches!(wanted.keys, Keys::Prefix(_)).then(|| wanted.keys.prefix().to_owned()),
    }))?;
    let (mut preview, mut query) = (
        Preview::default(),
        Step::query(wanted.keys.clone(), wanted.to),
    );
    if wanted.series.is_some() {
        query.versions = Some(SERIES_VERSIONS);
    }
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
            let planned = match &wanted.series {
                Some(series) => plan_in_series(&patient, series, history, &page.coverage).await?,
                None => Some(Step::plan(history, wanted.to, &page.coverage)),
            };
            let Some(planned) = planned else { continue };
            let (count, step) = match planned {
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
    write(&Line::End(preview.summary(wanted)))
        .and_then(|()| out.flush())
        .context("cannot write the plan")?;
    Ok(preview)
}

/// `None` if the series has not changed the key.
async fn plan_in_series(
    client: &Client,
    series: &Series,
    mut history: KeyHistory,
    coverage: &Coverage,
) -> ringmaster_client::Result<Option<Planned>> {
    let Some(part) = series.part_in(client, &history).await? else {
        return Ok(None);
    };
    let (mut to, mut still_holds) = (
        just_before(series.first),
        series.still_holds(&part, &history),
    );
    if let Some(other) = part.other.filter(|_| still_holds) {
        // the series has replaced what another client wrote while it ran
        let query = Step::query(Keys::Key(history.key.clone()), other);
        let Some(since_other) = client.history(&query).await?.keys.pop() else {
            return Ok(Some(Planned::Skip(Skip::Unreadable)));
        };
        // tombstone GC changes the context of a deleted key
        still_holds =
            since_other.context == history.context || !(since_other.exists || history.exists);
        (to, history) = (other, since_other);
    }
    Ok(Some(match Step::plan(history, to, coverage) {
        planned @ (Planned::Equal | Planned::Skip(Skip::Unreadable)) => planned,
        _ if !still_holds => Planned::Skip(Skip::ChangedLater),
        planned => planned,
    }))
}

fn next_batch(lines: &mut Lines) -> anyhow::Result<Vec<Step>> {
    let (mut steps, bytes_max) = (Vec::new(), lines.bytes + BATCH_BYTES);
    while steps.len() < BATCH_STEPS
        && lines.bytes < bytes_max
        && let Some(Line::Step(step)) = lines.read()?
    {
        steps.push(step);
    }
    Ok(steps)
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
    let (head, lines) = Lines::of(plan)?;
    let prefix = head.prefix.as_deref();
    let batches = stream::try_unfold((lines, None::<String>), |(mut lines, after)| async move {
        let (steps, checked) = (next_batch(&mut lines)?, Instant::now());
        let Some(last) = steps.last().map(|step| step.key().to_owned()) else {
            return anyhow::Ok(None);
        };
        // without a context, a step checks its key itself, and reports why that fails
        let contexts = match prefix {
            Some(prefix) => client
                .contexts_of_deleted(prefix, after.as_deref(), &steps)
                .await
                .ok(),
            None => None,
        };
        let mut contexts = contexts.into_iter().flatten();
        let each = steps.into_iter().map(move |step| {
            anyhow::Ok((
                step,
                contexts
                    .next()
                    .flatten()
                    .filter(|_| checked.elapsed() < CHECK_LASTS),
            ))
        });
        Ok(Some((stream::iter(each), (lines, Some(last)))))
    });
    let results = batches.try_flatten().map(|next| async move {
        let (step, context) = next?;
        let reverted = revert(client, &step, context, retry).await;
        anyhow::Ok((
            reverted.with_context(|| format!("cannot revert {:?}", step.key()))?,
            step,
        ))
    });
    let mut results = pin!(results.buffered(WRITES_AT_ONCE));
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
    mut context: Option<String>,
    retry: &Retry,
) -> ringmaster_client::Result<Reverted> {
    let (mut backoff, mut has_failed) = (retry.begin(), false);
    loop {
        match client.revert_with(step, context.take()).await {
            Err(error) if error.is_temporary() && !backoff.is_exhausted() => {
                has_failed = true;
                backoff.pause_after(error.why()).await;
            }
            Ok(Reverted::Already) if has_failed => return Ok(Reverted::Done),
            ended => return ended,
        }
    }
}
