//! The changes of a key or prefix in the order of time, and the sentences about them.

pub mod diff;

use std::{cmp::Reverse, collections::BTreeMap};

use futures_util::future::join_all;
use jiff::{SignedDuration, Timestamp};
use ringmaster_client::{
    Client,
    admin::{Node, PAGE_MAX},
    history::{ChangeKind, Coverage, Gap, KeyHistory, KeyVersion, Keys, VersionsQuery},
};
use ringmaster_ops::format;
use ringmaster_shared::{
    api::{change_sets::ChangeSet, top::ClientId, versions::ALL_KEYS},
    id::NodeId,
    time::TimeFormat,
};
use serde::Serialize;

use crate::change_sets;

/// Of one listing.
pub const CHANGES_MAX: usize = 500;

#[derive(Debug, Clone, PartialEq)]
pub struct Wanted {
    pub keys: Keys,
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
    pub limit: usize,
    pub has_values: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Change {
    pub key: String,
    #[serde(flatten)]
    pub version: KeyVersion,
    /// The version before it, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous: Option<KeyVersion>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct Changes {
    /// The latest first.
    pub changes: Vec<Change>,
    /// There are earlier ones.
    pub more: bool,
    #[serde(flatten)]
    pub coverage: Coverage,
    /// The latest first. Only [`with_change_sets`] reads them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub change_sets: Vec<ChangeSet>,
    /// Why they cannot be listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change_sets_error: Option<String>,
}

impl Changes {
    /// Whether a change is later than all change sets, so that it is in none of them.
    pub fn follows_change_sets(&self, change: &Change) -> bool {
        let is_before = |set: &ChangeSet| match set.ended_at {
            Some(end) => end < change.version.at,
            None => set.keys == 0,
        };
        self.change_sets.iter().all(is_before)
    }
}

/// As [`changes`], and for a prefix also its change sets.
pub async fn with_change_sets(
    client: &Client,
    wanted: &Wanted,
) -> ringmaster_client::Result<Changes> {
    let Keys::Prefix(prefix) = &wanted.keys else {
        return changes(client, wanted).await;
    };
    let (found, sets) = tokio::join!(
        changes(client, wanted),
        change_sets::recent(client, prefix, None, usize::MAX)
    );
    let mut found = found?;
    found.change_sets_error = sets.as_ref().err().map(|error| error.why().to_owned());
    let is_in_time = |set: &ChangeSet| {
        wanted
            .since
            .is_none_or(|since| set.ended_at.unwrap_or(set.began_at) > since)
            && wanted.until.is_none_or(|until| set.began_at <= until)
    };
    let sets = sets.unwrap_or_default().change_sets.into_iter();
    found.change_sets = sets.filter(is_in_time).take(wanted.limit).collect();
    Ok(found)
}

pub async fn changes(client: &Client, wanted: &Wanted) -> ringmaster_client::Result<Changes> {
    // the keys that changed last need not be those that changed last before some time
    let latest = wanted.until.is_none();
    let mut query = VersionsQuery {
        since: wanted.since,
        until: wanted.until,
        latest,
        limit: Some(if latest {
            wanted.limit
        } else {
            PAGE_MAX as usize
        }),
        versions: Some(wanted.limit + 1),
        values: wanted.has_values,
        ..VersionsQuery::of(wanted.keys.clone())
    };
    let (mut all, mut known_from) = (Changes::default(), None);
    loop {
        let page = client.history(&query).await?;
        all.coverage = weaker(query.after.is_some().then_some(all.coverage), page.coverage);
        if latest && page.next.is_some() {
            known_from = page
                .keys
                .last()
                .and_then(|key| Some(key.versions.first()?.at));
            all.more = true;
        }
        for key in page.keys {
            known_from = known_from.max(key.versions.last().filter(|_| key.more).map(|v| v.at));
            all.more |= key.more;
            all.changes.extend(of_key(&key));
        }
        if let Keys::Prefix(_) = wanted.keys {
            all.changes
                .retain(|change| Some(change.version.at) >= known_from);
            all.changes.sort_by_key(|change| Reverse(change.version.at));
        }
        all.more |= all.changes.len() > wanted.limit;
        all.changes.truncate(wanted.limit);
        query.after = page.next.filter(|_| !latest);
        if query.after.is_none() {
            return Ok(all);
        }
    }
}

/// Without a last version whose predecessor is unknown, unless it is the only one.
fn of_key(history: &KeyHistory) -> Vec<Change> {
    let before = history.before.as_ref().filter(|_| !history.more);
    let earlier = history.versions.iter().skip(1).map(Some).chain([before]);
    let count = history.versions.len() - usize::from(history.more && history.versions.len() > 1);
    let change = |(version, previous): (&KeyVersion, Option<&KeyVersion>)| Change {
        key: history.key.clone(),
        version: version.clone(),
        previous: previous.cloned(),
    };
    history
        .versions
        .iter()
        .zip(earlier)
        .take(count)
        .map(change)
        .collect()
}

/// What holds for both pages.
pub(super) fn weaker(so_far: Option<Coverage>, page: Coverage) -> Coverage {
    let begin = |coverage: &Coverage| coverage.complete_since.unwrap_or(Timestamp::MAX);
    so_far
        .filter(|so_far| begin(so_far) > begin(&page))
        .unwrap_or(page)
}

/// With milliseconds. As an argument, this text stands for the end of its millisecond, so it includes that version.
pub fn time_text(at: Timestamp, times: &TimeFormat) -> String {
    times.full(at, 3)
}

pub fn just_before(at: Timestamp) -> Timestamp {
    at - SignedDuration::from_nanos(1)
}

/// Whether a version has certainly changed its key.
pub fn has_effect(version: &KeyVersion) -> bool {
    !version.unchanged && (version.current || !version.outcome_unknown)
}

/// `deploy (10.0.0.7)`, for the clients of one write.
pub fn authors_text(clients: &[ClientId]) -> String {
    let one = |client: &ClientId| match client.name() {
        name if name == client.address => name.to_owned(),
        name => format!("{name} ({})", client.address),
    };
    match clients {
        [] => "an unknown client".to_owned(),
        [only] => format::printable(&one(only)),
        [first, more @ ..] => format!("{} and {} more", format::printable(&one(first)), more.len()),
    }
}

impl Change {
    /// `deleted`, `unchanged`, or `changed (outcome unknown)`.
    pub fn kind(&self) -> String {
        let doubt = if self.version.outcome_unknown {
            " (outcome unknown)"
        } else {
            ""
        };
        if self.version.unchanged {
            return format!("unchanged{doubt}");
        }
        format::word(&self.version.change) + doubt
    }

