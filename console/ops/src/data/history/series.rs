//! Finds the *series* of a change: all changes of its client around it, of any kind, between two pauses.
//! The memory does not grow with the number of changes.
//!
//! The journal does not mark the run of a job. So a series also reports the changes near it that may belong to the same run.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use ringmaster_client::{
    Client, Result,
    admin::PAGE_MAX,
    history::{ChangeKind, KeyHistory, KeyVersion, Keys, VersionsQuery},
};
use ringmaster_shared::api::top::{ClientId, REVERT_AGENT};
use serde::Serialize;
use tokio::time::sleep;

use super::{has_effect, just_before};

/// Changes of one client that are further apart belong to different series.
pub const PAUSE: SignedDuration = SignedDuration::from_secs(2);
/// The first search goes so far in both directions, and each further one four times as far.
const REACH: SignedDuration = SignedDuration::from_secs(20);
/// How far a neighbour of a series may be from it.
const NEAR: SignedDuration = SignedDuration::from_secs(10);
/// How long a job may pause, for example while it waits for a node that hangs.
pub const JOB_PAUSE: SignedDuration = SignedDuration::from_mins(2);

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Series {
    pub clients: Vec<ClientId>,
    pub first: Timestamp,
    pub last: Timestamp,
    pub changes: u64,
    /// Changes at that time whose client is unknown, so that they may belong to it.
    pub unattributed: u64,
    /// The nearest changes of the same client before and after it, within [`NEAR`].
    pub neighbours: Vec<Timestamp>,
    #[serde(skip)]
    authors: Authors,
}

/// Whose changes belong to a series.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Authors {
    Exactly(Vec<ClientId>),
    /// These tokens and agents. Behind NAT or a proxy, one client has several addresses.
    AtAnyAddress(BTreeSet<(String, String)>),
    /// Each client with this token, agent or address.
    Named(String),
}

/// The changes within [`JOB_PAUSE`] of a series that do not belong to it, but may belong to its job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Left {
    /// The token of the series, or else its agent, or else its address.
    pub client: String,
    /// By that client, at any address.
    pub changes: u64,
    /// Changes whose client is unknown.
    pub unattributed: u64,
    /// The period of the series and of that client's changes.
    pub from: Timestamp,
    pub until: Timestamp,
}

impl Authors {
    /// For the series of a version that the operator has selected by this `name`.
    fn of(clients: &[ClientId], name: Option<&str>) -> Self {
        let is_token_or_agent = |name| {
            clients
                .iter()
                .any(|id| id.token == name || id.agent == name)
        };
        if name.is_some_and(is_token_or_agent) {
            Self::AtAnyAddress(without_addresses(clients))
        } else {
            Self::Exactly(clients.to_vec())
        }
    }

    fn wrote(&self, version: &KeyVersion) -> bool {
        match self {
            Self::Exactly(clients) => version.clients == *clients,
            Self::AtAnyAddress(clients) => without_addresses(&version.clients) == *clients,
            Self::Named(name) => is_by(version, name),
        }
    }
}

fn without_addresses(clients: &[ClientId]) -> BTreeSet<(String, String)> {
    let names = |id: &ClientId| (id.token.clone(), id.agent.clone());
    clients.iter().map(names).collect()
}

/// Whether one of its clients has this token, agent or address.
pub(super) fn is_by(version: &KeyVersion, name: &str) -> bool {
    let is_named = |id: &ClientId| id.token == name || id.agent == name || id.address == name;
    version.clients.iter().any(is_named)
}

pub(super) fn is_revert(clients: &[ClientId]) -> bool {
    !clients.is_empty() && clients.iter().all(|id| id.agent == REVERT_AGENT)
}

/// The author of a value with a TTL is never recorded.
pub fn is_unattributed(version: &KeyVersion) -> bool {
    version.clients.is_empty() && version.expires_at.is_none()
}

/// The changes within one second: the first, the last, and their number.
type Second = (Timestamp, Timestamp, u64);

fn count(seconds: &mut BTreeMap<i64, Second>, at: Timestamp) {
    let (first, last, count) = seconds.entry(at.as_second()).or_insert((at, at, 0));
    (*first, *last, *count) = (at.min(*first), at.max(*last), *count + 1);
}

/// The seconds around `at` that no pause separates, as one.
fn joined(seconds: &BTreeMap<i64, Second>, at: Timestamp) -> Second {
    let mut all = (at, at, 0);
    for &(first, last, count) in seconds.range(at.as_second()..).map(|(_, second)| second) {
        if first > all.1 + PAUSE {
            break;
        }
        all = (all.0.min(first), all.1.max(last), all.2 + count);
    }
    for &(first, last, count) in seconds
        .range(..at.as_second())
        .rev()
        .map(|(_, second)| second)
    {
        if last < all.0 - PAUSE {
            break;
        }
        all = (first, all.1, all.2 + count);
    }
    all
}

