//! Puts keys back as their history shows them at some time, in bounded memory.
//!
//! The preview writes a [plan](crate::plan), and [`apply`] carries that out.

use std::{cell::RefCell, fs::File, time::Duration};

use anyhow::bail;
use futures_util::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use ringmaster_client::{
    Client,
    admin::{Node, Retry},
    history::{Keys, Planned, Reverted, Skip, Step},
};
use ringmaster_shared::api::change_sets::{BeginRequest, ChangeSet, PlannedWrite};

use super::{Applied, Preview, period::Period};
use crate::{
    bulk::{AT_ONCE, BATCH_BYTES, Clock, Cluster, Observer},
    change_sets::{self, Draft, PlannedKeys},
    history::weaker,
    pipeline::{self, Expected, Failure, Round, Verdict, cut, repeat},
    plan::{self, Deployed, Head, Line, Lines, Outdated, Summary},
};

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
    /// These are deleted anyway if they had no value then, so that no part of a later change set stays.
    pub deployed_keys: PlannedKeys,
    /// Of the prefix, from before the preview.
    pub deployed: Option<Deployed>,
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

/// The keys whose values change sets have made since `to`. `None` if the cluster does not have all their plans.
pub async fn deployed_since(
    client: &Client,
    sets: &[ChangeSet],
    to: Timestamp,
) -> ringmaster_client::Result<Option<PlannedKeys>> {
    let is_later = |set: &&ChangeSet| set.keys > 0 && set.ended_at.is_none_or(|end| end > to);
    let later: Vec<&ChangeSet> = sets.iter().filter(is_later).collect();
    if !later.iter().all(|set| set.has_plan) {
        return Ok(None);
    }
    match PlannedKeys::read(client, &later).await {
        // the token may only read a shorter prefix
        Err(error) if error.status() == Some(403) => Ok(None),
        read => read.map(Some),
    }
}

/// Changes no key.
pub async fn preview(
    client: &Client,
    wanted: &Wanted,
    plan: &File,
    observer: Observer,
) -> anyhow::Result<Preview> {
    // without retries, so that a wrong endpoint fails at once
    let cluster_id = client.read(Node::status).await?.cluster.cluster_id;
    let patient = client.with_retry(Retry::new(PATIENCE).reporting(observer.notice));
    let head = Head {
        cluster_id,
        to: wanted.to,
        prefix: matches!(wanted.keys, Keys::Prefix(_)).then(|| wanted.keys.prefix().to_owned()),
        deployed: wanted.deployed.clone(),
        ..Head::default()
    };
    let mut writer = plan::Writer::new(plan, head)?;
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
                Planned::Delete(step) if wanted.deletes || wanted.deployed_keys.contains(&key) => {
                    (&mut preview.delete, Some(step))
                }
                Planned::Delete(_) => (&mut preview.created, None),
                Planned::Skip(why) => (preview.skipped.entry(why).or_default(), None),
                _ => {
                    preview.equal += 1;
                    continue;
                }
            };
            count.add(&key);
            step.map_or(Ok(()), |step| writer.add(&Line::Step(step)))?;
        }
        meter(keys, None);
        query.after = page.next;
        if query.after.is_none() {
            break;
        }
    }
    writer.finish(wanted.summary(&preview))?;
    Ok(preview)
}

fn steps_of(lines: Lines<'_>) -> impl Iterator<Item = anyhow::Result<Step>> {
    lines.filter_map(|line| match line {
        Ok(Line::Step(step)) => Some(Ok(step)),
        other => other.err().map(Err),
    })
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
    let is_current =
        head.deployed == Some(Deployed::read(cluster.patient(), &request.prefix).await?);
    let applied = RefCell::new(Applied::default());
    let size = |step: &Step| {
        (
            1,
            step.content().map_or(0, |content| content.stored_bytes()),
        )
    };
    let mut last = None;
    let checks = cut(stream::iter(steps_of(lines)), BATCH_BYTES, size).map_ok(|steps| {
        let after = std::mem::replace(&mut last, steps.last().map(|step| step.key().to_owned()));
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
    let planned = cluster
        .patient()
        .planned_writes(prefix, after.as_deref(), &steps);
    let (writes, wanted): (Vec<_>, Vec<_>) = (planned.await?.into_iter())
        .zip(&steps)
        .map(|((write, may_be_unchanged), step)| {
            let (context, was_absent) = (write.context.clone(), step.was_absent());
            let wanted = pipeline::Wanted {
                key: write.key.clone(),
                target: Vec::from_iter(write.new.clone().map(change_sets::value)),
                expected: if may_be_unchanged {
                    Expected::Version {
                        context,
                        was_absent,
                    }
                } else {
                    Expected::OneOf(Vec::new())
                },
            };
            (write, wanted)
        })
        .unzip();
    // no step has a deadline
    let compared = cluster
        .compare_batch(wanted, Clock::at(Timestamp::MIN))
        .await?;
    let (mut needed, mut applied) = (Vec::new(), applied.borrow_mut());
    for (write, compared) in writes.into_iter().zip(compared) {
        match compared?.verdict {
            Verdict::Equal => applied.already += 1,
            verdict if verdict.writes() && is_current => needed.push(write),
            verdict if verdict.writes() => bail!(Outdated),
            _ => applied.changed.add(&write.key),
        }
    }
    Ok(needed)
}

/// For the plan of one key.
async fn apply_each(
    client: &Client,
    lines: Lines<'_>,
    observer: Observer,
) -> anyhow::Result<Applied> {
    let applied = &RefCell::new(Applied::default());
    // each step comes with whether an attempt of it has failed, and so may have written the key
    let round = |mut open: Vec<(Step, bool)>| async move {
        let (step, has_failed) = open.remove(0);
        let reverted = client.revert(&step).await;
        let (mut applied, mut failure) = (applied.borrow_mut(), None);
        match reverted {
            Ok(Reverted::Already) if !has_failed => applied.already += 1,
            Ok(Reverted::Done | Reverted::Already) if step.deletes() => applied.deleted += 1,
            Ok(Reverted::Done | Reverted::Already) => applied.restored += 1,
            Ok(_) => applied.changed.add(step.key()),
            Err(error) => {
                let key = step.key().to_owned();
                failure = Some(Failure { key, error });
                open.push((step, true));
            }
        }
        Ok(Round { open, failure })
    };
    let steps = steps_of(lines).map(|step| Ok((step?, false)));
    let retry = Retry::new(PATIENCE).reporting(observer.notice);
    repeat(
        &retry,
        "revert",
        steps.collect::<anyhow::Result<_>>()?,
        round,
    )
    .await?;
    Ok(applied.take())
}
