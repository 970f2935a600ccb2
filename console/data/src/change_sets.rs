//! Change sets as the console lists and describes them. [`Draft`] makes one.

mod draft;

use std::{
    collections::{HashMap, HashSet},
    hash::{BuildHasher, RandomState},
    pin::pin,
};

use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use ringmaster_client::{Client, Error as ClientError, ErrorCode, admin::Content};
use ringmaster_ops::format;
use ringmaster_shared::{
    api::{
        change_sets::{
            ChangeSet, ChangeSetState, ChangeSetsQuery, ChangeSetsResponse, PlanEntry, PlannedValue,
        },
        data::LIST_PAGE_MAX,
    },
    key::Key,
};

use crate::{
    archive::Value,
    bulk::{AT_ONCE, Refused},
};

pub use self::draft::Draft;

/// All change sets that can change keys with this prefix, the latest first, also the hidden ones.
pub async fn list(
    client: &Client,
    prefix: &str,
    name: Option<&str>,
) -> Result<ChangeSetsResponse, ClientError> {
    let query = ChangeSetsQuery {
        prefix: prefix.to_owned(),
        name: name.map(str::to_owned),
        after: None,
        limit: Some(LIST_PAGE_MAX),
    };
    let mut listed = client.read(|node| node.change_sets(&query)).await?;
    for hidden in listed.hidden.iter().rev() {
        let at = hidden.later.min(listed.change_sets.len());
        listed.change_sets.insert(at, hidden.change_set.clone());
    }
    listed.hidden.clear();
    Ok(listed)
}

/// For people: the latest that have changed keys. With a name, also those that have not.
pub async fn recent(
    client: &Client,
    prefix: &str,
    name: Option<&str>,
    limit: usize,
) -> Result<ChangeSetsResponse, ClientError> {
    let mut listed = list(client, prefix, name).await?;
    listed
        .change_sets
        .retain(|set| set.keys > 0 || name.is_some());
    listed.more |= listed.change_sets.len() > limit;
    listed.change_sets.truncate(limit);
    Ok(listed)
}

/// Whether it has ended before it had decided on all its keys.
pub fn is_aborted(set: &ChangeSet) -> bool {
    set.ended_at.is_some() && set.counts.written() + set.counts.skipped < set.keys
}

/// An error by which the cluster has refused a change set becomes [`Refused`].
pub fn refusal(error: ClientError) -> anyhow::Error {
    if matches!(error.status(), Some(403 | 404 | 409 | 413))
        || error.is(ErrorCode::ReadOnly)
        || error.is_unsupported()
    {
        return Refused(error.why().to_owned()).into();
    }
    error.into()
}

/// The parts of the plans of these change sets, in their order.
pub fn plans<'a>(
    client: &'a Client,
    sets: &[&'a ChangeSet],
) -> impl Stream<Item = Result<(&'a ChangeSet, Vec<PlanEntry>), ClientError>> + use<'a> {
    let mut reads = Vec::new();
    for &set in sets {
        reads.extend((0..set.parts).map(|part| read_part(client, set, part)));
    }
    stream::iter(reads).buffered(AT_ONCE)
}

async fn read_part<'a>(
    client: &Client,
    set: &'a ChangeSet,
    part: u32,
) -> Result<(&'a ChangeSet, Vec<PlanEntry>), ClientError> {
    let read = Box::pin(client.read(move |node| node.read_plan(&set.id, part)));
    Ok((set, read.await?.entries))
}

/// The keys of some plans, as hashes.
#[derive(Debug, Clone, Default)]
pub struct PlannedKeys(HashSet<u64>);