impl Series {
    /// Of a version whose clients are known, and which the operator has selected by `client_name`. `None` if they are
    /// still writing.
    pub async fn around(
        client: &Client,
        keys: &Keys,
        version: &KeyVersion,
        client_name: Option<&str>,
    ) -> Result<Option<Self>> {
        let authors = Authors::of(&version.clients, client_name);
        let (mut reach, mut has_waited) = (REACH, false);
        loop {
            let (from, to) = (version.at - reach, version.at + reach);
            let (mut own, mut unknown) = (BTreeMap::new(), BTreeMap::new());
            let mut add = |_: &KeyHistory, other: &KeyVersion| {
                if authors.wrote(other) {
                    count(&mut own, other.at);
                } else if is_unattributed(other) {
                    count(&mut unknown, other.at);
                }
            };
            let read_at = visit(client, keys, from, Some(to), &mut add).await?;
            let (first, last, changes) = joined(&own, version.at);
            let (begin, end) = (first - PAUSE, last + PAUSE);
            if end > read_at {
                if std::mem::replace(&mut has_waited, true) {
                    return Ok(None);
                }
                // twice the pause allows for a coordinator whose clock is ahead
                sleep(end.duration_since(read_at).min(PAUSE * 2).unsigned_abs()).await;
            } else if first - NEAR < from || last + NEAR > to {
                reach *= 4;
            } else {
                let near = unknown
                    .values()
                    .filter(|(first, last, _)| *last >= begin && *first <= end);
                let earlier = own
                    .values()
                    .map(|second| second.1)
                    .rfind(|at| (first - NEAR..first).contains(at));
                let later = own
                    .values()
                    .map(|second| second.0)
                    .find(|at| *at > last && *at <= last + NEAR);
                return Ok(Some(Self {
                    clients: version.clients.clone(),
                    first,
                    last,
                    changes,
                    unattributed: near.map(|(.., count)| count).sum(),
                    neighbours: earlier.into_iter().chain(later).collect(),
                    authors,
                }));
            }
        }
    }

    /// All changes of the client with this token, agent or address in a period, whatever pauses they have.
    pub async fn within(
        client: &Client,
        keys: &Keys,
        client_name: &str,
        (first, last): (Timestamp, Timestamp),
    ) -> Result<Self> {
        let (mut changes, mut unattributed) = (0, 0);
        let mut add = |_: &KeyHistory, version: &KeyVersion| {
            changes += u64::from(is_by(version, client_name));
            unattributed += u64::from(is_unattributed(version));
        };
        visit(client, keys, just_before(first), Some(last), &mut add).await?;
        Ok(Self {
            clients: Vec::new(),
            first,
            last,
            changes,
            unattributed,
            neighbours: Vec::new(),
            authors: Authors::Named(client_name.to_owned()),
        })
    }

    /// Whether the operator has named its period, so that it needs no pauses.
    pub fn is_period(&self) -> bool {
        matches!(self.authors, Authors::Named(_))
    }

    fn has(&self, version: &KeyVersion) -> bool {
        (self.first..=self.last).contains(&version.at) && self.authors.wrote(version)
    }

    /// Completes its clients, and returns what its undo leaves of its job; `None` if that is nothing.
    pub async fn survey(&mut self, client: &Client, keys: &Keys) -> Result<Option<Left>> {
        let name = match &self.authors {
            Authors::Named(name) => name,
            _ => self.clients.first().map_or("", ClientId::name),
        };
        let mut left = Left {
            client: name.to_owned(),
            changes: 0,
            unattributed: 0,
            from: self.first,
            until: self.last,
        };
        let mut clients = BTreeSet::new();
        let mut add = |_: &KeyHistory, version: &KeyVersion| {
            // a deploy and its undo are different jobs
            let is_same_kind = is_revert(&version.clients) == is_revert(&self.clients);
            if self.has(version) {
                clients.extend(version.clients.iter().cloned());
            } else if is_unattributed(version) {
                left.unattributed += u64::from(has_effect(version));
            } else if is_by(version, name) && has_effect(version) && is_same_kind {
                left.changes += 1;
                left.from = left.from.min(version.at);
                left.until = left.until.max(version.at);
            }
        };
        let (from, to) = (self.first - JOB_PAUSE, self.last + JOB_PAUSE);
        visit(client, keys, from, Some(to), &mut add).await?;
        clients.retain(|id| !self.clients.contains(id));
        self.clients.extend(clients);
        Ok((left.changes + left.unattributed > 0).then_some(left))
    }

    /// `None` if this series has not changed the key. `history` has its latest versions since the series began.
    pub(super) async fn part_in(
        &self,
        client: &Client,
        history: &KeyHistory,
    ) -> Result<Option<Part>> {
        // the last change of the series, and the changes of other clients before that
        let (mut last, mut others) = (None, Vec::<KeyVersion>::new());
        // the latest first
        let mut add = |_: &KeyHistory, version: &KeyVersion| {
            if !has_effect(version) {
                return;
            }
            if self.has(version) {
                last.get_or_insert(version.at);
                // a later revert that has restored this value has undone all that came between
                let is_undo = |other: &KeyVersion| {
                    self.is_period() && is_revert(&other.clients) && has_same_value(other, version)
                };
                if let Some(undo) = others.iter().position(is_undo) {
                    others.truncate(undo);
                }
            } else if last.is_some_and(|last| version.at < last) {
                others.push(version.clone());
            }
        };
        if history.more {
            let key = Keys::Key(history.key.clone());
            visit(
                client,
                &key,
                just_before(self.first),
                Some(self.last),
                &mut add,
            )
            .await?;
        } else {
            for version in &history.versions {
                add(history, version);
            }
        }
        let other = others.iter().map(|other| other.at).max();
        Ok(last.map(|last| Part { last, other }))
    }

