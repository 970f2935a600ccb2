//! Watches a key or a prefix: a stream of its changes, through whichever node serves it.

mod connection;
mod event;
mod exact;
mod follower;
mod linger;
mod map;

use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll, ready},
};

use futures_util::{
    future::BoxFuture,
    stream::{self, BoxStream, Stream, StreamExt},
};
use ringmaster_shared::api::watch::WatchEvent;

use self::follower::Follower;
pub use self::{
    event::{Event, Put},
    exact::ExactChanges,
    map::{LiveMap, Snapshot},
};
use crate::{
    Client, Result,
    node::{Scope, WatchQuery},
};

impl Client {
    /// Watches one key: its current state, and then its new state after each change.
    pub fn watch_key(&self, key: &str) -> WatchRequest {
        self.watch(Scope::Key(key.to_owned()))
    }

    /// Watches the keys that begin with `prefix`: their current state, and then the new state of each key that changes.
    ///
    /// [`Self::live_map`] keeps these events in a map.
    pub fn watch_prefix(&self, prefix: &str) -> WatchRequest {
        self.watch(Scope::Prefix(prefix.to_owned()))
    }

    /// See [`crate::admin`].
    #[doc(hidden)]
    pub fn watch(&self, scope: Scope) -> WatchRequest {
        WatchRequest {
            client: self.clone(),
            query: WatchQuery {
                scope,
                values: true,
                initial: true,
                once: false,
                last_id: None,
            },
        }
    }
}

/// The options of a [`Watch`]. Await it to connect.
///
/// That fails as a read does.
#[derive(Debug, Clone)]
#[must_use = "a watch begins only when it is awaited"]
pub struct WatchRequest {
    client: Client,
    query: WatchQuery,
}

impl WatchRequest {
    /// With `false`, a [`Put`] has only the key and its context.
    pub fn values(mut self, values: bool) -> Self {
        self.query.values = values;
        self
    }

    /// With `false`, only changes are sent, and no current state. It is for large prefixes, and for caches.
    ///
    /// Each connection and each gap then gives [`Event::Reset`]: drop all copies.
    pub fn initial(mut self, initial: bool) -> Self {
        self.query.initial = initial;
        self
    }

    /// Ends the stream after its first [`Event::Synced`]: a listing with values.
    pub fn once(mut self) -> Self {
        self.query.once = true;
        self
    }

    /// Continues a watch with the same options, for a program that has kept the state as of this `id`.
    ///
    /// If nothing differs, [`Event::Synced`] comes without a reset. An ID is valid at every node, and never expires.
    pub fn resume(mut self, id: &str) -> Self {
        self.query.last_id = Some(id.to_owned());
        self
    }
}

impl IntoFuture for WatchRequest {
    type Output = Result<Watch>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let follower = Follower::start(self.client, self.query).await?;
            let events = stream::try_unfold(Some(follower), |follower| async move {
                let Some(mut follower) = follower else {
                    return Ok(None);
                };
                let event = follower.next().await?;
                let rest = (!follower.ends_with(&event)).then_some(follower);
                Ok(Some((event, rest)))
            });
            Ok(Watch(events.fuse().boxed()))
        })
    }
}

/// A [`Stream`] of the [`Event`]s of a key or prefix. Drop it to end the watch.
///
/// - It has only what a quorum read returned, and never an older state of a key after a newer one.
/// - It may skip values in between, and repeat a state. It promises no order across keys.
/// - It moves to another endpoint when its node fails, is silent for 15 seconds, or stays behind.
///   It also leaves a silent node together with the calls of its client.
///   It tries without a time limit, and reports each failure as [`Event::Stale`].
/// - It ends with an error that cannot pass: a refused token, a prefix that is too large, or an event of over 64 MiB.
#[must_use = "events are read only when the stream is polled"]
pub struct Watch(BoxStream<'static, Result<WatchEvent>>);

impl Watch {
    /// The next event; `None` after an error, and after the end of [`WatchRequest::once`].
    ///
    /// No event is lost if the future is dropped, as in `select!`.
    pub async fn next(&mut self) -> Option<Result<Event>> {
        StreamExt::next(self).await
    }

    /// The events as nodes send them, without `error`. See [`crate::admin`].
    #[doc(hidden)]
    pub fn into_wire(self) -> BoxStream<'static, Result<WatchEvent>> {
        self.0
    }
}

impl Stream for Watch {
    type Item = Result<Event>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while let Some(event) = ready!(self.0.poll_next_unpin(context)) {
            if let Some(event) = event.map(Event::of).transpose() {
                return Poll::Ready(Some(event));
            }
        }
        Poll::Ready(None)
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}
