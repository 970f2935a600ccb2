//! Change sets as the console lists and describes them. [`Draft`] makes one.

mod draft;

use std::pin::pin;

use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use ringmaster_client::{Client, Error as ClientError, ErrorCode, admin::Content};
use ringmaster_ops::format;
use ringmaster_shared::api::change_sets::{
    ChangeSet, ChangeSetState, ChangeSetsQuery, ChangeSetsResponse, PlanEntry, PlannedValue,
};

use crate::{
    archive::Value,
    bulk::{AT_ONCE, Refused},
};

pub use self::draft::Draft;

/// The change sets that can change keys with this prefix, the latest first.
pub async fn list(
    client: &Client,
    prefix: &str,
    name: Option<&str>,
    limit: usize,
) -> Result<ChangeSetsResponse, ClientError> {
    let query = ChangeSetsQuery {
        prefix: prefix.to_owned(),
        name: name.map(str::to_owned),
        after: None,
        limit: Some(limit),
    };
    client.read(|node| node.change_sets(&query)).await
}

/// An error by which the cluster has refused a change set becomes [`Refused`].
pub fn refusal(error: ClientError) -> anyhow::Error {
    if matches!(error.status(), Some(403 | 404 | 409 | 413)) || error.is(ErrorCode::ReadOnly) {
        return Refused(error.why().to_owned()).into();
    }
    error.into()
}

/// The parts of a plan, in their order.
pub fn plan<'a>(
    client: &'a Client,
    set: &'a ChangeSet,
) -> impl Stream<Item = Result<Vec<PlanEntry>, ClientError>> + 'a {
    let read = move |part| client.read(move |node| node.read_plan(&set.id, part));
    let parts = stream::iter(0..set.parts).map(read).buffered(AT_ONCE);
    parts.map_ok(|part| part.entries)
}

/// The first entries of a plan, for a screen.
pub async fn first_entries(
    client: &Client,
    set: &ChangeSet,
) -> Result<Vec<PlanEntry>, ClientError> {
    const ENTRIES: usize = 200;
    const PARTS: usize = 8;
    let (mut entries, mut parts) = (Vec::new(), pin!(plan(client, set).take(PARTS)));
    while entries.len() < ENTRIES
        && let Some(part) = parts.try_next().await?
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

/// `change set 4711`, by its name or else its ID.
pub fn title(set: &ChangeSet) -> String {
    let name = set.name.as_deref().map(format::shell_word);
    format!("change set {}", name.as_ref().unwrap_or(&set.id))
}

/// Its name, or for a revert what it undoes among `all`.
pub fn label(set: &ChangeSet, all: &[ChangeSet]) -> String {
    let name_of = |id: &String| {
        let target = all.iter().find(|other| other.id == *id);
        target
            .and_then(|target| target.name.clone())
            .unwrap_or_else(|| id.clone())
    };
    format::printable(&match (&set.name, &set.reverts) {
        (Some(name), _) => name.clone(),
        (None, Some(target)) => format!("revert of {}", name_of(target)),
        (None, None) if set.is_revert => "revert".to_owned(),
        (None, None) => "-".to_owned(),
    })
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
        ChangeSetState::Applying => format!("{done} of {keys}"),
        _ if counts.written() + counts.skipped < set.keys => format!("at least {done} of {keys}"),
        _ if texts.is_empty() => "no change".to_owned(),
        _ => texts.join(", "),
    }
}

/// Why the cluster lacks the plan of a change set that has changed keys.
pub const NO_PLAN: &str = "a plan is kept only if the change set has a name or history covers its prefix, \
                           and only until a purge or the limit history.bytes";