    /// Whether the key is as the series left it. Later changes do not count if they were undone.
    pub(super) fn still_holds(&self, part: &Part, history: &KeyHistory) -> bool {
        // the undo of the end of a period has put the key back to one of the earlier changes in it
        let latest = history.versions.iter().find(|version| has_effect(version));
        let is_undone = self.is_period() && latest.is_some_and(|last| is_revert(&last.clients));
        let may_hold = |own: &&KeyVersion| own.at == part.last || (is_undone && self.has(own));
        let mut own = history.versions.iter().filter(may_hold);
        own.any(|own| is_as_after(history, own))
    }
}

/// The part that a series has in the history of one key.
pub(super) struct Part {
    /// The last change of the key by the series.
    last: Timestamp,
    /// The last change that another client made before that, while the series ran.
    pub other: Option<Timestamp>,
}

/// Whether the key has the value that `own` gave it, or like that none.
fn is_as_after(history: &KeyHistory, own: &KeyVersion) -> bool {
    if !history.exists {
        return own.change == ChangeKind::Deleted || own.expires_at.is_some();
    }
    let mut current = history
        .versions
        .iter()
        .filter(|version| version.current)
        .peekable();
    current.peek().is_some() && current.all(|now| has_same_value(now, own))
}

fn has_same_value(one: &KeyVersion, other: &KeyVersion) -> bool {
    one.value.is_some() && (&one.value, one.raw) == (&other.value, other.raw)
}

/// Visits all versions after `since`. Returns the node's time when it began.
pub(super) async fn visit(
    client: &Client,
    keys: &Keys,
    since: Timestamp,
    until: Option<Timestamp>,
    each: &mut impl FnMut(&KeyHistory, &KeyVersion),
) -> Result<Timestamp> {
    let query_of = |keys, until| VersionsQuery {
        since: Some(since),
        until,
        limit: Some(PAGE_MAX as usize),
        versions: Some(PAGE_MAX as usize),
        ..VersionsQuery::of(keys)
    };
    let (mut queries, mut began) = (vec![query_of(keys.clone(), until)], None);
    while let Some(query) = queries.pop() {
        let page = client.history(&query).await?;
        began.get_or_insert(page.coverage.read_at);
        queries.extend(page.next.map(|next| VersionsQuery {
            after: Some(next),
            ..query
        }));
        for history in page.keys {
            for version in &history.versions {
                each(&history, version);
            }
            let earliest = history.versions.iter().map(|version| version.at).min();
            if let Some(earliest) = earliest.filter(|_| history.more) {
                queries.push(query_of(
                    Keys::Key(history.key),
                    Some(just_before(earliest)),
                ));
            }
        }
    }
    Ok(began.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn addresses_count_unless_the_operator_has_named_a_token_or_an_agent() {
        let version = |token: &str, agent: &str, address: &str| -> KeyVersion {
            let client = json!({"token": token, "agent": agent, "address": address});
            let version = json!({
                "at": "2027-01-31T14:07:31Z", "change": "changed", "node_id": "a", "clients": [client],
            });
            serde_json::from_value(version).expect("valid")
        };
        let own = version("deploy", "curl", "10.0.0.1");
        for (name, has_other_addresses) in [
            (Some("deploy"), true),
            (Some("curl"), true),
            (Some("10.0.0.1"), false),
            (None, false),
        ] {
            let authors = Authors::of(&own.clients, name);
            let elsewhere = version("deploy", "curl", "10.0.0.2");
            assert_eq!(authors.wrote(&elsewhere), has_other_addresses, "{name:?}");
            assert!(authors.wrote(&own) && !authors.wrote(&version("shop", "curl", "10.0.0.1")));
        }
    }

    #[test]
    fn a_series_reaches_to_a_pause_in_both_directions() {
        let time = |ms| Timestamp::from_millisecond(ms).expect("a time");
        let mut seconds = BTreeMap::new();
        for ms in [900, 2_901, 4_901, 5_000, 5_999, 7_999, 10_000] {
            count(&mut seconds, time(ms));
        }
        for at in [2_901, 5_000, 5_999, 7_999] {
            assert_eq!(joined(&seconds, time(at)), (time(2_901), time(7_999), 5));
        }
        assert_eq!(joined(&seconds, time(900)), (time(900), time(900), 1));
        assert_eq!(
            joined(&seconds, time(10_000)),
            (time(10_000), time(10_000), 1)
        );
    }
}
