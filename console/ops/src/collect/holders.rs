//! Finds the locks that are held.

use futures_util::TryStreamExt;
use ringmaster_client::{
    Client, Error as ClientError,
    admin::{LockState, PATIENT_TIMEOUT, Versions},
};
use ringmaster_shared::api::top::{ROWS_MAX, TopQuery};

use crate::cluster::locks::{Held, Locks, waiters};

/// Locks of one request.
const PAGE: usize = 100;
/// Each lock costs a quorum read.
pub const LOCKS_MAX: usize = 200;

impl Held {
    /// `None` if the response to a read shows no lock, or one that is released.
    fn of(key: String, read: Versions) -> Option<Self> {
        let ttl = read.ttl;
        let state = LockState::of_read(read);
        Some(Self {
            key,
            claim: state.other(&[])?.clone(),
            ttl,
            context: state.context,
        })
    }
}

/// At most `limit` locks, as the nodes list them, and whether some may be missing because too few replicas responded.
pub async fn held(
    client: &Client,
    prefix: &str,
    limit: usize,
) -> Result<(Vec<Held>, bool), ClientError> {
    held_from(client, prefix, "", limit).await
}

/// As [`held`], without the keys before `first`.
async fn held_from(
    client: &Client,
    prefix: &str,
    first: &str,
    limit: usize,
) -> Result<(Vec<Held>, bool), ClientError> {
    let client = client.with_timeout(PATIENT_TIMEOUT);
    // the route begins after a key, and the start of a key is before it
    let start = first.char_indices().last().map(|(at, _)| &first[..at]);
    let start = start.filter(|start| start.len() > prefix.len());
    let mut after = start.map(str::to_owned);
    let (mut found, mut is_partial) = (Vec::new(), false);
    while found.len() < limit {
        let wanted = PAGE.min(limit - found.len());
        let page = client.read(|node| node.locks(prefix, after.as_deref(), wanted));
        let page = page.await?;
        is_partial |= page.partial;
        let reads = page.locks.into_iter().filter(|read| *read.key >= *first);
        found.extend(reads.filter_map(|read| {
            let response = serde_json::to_string(&read).ok()?;
            Held::of(read.key, serde_json::from_str(&response).ok()?)
        }));
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    found.truncate(limit);
    Ok((found, is_partial))
}

/// At most `limit` locks, after the `cursor` of a listing. If the nodes cannot list all locks, it reads every value.
pub async fn list(
    client: &Client,
    prefix: &str,
    cursor: Option<String>,
    limit: usize,
) -> Result<Vec<Held>, ClientError> {
    let client = &client.with_timeout(PATIENT_TIMEOUT);
    let mut first = String::new();
    if let Some(cursor) = &cursor {
        // only a node can read a cursor
        let page = client
            .read(|node| node.keys(prefix, 1, Some(cursor)))
            .await?;
        match page.keys.into_iter().next() {
            Some(key) => first = key,
            None => return scan(client, prefix, Some(cursor.clone()), limit).await,
        }
    }
    match held_from(client, prefix, &first, limit).await? {
        (found, false) => Ok(found),
        (_, true) => scan(client, prefix, cursor, limit).await,
    }
}

async fn scan(
    client: &Client,
    prefix: &str,
    cursor: Option<String>,
    limit: usize,
) -> Result<Vec<Held>, ClientError> {
    let mut pages = client.value_pages(prefix, cursor, false);
    let mut found = Vec::new();
    while found.len() < limit
        && let Some(page) = pages.try_next().await?
    {
        found.extend(
            page.into_iter()
                .filter_map(|(key, read)| Held::of(key, read)),
        );
    }
    found.truncate(limit);
    Ok(found)
}

impl Locks {
    /// The waiters need a report of their own, because that of Top may be cut, or narrowed to a client.
    pub async fn read(client: &Client, endpoint: &str, prefix: &str) -> Result<Self, ClientError> {
        let client = client.with_endpoints(&[endpoint.to_owned()]);
        let (held, is_partial) = held(&client, prefix, LOCKS_MAX).await?;
        let mut report = None;
        if let Some(shared) = held
            .iter()
            .map(|lock| lock.key.as_str())
            .reduce(shared_start)
        {
            let query = TopQuery {
                prefix: shared.to_owned(),
                limit: Some(ROWS_MAX),
                ..TopQuery::default()
            };
            report = client.node(endpoint).top(&query).await.ok();
        }
        Ok(Self {
            held,
            is_partial,
            waiters: report.map(|report| waiters(report.watches)),
        })
    }
}

fn shared_start<'a>(one: &'a str, other: &'a str) -> &'a str {
    let same = one.chars().zip(other.chars()).take_while(|(a, b)| a == b);
    &one[..same.map(|(letter, _)| letter.len_utf8()).sum()]
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use fake_node::{FakeNode, Reply, ok};
    use serde_json::json;

    use super::*;
    use crate::fixture::{self, usage::lock};

    /// The keys of the locks, and whether values were read to find them. `route` responds to the requests for locks.
    async fn listed(
        route: fn(&str) -> Reply,
        cursor: Option<&str>,
        limit: usize,
    ) -> (Vec<String>, bool) {
        let has_scanned = Arc::new(Mutex::new(false));
        let scans = Arc::clone(&has_scanned);
        let node = FakeNode::start(move |request, _| {
            if request.contains("/locks?") {
                route(request)
            } else if request.contains("limit=1&") {
                ok(&json!({"keys": ["l/bb"], "cursor": "c2"}))
            } else {
                *scans.lock().expect("one thread") = true;
                ok(&json!({"keys": [], "values": []}))
            }
        })
        .await;
        let client = fixture::client(std::slice::from_ref(&node.address));
        let found = list(&client, "l/", cursor.map(str::to_owned), limit).await;
        let keys = found.expect("listed").into_iter().map(|lock| lock.key);
        (keys.collect(), *has_scanned.lock().expect("one thread"))
    }

    fn two_pages(request: &str) -> Reply {
        if request.contains("after=l%2Fbb") {
            return ok(&json!({"locks": [lock("l/c")]}));
        }
        ok(&json!({"locks": [lock("l/ba"), lock("l/bb")], "next": "l/bb"}))
    }

    #[tokio::test]
    async fn pages_are_read_from_the_cursor_to_the_limit() {
        for (cursor, limit, want) in [
            (None, 9, vec!["l/ba", "l/bb", "l/c"]),
            (None, 1, vec!["l/ba"]),
            (Some("c1"), 2, vec!["l/bb", "l/c"]),
        ] {
            let (keys, has_scanned) = listed(two_pages, cursor, limit).await;
            assert_eq!(keys, want);
            assert!(!has_scanned);
        }
    }

    #[tokio::test]
    async fn values_are_read_if_the_nodes_cannot_list_all_locks() {
        let partial = |_: &str| ok(&json!({"locks": [lock("l/a")], "partial": true}));
        assert_eq!(listed(partial, None, 9).await, (vec![], true));
    }
}
