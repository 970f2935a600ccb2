//! The open watches and blocking reads of this node. The limit on watchers bounds them.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use ringmaster_shared::api::top::{ClientId, WatchKind};

use super::request_sample::cut;

/// A key or prefix, how it is watched, and by which client.
type Watched = (String, WatchKind, ClientId);

#[derive(Debug, Clone, Default)]
pub struct Registry(Arc<Mutex<HashMap<Arc<Watched>, u64>>>);

/// Counts one watcher until it is dropped.
#[derive(Debug)]
pub struct Watching {
    registry: Registry,
    watched: Arc<Watched>,
}

impl Registry {
    pub fn add(&self, key: &str, kind: WatchKind, client: ClientId) -> Watching {
        let watched = Arc::new((cut(key).to_owned(), kind, client));
        *self.0.lock().entry(watched.clone()).or_default() += 1;
        let registry = self.clone();
        Watching { registry, watched }
    }

    pub fn counts(&self) -> Vec<(Arc<Watched>, u64)> {
        let counts = self.0.lock();
        counts
            .iter()
            .map(|(w, count)| (w.clone(), *count))
            .collect()
    }
}

impl Drop for Watching {
    fn drop(&mut self) {
        let mut counts = self.registry.0.lock();
        match counts.get_mut(&self.watched) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(counts.remove(&self.watched)),
        }
    }
}
