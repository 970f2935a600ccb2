//! Keeps a watch connected: decides when it moves to another node, and which ID it resumes with.
//!
//! It reads from one connection at a time, and each new one begins after the last event that was passed on.
//! A node serves a new watcher only from a later quorum read, so no key goes back.

use std::time::Duration;

use ringmaster_shared::api::watch::{HEARTBEAT, WatchEvent};
use tokio::time::Instant;

use super::connection::Connection;
use crate::{
    Client, Error, Result,
    call::Call,
    node::WatchQuery,
    queue::Kind,
    retry::{Backoff, Effect, Retry},
};

/// Between two rounds over the endpoints.
const PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
/// After so long, another node is tried in place of a stale one. The second heartbeat comes later.
const STALE_PATIENCE: Duration = Duration::from_secs(4);

pub struct Follower {
    client: Client,
    query: WatchQuery,
    connection: Option<Connection>,
    backoff: Backoff,
    /// The node's first `stale` since its last `synced`, or the last try of another node.
    stale_since: Option<Instant>,
    /// Doubles with each move, because the next node may be loading too, and one of them has to finish.
    stale_patience: Duration,
    is_move_due: bool,
}

impl Follower {
    pub async fn start(client: Client, query: WatchQuery) -> Result<Self> {
        let connection = connect(&client, &query, None).await?;
        Ok(Self {
            // from now on, each failed round is an event
            client: client.with_retry(Retry::new(Duration::ZERO)),
            query,
            connection: Some(connection),
            backoff: backoff(),
            stale_since: None,
            stale_patience: STALE_PATIENCE,
            is_move_due: false,
        })
    }

    pub fn ends_with(&self, event: &WatchEvent) -> bool {
        self.query.once && matches!(event, WatchEvent::Synced { .. })
    }

    /// A failure that may pass becomes a `stale` event.
    pub async fn next(&mut self) -> Result<WatchEvent> {
        if std::mem::take(&mut self.is_move_due) {
            self.try_move().await;
        }
        let mut connection = if let Some(connection) = self.connection.take() {
            connection
        } else {
            self.backoff.pause().await;
            match connect(&self.client, &self.query, None).await {
                Ok(connection) => connection,
                Err(error) if error.is_temporary() => return Ok(stale(&error)),
                Err(error) => return Err(error),
            }
        };
        match connection.next(&self.client.endpoints).await {
            Ok(event) => {
                self.note(&event);
                self.connection = Some(connection);
                Ok(event)
            }
            // the token's file may have a new one; if not, the next request is refused
            Err(error) if error.is_temporary() || error.is_denied() => {
                self.client.endpoints.failed(&connection.address);
                self.stale_since = None;
                if connection.opened.elapsed() >= HEARTBEAT {
                    self.backoff = backoff();
                }
                Ok(stale(&error))
            }
            Err(error) => Err(error),
        }
    }

    fn note(&mut self, event: &WatchEvent) {
        match event {
            WatchEvent::Synced { id, .. } => {
                self.query.last_id.clone_from(id);
                (self.stale_since, self.stale_patience) = (None, STALE_PATIENCE);
            }
            WatchEvent::Stale { .. } => {
                let since = self.stale_since.get_or_insert_with(Instant::now);
                self.is_move_due = since.elapsed() >= self.stale_patience;
            }
            WatchEvent::Waiting => self.stale_since = None,
            // the old ID may fit the cluster's state again, but not the program's
            _ => self.query.last_id = None,
        }
    }

    /// A stale node still sends changes, so the watch stays there unless another node accepts it.
    async fn try_move(&mut self) {
        let here = self.connection.as_ref().map(|c| c.address.as_str());
        let other = connect(&self.client, &self.query, here).await;
        self.stale_since = Some(Instant::now());
        if let Ok(other) = other {
            self.connection = Some(other);
            self.stale_patience = self.stale_patience.saturating_mul(2);
        }
    }
}

async fn connect(client: &Client, query: &WatchQuery, except: Option<&str>) -> Result<Connection> {
    let call = Call::queued(client, Kind::Watch);
    let round = || {
        let mut order = call.order();
        order.retain(|address| Some(*address) != except);
        client.hold(&call, order, |node| Connection::open(node, query))
    };
    call.run(Effect::Reads, round).await
}

fn backoff() -> Backoff {
    let (first, longest) = PAUSES;
    Retry::new(Duration::MAX).pausing(first, longest).begin()
}

fn stale(error: &Error) -> WatchEvent {
    WatchEvent::Stale {
        error: error.to_string(),
    }
}
