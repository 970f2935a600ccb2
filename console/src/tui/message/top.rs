//! The requests of the top screen, and their answers.

use std::collections::BTreeMap;

use ringmaster_client::{Client, Error as ClientError};
use ringmaster_ops::lock::{self, Held};
use ringmaster_shared::api::{
    contents::SizesResponse,
    top::{ROWS_MAX, TopQuery, TopResponse, WatchKind, Watchers},
};

/// Rows of each list.
pub const ROWS: usize = 100;
/// Each lock costs a quorum read.
pub const LOCKS_MAX: usize = 200;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    Load(TopQuery),
    /// Below this prefix.
    Sizes(String),
    Locks(String),
}

#[derive(Debug, Clone, PartialEq)]
pub enum Answer {
    Load(Result<TopResponse, Failure>),
    Sizes(Result<SizesResponse, Failure>),
    Locks(Result<Locks, Failure>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The release of the node lacks the route.
    Unsupported,
    Other(String),
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Locks {
    pub held: Vec<Held>,
    /// Too few replicas of some partition have reported.
    pub is_partial: bool,
    /// The blocking reads of each key; `None` if they could not be counted.
    pub waiters: Option<BTreeMap<String, u64>>,
}

impl Request {
    pub const KINDS: usize = 3;

    pub fn kind(&self) -> usize {
        match self {
            Self::Load(_) => 0,
            Self::Sizes(_) => 1,
            Self::Locks(_) => 2,
        }
    }

    pub async fn send(&self, client: &Client, endpoint: &str) -> Answer {
        let node = client.node(endpoint);
        match self {
            Self::Load(query) => Answer::Load(node.top(query).await.map_err(Into::into)),
            Self::Sizes(prefix) => {
                Answer::Sizes(node.sizes(prefix, ROWS).await.map_err(Into::into))
            }
            Self::Locks(prefix) => Answer::Locks(locks(client, endpoint, prefix).await),
        }
    }
}

/// The waiters need a report of their own, because that of the screen may be cut, or narrowed to a client.
async fn locks(client: &Client, endpoint: &str, prefix: &str) -> Result<Locks, Failure> {
    let client = client.with_endpoints(&[endpoint.to_owned()]);
    let (held, is_partial) = lock::held(&client, prefix, LOCKS_MAX).await?;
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
    Ok(Locks {
        held,
        is_partial,
        waiters: report.map(|report| waiters(report.watches)),
    })
}

fn shared_start<'a>(one: &'a str, other: &'a str) -> &'a str {
    let same = one.chars().zip(other.chars()).take_while(|(a, b)| a == b);
    &one[..same.map(|(letter, _)| letter.len_utf8()).sum()]
}

pub fn waiters(watches: Vec<Watchers>) -> BTreeMap<String, u64> {
    let mut waiters = BTreeMap::new();
    for watch in watches {
        if let (WatchKind::Wait, Some(key)) = (watch.kind, watch.key) {
            *waiters.entry(key).or_default() += watch.count;
        }
    }
    waiters
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        if error.is_unsupported() {
            Self::Unsupported
        } else {
            Self::Other(error.why().to_owned())
        }
    }
}
