//! Undoes one change set by its plan: each key that still has the new value gets the old one again.
//!
//! A later deploy may rely on any key of its prefix, also on one that it has not changed. So deploys are undone in reverse order.

use std::{fmt, pin::pin};

use anyhow::bail;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use ringmaster_client::history::Skip;
use ringmaster_shared::api::{
    change_sets::{
        BeginRequest, ChangeSet, ChangeSetsQuery, ChangeSetsResponse, PlanEntry, PlannedWrite,
    },
    data::LIST_PAGE_MAX,
};

use super::{Applied, Preview};
use crate::{
    archive::Value,
    bulk::{AT_ONCE, Cluster, Found, Observer},
    change_sets::{self, Draft},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Equal,
    Restore,
    Delete,
    ChangedLater,
}

/// `found` has the siblings of the key. A value whose deadline has passed is the same as none.
fn verdict(old: Option<&Value>, new: Option<&Value>, found: &[Value], now: Timestamp) -> Verdict {
    let holds = |planned: Option<&Value>| match (found, planned) {
        ([], planned) => planned.is_none_or(|value| value.is_due(now)),
        ([only], Some(planned)) => only.continues(planned),
        _ => false,
    };
    match old.filter(|old| !old.is_due(now)) {
        // first, because the change set may only have moved the deadline
        Some(old) if holds(new) && found != std::slice::from_ref(old) => Verdict::Restore,
        _ if holds(old) => Verdict::Equal,
        None if holds(new) => Verdict::Delete,
        _ => Verdict::ChangedLater,
    }
}

/// The error of an undo that these later deploys prevent, the latest first.
#[derive(Debug)]
pub struct Overtaken {
    pub key: String,
    pub later: Vec<ChangeSet>,
    /// There is one more, which the token may not read.
    pub hidden: bool,
    /// The key has neither the old nor the new value, so the deploys may not be independent.
    pub has_changed: bool,
}

impl fmt::Display for Overtaken {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let verb = if self.has_changed {
            "have changed"
        } else {
            "rely on"
        };
        write!(
            f,
            "a later change set is in effect, and may {verb} {:?}",
            self.key
        )
    }
}

impl std::error::Error for Overtaken {}

pub struct Undo<'a> {
    pub cluster: &'a Cluster,
    pub set: &'a ChangeSet,
    /// The cluster's time.
    pub now: Timestamp,
    /// The operator knows that no later deploy relies on it. One that has changed its keys still prevents the undo:
    /// the revert of that one would restore values of a deploy that counts as reverted.
    pub out_of_order: bool,
    pub observer: Observer,
}

