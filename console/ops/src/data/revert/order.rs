//! A later deploy may rely on any key of its prefix, also on one that it has not changed. So no revert passes one.

use std::fmt;

use jiff::Timestamp;
use ringmaster_client::{Client, Result};
use ringmaster_shared::api::{
    change_sets::{ChangeSet, ChangeSetState, ChangeSetsQuery},
    data::LIST_PAGE_MAX,
};
use serde::{Deserialize, Serialize};

use crate::data::change_sets;

/// A place in the order of the change sets of a prefix.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Position {
    /// The ID of the latest change set before it. It is empty if there is none.
    after: String,
    /// When the latest of those ended that the token may not read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    hidden_until: Option<Timestamp>,
}

impl Position {
    pub(super) fn after(set: &ChangeSet) -> Self {
        Self {
            after: set.id.clone(),
            hidden_until: None,
        }
    }

    /// It is before any change set that is still being applied.
    pub(super) async fn current(client: &Client, prefix: &str) -> Result<Self> {
        let listed = match change_sets::list(client, prefix, None, LIST_PAGE_MAX).await {
            // a node of the previous release has none
            Err(error) if error.is_unsupported() => return Ok(Self::default()),
            listed => listed?,
        };
        let sets = listed.change_sets.into_iter().rev();
        let ended = sets
            .filter(|set| set.state != ChangeSetState::Uncommitted)
            .take_while(|set| set.state != ChangeSetState::Applying);
        Ok(Self {
            after: ended.last().map(|set| set.id).unwrap_or_default(),
            hidden_until: listed.hidden_until,
        })
    }

    pub(super) async fn later(&self, client: &Client, prefix: &str) -> Result<Later> {
        let query = ChangeSetsQuery {
            prefix: prefix.to_owned(),
            name: None,
            after: Some(self.after.clone()),
            limit: Some(LIST_PAGE_MAX),
        };
        let listed = client.read(|node| node.change_sets(&query)).await?;
        Ok(Later {
            sets: listed.change_sets,
            hidden: listed.hidden_until > self.hidden_until,
        })
    }
}

/// The change sets in effect that follow a [`Position`].
pub(super) struct Later {
    /// The latest first.
    pub sets: Vec<ChangeSet>,
    hidden: bool,
}

impl Later {
    /// Fails if the key is in the prefix of one of them.
    pub fn check(&self, key: &str, has_changed: bool) -> Result<(), Overtaken> {
        let later = self.sets.iter().filter(|set| key.starts_with(&set.prefix));
        let later: Vec<ChangeSet> = later.cloned().collect();
        if !self.hidden && later.is_empty() {
            return Ok(());
        }
        Err(Overtaken {
            key: key.to_owned(),
            later,
            hidden: self.hidden,
            has_changed,
        })
    }
}

/// The error of a revert that these later deploys prevent, the latest first.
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
