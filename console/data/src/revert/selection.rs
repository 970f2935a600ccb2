//! Reads what the operator has named: a change set, or the latest change of a key.

use ringmaster_client::{
    Client, Result,
    history::{Coverage, Keys},
};
use ringmaster_shared::api::change_sets::{ChangeSet, ChangeSetState};

use super::choice::{self, Choice};
use crate::{
    change_sets,
    history::{CHANGES_MAX, Change, Wanted, changes, has_effect, just_before},
};

/// The change is usually among so many of the latest.
const FEW: usize = 20;

/// How the operator has named a change set.
#[derive(Debug, Clone, Copy)]
pub struct Selector<'a> {
    pub prefix: &'a str,
    /// A name or an ID.
    pub name: &'a str,
}

impl Selector<'_> {
    /// Of the change sets with the name, those of exactly this prefix exclude the others.
    pub async fn list(&self, client: &Client) -> Result<Vec<ChangeSet>> {
        let listed = change_sets::list(client, self.prefix, Some(self.name));
        let mut sets = listed.await?.change_sets;
        sets.retain(|set| !set.is_hidden);
        if sets.iter().any(|set| set.prefix == self.prefix) {
            sets.retain(|set| set.prefix == self.prefix);
        }
        Ok(sets)
    }

    /// With `aborts`, a change set that it means can no longer commit afterwards. So a job that was only paused does not
    /// take effect after its revert.
    pub async fn select(&self, client: &Client, aborts: bool) -> Result<Choice> {
        let mut sets = self.list(client).await?;
        if let Some(choice) = choice::other_prefix(&sets, self.prefix) {
            return Ok(choice);
        }
        for set in &mut sets {
            if aborts && set.state == ChangeSetState::Uncommitted {
                let aborted = client.read(|node| node.abort_change_set(&set.id, false));
                *set = aborted.await?;
            }
        }
        Ok(choice::named(&sets))
    }
}

/// The latest change that had an effect.
pub async fn latest_change(client: &Client, keys: &Keys) -> Result<(Option<Change>, Coverage)> {
    let mut wanted = Wanted {
        keys: keys.clone(),
        since: None,
        until: None,
        limit: FEW,
        has_values: false,
    };
    loop {
        let found = changes(client, &wanted).await?;
        let earliest = found.changes.last().map(|change| change.version.at);
        let latest = found.changes.into_iter().find(|c| has_effect(&c.version));
        let Some(earliest) = earliest.filter(|_| found.more && latest.is_none()) else {
            return Ok((latest, found.coverage));
        };
        (wanted.until, wanted.limit) = (Some(just_before(earliest)), CHANGES_MAX);
    }
}
