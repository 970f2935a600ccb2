//! The watcher of all keys that expire. It moves to another node only when its stream fails.

use std::{
    collections::{HashMap, HashSet},
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use rand::seq::IndexedRandom;
use ringmaster_shared::api::watch::{SILENCE_MAX, WatchEvent};
use tokio::time::{sleep, timeout};

use super::{Action, Client, locked};
use crate::{checks::expiry::Event, stream::Stream, wait::GENEROUS};

/// Pause after a refusal, and how often a watcher without events looks whether to end.
const PAUSE: Duration = Duration::from_millis(50);

struct Watcher {
    client: Client,
    values: HashMap<String, u64>,
    /// Keys that have not followed the latest `reset` yet.
    unconfirmed: HashSet<String>,
    /// The contexts that this stream has sent since it was first `synced`.
    contexts: Option<HashMap<String, String>>,
    /// Since when no client writes.
    quiet: Option<Instant>,
}

pub(super) async fn run(client: Client) {
    let mut watcher = Watcher {
        client,
        values: HashMap::new(),
        unconfirmed: HashSet::new(),
        contexts: None,
        quiet: None,
    };
    while !watcher.is_done() {
        match watcher.connect().await {
            Some(stream) => watcher.follow(stream).await,
            None => sleep(PAUSE).await,
        }
    }
}

impl Watcher {
    async fn connect(&mut self) -> Option<Stream> {
        let Client { store, random } = &mut self.client;
        let (_, api) = store.crowd.nodes().choose(random)?.clone();
        let query = format!("prefix={}", store.prefix);
        timeout(SILENCE_MAX, api.stream(&query, None))
            .await
            .ok()?
            .ok()
    }

    async fn follow(&mut self, mut stream: Stream) {
        let mut heard = Instant::now();
        while heard.elapsed() < SILENCE_MAX && !self.is_done() {
            match timeout(PAUSE, stream.next()).await {
                Ok(Some(event)) => {
                    heard = Instant::now();
                    self.receive(event);
                }
                Ok(None) => return,
                Err(_) => {}
            }
        }
    }

    /// Whether it has only values without a deadline, or has waited long enough for that.
    fn is_done(&mut self) -> bool {
        let store = &self.client.store;
        if !store.is_quiet.load(Ordering::Relaxed) {
            return false;
        }
        let quiet = *self.quiet.get_or_insert_with(Instant::now);
        let has_expiring = locked(&store.history).ops.iter().any(|op| {
            matches!(op.action, Action::Write { value, ttl: Some(_) } if self.values.get(&op.key) == Some(&value))
        });
        !has_expiring || quiet.elapsed() > GENEROUS
    }

    fn receive(&mut self, event: WatchEvent) {
        match event {
            WatchEvent::Reset => {
                self.unconfirmed = self.values.keys().cloned().collect();
                self.contexts = None;
            }
            WatchEvent::Put {
                key,
                value,
                context,
                ..
            } => {
                let value = value.and_then(|value| value.to_value().as_u64());
                let value = value.expect("only numbers were written");
                let contexts = self.contexts.as_mut();
                let before = contexts.and_then(|sent| sent.insert(key.clone(), context.clone()));
                self.unconfirmed.remove(&key);
                self.values.insert(key.clone(), value);
                let is_repeated = before == Some(context);
                self.record(Event::Put {
                    key,
                    value,
                    is_repeated,
                });
            }
            WatchEvent::Delete { key } => self.remove(key),
            WatchEvent::Synced { .. } => {
                self.contexts.get_or_insert_default();
                for key in std::mem::take(&mut self.unconfirmed) {
                    self.remove(key);
                }
            }
            WatchEvent::Stale { .. }
            | WatchEvent::Waiting
            | WatchEvent::Error { .. }
            | WatchEvent::Unknown => {}
        }
    }

    fn remove(&mut self, key: String) {
        self.values.remove(&key);
        self.record(Event::Delete { key });
    }

    fn record(&self, event: Event) {
        let store = &self.client.store;
        locked(&store.history).events.push((store.now(), event));
    }
}
