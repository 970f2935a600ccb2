//! The changes of one client in a period that the operator has named. The memory does not grow with their number.

use jiff::Timestamp;
use ringmaster_client::{
    Client, Result,
    admin::PAGE_MAX,
    history::{
        ChangeKind, Coverage, KeyHistory, KeyVersion, Keys, Planned, Skip, Step, VersionsQuery,
    },
};

use super::choice::is_named;
use crate::history::{has_effect, just_before};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Period {
    /// A token, an agent or an address.
    pub client: String,
    pub first: Timestamp,
    pub last: Timestamp,
    pub changes: u64,
    /// Changes in it whose client is unknown, so that they may be that one's.
    pub unattributed: u64,
}

impl Period {
    /// Counts its changes.
    pub async fn read(
        client: &Client,
        keys: &Keys,
        name: &str,
        (first, last): (Timestamp, Timestamp),
    ) -> Result<Self> {
        let mut period = Self {
            client: name.to_owned(),
            first,
            last,
            changes: 0,
            unattributed: 0,
        };
        let (mut changes, mut unattributed) = (0, 0);
        let count = |version: &KeyVersion| {
            changes += u64::from(period.has(version));
            // the author of a value with a TTL is never recorded
            unattributed += u64::from(version.clients.is_empty() && version.expires_at.is_none());
        };
        period.visit(client, keys, count).await?;
        (period.changes, period.unattributed) = (changes, unattributed);
        Ok(period)
    }

    fn has(&self, version: &KeyVersion) -> bool {
        (self.first..=self.last).contains(&version.at)
            && version.clients.iter().any(|id| is_named(id, &self.client))
    }

    /// `history` has the latest versions of a key since the period began. `None` if the client has not changed it.
    pub(super) async fn plan(
        &self,
        client: &Client,
        mut history: KeyHistory,
        coverage: &Coverage,
    ) -> Result<Option<Planned>> {
        // the client's last change, and the last change of another client before that
        let (mut own, mut other) = (None, None);
        let note = |version: &KeyVersion| match own {
            _ if !has_effect(version) => {}
            None if self.has(version) => own = Some(version.at),
            Some(_) if !self.has(version) => other = other.or(Some(version.at)),
            _ => {}
        };
        if history.more {
            self.visit(client, &Keys::Key(history.key.clone()), note)
                .await?;
        } else {
            history.versions.iter().for_each(note);
        }
        let Some(own) = own else {
            return Ok(None);
        };
        let mut last = history.versions.iter().filter(|version| version.at == own);
        let (mut to, mut still_holds) = (
            just_before(self.first),
            last.any(|last| is_state_of(&history, last)),
        );
        if let Some(other) = other.filter(|_| still_holds) {
            // the client has replaced what another one wrote in the period
            let query = Step::query(Keys::Key(history.key.clone()), other);
            let Some(since_other) = client.history(&query).await?.keys.pop() else {
                return Ok(Some(Planned::Skip(Skip::Unreadable)));
            };
            // tombstone GC changes the context of a deleted key
            still_holds =
                since_other.context == history.context || !(since_other.exists || history.exists);
            (to, history) = (other, since_other);
        }
        Ok(Some(match Step::plan(history, to, coverage) {
            planned @ (Planned::Equal | Planned::Skip(Skip::Unreadable)) => planned,
            _ if !still_holds => Planned::Skip(Skip::ChangedLater),
            planned => planned,
        }))
    }

    /// Visits all versions in the period; those of one key with the latest first.
    async fn visit(
        &self,
        client: &Client,
        keys: &Keys,
        mut each: impl FnMut(&KeyVersion),
    ) -> Result<()> {
        let query_of = |keys, until| VersionsQuery {
            since: Some(just_before(self.first)),
            until: Some(until),
            limit: Some(PAGE_MAX as usize),
            versions: Some(PAGE_MAX as usize),
            ..VersionsQuery::of(keys)
        };
        let mut queries = vec![query_of(keys.clone(), self.last)];
        while let Some(query) = queries.pop() {
            let page = client.history(&query).await?;
            queries.extend(page.next.map(|next| VersionsQuery {
                after: Some(next),
                ..query
            }));
            for history in page.keys {
                history.versions.iter().for_each(&mut each);
                let earliest = history.versions.iter().map(|version| version.at).min();
                if let Some(earliest) = earliest.filter(|_| history.more) {
                    queries.push(query_of(Keys::Key(history.key), just_before(earliest)));
                }
            }
        }
        Ok(())
    }
}

/// Whether the key has the value that `version` gave it, or like that none. Later changes do not count if they were undone.
fn is_state_of(history: &KeyHistory, version: &KeyVersion) -> bool {
    if !history.exists {
        return version.change == ChangeKind::Deleted || version.expires_at.is_some();
    }
    let is_same = |now: &KeyVersion| {
        now.value.is_some() && (&now.value, now.raw) == (&version.value, version.raw)
    };
    let mut current = history.versions.iter().filter(|now| now.current).peekable();
    current.peek().is_some() && current.all(is_same)
}
