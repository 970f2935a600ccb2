//! Undoes change sets by their plans, as a whole or not at all.

use std::{fs::File, pin::pin};

use anyhow::bail;
use futures_util::{TryStreamExt, stream};
use ringmaster_client::history::Skip;
use ringmaster_shared::api::change_sets::{
    BeginRequest, ChangeSet, ChangeSetState, ChangeSetsResponse,
};

use super::{
    Applied, Count, Preview,
    folding::Folded,
    order::{self, Obstacle, Scope},
};
use crate::{
    bulk::{Clock, Connected, Observer},
    change_sets::{self, Draft},
    pipeline::{Compared, Verdict},
    plan::{self, Deployed, Head, Line, Summary},
};

/// The outcome for a key that has neither the value to undo nor the old one. None of them touches a held lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Edits {
    Refuse,
    Overwrite,
    Keep,
}

/// The error of a revert that would leave these keys as they are.
#[derive(Debug, thiserror::Error)]
#[error("keys have changed since the change set")]
pub struct Edited {
    pub keys: Count,
    pub locks: Count,
}

pub struct Undo<'a> {
    pub connected: &'a Connected,
    pub set: &'a ChangeSet,
    pub scope: Scope,
    pub edits: Edits,
    pub clock: Clock,
    pub observer: Observer,
}

/// A revert whose plan is written, and that has changed nothing yet.
pub struct Prepared {
    pub preview: Preview,
    /// The number of change sets that it undoes.
    pub undone: usize,
    /// An earlier revert has done this.
    pub is_done: bool,
    draft: Option<Draft>,
}

impl Prepared {
    fn is_needed(&self) -> bool {
        !self.is_done || self.preview.steps() > 0
    }

    pub async fn apply(self, plan: &File) -> anyhow::Result<Applied> {
        let mut applied = Applied {
            already: self.preview.equal,
            ..Applied::default()
        };
        if let Some(draft) = self.draft {
            applied.add_result(plan::commit(plan, draft).await?);
        }
        Ok(applied)
    }
}

/// The change set that applies the plan with this head.
pub fn request(head: &Head) -> BeginRequest {
    BeginRequest {
        prefix: head.prefix.clone().unwrap_or_default(),
        is_revert: true,
        reverts: head.change_set.clone(),
        returns_to: head.returns_to.clone(),
        ..BeginRequest::default()
    }
}

impl Undo<'_> {
    fn head(&self) -> Head {
        let (id, is_after) = (Some(self.set.id.clone()), self.scope == Scope::After);
        Head {
            cluster_id: self.connected.id.to_string(),
            to: self.set.began_at,
            prefix: Some(self.set.prefix.clone()),
            change_set: id.clone().filter(|_| !is_after),
            returns_to: id.filter(|_| is_after),
            ..Head::default()
        }
    }

    /// For [`Prepared::apply`]. The comparison follows the beginning of the change set, so no deploy comes between.
    pub async fn prepare(&self, plan: &File) -> anyhow::Result<Prepared> {
        // a retry needs no change set, and so no free disk space
        if self.set.state == ChangeSetState::Reverted && self.scope != Scope::After {
            let retry = self.preview(plan).await?;
            if !retry.is_needed() {
                return Ok(retry);
            }
        }
        let cluster = &self.connected.cluster;
        if self.set.state == ChangeSetState::Applying {
            cluster.await_change_sets(&self.set.prefix).await?;
        }
        let draft = Draft::begin(cluster, &request(&self.head()), self.observer).await?;
        match self.preview(plan).await {
            Ok(prepared) if prepared.is_needed() => {
                let draft = Some(draft);
                Ok(Prepared { draft, ..prepared })
            }
            other => {
                draft.discard();
                other
            }
        }
    }

    /// Changes nothing. Its refusals are an [`Obstacle`] and [`Edited`].
    pub async fn preview(&self, plan: &File) -> anyhow::Result<Prepared> {
        let (cluster, prefix) = (&self.connected.cluster, &self.set.prefix);
        let listed = change_sets::list(cluster.patient(), prefix, None).await;
        let listed = listed.map_err(change_sets::refusal)?;
        let head = Head {
            deployed: Some(Deployed::of(&listed)),
            ..self.head()
        };
        let sets = with_hidden_of_0_10_0(listed);
        let target = sets.iter().find(|set| set.id == self.set.id);
        let target = target.ok_or(Obstacle::Unknown)?;
        let undone = order::undone(&sets, target, self.scope)?;
        let prefixes = sets.iter().map(|set| &*set.prefix).collect();
        let folded = Folded::read(cluster.patient(), &undone, prefixes, self.observer).await?;
        let is_done = order::is_done(&sets, target, self.scope, |longer| {
            folded.touched.contains(longer)
        })?;

        let (mut preview, mut writer) = (Preview::default(), plan::Writer::new(plan, head)?);
        let (mut progress, mut done) = (self.observer.counting("compared", folded.keys()), 0);
        let mut batches = pin!(cluster.compare(stream::iter(folded.wanted(is_done)), self.clock));
        while let Some(batch) = batches.try_next().await? {
            done += batch.len() as u64;
            progress(done);
            for compared in batch {
                let mut compared = compared?;
                if self.count(&mut compared, &mut preview) {
                    writer.add(&Line::of(&compared))?;
                }
            }
        }
        if self.edits != Edits::Keep && !preview.skipped.is_empty() {
            let mut take = |why| preview.skipped.remove(&why).unwrap_or_default();
            let (keys, locks) = (take(Skip::ChangedLater), take(Skip::Lock));
            bail!(Edited { keys, locks });
        }
        writer.finish(Summary::default())?;
        Ok(Prepared {
            preview,
            undone: undone.len(),
            is_done,
            draft: None,
        })
    }

    /// Returns whether the key has its old value afterwards.
    fn count(&self, compared: &mut Compared, preview: &mut Preview) -> bool {
        if compared.verdict == Verdict::Unexpected && self.edits == Edits::Overwrite {
            compared.verdict = Verdict::between(&compared.found, &compared.target);
            preview.overwritten.add(&compared.key);
        }
        let count = match compared.verdict {
            Verdict::Equal => {
                preview.equal += 1;
                return true;
            }
            Verdict::Add | Verdict::Replace => &mut preview.restore,
            Verdict::Delete => &mut preview.delete,
            Verdict::Unexpected => preview.skipped.entry(Skip::ChangedLater).or_default(),
            Verdict::Locked => preview.skipped.entry(Skip::Lock).or_default(),
        };
        count.add(&compared.key);
        compared.verdict.writes()
    }
}

/// A node of 0.10.0 lists no hidden change set, but reports when the latest one ended. That one counts as a deploy.
fn with_hidden_of_0_10_0(listed: ChangeSetsResponse) -> Vec<ChangeSet> {
    let mut sets = listed.change_sets;
    if let Some(end) = listed
        .hidden_until
        .filter(|_| sets.iter().all(|set| !set.is_hidden))
        && let Some(at) = sets.iter().position(|set| set.began_at < end)
    {
        let unknown = ChangeSet {
            id: "unknown".to_owned(),
            began_at: end,
            keys: 1,
            reverts: None,
            ..sets[at].clone()
        };
        sets.insert(at, unknown.hidden());
    }
    sets
}
