//! Finds the change that an operator means: the one at a time, or the latest one of a client.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use ringmaster_client::{
    Client, Result,
    admin::is_lock_value,
    history::{Coverage, KeyHistory, KeyVersion, Keys},
};
use ringmaster_shared::api::top::REVERT_AGENT;

use super::{
    CHANGES_MAX, Change, Wanted, changes, has_effect, just_before,
    series::{PAUSE, Series, is_by, is_revert, is_unattributed, visit},
};

/// The change is usually among so many of the latest.
const FEW: usize = 20;

/// The changes in a period, of any kind, the latest first. A client is named by its token, agent or address.
pub async fn within(
    client: &Client,
    keys: &Keys,
    (from, until): (Timestamp, Timestamp),
    client_name: Option<&str>,
) -> Result<(Vec<KeyVersion>, Coverage)> {
    let wanted = Wanted {
        since: Some(just_before(from)),
        until: Some(until),
        ..wanted(keys.clone(), CHANGES_MAX)
    };
    let found = changes(client, &wanted).await?;
    let versions = found.changes.into_iter().map(|change| change.version);
    let own = versions.filter(|version| client_name.is_none_or(|name| is_by(version, name)));
    Ok((own.collect(), found.coverage))
}

/// The latest change that had an effect. It skips what a rollback job itself does: the locks below a prefix, and the
/// reverts of the named client.
pub async fn latest(
    client: &Client,
    keys: &Keys,
    client_name: Option<&str>,
) -> Result<(Option<KeyVersion>, Coverage)> {
    let is_wanted = |version: &KeyVersion| {
        let is_own =
            |name| is_by(version, name) && (name == REVERT_AGENT || !is_revert(&version.clients));
        has_effect(version) && client_name.is_none_or(is_own)
    };
    let (mut locks, mut coverage) = (BTreeSet::new(), Coverage::default());
    for limit in [FEW, CHANGES_MAX] {
        let found = changes(client, &wanted(keys.clone(), limit)).await?;
        coverage = found.coverage;
        for Change { key, version, .. } in found.changes {
            if !is_wanted(&version) || locks.contains(&key) {
                continue;
            }
            if matches!(keys, Keys::Key(_)) || !is_of_lock(client, &key, version.at).await? {
                return Ok((Some(version), coverage));
            }
            locks.insert(key);
        }
        if !found.more {
            return Ok((None, coverage));
        }
    }
    loop {
        let mut last = None::<(String, KeyVersion)>;
        let mut add = |history: &KeyHistory, version: &KeyVersion| {
            let is_later = last.as_ref().is_none_or(|(_, last)| version.at > last.at);
            if is_later && is_wanted(version) && !locks.contains(&history.key) {
                last = Some((history.key.clone(), version.clone()));
            }
        };
        visit(client, keys, Timestamp::UNIX_EPOCH, None, &mut add).await?;
        match last {
            Some((key, version)) if is_of_lock(client, &key, version.at).await? => {
                locks.insert(key);
            }
            last => return Ok((last.map(|(_, version)| version), coverage)),
        }
    }
}

/// The first change after a series that its client may have made too: it has no known client, and replaces a value of
/// that one. A coordinator that dies within a second of a deploy leaves such changes.
pub async fn possible_successor(
    client: &Client,
    keys: &Keys,
    (series, client_name): (&Series, &str),
    now: Timestamp,
) -> Result<Option<Timestamp>> {
    let (since, mut first_by_key) = (series.last + PAUSE, BTreeMap::new());
    let mut add = |history: &KeyHistory, version: &KeyVersion| {
        if is_unattributed(version) && has_effect(version) {
            let first = first_by_key.entry(history.key.clone());
            let first = first.or_insert(version.at);
            *first = version.at.min(*first);
        }
    };
    if since < now {
        visit(client, keys, since, Some(now), &mut add).await?;
    }
    let mut unknown: Vec<_> = first_by_key.into_iter().collect();
    unknown.sort_by_key(|(_, at)| *at);
    for (key, at) in unknown {
        let previous = change_at(client, &key, at, false).await?;
        let previous = previous.and_then(|change| change.previous);
        if previous.is_some_and(|version| is_by(&version, client_name)) {
            return Ok(Some(at));
        }
    }
    Ok(None)
}

/// Whether the change of this time has taken or released a lock.
async fn is_of_lock(client: &Client, key: &str, at: Timestamp) -> Result<bool> {
    let change = match change_at(client, key, at, true).await {
        // the preview explains which permission it needs
        Err(error) if error.status() == Some(403) => None,
        found => found?,
    };
    let versions = change
        .into_iter()
        .flat_map(|change| [Some(change.version), change.previous]);
    let mut values = versions.filter_map(|version| version?.value);
    Ok(values.any(|value| is_lock_value(&value)))
}

async fn change_at(
    client: &Client,
    key: &str,
    at: Timestamp,
    has_values: bool,
) -> Result<Option<Change>> {
    let wanted = Wanted {
        until: Some(at),
        has_values,
        ..wanted(Keys::Key(key.to_owned()), 1)
    };
    Ok(changes(client, &wanted).await?.changes.pop())
}

fn wanted(keys: Keys, limit: usize) -> Wanted {
    Wanted {
        keys,
        since: None,
        until: None,
        limit,
        has_values: false,
    }
}