    /// The arguments of `revert` that put its key back as it was before.
    pub fn undo_arguments(&self, times: &TimeFormat) -> Vec<String> {
        let at = self.version.at;
        let is_ambiguous = self
            .previous
            .as_ref()
            .is_some_and(|previous| time_text(previous.at, times) == time_text(at, times));
        let time = if is_ambiguous {
            times.full(at, 9)
        } else {
            time_text(at, times)
        };
        let mut words = vec!["--before".to_owned(), time];
        words.extend((self.version.change == ChangeKind::Created).then(|| "--delete".to_owned()));
        if self.key.starts_with('-') {
            return [words, vec!["--".to_owned(), self.key.clone()]].concat();
        }
        [vec![self.key.clone()], words].concat()
    }

    /// One field of its clients, each text once; `-` for none.
    pub fn clients(&self, field: impl Fn(&ClientId) -> &str) -> String {
        let mut texts: Vec<&str> = self
            .version
            .clients
            .iter()
            .map(field)
            .filter(|t| !t.is_empty())
            .collect();
        texts.sort_unstable();
        texts.dedup();
        match texts[..] {
            [] if self.version.clients.is_empty() => "unknown".to_owned(),
            [] => "-".to_owned(),
            [_] | [_, _] => texts.join(", "),
            [first, ..] => format!("{first} and {} more", texts.len() - 1),
        }
    }
}

/// The arguments of `revert` for these keys, with these flags and their values.
pub fn revert_arguments(keys: &Keys, flags: &[(&str, &str)]) -> Vec<String> {
    let words = |&(flag, value): &(&str, &str)| {
        if value.starts_with('-') {
            vec![format!("{flag}={value}")]
        } else {
            vec![flag.to_owned(), value.to_owned()]
        }
    };
    let flags = flags.iter().flat_map(words).collect();
    match keys {
        Keys::Key(key) if key.starts_with('-') => [flags, vec!["--".to_owned(), key.clone()]],
        Keys::Key(key) => [vec![key.clone()], flags],
        Keys::Prefix(prefix) if prefix.is_empty() => [words(&("--prefix", ALL_KEYS)), flags],
        Keys::Prefix(prefix) => [words(&("--prefix", prefix)), flags],
    }
    .concat()
}

/// Whether no member keeps the history of all these keys.
pub fn is_off(coverage: &Coverage) -> bool {
    let gaps = || coverage.missing.values();
    coverage.complete_since.is_none()
        && gaps().any(|gap| *gap == Gap::NotCovered)
        && !gaps().any(|gap| *gap == Gap::BeginsLater)
}

/// Whether the members that are down may have the latest changes alone.
pub fn is_outage(coverage: &Coverage) -> bool {
    let down = coverage
        .missing
        .values()
        .filter(|gap| **gap == Gap::Unreachable);
    coverage.complete_since.is_none() && down.count() > usize::from(is_off(coverage))
}

/// `the history is complete since …`, or why it is not.
pub fn completeness(coverage: &Coverage, times: &TimeFormat) -> String {
    match coverage.complete_since {
        Some(since) => format!("the history is complete since {}", time_text(since, times)),
        None => format!("the history is incomplete: {}", gaps(coverage)),
    }
}

/// [`gaps`] of a history that [`is_off`]. It names the covered prefixes among these keys, as after a forgotten slash.
pub async fn why_off(client: &Client, keys: &Keys, coverage: &Coverage) -> String {
    let status = client.read(Node::status).await.ok();
    let journals = status.iter().flat_map(|status| &status.storage.journals);
    let prefixes = journals.map(|journal| journal.prefix.as_str());
    let covered: Vec<&str> = prefixes
        .filter(|p| p.starts_with(keys.prefix()) && *p != keys.prefix())
        .collect();
    let Some(first) = covered.first() else {
        return gaps(coverage);
    };
    let all: Vec<String> = covered.iter().map(|prefix| format!("{prefix:?}")).collect();
    format!(
        "of the keys that begin with {:?}, history.prefixes covers only {}; try --prefix {}",
        keys.prefix(),
        all.join(" and "),
        format::shell_word(first)
    )
}

/// Why a history does not reach further back.
pub fn gaps(coverage: &Coverage) -> String {
    let mut by_gap: BTreeMap<Gap, Vec<&NodeId>> = BTreeMap::new();
    for (id, gap) in &coverage.missing {
        by_gap.entry(*gap).or_default().push(id);
    }
    let sentence = |(gap, ids): (Gap, Vec<&NodeId>)| {
        let names = format::names(&ids);
        match gap {
            Gap::NotCovered => {
                format!("the setting history.prefixes of {names} does not cover these keys")
            }
            Gap::BeginsLater => format!("the journals on {names} lack earlier changes"),
            Gap::TooOld => format!("the release on {names} keeps no history"),
            Gap::Gone => format!("{names} left the cluster"),
            Gap::Unreachable => format!("{names} did not answer"),
        }
    };
    let all: Vec<String> = by_gap.into_iter().map(sentence).collect();
    if all.is_empty() {
        return "history was enabled after that time".to_owned();
    }
    all.join("; ")
}

/// The node's time, if history covers the prefix: a revert to it undoes what follows. It never delays the caller for long.
pub async fn time_to_revert_to(client: &Client, prefix: &str) -> Option<Timestamp> {
    const PATIENCE: std::time::Duration = std::time::Duration::from_secs(1);
    let read = async {
        let status = client.read(Node::status).await.ok()?;
        let mut journals = status.storage.journals.iter();
        journals.find(|journal| prefix.starts_with(&journal.prefix))?;
        let query = VersionsQuery::of(Keys::Key(prefix.to_owned()));
        Some(client.history(&query).await.ok()?.coverage.read_at)
    };
    tokio::time::timeout(PATIENCE, read).await.ok()?
}

/// For the preview of a delete of `keys` keys with this prefix: whether it can be reverted. `None` if that is unknown.
pub async fn outlook(client: &Client, prefix: &str, keys: u64) -> Option<String> {
    /// Of the versions and the author of a delete, without the key and the value.
    const ENTRY_BYTES: u64 = 200;
    let status = client.read(Node::status).await.ok()?;
    let journals = &status.storage.journals;
    let Some(journal) = journals
        .iter()
        .find(|journal| prefix.starts_with(&journal.prefix))
    else {
        return Some(
            "history.prefixes does not cover this whole prefix, so `revert` may not undo the delete"
                .to_owned(),
        );
    };
    let query = VersionsQuery {
        limit: Some(1),
        ..VersionsQuery::of(Keys::Prefix(prefix.to_owned()))
    };
    let coverage = client.history(&query).await.ok()?.coverage;
    if coverage.complete_since.is_none() {
        let why = completeness(&coverage, &TimeFormat::Script);
        return Some(format!("{why}, so `revert` may not undo the delete"));
    }
    let members = client.read(Node::members).await.ok()?.cluster_members;
    let statuses = join_all(
        members
            .values()
            .map(|member| client.node(&member.address).status()),
    )
    .await;
    if let Some(full) = statuses
        .iter()
        .flatten()
        .chain([&status])
        .find(|status| status.storage.read_only && !status.storage.stuck)
    {
        let id = &full.node.id;
        return Some(format!(
            "{id} keeps no history while its disk is nearly full, so `revert` may not undo the delete"
        ));
    }
    let sizes = client.read(|node| node.sizes(prefix, 1)).await.ok()?;
    let replication = &status.replication;
    let copies = u64::from(replication.replication_factor).min(replication.total_nodes as u64);
    let needed =
        (sizes.total.bytes + keys * ENTRY_BYTES) * copies / (replication.total_nodes as u64).max(1);
    // a journal is trimmed in whole segments, and the estimate has only the average key and node
    Some(if needed > journal.limit_bytes / 2 {
        format!(
            "its history takes about {} on each node, and history.bytes is {}, so `revert` may not undo all of it",
            format::bytes(needed),
            format::bytes(journal.limit_bytes)
        )
    } else if sizes.total.expiring > 0 {
        "history covers this prefix, but not its keys with a TTL; `revert` can restore only the others, unless they were current at a purge".to_owned()
    } else {
        "history covers this prefix and has room, so `revert` can undo the delete, except for values that were current at a purge".to_owned()
    })
}
