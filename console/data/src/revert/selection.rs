//! Reads the facts by which a revert chooses: the recorded change sets, and the latest change in the history.

use std::collections::BTreeSet;

use jiff::Timestamp;
use ringmaster_client::{
    Client, Result,
    admin::is_lock_value,
    history::{Coverage, Keys},
};
use ringmaster_shared::api::{
    change_sets::{ChangeSet, ChangeSetState},
    data::LIST_PAGE_MAX,
};

use super::choice::{self, Choice, is_named};
use crate::{
    change_sets,
    history::{CHANGES_MAX, Change, Wanted, changes, has_effect},
};

/// The change is usually among so many of the latest.
const FEW: usize = 20;

/// How the operator has named a change set.
#[derive(Debug, Clone, Copy)]
pub struct Selector<'a> {
    pub prefix: &'a str,
    /// A name or an ID. Without one, the latest change set is meant.
    pub name: Option<&'a str>,
    /// A token, an agent or an address.
    pub client: Option<&'a str>,
}

pub struct Selected {
    pub choice: Choice,
    /// Without a name: a write outside change sets that follows them, and which the operator may mean instead.
    pub later: Option<Change>,
}

impl Selector<'_> {
    /// Of the change sets with the name, those of exactly this prefix exclude the others.
    pub async fn list(&self, client: &Client) -> Result<Vec<ChangeSet>> {
        let listed = change_sets::list(client, self.prefix, self.name, LIST_PAGE_MAX);
        let mut sets = listed.await?.change_sets;
        if self.name.is_some() && sets.iter().any(|set| set.prefix == self.prefix) {
            sets.retain(|set| set.prefix == self.prefix);
        }
        Ok(sets)
    }

    /// With `aborts`, a change set that it means can no longer commit afterwards. So a job that was only paused does not
    /// take effect after its revert.
    pub async fn select(&self, client: &Client, aborts: bool) -> Result<Selected> {
        let mut sets = self.list(client).await?;
        if let Some(choice) = self.name.and_then(|_| choice::several_prefixes(&sets)) {
            return Ok(Selected {
                choice,
                later: None,
            });
        }
        let latest = choice::latest_position(&sets, self.prefix, self.client);
        for (at, set) in sets.iter_mut().enumerate() {
            let is_meant = self.name.is_some() || Some(at) == latest;
            if aborts && is_meant && set.state == ChangeSetState::Uncommitted {
                *set = client
                    .read(|node| node.abort_change_set(&set.id, false))
                    .await?;
            }
        }
        if self.name.is_some() {
            let choice = choice::named(&sets, self.prefix);
            return Ok(Selected {
                choice,
                later: None,
            });
        }
        let (keys, choice) = (
            Keys::Prefix(self.prefix.to_owned()),
            choice::latest(&sets, self.prefix, self.client),
        );
        let recent = &sets[..latest.map_or(0, |at| at + 1)];
        if recent
            .iter()
            .any(|set| set.state == ChangeSetState::Applying)
        {
            return Ok(Selected {
                choice,
                later: None,
            });
        }
        // a refused revert has written nothing
        let since = recent
            .iter()
            .filter(|set| !set.is_revert || set.state != ChangeSetState::Uncommitted)
            .map(|set| set.ended_at.unwrap_or(set.began_at))
            .max();
        let (mut later, _) = latest_change(client, &keys, self.client, since).await?;
        if later.is_some() {
            // asked afterwards, so that it covers a change set which is being applied
            let listed = change_sets::list(client, self.prefix, None, 1).await?;
            later = later.filter(|change| Some(change.version.at) > listed.hidden_until);
        }
        Ok(Selected { choice, later })
    }
}

/// The latest change that had an effect. Below a prefix it skips locks, which a rollback job may take itself.
pub async fn latest_change(
    client: &Client,
    keys: &Keys,
    client_name: Option<&str>,
    since: Option<Timestamp>,
) -> Result<(Option<Change>, Coverage)> {
    let is_wanted = |change: &Change| {
        let is_own = |name| change.version.clients.iter().any(|id| is_named(id, name));
        has_effect(&change.version) && client_name.is_none_or(is_own)
    };
    let (mut locks, mut wanted) = (
        BTreeSet::new(),
        Wanted {
            since,
            ..wanted(keys.clone(), FEW)
        },
    );
    loop {
        let found = changes(client, &wanted).await?;
        let earliest = found.changes.last().map(|change| change.version.at);
        for change in found.changes.into_iter().filter(is_wanted) {
            let is_of_key = matches!(keys, Keys::Key(_));
            if is_of_key || !(locks.contains(&change.key) || is_of_lock(client, &change).await?) {
                return Ok((Some(change), found.coverage));
            }
            locks.insert(change.key);
        }
        let Some(earliest) = earliest.filter(|_| found.more) else {
            return Ok((None, found.coverage));
        };
        (wanted.until, wanted.limit) = (Some(crate::history::just_before(earliest)), CHANGES_MAX);
    }
}

/// Whether the change has taken or released a lock.
async fn is_of_lock(client: &Client, change: &Change) -> Result<bool> {
    let wanted = Wanted {
        until: Some(change.version.at),
        has_values: true,
        ..wanted(Keys::Key(change.key.clone()), 1)
    };
    let change = match changes(client, &wanted).await {
        // the preview explains which permission it needs
        Err(error) if error.status() == Some(403) => None,
        found => found?.changes.pop(),
    };
    let versions = change
        .into_iter()
        .flat_map(|change| [Some(change.version), change.previous]);
    let mut values = versions.filter_map(|version| version?.value);
    Ok(values.any(|value| is_lock_value(&value)))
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
