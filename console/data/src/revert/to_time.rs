//! Puts keys back as their history shows them at some time, in bounded memory.
//!
//! The preview writes a [plan](super::plan), and [`apply`] carries that out.

use std::{
    cell::RefCell,
    fs::File,
    io::{BufWriter, Write},
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use ringmaster_client::{
    Client,
    admin::{Node, Retry},
    history::{Keys, Planned, Reverted, Skip, Step},
};
use ringmaster_shared::api::{
    change_sets::{BeginRequest, ChangeSetState, PlannedWrite},
    data::{BATCH_MAX, LIST_PAGE_MAX},
};

use super::{
    Applied, Preview,
    period::Period,
    plan::{Deployed, Head, Line, Lines, Summary},
};
use crate::{
    bulk::{AT_ONCE, Cluster, Found, Observer},
    change_sets::{self, Draft},
    history::weaker,
};

/// Bytes of the plan whose keys are checked together.
const BATCH_BYTES: usize = 4 << 20;
/// A key that has more versions since a period began takes further queries.
const PERIOD_VERSIONS: usize = 16;
/// How long a request is repeated.
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Debug, Clone)]
pub struct Wanted {
    pub keys: Keys,
    pub to: Timestamp,
    /// Also the keys that had no value then.
    pub deletes: bool,
    /// Only the changes of this period, which begins directly after `to`.
    pub period: Option<Period>,
}

impl Wanted {
    pub fn summary(&self, preview: &Preview) -> Summary {
        let since = preview
            .coverage
            .as_ref()
            .and_then(|coverage| coverage.complete_since);
        let lost = [Skip::Purged, Skip::OutcomeUnknown, Skip::Unknown];
        Summary {
            steps: preview.steps(),
            lost: lost
                .iter()
                .filter_map(|why| Some(preview.skipped.get(why)?.count))
                .sum(),
            unattributed: self.period.as_ref().map_or(0, |period| period.unattributed),
            is_incomplete: since.is_none_or(|since| since > self.to),
        }
    }
}

/// A plan would mix its keys with those of a later deploy.
#[derive(Debug, thiserror::Error)]
#[error("a change set has written keys of this prefix since the preview; make a new plan")]
pub struct Outdated;

/// It leaves out a change set that is being applied, which outdates a preview when it ends, and prevents a commit.
async fn deployed(client: &Client, prefix: &str) -> ringmaster_client::Result<Deployed> {
    let listed = change_sets::list(client, prefix, None, LIST_PAGE_MAX).await?;
    let sets = listed.change_sets.into_iter().rev();
    let ended = sets.take_while(|set| set.state != ChangeSetState::Applying);
    Ok(Deployed {
        latest: ended.filter(|set| set.keys > 0).last().map(|set| set.id),
        hidden_until: listed.hidden_until,
    })
}

