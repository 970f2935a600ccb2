//! The keys that clients have written since the live deploy of their prefix.

use std::{
    collections::{BTreeSet, HashMap},
    pin::pin,
};

use futures_util::{TryStreamExt, stream};
use jiff::Timestamp;
use ringmaster_client::{
    Client, ErrorKind,
    admin::PAGE_MAX,
    history::{Keys, VersionsQuery},
};
use ringmaster_shared::api::change_sets::{ChangeSet, overlap};
use serde::Serialize;

use crate::{
    bulk::{Clock, Cluster},
    change_sets::{self, PlannedKeys},
    history::has_effect,
    pipeline::{Expected, Verdict, Wanted},
};

/// Of one deploy.
const KEYS_MAX: usize = 10_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct WrittenSince {
    /// The ID of the live deploy.
    pub change_set: String,
    /// Without those that have a TTL.
    pub keys: BTreeSet<String>,
    /// There may be further ones.
    pub more: bool,
}

/// For each live one among `sets` that has such keys. `sets` are all that overlap `prefix`, the latest first.
pub async fn written_since(
    client: &Client,
    prefix: &str,
    sets: &[ChangeSet],
) -> anyhow::Result<Vec<WrittenSince>> {
    let mut all = Vec::new();
    for (at, live) in sets.iter().enumerate().filter(|(_, set)| set.is_live) {
        let prefix = std::cmp::max_by_key(prefix, &*live.prefix, |prefix| prefix.len());
        let (later, earlier) = sets.split_at(at);
        let mut written = WrittenSince {
            change_set: live.id.clone(),
            ..WrittenSince::default()
        };
        let restored = find(client, prefix, live, later, &mut written).await?;
        written
            .keys
            .extend(edited_among(client, restored, earlier).await?);
        all.extend((!written.keys.is_empty()).then_some(written));
    }
    Ok(all)
}

/// Adds the keys whose latest write is a client's, by key history or else by the stored values.
/// Returns those whose latest write is that of a `later` change set.
async fn find(
    client: &Client,
    prefix: &str,
    live: &ChangeSet,
    later: &[ChangeSet],
    written: &mut WrittenSince,
) -> anyhow::Result<BTreeSet<String>> {
    let mut query = VersionsQuery {
        since: live.ended_at,
        limit: Some(PAGE_MAX as usize),
        versions: Some(4),
        ..VersionsQuery::of(Keys::Prefix(prefix.to_owned()))
    };
    written.keys.extend(
        live.counts
            .skipped_keys
            .iter()
            .filter(|key| key.starts_with(prefix))
            .cloned(),
    );
    let (mut restored, mut plans) = (BTreeSet::new(), HashMap::new());
    loop {
        let page = match client.history(&query).await {
            // nodes of 0.10.0 know only the writes of their history
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                written.more = true;
                return Ok(restored);
            }
            page => page?,
        };
        for history in page.keys {
            let latest = history.versions.iter().find(|version| has_effect(version));
            let mut covering = later
                .iter()
                .filter(|set| history.key.starts_with(&set.prefix));
            let Some(latest) = latest.filter(|version| version.expires_at.is_none()) else {
                continue;
            };
            if covering.clone().any(|set| set.is_live) {
                continue;
            }
            let is_during = |set: &&ChangeSet| {
                set.began_at <= latest.at && set.ended_at.is_none_or(|end| latest.at <= end)
            };
            let is_deployed = match covering.find(is_during) {
                Some(set) => {
                    if !plans.contains_key(&set.id) {
                        plans.insert(&set.id, readable(client, set).await?);
                    }
                    let keys: &Option<PlannedKeys> = &plans[&set.id];
                    let is_planned =
                        |keys: &PlannedKeys| !history.exists || keys.contains(&history.key);
                    keys.as_ref().is_none_or(is_planned)
                }
                None => false,
            };
            let keys = if is_deployed {
                &mut restored
            } else {
                &mut written.keys
            };
            keys.insert(history.key);
        }
        query.after = page.next;
        written.more = query.after.is_some();
        if written.keys.len() + restored.len() >= KEYS_MAX {
            return Ok(restored);
        }
        if !written.more {
            let complete_since = page.coverage.complete_since;
            if query.stored || complete_since.is_some_and(|time| Some(time) <= query.since) {
                return Ok(restored);
            }
            query.stored = true;
        }
    }
}

/// `None` if the plan is gone, or the token may not read it.
async fn readable(client: &Client, set: &ChangeSet) -> anyhow::Result<Option<PlannedKeys>> {
    if !set.has_plan {
        return Ok(None);
    }
    match PlannedKeys::read(client, &[set]).await {
        Err(error) if error.status() == Some(403) => Ok(None),
        read => Ok(Some(read?)),
    }
}

/// A revert restores the edits that its deploy had replaced. These keys differ from what the `earlier` plans left.
async fn edited_among(
    client: &Client,
    mut keys: BTreeSet<String>,
    earlier: &[ChangeSet],
) -> anyhow::Result<Vec<String>> {
    let (cluster, mut edited) = (Cluster::new(client, |_| {}), Vec::new());
    let own = earlier
        .iter()
        .filter(|set| set.keys > 0 && overlap(&set.prefix, &earlier[0].prefix));
    let sets: Vec<&ChangeSet> = own.take_while(|set| set.has_plan).collect();
    let mut parts = pin!(change_sets::plans(client, &sets));
    while !keys.is_empty() {
        let entries = match parts.try_next().await {
            Ok(Some((_, entries))) => entries,
            Err(error) if error.status() != Some(403) => return Err(error.into()),
            _ => break,
        };
        let wanted = entries.into_iter().filter(|entry| keys.remove(&entry.key));
        let wanted = wanted.map(|entry| {
            Ok(Wanted {
                key: entry.key,
                target: Vec::from_iter(entry.new.map(change_sets::value)),
                expected: Expected::Anything,
            })
        });
        let mut batches = pin!(cluster.compare(stream::iter(wanted), Clock::at(Timestamp::now())));
        while let Some(batch) = batches.try_next().await? {
            for compared in batch {
                let compared = compared?;
                edited.extend((compared.verdict != Verdict::Equal).then_some(compared.key));
            }
        }
    }
    Ok(edited)
}
