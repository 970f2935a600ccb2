//! A map of a prefix that a background task keeps current.
//!
//! The task collects changes until the next `synced`, and then publishes them together. So readers never see a part of
//! a reset, also when the watch moves to another node in the middle of it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::StreamExt;
use serde::de::DeserializeOwned;
use tokio::{sync::watch, time::Instant};

use super::{Event, ExactChanges, Watch, linger::Linger};
use crate::{Client, Entry, Error, Result};

impl Client {
    /// Loads the JSON values of all keys that begin with `prefix`, and keeps them current in a background task.
    ///
    /// It connects as [`Self::watch_prefix`] does, and then waits for the first whole state without a time limit.
    pub async fn live_map<T>(&self, prefix: &str) -> Result<LiveMap<T>>
    where
        T: DeserializeOwned + Send + Sync + 'static,
    {
        self.live_map_lingering(prefix, Duration::ZERO).await
    }

    /// Like [`Self::live_map`], but a key that is deleted or expires stays until the cluster has confirmed its absence
    /// for `linger`. An outage does not count.
    ///
    /// With the TTL of the [registrations](Self::register) as `linger`, the map keeps them while they are rewritten
    /// after an outage.
    pub async fn live_map_lingering<T>(&self, prefix: &str, linger: Duration) -> Result<LiveMap<T>>
    where
        T: DeserializeOwned + Send + Sync + 'static,
    {
        let events = self.watch_prefix(prefix).await?;
        let (sender, receiver) = watch::channel(State {
            snapshot: Snapshot(Arc::default()),
            synced: None,
            error: None,
        });
        tokio::spawn(async move {
            tokio::select! {
                Err(error) = follow(events, Linger::new(linger), &sender) => sender.send_modify(|state| state.error = Some(error)),
                () = sender.closed() => {}
            }
        });
        let mut map = LiveMap(receiver);
        map.changed().await?;
        Ok(map)
    }
}

/// The keys of a prefix in memory; see [`Client::live_map`]. It has the guarantees of a [`Watch`].
///
/// While no node serves it, it keeps its last state, and its [`age`](Self::age) grows.
/// Clones share one watch, which ends when the last of them is dropped.
#[derive(Debug)]
pub struct LiveMap<T>(watch::Receiver<State<T>>);

#[derive(Debug)]
struct State<T> {
    snapshot: Snapshot<T>,
    /// When the last `synced` arrived, and its age then.
    synced: Option<(Instant, Duration)>,
    /// What ended the watch.
    error: Option<Error>,
}

impl<T> LiveMap<T> {
    /// The latest state, without a request.
    pub fn snapshot(&self) -> Snapshot<T> {
        self.0.borrow().snapshot.clone()
    }

    /// Waits for a state that is newer than the first one, or than the last one that this method returned.
    ///
    /// An error has ended the watch, and the map does not change any more.
    pub async fn changed(&mut self) -> Result<Snapshot<T>> {
        let is_running = self.0.changed().await.is_ok();
        let state = self.0.borrow_and_update();
        match &state.error {
            Some(error) => Err(error.clone()),
            None if is_running => Ok(state.snapshot.clone()),
            None => Err(Error::invalid("the task of the map has ended")),
        }
    }

    /// The latest state has every write that was acknowledged longer ago than this.
    ///
    /// It is normally below 10 seconds, although changes arrive within milliseconds: an idle watch is confirmed every 5.
    pub fn age(&self) -> Duration {
        let synced = self.0.borrow().synced;
        synced.map_or(Duration::MAX, |(at, age)| age.saturating_add(at.elapsed()))
    }
}

impl<T> Clone for LiveMap<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// One state of a [`LiveMap`], as of an [`Event::Synced`]. It never changes.
///
/// It has all of a change set, or nothing of it. Of two other writes to different keys, it may have only the later one.
/// Clones are cheap, but the next change copies the map's index while a snapshot is held.
#[derive(Debug)]
pub struct Snapshot<T>(Arc<BTreeMap<String, Stored<T>>>);

/// Shared, so that a copy of the map copies no value.
type Stored<T> = Arc<Result<Entry<T>>>;

impl<T> Snapshot<T> {
    /// The value of a key, which is named with its prefix. `None` also for one of the [`errors`](Self::errors).
    pub fn get(&self, key: &str) -> Option<&T> {
        self.entry(key).map(|entry| &entry.value)
    }

    /// Like [`Self::get`], with the siblings and the context.
    pub fn entry(&self, key: &str) -> Option<&Entry<T>> {
        self.0.get(key)?.as_ref().as_ref().ok()
    }

    /// The keys and their values, in byte order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &T)> {
        let all = self.0.iter();
        all.filter_map(|(key, entry)| Some((key.as_str(), &entry.as_ref().as_ref().ok()?.value)))
    }

    /// The keys whose value is no `T`. They do not keep the other keys from changing.
    pub fn errors(&self) -> impl Iterator<Item = (&str, &Error)> {
        let all = self.0.iter();
        all.filter_map(|(key, entry)| Some((key.as_str(), entry.as_ref().as_ref().err()?)))
    }
}

impl<T> Clone for Snapshot<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

async fn follow<T: DeserializeOwned>(
    events: Watch,
    mut linger: Linger,
    state: &watch::Sender<State<T>>,
) -> Result<()> {
    let mut events = events.into_wire();
    let mut exact = ExactChanges::default();
    // `None` is a delete
    let mut changes = BTreeMap::new();
    while let Some(event) = events.next().await {
        for event in exact.take(event?).into_iter().filter_map(Event::of) {
            match event {
                Event::Put(put) => {
                    let entry = Arc::new(put.entry());
                    changes.insert(put.key, Some(entry));
                }
                Event::Delete { key } => drop(changes.insert(key, None)),
                Event::Synced { age, .. } => {
                    let changes = linger.synced(std::mem::take(&mut changes), Instant::now(), age);
                    state.send_if_modified(|state| state.publish(changes, age));
                }
                Event::Stale { .. } => linger.stale(),
                Event::Reset => {}
            }
        }
    }
    Ok(())
}

impl<T> State<T> {
    /// Returns whether readers are to be woken.
    fn publish(&mut self, changes: BTreeMap<String, Option<Stored<T>>>, age: Duration) -> bool {
        let is_first = self.synced.replace((Instant::now(), age)).is_none();
        let is_news = is_first || !changes.is_empty();
        for (key, entry) in changes {
            let map = Arc::make_mut(&mut self.snapshot.0);
            match entry {
                Some(entry) => map.insert(key, entry),
                None => map.remove(&key),
            };
        }
        is_news
    }
}
