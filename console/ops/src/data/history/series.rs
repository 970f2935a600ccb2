//! Finds the change that an operator points at, and its *series*: all changes of its client around it, of any kind,
//! between two pauses. The memory does not grow with the number of changes.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use ringmaster_client::{
    Client, Result,
    admin::PAGE_MAX,
    history::{ChangeKind, KeyHistory, KeyVersion, Keys, VersionsQuery},
};
use ringmaster_shared::api::top::ClientId;
use serde::Serialize;
use tokio::time::sleep;

use super::{CHANGES_MAX, Change, Changes, Wanted, changes, has_effect, just_before};

/// Changes of one client that are further apart belong to different series.
pub const PAUSE: SignedDuration = SignedDuration::from_secs(2);
/// The first search goes so far in both directions, and each further one four times as far.
const REACH: SignedDuration = SignedDuration::from_secs(20);
/// Another series of the client that is so near may belong to the same job.
const NEAR: SignedDuration = SignedDuration::from_secs(10);
/// The change is usually among so many of the latest.
const FEW: usize = 20;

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
}

/// The latest changes of the client with this token, agent or address: those within a period, or else those that had an
/// effect. It looks at [`CHANGES_MAX`] changes at most.
pub async fn latest(
    client: &Client,
    keys: &Keys,
    period: Option<(Timestamp, Timestamp)>,
    client_name: Option<&str>,
) -> Result<Changes> {
    let is_named = |id: &ClientId, name: &str| {
        [&id.token, &id.agent, &id.address]
            .iter()
            .any(|field| *field == name)
    };
    let is_wanted = |Change { version, .. }: &Change| {
        let is_of_client =
            client_name.is_none_or(|name| version.clients.iter().any(|id| is_named(id, name)));
        // a time may point at any row
        is_of_client && (period.is_some() || has_effect(version))
    };
    let mut wanted = Wanted {
        keys: keys.clone(),
        since: period.map(|(from, _)| just_before(from)),
        until: period.map(|(_, to)| to),
        limit: if period.is_some() { CHANGES_MAX } else { FEW },
        has_values: false,
    };
    loop {
        let mut found = changes(client, &wanted).await?;
        found.changes.retain(is_wanted);
        if !found.changes.is_empty() || !found.more || wanted.limit == CHANGES_MAX {
            return Ok(found);
        }
        wanted.limit = CHANGES_MAX;
    }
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
    /// Of a version whose clients are known. `None` if they are still writing.
    pub async fn around(
        client: &Client,
        keys: &Keys,
        version: &KeyVersion,
    ) -> Result<Option<Self>> {
        let (mut reach, mut has_waited) = (REACH, false);
        loop {
            let (from, to) = (version.at - reach, version.at + reach);
            let (mut own, mut unknown) = (BTreeMap::new(), BTreeMap::new());
            let mut add = |other: &KeyVersion| {
                if other.clients == version.clients {
                    count(&mut own, other.at);
                } else if other.clients.is_empty() && other.expires_at.is_none() {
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
                }));
            }
        }
    }

    /// `None` if this series has not changed the key. `history` has its latest versions since the series began.
    pub(super) async fn part_in(
        &self,
        client: &Client,
        history: &KeyHistory,
    ) -> Result<Option<Part>> {
        let mut part: Option<Part> = None;
        // the latest first
        let mut add = |version: &KeyVersion| {
            let is_own = version.clients == self.clients && version.at <= self.last;
            match &mut part {
                _ if !has_effect(version) => {}
                None if is_own => {
                    part = Some(Part {
                        last: version.at,
                        other: None,
                    });
                }
                Some(part) if !is_own && version.at < part.last => {
                    part.other = part.other.max(Some(version.at));
                }
                _ => {}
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
            history.versions.iter().for_each(add);
        }
        Ok(part)
    }
}

/// The part that a series has in the history of one key.
pub(super) struct Part {
    /// The last change of the key by the series.
    last: Timestamp,
    /// The last change that another client made before that, while the series ran.
    pub other: Option<Timestamp>,
}

impl Part {
    /// Whether the key is as the series left it. Later changes do not count if they were undone.
    pub fn still_holds(&self, history: &KeyHistory) -> bool {
        let Some(own) = history
            .versions
            .iter()
            .find(|version| version.at == self.last)
        else {
            return false;
        };
        if !history.exists {
            return own.change == ChangeKind::Deleted || own.expires_at.is_some();
        }
        let mut current = history
            .versions
            .iter()
            .filter(|version| version.current)
            .peekable();
        current.peek().is_some()
            && current
                .all(|now| now.value.is_some() && (&now.value, now.raw) == (&own.value, own.raw))
    }
}

/// Visits all versions after `since`. Returns the node's time when it began.
async fn visit(
    client: &Client,
    keys: &Keys,
    since: Timestamp,
    until: Option<Timestamp>,
    each: &mut impl FnMut(&KeyVersion),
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
            history.versions.iter().for_each(&mut *each);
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
    use super::*;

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
