//! The held locks with the processes that wait for them, and which of them may be forgotten.

use std::{collections::BTreeMap, time::Duration};

use jiff::Timestamp;
use ringmaster_client::{Client, Error as ClientError};
use ringmaster_shared::api::top::{ROWS_MAX, TopQuery, WatchKind, Watchers};

use super::{Held, held};
use crate::format;

/// Each lock costs a quorum read.
pub const LOCKS_MAX: usize = 200;
/// A lock without a TTL may be forgotten once it is held this long,
const LONG: Duration = Duration::from_secs(600);
/// or this long while processes wait for it.
const LONG_WITH_WAITERS: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Locks {
    pub held: Vec<Held>,
    /// Too few replicas of some partition have reported.
    pub is_partial: bool,
    /// The blocking reads of each key; `None` if they could not be counted.
    pub waiters: Option<BTreeMap<String, u64>>,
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

    pub fn waiters_of(&self, lock: &Held) -> Option<u64> {
        Some(self.waiters.as_ref()?.get(&lock.key).copied().unwrap_or(0))
    }

    pub fn may_be_forgotten(&self, lock: &Held, now: Timestamp) -> bool {
        let long = match self.waiters_of(lock) {
            Some(1..) => LONG_WITH_WAITERS,
            _ => LONG,
        };
        lock.ttl.is_none() && format::between(lock.claim.since, now) >= long
    }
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
