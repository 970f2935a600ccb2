//! A watch for a screen: it reports changes a few times a second, and ends when they are too many to show.

use std::{collections::BTreeMap, time::Duration};

use ringmaster_client::{Client, Error as ClientError, Event, admin::Scope};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, sleep_until},
};

/// From one batch to the next.
const INTERVAL: Duration = Duration::from_millis(250);
/// A batch waits so long for the events that were sent together with its first one.
const GATHER: Duration = Duration::from_millis(10);
/// With more changes in this time the watch ends, because each costs the cluster a quorum read.
const BUSY: (usize, Duration) = (2_500, Duration::from_secs(5));
/// After a refusal that may pass.
const RETRY: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Liveness {
    Live,
    /// With the reason.
    Stale(String),
    /// The watch has ended, because the keys change too fast.
    Busy,
    /// The token may not watch these keys.
    Denied,
}

/// The events since the last batch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Batch {
    /// Changes before `keys` were missed.
    pub is_reset: bool,
    /// The latest context of each changed key; `None` after a delete.
    pub keys: BTreeMap<String, Option<String>>,
    pub liveness: Option<Liveness>,
}

impl Batch {
    pub fn of(liveness: Liveness) -> Self {
        Self {
            liveness: Some(liveness),
            ..Self::default()
        }
    }

    fn add(&mut self, event: Event) {
        match event {
            Event::Reset => (self.is_reset, self.keys) = (true, BTreeMap::new()),
            Event::Put(put) => drop(self.keys.insert(put.key, Some(put.context.to_string()))),
            Event::Delete { key } => drop(self.keys.insert(key, None)),
            Event::Synced { .. } => self.liveness = Some(Liveness::Live),
            Event::Stale { why } => self.liveness = Some(Liveness::Stale(why)),
            _ => {}
        }
    }
}

/// Watches without values. A key begins with its present state; of a prefix, only the changes are reported.
pub async fn run<M>(
    client: &Client,
    scope: &Scope,
    sender: &mpsc::Sender<M>,
    message: impl Fn(Batch) -> M,
) {
    loop {
        let (liveness, may_pass) = match follow(client, scope, sender, &message).await {
            Ok(()) => (Liveness::Busy, false),
            Err(error) if error.status() == Some(403) => (Liveness::Denied, false),
            Err(error) => (Liveness::Stale(error.to_string()), error.is_temporary()),
        };
        if sender.send(message(Batch::of(liveness))).await.is_err() || !may_pass {
            return;
        }
        sleep(RETRY).await;
    }
}

/// `Ok`: the keys change too fast.
async fn follow<M>(
    client: &Client,
    scope: &Scope,
    sender: &mpsc::Sender<M>,
    message: impl Fn(Batch) -> M,
) -> Result<(), ClientError> {
    let is_key = matches!(scope, Scope::Key(_));
    let request = client.watch(scope.clone()).values(false).initial(is_key);
    let mut watch = request.await?;
    let (mut batch, mut due) = (None::<Batch>, Instant::now());
    let (changes_max, window) = BUSY;
    let (mut changes, mut counted_since) = (0, Instant::now());
    loop {
        tokio::select! {
            Some(event) = watch.next() => {
                let event = event?;
                if counted_since.elapsed() >= window {
                    (changes, counted_since) = (0, Instant::now());
                }
                changes += usize::from(matches!(event, Event::Put(_) | Event::Delete { .. }));
                if changes > changes_max {
                    return Ok(());
                }
                if batch.is_none() {
                    due = due.max(Instant::now() + GATHER);
                }
                batch.get_or_insert_default().add(event);
            }
            () = sleep_until(due), if batch.is_some() => {
                // without a receiver, the task of this watch is aborted
                let _ = sender.send(message(batch.take().unwrap_or_default())).await;
                due = Instant::now() + INTERVAL;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use fake_node::{FakeNode, stream};
    use serde_json::{Value, json};

    use super::*;
    use crate::fixture::client;

    #[tokio::test]
    async fn changes_come_together_and_a_flood_ends_the_watch() {
        let put = |n: usize| json!({"type": "put", "key": "k", "context": n.to_string()});
        let synced = json!({"type": "synced", "age_ms": 0});
        let (reply, feed) = stream(&[]);
        let events: Vec<Value> = (0..100).map(put).chain([synced]).collect();
        feed.events(&events);
        let node = FakeNode::prepared(vec![reply]).await;
        let client = client(std::slice::from_ref(&node.address));
        let (sender, mut batches) = mpsc::channel(1);
        let scope = Scope::Prefix(String::new());
        tokio::spawn(async move { run(&client, &scope, &sender, |batch| batch).await });
        let (mut count, mut keys) = (0, BTreeMap::new());
        while let Some(batch) = batches.recv().await {
            count += 1;
            keys.extend(batch.keys);
            if batch.liveness == Some(Liveness::Live) {
                break;
            }
        }
        assert!(
            count < 100 && keys["k"].as_deref() == Some("99"),
            "{count}: {keys:?}"
        );

        feed.events(&(0..3 * BUSY.0).map(put).collect::<Vec<_>>());
        let mut last = None;
        while let Some(batch) = batches.recv().await {
            last = batch.liveness;
        }
        assert_eq!(last, Some(Liveness::Busy));
        feed.closed().await;
        let asked = node.asked().await;
        assert!(
            asked[0].contains("?prefix=&values=false&initial=false "),
            "{asked:?}"
        );
    }
}