impl PlannedKeys {
    /// The keys that these change sets have together given another value. They have the latest first.
    pub async fn read(client: &Client, sets: &[&ChangeSet]) -> Result<Self, ClientError> {
        let (mut ends, mut parts) = (HashMap::new(), pin!(plans(client, sets)));
        let hasher = RandomState::new();
        let hash = |value: Option<PlannedValue>| Some(hasher.hash_one(value?.value.as_str()));
        while let Some((_, entries)) = parts.try_next().await? {
            for entry in entries {
                if let Ok(key) = Key::new(&entry.key) {
                    let (old, _) = ends.entry(key.hash()).or_insert((None, hash(entry.new)));
                    *old = hash(entry.old);
                }
            }
        }
        ends.retain(|_, (old, new)| new.is_some() && old != new);
        Ok(Self(ends.into_keys().collect()))
    }

    pub fn contains(&self, key: &str) -> bool {
        Key::new(key).is_ok_and(|key| self.0.contains(&key.hash()))
    }
}

/// The first entries of a plan, for a screen.
pub async fn first_entries(
    client: &Client,
    set: &ChangeSet,
) -> Result<Vec<PlanEntry>, ClientError> {
    const ENTRIES: usize = 200;
    const PARTS: usize = 8;
    let (mut entries, mut parts) = (Vec::new(), pin!(plans(client, &[set]).take(PARTS)));
    while entries.len() < ENTRIES
        && let Some((_, part)) = parts.try_next().await?
    {
        entries.extend(part);
    }
    entries.truncate(ENTRIES);
    Ok(entries)
}

pub fn value(planned: PlannedValue) -> Value {
    Value {
        content: Content::of(planned.value, planned.raw),
        expires_at: planned.expires_at,
    }
}

pub fn planned(value: &Value) -> PlannedValue {
    let (text, raw) = value.content.to_fields();
    PlannedValue {
        value: text,
        raw,
        expires_at: value.expires_at,
    }
}

/// The name that a person has given it.
fn given_name(set: &ChangeSet) -> Option<&str> {
    set.name.as_deref().filter(|name| *name != set.id)
}

/// `change set 4711`, by its name or else its ID.
pub fn title(set: &ChangeSet) -> String {
    let name = given_name(set).map(format::shell_word);
    format!("change set {}", name.as_ref().unwrap_or(&set.id))
}

/// Its name, or for a revert what it undoes among `all`.
pub fn label(set: &ChangeSet, all: &[ChangeSet]) -> String {
    let name_of = |id: &str| {
        let target = all.iter().find(|other| other.id == id);
        target.and_then(given_name).unwrap_or(id).to_owned()
    };
    format::printable(&match (given_name(set), &set.reverts, &set.returns_to) {
        (Some(name), ..) => name.to_owned(),
        (_, Some(target), _) => format!("revert of {}", name_of(target)),
        (.., Some(target)) => format!("return to {}", name_of(target)),
        _ if set.is_revert => "revert".to_owned(),
        _ => "-".to_owned(),
    })
}

/// Its state, or `live`.
pub fn state_text(set: &ChangeSet) -> String {
    match set.state {
        ChangeSetState::Applied if set.is_live => "live".to_owned(),
        state => format::word(&state),
    }
}

/// `1 added, 2 replaced`.
pub fn counts_text(set: &ChangeSet) -> String {
    let counts = &set.counts;
    let all = [
        (counts.added, "added"),
        (counts.replaced, "replaced"),
        (counts.deleted, "deleted"),
        (counts.skipped, "skipped"),
    ];
    let some = all.into_iter().filter(|(keys, _)| *keys > 0);
    let texts: Vec<String> = some
        .map(|(keys, word)| format!("{} {word}", format::count(keys)))
        .collect();
    let (done, keys) = (
        format::count(counts.written() + counts.skipped),
        format::plural(set.keys as usize, "key"),
    );
    match set.state {
        _ if set.is_hidden => "hidden from this token".to_owned(),
        ChangeSetState::Applying => format!("{done} of {keys}"),
        _ if counts.written() + counts.skipped < set.keys => format!("at least {done} of {keys}"),
        _ if texts.is_empty() => "no change".to_owned(),
        _ => texts.join(", "),
    }
}

/// Why the cluster lacks the plan of a change set that has changed keys.
pub const NO_PLAN: &str =
    "its plan is gone after --no-undo, a purge, or the limits history.bytes and history.max_age";