impl Undo<'_> {
    /// Changes nothing.
    pub async fn preview(&self) -> anyhow::Result<Preview> {
        let (mut preview, mut keys) = (Preview::default(), 0);
        let mut progress = self.observer.counting("compared", self.set.keys);
        {
            let mut parts = pin!(self.compare(&mut preview).await?);
            while parts.try_next().await?.is_some() {
                keys += self.set.keys / u64::from(self.set.parts);
                progress(keys);
            }
        }
        Ok(preview)
    }

    pub async fn apply(&self) -> anyhow::Result<(Preview, Applied)> {
        let request = BeginRequest {
            prefix: self.set.prefix.clone(),
            reverts: Some(self.set.id.clone()),
            ..BeginRequest::default()
        };
        let draft = Draft::begin(self.cluster, &request, self.observer).await?;
        let mut preview = Preview::default();
        let writes = self
            .compare(&mut preview)
            .await?
            .map_ok(|writes| stream::iter(writes).map(Ok));
        draft.upload(writes.try_flatten()).await?;
        let mut applied = Applied {
            already: preview.equal,
            ..Applied::default()
        };
        applied.add_result(draft.commit().await?);
        Ok((preview, applied))
    }

    /// The writes that undo each part of the plan.
    async fn compare(
        &self,
        preview: &mut Preview,
    ) -> anyhow::Result<impl Stream<Item = anyhow::Result<Vec<PlannedWrite>>>> {
        let query = ChangeSetsQuery {
            prefix: self.set.prefix.clone(),
            name: None,
            after: Some(self.set.id.clone()),
            limit: Some(LIST_PAGE_MAX),
        };
        let later = self
            .cluster
            .patient()
            .read(|node| node.change_sets(&query))
            .await?;
        let parts = change_sets::plan(self.cluster.patient(), self.set);
        let parts = parts.map_err(change_sets::refusal);
        let reads = parts.map_ok(|entries| async {
            let keys: Vec<String> = entries.iter().map(|entry| entry.key.clone()).collect();
            let found = self.cluster.get(&keys).await?;
            anyhow::Ok(entries.into_iter().zip(found))
        });
        Ok(reads.try_buffered(AT_ONCE).map(move |part| {
            let writes = part?.map(|(entry, found)| self.undo(entry, found, &later, preview));
            writes.filter_map(Result::transpose).collect()
        }))
    }

    fn undo(
        &self,
        entry: PlanEntry,
        found: Found,
        later: &ChangeSetsResponse,
        preview: &mut Preview,
    ) -> anyhow::Result<Option<PlannedWrite>> {
        let PlanEntry { key, old, new } = entry;
        let (found, context) = match found {
            Found::Values(values, context) => (values, context),
            Found::Nothing(context) => (Vec::new(), context),
            Found::Unreadable(why) => bail!("cannot read {key:?}: {why}"),
        };
        let [before, after] = [old.clone(), new].map(|value| value.map(change_sets::value));
        let verdict = verdict(before.as_ref(), after.as_ref(), &found, self.now);
        let has_changed = verdict == Verdict::ChangedLater;
        if has_changed || !self.out_of_order {
            let (hidden, later) = (later.hidden_until.is_some(), later.change_sets.iter());
            let later = later.filter(|set| key.starts_with(&set.prefix));
            let later: Vec<ChangeSet> = later.cloned().collect();
            if hidden || !later.is_empty() {
                bail!(Overtaken {
                    key,
                    later,
                    hidden,
                    has_changed
                });
            }
        }
        let (count, new) = match verdict {
            Verdict::Restore => (&mut preview.restore, old),
            Verdict::Delete => (&mut preview.delete, None),
            Verdict::Equal => {
                preview.equal += 1;
                return Ok(None);
            }
            Verdict::ChangedLater => {
                preview
                    .skipped
                    .entry(Skip::ChangedLater)
                    .or_default()
                    .add(&key);
                return Ok(None);
            }
        };
        count.add(&key);
        Ok(Some(PlannedWrite { key, context, new }))
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_client::admin::Content;

    use super::*;

    /// `a`, or `a5` for one that expires at second 5. The time is second 4.
    fn values(words: &str) -> Vec<Value> {
        let value = |word: &str| Value {
            content: Content::Raw(word[..1].into()),
            expires_at: word[1..]
                .parse()
                .ok()
                .and_then(|at| Timestamp::from_second(at).ok()),
        };
        words.split_whitespace().map(value).collect()
    }

    #[test]
    fn only_keys_that_still_have_the_new_value_go_back() {
        use Verdict::{ChangedLater, Delete, Equal, Restore};
        let now = Timestamp::from_second(4).expect("a time");
        for (old, new, found, wanted) in [
            ("a", "b", "b", Restore),
            ("a", "", "", Restore),
            ("", "b", "b", Delete),
            ("a", "b", "a", Equal),
            ("a", "a", "a", Equal),
            ("", "b", "", Equal),
            ("a", "b", "c", ChangedLater),
            ("a", "b", "", ChangedLater),
            ("a", "", "c", ChangedLater),
            ("a", "b", "b c", ChangedLater),
            ("a", "b", "b9", ChangedLater),
            ("a5", "", "", Restore),
            ("a3", "", "", Equal),
            ("a3", "b", "b", Delete),
            ("a", "b3", "", Restore),
            ("a", "b5", "b9", Restore),
            ("a5", "a9", "a9", Restore),
        ] {
            let got = verdict(
                values(old).first(),
                values(new).first(),
                &values(found),
                now,
            );
            assert_eq!(got, wanted, "{old} -> {new}, and then {found}");
        }
    }
}
