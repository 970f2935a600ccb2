//! Asks for one report of the load with its locks, or of the sizes.

use ringmaster_client::{
    Client, Error as ClientError,
    admin::{Node, PATIENT_TIMEOUT},
};
use ringmaster_shared::api::{
    contents::SizesResponse,
    top::{ROWS_DEFAULT, ROWS_MAX, TopQuery, TopResponse, WatchKind, Watchers},
};

use crate::lock::{self, Held};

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
        let top = client.read(|node| node.top(query)).await?;
        let of_client = [&query.token, &query.address, &query.agent];
        let locks = if of_client.iter().all(|field| field.is_none()) {
            Some(locks(client, query, &top).await)
        } else {
            None
        };
        Ok(Self { top, locks })
    }
}

async fn locks(client: &Client, query: &TopQuery, top: &TopResponse) -> Result<Locks, ClientError> {
    let limit = query.limit.unwrap_or(ROWS_DEFAULT);
    let (mut held, is_partial) = lock::held(client, &query.prefix, limit + 1).await?;
    let has_more = held.len() > limit;
    held.truncate(limit);
    // the limit may have cut off the waiters
    let watches = if !held.is_empty() && top.watches.len() >= limit {
        let all = TopQuery {
            limit: Some(ROWS_MAX),
            ..query.clone()
        };
        client.read(|node| node.top(&all)).await?.watches
    } else {
        top.watches.clone()
    };
    let with_waiters = |lock: Held| {
        let waits = |w: &&Watchers| w.kind == WatchKind::Wait && w.key.as_ref() == Some(&lock.key);
        let waiters = watches.iter().filter(waits).map(|w| w.count).sum();
        (lock, waiters)
    };
    Ok(Locks {
        held: held.into_iter().map(with_waiters).collect(),
        is_partial,
        has_more,
    })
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
