//! Asks for one report of the load with its locks, or of the sizes.

use futures_util::future::join;
use ringmaster_client::{
    Client, Error as ClientError,
    admin::{Node, PATIENT_TIMEOUT},
};
use ringmaster_shared::api::{
    contents::SizesResponse,
    top::{ROWS_DEFAULT, ROWS_MAX, TopQuery, TopResponse, WatchKind, Watchers},
};

use crate::{cluster::locks::Held, collect::holders};

#[derive(Debug)]
pub struct Report {
    pub top: TopResponse,
    /// `None` in a report of some clients, because a lock does not record its client.
    pub locks: Option<Result<Locks, ClientError>>,
}

#[derive(Debug)]
pub struct Locks {
    /// Each with the number of processes that wait for it.
    pub held: Vec<(Held, u64)>,
    /// Too few replicas have responded, so some may be missing.
    pub is_partial: bool,
    /// Further locks are beyond the limit.
    pub has_more: bool,
}

impl Report {
    pub async fn take(client: &Client, query: &TopQuery) -> Result<Self, ClientError> {
        let limit = query.limit.unwrap_or(ROWS_DEFAULT);
        let of_client = [&query.token, &query.address, &query.agent];
        let has_locks = query.at.is_none() && of_client.iter().all(|field| field.is_none());
        // the limit must not cut off the waiters
        let whole = TopQuery {
            limit: Some(if has_locks { ROWS_MAX } else { limit }),
            ..query.clone()
        };
        let held = async {
            if !has_locks {
                return None;
            }
            Some(holders::held(client, &query.prefix, limit + 1).await)
        };
        // at once, because each waits for a node that hangs
        let (top, held) = join(client.read(|node| node.top(&whole)), held).await;
        let mut top = top?;
        let locks = held.map(|held| Ok(Locks::of(held?, &top.watches, limit)));
        top.prefixes.truncate(limit);
        top.keys.truncate(limit);
        top.clients.truncate(limit);
        top.watches.truncate(limit);
        top.requests.truncate(limit);
        Ok(Self { top, locks })
    }
}

impl Locks {
    fn of((mut held, is_partial): (Vec<Held>, bool), watches: &[Watchers], limit: usize) -> Self {
        let has_more = held.len() > limit;
        held.truncate(limit);
        let with_waiters = |lock: Held| {
            let waits =
                |w: &&Watchers| w.kind == WatchKind::Wait && w.key.as_ref() == Some(&lock.key);
            let waiters = watches.iter().filter(waits).map(|w| w.count).sum();
            (lock, waiters)
        };
        Self {
            held: held.into_iter().map(with_waiters).collect(),
            is_partial,
            has_more,
        }
    }
}

/// Not hedged, because each request makes all nodes read a sample of their data.
pub async fn sizes(
    client: &Client,
    prefix: &str,
    limit: usize,
) -> Result<SizesResponse, ClientError> {
    // the next read begins at the endpoint that responds, so a silent one does not take the long timeout
    client.read(Node::health).await?;
    let client = client.with_timeout(PATIENT_TIMEOUT).without_hedging();
    client.read(|node| node.sizes(prefix, limit)).await
}

#[cfg(test)]
mod tests {
    use fake_node::{FakeNode, ok};
    use serde_json::json;

    use super::*;
    use crate::fixture::{self, usage};

    #[tokio::test]
    async fn waiters_beyond_the_limit_are_counted() {
        let node = FakeNode::start(|request, _| {
            if request.contains("/locks?") {
                return ok(&json!({"locks": [usage::lock("leader")]}));
            }
            let watchers = |kind, count| Watchers {
                key: Some("leader".to_owned()),
                kind,
                client: usage::client("web"),
                count,
            };
            let mut top = usage::top(&[]);
            top.watches.push(watchers(WatchKind::Key, 9));
            if request.ends_with(&format!("limit={ROWS_MAX}")) {
                top.watches.push(watchers(WatchKind::Wait, 2));
            }
            ok(&top)
        })
        .await;
        let query = TopQuery {
            limit: Some(1),
            ..TopQuery::default()
        };
        let client = fixture::client(std::slice::from_ref(&node.address));
        let report = Report::take(&client, &query).await.expect("a report");
        let locks = report.locks.expect("asked").expect("listed");
        let (lock, waiters) = &locks.held[0];
        assert_eq!((lock.ttl, *waiters), (Some(8.0), 2));
    }
}