/// Changes no key.
pub async fn preview(
    client: &Client,
    wanted: &Wanted,
    plan: &File,
    observer: Observer,
) -> anyhow::Result<Preview> {
    let mut out = BufWriter::new(plan);
    // without retries, so that a wrong endpoint fails at once
    let cluster_id = client.read(Node::status).await?.cluster.cluster_id;
    let patient = client.with_retry(Retry::new(PATIENCE).reporting(observer.notice));
    let (prefix, deployed) = match &wanted.keys {
        Keys::Prefix(prefix) => (
            Some(prefix.clone()),
            Some(deployed(&patient, prefix).await?),
        ),
        Keys::Key(_) => (None, None),
    };
    let head = Head {
        cluster_id,
        to: wanted.to,
        prefix,
        deployed,
        change_set: None,
        out_of_order: false,
    };
    Line::Revert(head).write(&mut out)?;
    let (mut preview, mut query) = (
        Preview::default(),
        Step::query(wanted.keys.clone(), wanted.to),
    );
    if wanted.period.is_some() {
        query.versions = Some(PERIOD_VERSIONS);
    }
    let (mut meter, mut keys) = ((observer.begin)("compared"), 0);
    loop {
        let page = patient.history(&query).await?;
        preview.coverage = Some(weaker(preview.coverage.take(), page.coverage.clone()));
        for history in page.keys {
            let key = history.key.clone();
            keys += 1;
            let planned = match &wanted.period {
                Some(period) => period.plan(&patient, history, &page.coverage).await?,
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
            step.map_or(Ok(()), |step| Line::Step(step).write(&mut out))?;
        }
        meter(keys, None);
        query.after = page.next;
        if query.after.is_none() {
            break;
        }
    }
    Line::End(wanted.summary(&preview)).write(&mut out)?;
    out.flush().context("cannot write the plan")?;
    Ok(preview)
}

fn next_batch(lines: &mut Lines) -> anyhow::Result<Vec<Step>> {
    let (mut steps, bytes_max) = (Vec::new(), lines.bytes + BATCH_BYTES);
    while steps.len() < BATCH_MAX
        && lines.bytes < bytes_max
        && let Some(Line::Step(step)) = lines.read()?
    {
        steps.push(step);
    }
    Ok(steps)
}

/// Applies a plan with so many `steps`. That of a prefix becomes a change set.
pub async fn apply(
    client: &Client,
    plan: &File,
    steps: u64,
    observer: Observer,
) -> anyhow::Result<Applied> {
    let (head, lines) = Lines::of(plan)?;
    let Some(prefix) = head.prefix.filter(|_| steps > 0) else {
        return apply_each(client, lines, observer).await;
    };
    Draft::ensure_room(steps)?;
    let cluster = Cluster::connect(client, observer.notice).await?.cluster;
    let request = BeginRequest {
        prefix,
        is_revert: true,
        ..BeginRequest::default()
    };
    let draft = Draft::begin(&cluster, &request, observer).await?;
    let is_current = head.deployed == Some(deployed(cluster.patient(), &request.prefix).await?);
    let applied = RefCell::new(Applied::default());
    let batches = stream::try_unfold((lines, None::<String>), async |(mut lines, after)| {
        let steps = next_batch(&mut lines)?;
        let last = steps.last().map(|step| step.key().to_owned());
        anyhow::Ok(last.is_some().then_some(((steps, after), (lines, last))))
    });
    let checks = batches.map_ok(|(steps, after)| {
        writes_of(
            &cluster,
            &request.prefix,
            after,
            steps,
            is_current,
            &applied,
        )
    });
    let writes = checks
        .try_buffered(AT_ONCE)
        .map_ok(|writes| stream::iter(writes).map(Ok));
    draft.upload(writes.try_flatten()).await?;
    let mut applied = applied.into_inner();
    applied.add_result(draft.commit().await?);
    Ok(applied)
}

/// The writes of the steps, whose keys follow `after`. It counts the steps that need none, or whose keys have changed.
///
/// An outdated plan writes nothing. It fails only if it would, so that a retry after its own change set gets a result.
async fn writes_of(
    cluster: &Cluster,
    prefix: &str,
    after: Option<String>,
    steps: Vec<Step>,
    is_current: bool,
    applied: &RefCell<Applied>,
) -> anyhow::Result<Vec<PlannedWrite>> {
    let keys: Vec<String> = steps.iter().map(|step| step.key().to_owned()).collect();
    let found = cluster.get(&keys).await?;
    let planned = cluster
        .patient()
        .planned_writes(prefix, after.as_deref(), &steps)
        .await?;
    let (mut writes, mut applied) = (Vec::new(), applied.borrow_mut());
    for ((write, may_be_unchanged), found) in planned.into_iter().zip(found) {
        let target = write.new.clone().map(change_sets::value);
        let (is_done, context) = match found {
            Found::Values(values, context) => (values == target.as_slice(), context),
            Found::Nothing(context) => (target.is_none(), context),
            Found::Unreadable(why) => bail!("cannot read {:?}: {why}", write.key),
        };
        if is_done {
            applied.already += 1;
        } else if may_be_unchanged && (is_current || context == write.context) {
            ensure!(is_current, Outdated);
            writes.push(write);
        } else {
            applied.changed.add(&write.key);
        }
    }
    Ok(writes)
}

/// For the plan of one key.
async fn apply_each(
    client: &Client,
    mut lines: Lines<'_>,
    observer: Observer,
) -> anyhow::Result<Applied> {
    let (retry, mut applied) = (
        Retry::new(PATIENCE).reporting(observer.notice),
        Applied::default(),
    );
    while let Some(Line::Step(step)) = lines.read()? {
        let reverted = revert(client, &step, &retry).await;
        match reverted.with_context(|| format!("cannot revert {:?}", step.key()))? {
            Reverted::Done if step.deletes() => applied.deleted += 1,
            Reverted::Done => applied.restored += 1,
            Reverted::Already => applied.already += 1,
            _ => applied.changed.add(step.key()),
        }
    }
    Ok(applied)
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
